//! Limits the memory of a server process, including its page cache, with a cgroup.
//!
//! The cgroup is a child of this program's own, so all limits of the parent still apply.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::error::Error;

/// A cgroup, which is removed when dropped. Its processes must have ended by then.
pub struct Cgroup(PathBuf);

impl Cgroup {
    pub fn create(name: &str, limit_bytes: u64) -> Result<Cgroup, Error> {
        let groups = std::fs::read_to_string("/proc/self/cgroup")?;
        let own = |separator| groups.lines().find_map(|line| Some(line.split_once(separator)?.1));
        let (parent, limit_file) = match own(":memory:") {
            Some(path) => (format!("/sys/fs/cgroup/memory{path}"), "memory.limit_in_bytes"),
            None => (format!("/sys/fs/cgroup{}", own("::").ok_or("this process has no cgroup")?), "memory.max"),
        };
        let path = Path::new(&parent).join(format!("evenkeel-bench-{}-{name}", std::process::id()));
        std::fs::create_dir(&path).map_err(|error| format!("cannot create {}: {error}", path.display()))?;
        let cgroup = Cgroup(path);
        let file = cgroup.0.join(limit_file);
        let written = std::fs::write(&file, limit_bytes.to_string());
        written.map_err(|error| format!("cannot write {}: {error}", file.display()))?;
        Ok(cgroup)
    }

    /// Returns a command that runs `program` in this cgroup from its first instruction.
    pub fn command(&self, program: &Path) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", r#"echo $$ > "$0" && exec "$@""#]).arg(self.0.join("cgroup.procs")).arg(program);
        command
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir(&self.0);
    }
}
