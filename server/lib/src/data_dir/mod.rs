//! Decides what happens to a data directory before a member starts on it, and when the member changes its program.
//!
//! [`start`] checks the directory, [`import`] and [`export`] replace it through a [`staging`] directory, and [`layout`]
//! exchanges the two. `etcd_data` converts the contents. All access goes through a [`Host`], so the simulator runs this
//! code with crashes between its steps.

pub mod export;
pub mod import;
pub mod layout;
pub mod staging;
pub mod start;

use std::io;
use std::path::Path;

use evenkeel_storage::file_system::FileSystem;

use crate::etcd_data::Files;
use layout::Layout;

/// Ends a background writeback, and returns its first error.
pub type Writeback = Box<dyn FnOnce() -> io::Result<()> + Send>;

/// The machine that has the data directory.
pub trait Host: Sync {
    /// Returns its file systems.
    fn fs(&self) -> &dyn FileSystem;
    /// Opens etcd's files. With `lock`, it fails if etcd is running, and otherwise keeps etcd from starting.
    fn etcd_files(&self, layout: &Layout<'_>, lock: bool) -> Result<Box<dyn Files + Send>, String>;
    /// Begins to write the completed segments of the directory `member` to the device. This only saves time.
    fn write_back(&self, _member: &Path) -> io::Result<Writeback> {
        Ok(Box::new(|| Ok(())))
    }
}
