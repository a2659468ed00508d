//! File access with error messages that name the file, and a content hash that is the same on every machine.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use crate::Result;

/// Returns a function that adds `path` to an error.
pub fn at<E: std::fmt::Display>(path: impl AsRef<Path>) -> impl FnOnce(E) -> String {
    move |error| format!("{}: {error}", path.as_ref().display())
}

pub fn read(path: impl AsRef<Path>) -> Result<String> {
    Ok(fs::read_to_string(&path).map_err(at(&path))?)
}

/// Writes a file and creates its directory. An unchanged file keeps its timestamp, so that Cargo does not rebuild it.
pub fn write(path: impl AsRef<Path>, contents: impl AsRef<[u8]>) -> Result<()> {
    let path = path.as_ref();
    if fs::read(path).is_ok_and(|old| old == contents.as_ref()) {
        return Ok(());
    }
    path.parent().map_or(Ok(()), fs::create_dir_all).and_then(|()| fs::write(path, contents)).map_err(at(path))?;
    Ok(())
}

/// Replaces `directory` with an empty one.
pub fn empty_directory(directory: &Path) -> Result<()> {
    if directory.exists() {
        fs::remove_dir_all(directory).map_err(at(directory))?;
    }
    Ok(fs::create_dir_all(directory).map_err(at(directory))?)
}

/// Lists the files below `directory` in order, except for hidden files and build outputs.
pub fn list(directory: &Path) -> Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).map_err(at(directory))? {
        let entry = entry?;
        let name = entry.file_name();
        if name == "target" || name.to_string_lossy().starts_with('.') {
            continue;
        }
        if entry.file_type()?.is_dir() {
            found.extend(list(&entry.path())?);
        } else if entry.path().is_file() {
            found.push(entry.path());
        }
    }
    found.sort();
    Ok(found)
}

/// Reserves `directory` for this process until the returned file is dropped.
pub fn lock(directory: &Path) -> Result<File> {
    let path = directory.join("lock");
    let file = fs::create_dir_all(directory).and_then(|()| File::create(&path)).map_err(at(&path))?;
    file.try_lock().map_err(|_| format!("another measurement uses {}; wait until it ends", directory.display()))?;
    Ok(file)
}

/// Adds `bytes` to the hash `state`. This is FNV-1a, followed by the finalizer of SplitMix64 for uniform high bits.
pub fn hash(state: u64, bytes: impl AsRef<[u8]>) -> u64 {
    let mix = |state: u64| {
        let state = (state ^ (state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let state = (state ^ (state >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        state ^ (state >> 31)
    };
    let step = |state: u64, byte: &u8| (state ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3);
    mix(bytes.as_ref().iter().fold(mix(state ^ 0xcbf2_9ce4_8422_2325), step))
}
