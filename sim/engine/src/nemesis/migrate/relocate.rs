//! An operator who moves and copies the directories of a stopped Evenkeel member.
//!
//! After a move, the member must find its WAL. No other directory may get that WAL, and the member's files never change.

use std::io;
use std::path::Path;

use evenkeel::data_dir::Host;
use evenkeel_storage::file_system::FileSystem;
use evenkeel_storage::wal::{Identity, WAL_DIR};
use evenkeel_storage::{Options, Wal, wal_dir};

use super::machine::{Flags, Machine, Outcome};
use crate::nemesis::recover::require;

const ROUNDS_MAX: u64 = 3;

impl Machine<'_> {
    /// Makes some random moves and mistakes. `is_end_recorded` says that the end file covers the whole WAL.
    pub async fn relocate(&mut self, is_end_recorded: bool) -> Outcome {
        let files = self.files(&self.flags);
        for _ in 0..self.below("rounds", ROUNDS_MAX + 1) {
            self.name_wrong_directory().await?;
            if self.one_in(2, "copy") {
                self.start_copy().await?;
            }
            if self.one_in(3, "wrong-data-directory") {
                self.start_non_member().await?;
            }
            if is_end_recorded && self.one_in(4, "incomplete-wal") {
                self.start_with_incomplete_wal().await?;
            }
            self.move_directories()?;
            self.start(&self.flags).await.map_err(|why| format!("the member no longer finds its data: {why}"))?;
            self.tree.lose_power(&|| false);
            require(files == self.files(&self.flags), || "the member's files have changed while it was down".into())?;
        }
        Ok(())
    }

    /// Copies like `cp -a`, or like `cp -aL` with `follow`.
    fn copy(&self, from: &Path, to: &Path, follow: bool) -> io::Result<()> {
        match (self.tree.read_link(from), self.tree.list(from)) {
            (Ok(target), _) if !follow => self.tree.symlink(&target, to),
            (_, Ok(names)) => {
                self.tree.create_dir_all(to)?;
                names.iter().try_for_each(|name| self.copy(&from.join(name), &to.join(name), follow))
            }
            // A link that leads nowhere is skipped.
            _ => self.tree.image(from).map_or(Ok(()), |image| self.tree.put(to, image)),
        }
    }

    /// Moves like `mv`, which copies between file systems.
    fn move_path(&self, from: &Path, to: &Path) -> io::Result<()> {
        match self.one_in(2, "other-file-system") {
            true => self.copy(from, to, false).and_then(|()| self.fs().remove_all(from)),
            false => self.tree.rename(from, to),
        }
    }

    /// The member's flags for its data directory at another path. A WAL inside that directory comes along.
    fn flags_at(&self, data_dir: &Path) -> Flags {
        let moved = |wal: &Path| data_dir.join(wal.strip_prefix(self.flags.data_dir()).unwrap_or(wal));
        self.flags.at(data_dir, self.flags.wal_dir.as_deref().map(moved))
    }

    fn move_directories(&mut self) -> Outcome {
        if self.one_in(2, "move-data-directory") {
            let to = self.new_path()?;
            self.move_path(self.flags.data_dir(), &to)?;
            self.flags = self.flags_at(&to);
        }
        if self.one_in(2, "move-wal") {
            let from = self.flags.wal();
            let to = self.new_path()?;
            if self.one_in(2, "move-visible-files") {
                self.tree.create_dir_all(&to)?;
                for name in self.fs().names(&from).iter().filter(|name| !name.starts_with('.')) {
                    self.tree.rename(&from.join(name), &to.join(name))?;
                }
            } else {
                self.move_path(&from, &to)?;
            }
            self.flags.wal_dir = Some(to);
        }
        self.tree.sync_all();
        Ok(())
    }

    /// Like [`Machine::is_refused`], while the directory `hidden` is not mounted.
    async fn is_refused_without(&self, hidden: &Path, flags: &Flags, mistake: &str, expected: &str) -> Outcome {
        let away = self.new_path()?;
        self.tree.rename(hidden, &away)?;
        self.is_refused(flags, mistake, expected).await?;
        Ok(self.tree.rename(&away, hidden)?)
    }

    /// Starts a copy of the data directory, first as it is, and then with a copy of the WAL if it needs one.
    async fn start_copy(&self) -> Outcome {
        let (mut copy, follow) = (self.flags_at(&self.new_path()?), self.one_in(4, "copy-follows-links"));
        self.copy(self.flags.data_dir(), copy.data_dir(), follow)?;
        let is_forced = self.one_in(2, "copy-is-forced");
        let has_other_urls = self.one_in(2, "copy-has-other-urls");
        copy.config.force_new_cluster = is_forced;
        if has_other_urls {
            copy.config.initial_advertise_peer_urls = vec!["http://127.0.0.1:2380".into()];
        }
        let wal = self.flags.wal();
        let mistake = "on a copy with the WAL of the original";
        if follow && copy.wal_dir.is_some() {
            self.is_refused(&copy, mistake, "omit --wal-dir").await?;
            copy.wal_dir = None;
        } else if copy.wal() == wal {
            copy.wal_dir.take_if(|_| self.one_in(3, "copy-without-wal-dir"));
            match (is_forced || has_other_urls) && self.one_in(2, "original-is-not-mounted") {
                true => self.is_refused_without(self.flags.data_dir(), &copy, mistake, "copy the WAL too").await?,
                false => self.is_refused(&copy, mistake, "copy the WAL too").await?,
            }
            let claimed = wal_dir::claim(&self.tree, &copy.member(), |_| Ok(()));
            require(claimed.is_err(), || format!("a tool works {mistake}"))?;
            self.copy(&wal, copy.wal_dir.insert(self.new_path()?), false)?;
        }
        self.tree.sync_all();
        self.start(&copy).await.map_err(|why| format!("a complete copy does not start: {why}"))?;
        let is_separate = !self.fs().is_same(&copy.member().join(WAL_DIR), &wal);
        Ok(require(is_separate && self.files(&copy) == self.files(&self.flags), || format!("a member runs {mistake}"))?)
    }

    /// Combines the member's WAL with an empty data directory, and then with that of another member.
    async fn start_non_member(&self) -> Outcome {
        let flags = Flags { import_etcd_data: false, ..self.flags.at(&self.new_path()?, Some(self.flags.wal())) };
        self.is_refused(&flags, "with an existing WAL and an empty data directory", "is not empty").await?;
        let member = flags.member();
        let identity = Identity { cluster_id: 1, member_id: 1 };
        let options = Options { segment_bytes: 1 << 16, ..Options::new(identity) };
        Wal::create(self.tree.open_unsynced(&member)?, options).await?;
        self.fs().remove_all(&member.join(WAL_DIR))?;
        self.copy(&self.flags.member().join("checkpoint"), &member.join("checkpoint"), false)?;
        self.is_refused(&flags, "with the WAL of another member", "belongs to member").await
    }

    /// Names a copy of the WAL whose segments have only their headers so far.
    async fn start_with_incomplete_wal(&self) -> Outcome {
        let wal = self.flags.wal();
        let copy = self.new_path()?;
        self.copy(&wal, &copy, false)?;
        for path in self.fs().names(&copy).iter().filter(|name| name.ends_with(".seg")).map(|name| copy.join(name)) {
            let mut image = self.tree.image(&path)?;
            image.set_len(super::SECTOR as u64);
            self.tree.put(&path, image)?;
        }
        let flags = self.flags.at(self.flags.data_dir(), Some(copy));
        let mistake = "with an incomplete copy of its WAL";
        self.is_refused(&flags, mistake, "this member's WAL is in").await?;
        self.is_refused_without(&wal, &flags, mistake, "newest writes").await
    }
}
