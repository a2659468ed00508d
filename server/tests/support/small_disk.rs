//! A member's disk that a test can fill up and free again.
//!
//! If the test is allowed to mount file systems, the disk is a 256 MiB file system that is filled with another file.
//! Otherwise, as in most containers, a small library prevents the server's files from growing. Set
//! `EVENKEEL_TEST_DISK=library` to force the library.

use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::process::Command;

use super::{Node, library};

enum Kind {
    /// A file system of its own, mounted here.
    Mounted(PathBuf),
    /// Files grow while this file is absent.
    Library(PathBuf),
}

/// A directory that a test can fill. Dropped before the directory it is in.
pub struct SmallDisk(Kind);

impl SmallDisk {
    /// Puts the data directory of `node`, which has not started yet, on such a disk.
    pub fn under(node: &mut Node, directory: &Path) -> SmallDisk {
        let data = node.data().to_owned();
        fs::create_dir_all(&data).expect("the directory can be made");
        if std::env::var("EVENKEEL_TEST_DISK").as_deref() != Ok("library") {
            let mount = Command::new("mount").args(["-t", "tmpfs", "-o", "size=256m", "tmpfs"]).arg(&data).output();
            if mount.is_ok_and(|mount| mount.status.success()) {
                eprintln!("{} has a file system of its own", node.name);
                return SmallDisk(Kind::Mounted(data));
            }
        }
        let full = directory.join(format!("{}.full", node.name));
        node.environment("LD_PRELOAD", &library("full_disk", directory));
        node.environment("FULL_DISK", &full);
        eprintln!("the files of {} are kept from growing by a library", node.name);
        SmallDisk(Kind::Library(full))
    }

    /// Nothing more goes on it.
    pub fn fill(&self) {
        match &self.0 {
            Kind::Mounted(at) => {
                let mut ballast = File::create(at.join("ballast")).expect("a name always fits");
                let full = loop {
                    if let Err(error) = ballast.write_all(&[7; 4096]) {
                        break error;
                    }
                };
                assert_eq!(full.kind(), ErrorKind::StorageFull);
            }
            Kind::Library(full) => drop(File::create(full).expect("the directory takes files")),
        }
    }

    /// There is room again, also for all that a quick machine has written meanwhile.
    pub fn relieve(&self) {
        let what = match &self.0 {
            Kind::Mounted(at) => at.join("ballast"),
            Kind::Library(full) => full.clone(),
        };
        fs::remove_file(what).expect("it was full");
        if let Kind::Mounted(at) = &self.0 {
            let grown = Command::new("mount").args(["-o", "remount,size=2g"]).arg(at).status();
            assert!(grown.is_ok_and(|status| status.success()), "{at:?} stays small");
        }
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        if let Kind::Mounted(at) = &self.0 {
            // Its server may still run: the file system goes with the last file in use.
            let gone = Command::new("umount").arg("--lazy").arg(at).status();
            assert!(gone.is_ok_and(|status| status.success()) || std::thread::panicking(), "{at:?} stays mounted");
        }
    }
}
