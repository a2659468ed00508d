//! Describes the machine, the date and the versions that a benchmark run used.

use std::ffi::OsStr;
use std::path::Path;
use std::process::Command;

use crate::error::Error;
use crate::options::Options;

/// Returns one sentence. Fails if a server binary cannot be run.
pub fn describe(options: &Options) -> Result<String, Error> {
    std::fs::create_dir_all(&options.data)?;
    // The binary may have been built from another commit than the one that is checked out.
    let commit = version(&options.evenkeel, "Git SHA")?;
    let mut versions = format!("Evenkeel {} (commit {commit})", version(&options.evenkeel, "Evenkeel Version")?);
    if let Some(etcd) = options.etcd() {
        versions += &format!(" and etcd {}", version(etcd, "etcd Version")?);
    }
    let cpus = std::fs::read_to_string("/proc/cpuinfo")?;
    let memory = std::fs::read_to_string("/proc/meminfo")?;
    let kibibytes: f64 = field(&memory, "MemTotal").unwrap_or_default().trim_end_matches(" kB").parse()?;
    Ok(format!(
        "Measured on {} with {versions}, on {} cores ({}) with {:.0} GiB of memory, {} and {}.",
        last_line("date", ["-u", "+%F"]),
        std::thread::available_parallelism()?,
        field(&cpus, "model name").unwrap_or("unknown model"),
        kibibytes / f64::from(1 << 20),
        last_line("uname", ["-sr"]),
        last_line("df", [OsStr::new("--output=fstype"), options.data.as_os_str()]),
    ))
}

/// Returns the free space of the file system that contains `path`.
pub fn free_bytes(path: &Path) -> Result<u64, Error> {
    let bytes = last_line("df", [OsStr::new("--output=avail"), OsStr::new("-B1"), path.as_os_str()]).parse();
    Ok(bytes.map_err(|_| format!("df cannot report the free space of {}", path.display()))?)
}

/// Flushes the file system that contains `path`, and returns the bytes that have been written to its device. The result is NaN
/// if it has no block device. The counters of a process would not do, because they count whole units of the page cache.
pub fn device_bytes(path: &Path) -> f64 {
    const SECTORS_WRITTEN: usize = 6;
    last_line("sync", [OsStr::new("-f"), path.as_os_str()]);
    let device = last_line("findmnt", [OsStr::new("-noMAJ:MIN"), OsStr::new("-T"), path.as_os_str()]);
    let counters = std::fs::read_to_string(format!("/sys/dev/block/{device}/stat")).unwrap_or_default();
    512.0 * counters.split_whitespace().nth(SECTORS_WRITTEN).and_then(|text| text.parse().ok()).unwrap_or(f64::NAN)
}

/// Removes a program from the page cache, as a reboot does. How much of an executable is resident otherwise depends on how it
/// was written or copied, by several MiB.
pub fn evict(program: &Path) -> Result<(), Error> {
    let file = std::fs::File::open(program).map_err(|error| format!("cannot open {}: {error}", program.display()))?;
    file.sync_all()?;
    let status = Command::new("dd").args(["iflag=nocache", "count=0", "status=none"]).stdin(file).status()?;
    if status.success() { Ok(()) } else { Err("dd has failed".into()) }
}

/// Returns the value of the first line of the form `name: value`.
pub fn field<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    text.lines().filter_map(|line| line.split_once(':')).find(|(key, _)| key.trim() == name).map(|line| line.1.trim())
}

fn version(program: &Path, name: &str) -> Result<String, Error> {
    let output = Command::new(program).arg("--version").output();
    let output = output.map_err(|error| format!("cannot run {}: {error}", program.display()))?;
    Ok(field(&String::from_utf8_lossy(&output.stdout), name).unwrap_or("of an unknown version").to_owned())
}

/// Returns the last line of a command's output, or `unknown` if the command fails.
fn last_line(program: &str, arguments: impl IntoIterator<Item = impl AsRef<OsStr>>) -> String {
    let output = Command::new(program).args(arguments).output().ok().filter(|output| output.status.success());
    let text = output.map(|output| String::from_utf8_lossy(&output.stdout).into_owned()).unwrap_or_default();
    text.lines().last().unwrap_or("unknown").trim().to_owned()
}
