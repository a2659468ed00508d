//! Files of people, as they really save them.

use std::io;
use std::path::Path;

/// The text of a file in UTF-8, or in the UTF-16 that PowerShell's `>` writes. An error names the line.
pub fn read_text(path: impl AsRef<Path>) -> io::Result<String> {
    let bytes = std::fs::read(path)?;
    evenkeel::config::encoding::decoded(bytes).map_err(|why| io::Error::new(io::ErrorKind::InvalidData, why))
}
