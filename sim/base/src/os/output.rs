//! Helpers for output files that the user names, and for messages on standard error.
#![allow(clippy::disallowed_methods, reason = "uses real files, outside every simulated run")]

use std::fmt;
use std::fs::{self, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use crate::error::Error;

/// Checks that `path` is writable, so that a long command fails at its start rather than at its end. An existing file
/// is not modified, and no new file is left behind.
pub fn writable(path: &Path) -> Result<(), Error> {
    // Do not open pipes or devices for this check, because their reader may exit after the first close.
    if fs::metadata(path).is_ok_and(|is| !is.is_file() && !is.is_dir()) {
        return Ok(());
    }
    let is_new = fs::symlink_metadata(path).is_err();
    File::options().append(true).create(true).open(path).map_err(|error| unwritable(path, &error))?;
    if is_new {
        fs::remove_file(path).map_err(|error| unwritable(path, &error))?;
    }
    Ok(())
}

/// Returns the usage error for a file that cannot be written.
pub fn unwritable(path: &Path, error: &io::Error) -> Error {
    Error::Usage(format!("cannot write {}: {error}", path.display()))
}

/// Creates a temporary file in `folder` with normal permissions, to be renamed over its destination once it is
/// complete.
pub fn temp_file_in(folder: &Path) -> std::io::Result<tempfile::NamedTempFile> {
    tempfile::Builder::new().permissions(Permissions::from_mode(0o666)).tempfile_in(folder)
}

/// Writes a line to standard error. Write errors, such as a closed pipe, are ignored.
pub fn note(line: fmt::Arguments<'_>) {
    let _ = writeln!(io::stderr(), "{line}");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn asking_whether_a_file_can_be_written_changes_nothing() {
        let folder = tempfile::tempdir().unwrap();
        let at = |name: &str| folder.path().join(name);
        fs::write(at("old"), "text").unwrap();
        std::os::unix::fs::symlink(at("target"), at("link")).unwrap();
        for name in ["old", "new", "link"] {
            assert!(writable(&at(name)).is_ok(), "{name}");
        }
        assert_eq!(fs::read_to_string(at("old")).unwrap(), "text");
        assert!(!at("new").exists() && fs::symlink_metadata(at("link")).is_ok());
        assert!(writable(Path::new("/dev/null")).is_ok());
        for (path, why) in [
            (at("no/new"), "No such file"),
            (folder.path().to_owned(), "Is a directory"),
            (at("old/new"), "Not a directory"),
        ] {
            let refused = writable(&path).unwrap_err().to_string();
            assert!(refused.starts_with(&format!("cannot write {}: {why}", path.display())), "{refused}");
        }
    }
}
