//! The directory tree of a machine whose member is down, and the shipped commands that an operator runs on it.
//!
//! A command can die at any sync or rename, with or without a power loss, and is then repeated.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use evenkeel::config::Config;
use evenkeel::data_dir::Host;
use evenkeel::data_dir::import::{ETCD_VERSION, Pending};
use evenkeel::data_dir::layout::{Layout, MEMBER};
use evenkeel::data_dir::start::Start;
use evenkeel::etcd_data::{Files, SNAP_DIR};
use evenkeel_disk_model::{Image, Tree};
use evenkeel_sim_base::record::trace::Value;
use evenkeel_storage::file_system::{FileSystem, LOCK_FILE};
use evenkeel_storage::wal::WAL_DIR;
use evenkeel_storage::wal_dir::{self, GUARD_FILE, OWNER_FILE};

use crate::nemesis::steps::Nemesis;

/// The most crashes of one command.
pub const CRASHES_MAX: u32 = 3;

/// The contents of a member's files, by their paths within `member`.
pub type Images = BTreeMap<String, Image>;
/// The error says why a command has failed, or what it has done wrong.
pub type Outcome<T = ()> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// The flags of a start.
#[derive(Clone)]
pub struct Flags {
    pub config: Config,
    pub wal_dir: Option<PathBuf>,
    pub import_etcd_data: bool,
}

impl Flags {
    pub fn data_dir(&self) -> &Path {
        Path::new(&self.config.data_dir)
    }

    pub fn member(&self) -> PathBuf {
        self.data_dir().join(MEMBER)
    }

    /// The directory of the WAL, whether it is separate or not.
    pub fn wal(&self) -> PathBuf {
        self.wal_dir.clone().unwrap_or_else(|| self.member().join(WAL_DIR))
    }

    /// The same flags with other directories.
    pub fn at(&self, data_dir: &Path, wal_dir: Option<PathBuf>) -> Flags {
        Flags { config: Config { data_dir: data_dir.display().to_string(), ..self.config.clone() }, wal_dir, ..*self }
    }
}

/// A machine during one conversion.
pub struct Machine<'a> {
    nemesis: &'a Nemesis,
    label: &'a str,
    pub tree: Tree,
    /// The correct flags of its member.
    pub flags: Flags,
}

impl Host for Machine<'_> {
    fn fs(&self) -> &dyn FileSystem {
        &self.tree
    }

    fn etcd_files(&self, layout: &Layout<'_>, _: bool) -> Result<Box<dyn Files + Send>, String> {
        let list = |dir| self.fs().names(&layout.etcd_path(dir)).into_iter().map(move |name| format!("{dir}/{name}"));
        let read =
            |path: String| Some((path.clone(), Bytes::from(self.tree.read(&layout.etcd_path(&path), u64::MAX).ok()?)));
        Ok(Box::new(BTreeMap::from_iter([SNAP_DIR, WAL_DIR].into_iter().flat_map(list).filter_map(read))))
    }
}

impl<'a> Machine<'a> {
    /// Creates a machine without files. Its WAL belongs in `member`, beside `member`, or on another volume.
    pub fn new(nemesis: &'a Nemesis, label: &'a str, config: Config) -> Outcome<Machine<'a>> {
        let flags = Flags { config, wal_dir: None, import_etcd_data: true };
        let mut machine = Machine { nemesis, label, tree: Tree::default(), flags };
        let data_dir = machine.new_path()?;
        let wal_dir = match machine.below("layout", 4) {
            0 => None,
            1 => Some(data_dir.join(WAL_DIR)),
            _ => Some(machine.new_path()?),
        };
        machine.flags = machine.flags.at(&data_dir, wal_dir);
        Ok(machine)
    }

    pub fn below(&self, what: &str, count: u64) -> u64 {
        self.nemesis.draws.below(self.nemesis.draws.label(&format!("{}/{what}", self.label)), count)
    }

    /// Decides whether the operator does `what`, and records it in the trace if so.
    pub fn one_in(&self, count: u64, what: &str) -> bool {
        let happens = self.below(what, count) == count - 1;
        if happens {
            self.nemesis.run_log.log("directories", &[("what", Value::Text(what))]);
        }
        happens
    }

    /// Returns a free path in a new volume.
    pub fn new_path(&self) -> io::Result<PathBuf> {
        let volume = PathBuf::from(format!("/volume{}", self.tree.list(Path::new("/"))?.len()));
        self.tree.create_dir_all(&volume).map(|()| volume.join("dir"))
    }

    pub fn layout(&self) -> Layout<'_> {
        self.invocation(&self.flags).layout()
    }

    fn invocation<'b>(&'b self, flags: &'b Flags) -> Start<'b> {
        let Flags { config, wal_dir, import_etcd_data } = flags;
        Start { host: self, config, wal_dir: wal_dir.as_deref(), import_etcd_data: *import_etcd_data }
    }

    /// Writes files as the member's process has left them.
    pub fn install(&self, files: Images) -> Outcome {
        for (path, image) in files {
            let path = self.layout().etcd_path(&path);
            self.tree.create_dir_all(path.parent().expect("it is absolute"))?;
            self.tree.put(&path, image)?;
        }
        self.tree.sync_all();
        Ok(())
    }

    /// Returns the files that a member with these flags works with.
    pub fn files(&self, flags: &Flags) -> Images {
        let member = flags.member();
        let mut files = Images::new();
        let dirs = self.fs().names(&member).into_iter().map(|name| name + "/");
        for dir in dirs.chain([String::new()]) {
            let mut names = self.fs().names(&member.join(&dir));
            names.retain(|name| {
                ![LOCK_FILE, GUARD_FILE, OWNER_FILE, ETCD_VERSION].contains(&name.trim_end_matches(".new"))
            });
            let paths = names.iter().map(|name| format!("{dir}{name}"));
            files.extend(paths.filter_map(|path| Some((path.clone(), self.tree.image(&member.join(path)).ok()?))));
        }
        files
    }

    /// Lets the next command die within about `steps` steps in half of the cases, unless this is its last attempt.
    pub fn may_crash(&self, attempt: u32, steps: u64) {
        if attempt < CRASHES_MAX && self.below("crashes", 2) == 1 {
            self.tree.die_after(self.below("crash-step", steps));
        }
    }

    /// Returns whether the command has died.
    pub fn has_crashed(&self) -> bool {
        let has_died = self.tree.end_process();
        if has_died && self.one_in(2, "power-loss") {
            self.tree.lose_power(&|| self.below("kept", 2) == 1);
        }
        has_died
    }

    /// Does what the server does before it opens its WAL, until that ends without a crash.
    pub async fn start(&self, flags: &Flags) -> Outcome {
        for attempt in 0..=CRASHES_MAX {
            let steps = if self.layout().is_etcds() { 50 } else { 12 };
            self.may_crash(attempt, if flags.wal_dir.is_some() { 2 * steps } else { steps });
            let started = Box::pin(self.start_once(flags)).await;
            if !self.has_crashed() {
                return started;
            }
        }
        unreachable!("the last attempt does not crash")
    }

    async fn start_once(&self, flags: &Flags) -> Outcome {
        let start = self.invocation(flags);
        if let Some(etcd) = Pending::find(start)? {
            etcd.run().await?;
        }
        start.check()?;
        self.place_wal(flags)
    }

    pub fn place_wal(&self, flags: &Flags) -> Outcome {
        let lock = |dir: &Path| self.tree.open_unsynced(dir);
        lock(&flags.member())?;
        Ok(wal_dir::place(&self.tree, &flags.member(), &self.invocation(flags).placement(), lock).map(drop)?)
    }

    /// Requires that a start with this mistake fails with a message that contains `expected`.
    pub async fn is_refused(&self, flags: &Flags, mistake: &str, expected: &str) -> Outcome {
        self.tree.sync_all();
        match self.start(flags).await {
            Ok(()) => Err(format!("a member starts {mistake}").into()),
            Err(why) if why.to_string().contains(expected) => Ok(()),
            Err(why) => Err(format!("a start {mistake} must fail with \"{expected}\", but fails with: {why}").into()),
        }
    }
}
