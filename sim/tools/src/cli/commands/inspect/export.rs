//! Writes the members' disks as data directories, with the script that starts the real server on them.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::Path;

use evenkeel_sim_base::error::Error;
use evenkeel_sim_base::os::output::unwritable;
use evenkeel_sim_base::record::inspection::Member;

use crate::cli::output::text::{quoted, quoted_path};

const SCRIPT: &str = include_str!("start.sh");

/// Fails unless the directory is missing or empty, so that nothing is overwritten.
pub fn require_empty(directory: &Path) -> Result<(), Error> {
    match fs::read_dir(directory).map(|mut entries| entries.next().is_none()) {
        Ok(true) => Ok(()),
        Ok(false) => Err(Error::Usage(format!("--export: {} is not empty; name a new directory", directory.display()))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(unwritable(directory, &error)),
    }
}

/// Returns the instructions for the user.
pub fn write(directory: &Path, members: &[Member], has_users: bool) -> Result<String, Error> {
    if members.iter().all(|member| member.files.is_empty()) {
        return Err(Error::Usage(
            "--export: no member has any data at this moment; choose another with --at".to_owned(),
        ));
    }
    write_files(directory, members, has_users).map_err(|error| unwritable(directory, &error))?;
    let start = quoted_path(&Path::new(".").join(directory).join("start"));
    Ok(format!(
        "Exported the data directories to {}. They name simulated addresses, so start the server only with the script there, which \
         uses a network namespace:\n  {start} etcdctl get '' --prefix",
        directory.display()
    ))
}

fn write_files(directory: &Path, members: &[Member], has_users: bool) -> io::Result<()> {
    fs::create_dir_all(directory)?;
    let mut calls = String::new();
    for Member { number, flags, files, .. } in members {
        for file in files {
            let path = directory.join(format!("n{number}.etcd/member/{}", file.path));
            DirBuilder::new().recursive(true).mode(0o700).create(path.parent().expect("the path has several parts"))?;
            let mut written = File::create_new(path)?;
            written.write_all(&file.bytes)?;
            written.set_len(file.len)?;
        }
        if !flags.is_empty() {
            calls +=
                &format!("    start_member {number} {}\n", Vec::from_iter(flags.iter().map(|it| quoted(it))).join(" "));
        }
    }
    let script =
        SCRIPT.replace("    # members\n", &calls).replace("HAS_USERS=false", &format!("HAS_USERS={has_users}"));
    fs::write(directory.join("start"), script)?;
    fs::set_permissions(directory.join("start"), fs::Permissions::from_mode(0o755))
}
