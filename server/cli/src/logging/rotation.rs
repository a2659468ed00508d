//! Log rotation (`--enable-log-rotation`) with etcd's file names: a full `etcd.log` is renamed to
//! `etcd-2006-01-02T15-04-05.000.log`, with `.gz` appended if it is compressed.
//!
//! A separate thread compresses and removes old files, so that log lines do not wait for that. While a new file cannot
//! be created, lines continue to go to the old one.
#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "logs are not member state")]

use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{SyncSender, sync_channel};

use crate::flags::log::Rotation;
use flate2::write::GzEncoder;
use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;

use super::line::ZONE;

const STAMP: &str = "%Y-%m-%dT%H-%M-%S%.3f";
const DAY_SECONDS: u64 = 86_400;

/// The current log file and its rotation state.
pub(super) struct RotatingFile {
    file: File,
    files: Files,
    /// Signals the cleanup thread to compress and remove old files.
    tidy: SyncSender<()>,
    is_failing: bool,
}

/// The names of the current file and the rotated ones.
#[derive(Clone)]
struct Files {
    path: PathBuf,
    directory: PathBuf,
    /// The text before and after the timestamp in the name of a rotated file.
    around: (String, String),
    rotation: Rotation,
}

impl RotatingFile {
    /// Opens the file and also returns a descriptor of its directory, to represent the output. A descriptor of the
    /// first file would keep its disk space allocated after the file is removed.
    pub(super) fn open(path: &str, rotation: Rotation) -> io::Result<(OwnedFd, RotatingFile)> {
        let files = Files::of(std::path::absolute(path)?, rotation);
        fs::create_dir_all(&files.directory)?;
        let file = append(&files.path, 0o600)?;
        let directory = File::open(&files.directory)?;
        let (tidy, wishes) = sync_channel(1);
        let old = files.clone();
        std::thread::Builder::new().name("old logs".into()).spawn(move || {
            for error in [()].into_iter().chain(wishes).filter_map(|()| old.tidy().err()) {
                tracing::warn!(%error, "cannot compress or remove old log files; check their directory");
            }
        })?;
        Ok((directory.into(), RotatingFile { file, files, tidy, is_failing: false }))
    }

    /// Returns the file to write `bytes` more bytes to, after rotating it if necessary.
    pub(super) fn file_for(&mut self, bytes: usize) -> BorrowedFd<'_> {
        let outcome = self.make_room(bytes as u64);
        if let (Err(error), false) = (&outcome, self.is_failing) {
            tracing::warn!(%error, "cannot rotate the log file, so it keeps growing; check its directory");
        }
        self.is_failing = outcome.is_err();
        self.file.as_fd()
    }

    fn make_room(&mut self, bytes: u64) -> io::Result<()> {
        let present = self.file.metadata()?;
        let Files { path, directory, around: (before, behind), rotation } = &self.files;
        // Another program, such as logrotate, has renamed or removed the file.
        if !path.metadata().is_ok_and(|named| (named.dev(), named.ino()) == (present.dev(), present.ino())) {
            self.file = append(path, present.mode())?;
            return Ok(());
        }
        if present.len() == 0 || present.len() + bytes <= rotation.bytes {
            return Ok(());
        }
        let old = directory.join(format!("{before}{}{behind}", self.files.now().strftime(STAMP)));
        if old.exists() {
            return Ok(());
        }
        fs::rename(path, old)?;
        self.file = append(path, present.mode())?;
        // One pending signal is enough.
        let _ = self.tidy.try_send(());
        Ok(())
    }
}

fn append(path: &Path, mode: u32) -> io::Result<File> {
    File::options().create(true).append(true).mode(mode).open(path)
}

impl Files {
    fn of(path: PathBuf, rotation: Rotation) -> Files {
        let before = format!("{}-", path.file_stem().unwrap_or_default().display());
        let behind = path.extension().map(|end| format!(".{}", end.display())).unwrap_or_default();
        Files { directory: path.parent().unwrap_or(&path).to_owned(), path, around: (before, behind), rotation }
    }

    fn now(&self) -> DateTime {
        let zone = if self.rotation.is_local { ZONE.clone() } else { TimeZone::UTC };
        zone.to_datetime(Timestamp::now())
    }

    fn tidy(&self) -> io::Result<()> {
        let (before, behind) = &self.around;
        let dated = |name: String| {
            let name = name.strip_suffix(".gz").unwrap_or(&name);
            let time = DateTime::strptime(STAMP, name.strip_prefix(before)?.strip_suffix(behind)?).ok()?;
            Some((time, self.directory.join(name)))
        };
        let names = fs::read_dir(&self.directory)?.flatten().filter_map(|entry| entry.file_name().into_string().ok());
        let mut old: Vec<_> = names.filter_map(dated).collect();
        old.sort();
        old.dedup();
        // Start with the oldest files, because removing them frees space for compression.
        for (newer, (time, plain)) in old.iter().rev().enumerate().rev() {
            let days = u64::try_from(self.now().duration_since(*time).as_secs()).unwrap_or(0) / DAY_SECONDS;
            let packed = &plain.with_added_extension("gz");
            if self.rotation.files.is_some_and(|most| most <= newer as u64)
                || self.rotation.days.is_some_and(|most| most <= days)
            {
                [plain, packed].into_iter().filter(|file| file.exists()).try_for_each(fs::remove_file)?;
            } else if self.rotation.compresses && plain.exists() {
                compress(plain, packed)?;
            }
        }
        Ok(())
    }
}

/// Compresses a file. The original is removed last, so an interrupted compression is redone from scratch.
fn compress(plain: &Path, packed: &Path) -> io::Result<()> {
    let mut from = File::open(plain)?;
    let to = append(packed, from.metadata()?.mode())?;
    to.set_len(0)?;
    let mut to = GzEncoder::new(to, flate2::Compression::default());
    io::copy(&mut from, &mut to)?;
    to.finish()?.sync_all()?;
    fs::remove_file(plain)
}
