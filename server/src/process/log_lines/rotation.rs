//! `--enable-log-rotation`, with etcd's names: a full `etcd.log` becomes `etcd-2006-01-02T15-04-05.000.log`, perhaps with `.gz`.
//!
//! Old files are compressed and removed by a thread of their own, for lines must not wait that long. While no new file can be made,
//! the lines go on into the old one.
#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "the log is no part of the member")]

use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{SyncSender, sync_channel};

use flate2::write::GzEncoder;
use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;

use super::line::ZONE;
use crate::process::flags::log::Rotation;

const STAMP: &str = "%Y-%m-%dT%H-%M-%S%.3f";
const DAY_SECONDS: u64 = 86_400;

/// The file that is written to.
pub(super) struct Rotor {
    file: File,
    files: Files,
    /// Has the old files looked after.
    tidy: SyncSender<()>,
    is_failing: bool,
}

/// The names of the present file and the old ones.
#[derive(Clone)]
struct Files {
    path: PathBuf,
    directory: PathBuf,
    /// What stands before and behind the time in an old one's name.
    around: (String, String),
    rotation: Rotation,
}

impl Rotor {
    /// With its directory, which stands for the files: a descriptor of the first would keep its space for ever.
    pub(super) fn open(path: &str, rotation: Rotation) -> io::Result<(OwnedFd, Rotor)> {
        let files = Files::of(std::path::absolute(path)?, rotation);
        fs::create_dir_all(&files.directory)?;
        let (file, directory) = (append(&files.path, 0o600)?, File::open(&files.directory)?);
        let ((tidy, wishes), old) = (sync_channel(1), files.clone());
        std::thread::Builder::new().name("old logs".into()).spawn(move || {
            for error in [()].into_iter().chain(wishes).filter_map(|()| old.tidy().err()) {
                tracing::warn!(%error, "cannot compress or remove old log files; check their directory");
            }
        })?;
        Ok((directory.into(), Rotor { file, files, tidy, is_failing: false }))
    }

    /// Where so many more bytes go.
    pub(super) fn file_for(&mut self, bytes: usize) -> BorrowedFd<'_> {
        let outcome = self.make_room(bytes as u64);
        if let (Err(error), false) = (&outcome, self.is_failing) {
            tracing::warn!(%error, "cannot rotate the log file, which grows on; check its directory");
        }
        self.is_failing = outcome.is_err();
        self.file.as_fd()
    }

    fn make_room(&mut self, bytes: u64) -> io::Result<()> {
        let (present, Files { path, directory, around: (before, behind), rotation }) =
            (self.file.metadata()?, &self.files);
        if present.len() == 0 || present.len() + bytes <= rotation.bytes {
            return Ok(());
        }
        let old = directory.join(format!("{before}{}{behind}", self.files.now().strftime(STAMP)));
        if old.exists() {
            return Ok(());
        }
        match fs::rename(path, old) {
            // Somebody has removed it, or the last attempt came this far.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            renamed => renamed?,
        }
        self.file = append(path, present.mode())?;
        // One wish that waits is enough.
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
        // The oldest first: they make room for compressing.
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

/// The plain one goes last: while it is there, the other is made anew.
fn compress(plain: &Path, packed: &Path) -> io::Result<()> {
    let mut from = File::open(plain)?;
    let to = append(packed, from.metadata()?.mode())?;
    to.set_len(0)?;
    let mut to = GzEncoder::new(to, flate2::Compression::default());
    io::copy(&mut from, &mut to)?;
    to.finish()?.sync_all()?;
    fs::remove_file(plain)
}
