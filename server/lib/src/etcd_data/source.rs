//! Reads etcd's data directory, except for the keys, and decides whether it can be imported. Nothing is written.
//!
//! A corrupt `.snap` file is reported only if the older ones and the WAL cannot replace it.

use evenkeel_proto::etcdserverpb::AlarmType;
use evenkeel_raft::{HardState, NodeId, Term};

use super::translate::{self, Translated};
use super::wal::Log;
use super::{DATABASE, File, Files, SNAP_DIR, configuration};
use crate::config::Config;
use crate::disk::backup::read::{self, Contents};
use crate::disk::backup::schema;
use crate::release::{self, Release, Version};
use crate::service::lease::lease_ttl_min_seconds;
use crate::state::Cluster;

/// The advice for an entry that only etcd can apply. etcd records its applied index only together with a change.
pub(super) const LET_ETCD_APPLY: &str = "start etcd again, make any successful write such as `etcdctl lease grant 1`, \
     stop etcd with SIGTERM, and repeat the import";

/// etcd's database file, or a snapshot file of it.
pub struct Database {
    pub(super) file: File,
    /// Everything except the keys.
    pub(super) contents: Contents,
    /// The last entry whose effect the file contains.
    pub index: u64,
    /// The term of that entry. etcd 3.4 does not record it.
    term: Option<u64>,
}

impl Database {
    /// Reads everything except the keys.
    pub fn read(file: File) -> Result<Database, String> {
        let contents = read::read_metadata(&*file).map_err(|fault| fault.to_string())?;
        let number =
            |name: &[u8]| Some(u64::from_be_bytes(contents.other.get(schema::META)?.get(name)?[..].try_into().ok()?));
        let index = number(schema::APPLIED_INDEX).unwrap_or(0);
        let term = number(schema::APPLIED_TERM);
        Ok(Database { file, index, term: term.filter(|term| *term != 0), contents })
    }

    fn open(files: &dyn Files, path: &str) -> Result<Database, String> {
        let file = files.open(path).map_err(|error| error.to_string());
        file.and_then(Database::read).map_err(|why| format!("member/{path}: {why}"))
    }

    /// The index and the term of the file's last entry. Fails if `log` disagrees with the file or ends before it.
    pub(super) fn position(&self, log: &Log) -> Result<(u64, u64), String> {
        let index = self.index;
        let last = log.last();
        match (log.term(index), self.term) {
            _ if last < index => Err(format!(
                "the database file contains entry {index}, but the WAL ends at entry {last}; the WAL is truncated, or \
                 the two are from different members"
            )),
            (Some(logged), Some(stored)) if logged != stored => Err(format!(
                "entry {index} has term {stored} in the database file, but term {logged} in the WAL; the two are from \
                 different clusters"
            )),
            (Some(term), _) | (_, Some(term)) if log.first() <= index + 1 => Ok((index, term)),
            _ => Err(format!("the WAL lacks the entries that follow entry {index} of the database file")),
        }
    }
}

/// The data directory of a member of etcd.
pub struct EtcdDirectory {
    /// The Raft log.
    pub log: Log,
    /// The database file.
    pub database: Database,
    /// The last entry that is known to be committed.
    pub committed: u64,
    /// The members and the cluster version as of that entry.
    pub cluster: Cluster,
    /// The learners that etcd lists as voters.
    pub(super) mislisted: Vec<u64>,
    /// Whether the directory is as `etcdutl snapshot restore` made it.
    pub is_restored: bool,
    pub(super) ttl_min: i64,
}

impl EtcdDirectory {
    /// Reads the directory of a stopped member. The log includes the entry `from`, if the WAL still has it.
    pub fn read(config: &Config, files: &dyn Files, from: u64) -> Result<EtcdDirectory, String> {
        EtcdDirectory::with(config, files, Database::open(files, DATABASE)?, from, false)
    }

    /// Reads the directory of a running member. `backup` stands in for its database file, which keeps changing.
    pub fn read_live(config: &Config, files: &dyn Files, backup: Database) -> Result<EtcdDirectory, String> {
        EtcdDirectory::with(config, files, backup, u64::MAX, true)
    }

    fn with(
        config: &Config,
        files: &dyn Files,
        mut database: Database,
        from: u64,
        is_live: bool,
    ) -> Result<EtcdDirectory, String> {
        let from = from.min(database.index.saturating_sub(config.snapshot_catchup_entries));
        let log = Log::read(files, from.min(configuration::first_needed(files, &database)?), is_live)?;
        if database.index < log.snapshot.0 && !is_live {
            // etcd has received a snapshot from its leader, but has not moved the file into place yet.
            database =
                Database::open(files, &format!("{SNAP_DIR}/{:016x}.snap.db", log.snapshot.0)).map_err(|why| {
                    format!("member/{DATABASE} is older than the snapshot at entry {}, and {why}", log.snapshot.0)
                })?;
        }
        database.position(&log)?;
        let committed = log.hard_state.commit.max(database.index);
        if log.last() < committed {
            return Err(format!("the WAL is truncated: entry {committed} is committed, but it ends at {}", log.last()));
        }
        let is_restored = (log.first(), log.last(), log.hard_state.term) == (1, log.snapshot.0, 1) && 0 < log.last();
        let ttl_min = lease_ttl_min_seconds(config.election_timeout);
        let (cluster, mislisted) = Default::default();
        let mut directory = EtcdDirectory { log, database, committed, cluster, mislisted, is_restored, ttl_min };
        (directory.cluster, directory.mislisted) = configuration::read(config, files, &directory)?;
        directory.check(config)?;
        Ok(directory)
    }

    pub(super) fn entry(&self, index: u64) -> Result<Translated, String> {
        Ok(translate::to_evenkeel(&self.log.entry(index)?, self.ttl_min))
    }

    /// The term and the vote. etcd writes entries before the term, so a torn write can leave the term behind.
    pub(super) fn hard_state(&self) -> HardState {
        let stored = self.log.hard_state;
        let last_term = self.log.term(self.log.last()).unwrap_or(0);
        let vote = (stored.vote != 0 && last_term <= stored.term).then_some(NodeId(stored.vote));
        HardState { term: Term(stored.term.max(last_term)), vote }
    }

    /// Fails if etcd's member list has a wrong role. An import corrects it, but the operator plans the move by that list.
    pub fn check_member_list(&self) -> Result<(), String> {
        self.mislisted.first().map_or(Ok(()), |id| Err(configuration::disagreement(*id)))
    }

    fn check(&self, config: &Config) -> Result<(), String> {
        let own = self.log.ids.member;
        let contents = &self.database.contents;
        let storage = contents.version.parse().unwrap_or(Release::V3_5.version());
        let newest = self.cluster.version.unwrap_or(Version::LOWEST).max(storage);
        if Release::NEWEST.version() < newest {
            return Err(format!("it has version {newest}; downgrade the cluster to {} first", Release::NEWEST));
        }
        if release::admit(config.release, storage, self.cluster.version).is_err() {
            return Err(format!("it has version {newest}, which is above --release-level; remove that flag"));
        }
        if self.cluster.removed.contains(&own) {
            return Err(format!("its member {own:x} has been removed from the cluster"));
        }
        if !self.cluster.members.contains_key(&own) {
            return Err(format!(
                "the WAL belongs to member {own:x}, which the data does not list; either the WAL and the database file \
                 are from different clusters, or the member is new and has not caught up yet"
            ));
        }
        contents.users().map_err(|why| format!("member/{DATABASE}: {why}"))?;
        if !self.is_restored && contents.alarms.iter().any(|alarm| alarm.alarm() == AlarmType::Corrupt) {
            return Err(CORRUPT_ALARM.into());
        }
        Ok(())
    }
}

pub(super) const CORRUPT_ALARM: &str = "the alarm CORRUPT is active, so the members may have different data; repair the cluster and disarm the alarm first";
