//! Builds Evenkeel's data directory from etcd's, in a staging directory.
//!
//! The import starts from a *base*: the state in etcd's database file, or the state in a backup that [`prepare`] has
//! copied while etcd was still running. It applies the committed entries after the base, and writes the result as a
//! checkpoint. The entries that are not known to be committed go only into the Raft log.
//!
//! The log also keeps the newest committed entries, so that a member that has moved earlier can catch up without a
//! Raft snapshot. It begins after the last entry that such a member could not apply: a membership change, or a request
//! whose outcome is known only from the database file.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use evenkeel_mvcc::Store;
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_raft::{Entry, HardState, Index, Mutants, Payload, Term, mutant};
use evenkeel_storage::checkpoint::prune;
use evenkeel_storage::wal::{Dump, Dumped};
use evenkeel_storage::{Batch, Disk, LogStart, Wal, guard, without_advice};

use super::origin::{self, Origin};
use super::source::{CORRUPT_ALARM, Database, EtcdDirectory, LET_ETCD_APPLY};
use super::translate::{self, Translated};
use super::{members, verify};
use crate::boot;
use crate::cluster::started;
use crate::config::Config;
use crate::disk::backup::load::{self, LoadError};
use crate::disk::checkpoint;
use crate::member::incarnation::{Record, files};
use crate::release::Release;
use crate::state::values::ValueReader;
use crate::state::{Cluster, State, imported, replay};

/// Why an import has failed. etcd's directory is unchanged in any case.
#[derive(Debug)]
pub enum ImportError {
    /// etcd's data cannot be imported.
    Rejected(String),
    /// The prepared directory cannot be used. An import into an empty directory may succeed.
    Unprepared(String),
    /// The staging directory cannot be written.
    Disk(String),
}

impl fmt::Display for ImportError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (ImportError::Rejected(why) | ImportError::Unprepared(why) | ImportError::Disk(why)) = self;
        f.write_str(why)
    }
}

impl From<String> for ImportError {
    fn from(why: String) -> ImportError {
        ImportError::Rejected(why)
    }
}

fn unwritten(error: impl fmt::Display) -> ImportError {
    ImportError::Disk(error.to_string())
}

/// What was imported.
pub struct Imported {
    /// The committed state.
    pub state: State,
    /// How the data differs from etcd's.
    pub warnings: Vec<String>,
}

/// Copies the backup that `live` was read with to an empty `disk`, on which an [`import`] can later continue.
pub async fn prepare(config: &Config, live: &EtcdDirectory, disk: &Arc<dyn Disk>) -> Result<Imported, ImportError> {
    let Base { mut wal, state, warnings, .. } = Base::load(config, live, &Origin::Etcd, disk).await?;
    let (index, term) = state.store.applied();
    let start = LogStart { segment: wal.current_segment(), index: Index(index), term: Term(term) };
    let hard_state = Some(HardState { term: start.term, vote: None });
    let snapshot = Some((start.index, start.term));
    wal.commit(Batch { hard_state, snapshot, ..Batch::default() }).await.map_err(unwritten)?;
    // The next boot or import reads the newest segment, which is quicker if it is empty.
    wal.rotate_segment().await.map_err(unwritten)?;
    wal.sync_end_file().await.map_err(unwritten)?;
    let start = LogStart { segment: wal.current_segment(), ..start };
    checkpoint::write_initial(disk, live.log.ids, &state, start).await.map_err(unwritten)?;
    Ok(Imported { state, warnings })
}

/// Imports `source` to `disk`, which is empty unless `is_prepared`. After a failure, `disk` must be emptied.
pub async fn import(
    config: &Config,
    source: &EtcdDirectory,
    disk: &Arc<dyn Disk>,
    is_prepared: bool,
) -> Result<Imported, ImportError> {
    let Database { contents, index, .. } = &source.database;
    let origin = if source.is_restored { Origin::Etcd } else { origin::at(&source.log, contents, *index)? };
    let mut base = match is_prepared {
        true => Base::open(config, source, disk).await.map_err(|why| ImportError::Unprepared(without_advice(&why)))?,
        false => Base::load(config, source, &origin, disk).await?,
    };
    let has_returned = matches!(origin, Origin::Exported(_)) && base.is_exact;
    let (mut state, segment) = CatchUp::run(config, source, &mut base, is_prepared).await?;
    let Cluster { members, removed, configuration, version, .. } = source.cluster.clone();
    state.change_cluster(|cluster| {
        (cluster.members, cluster.removed, cluster.configuration) = (members, removed, configuration);
        cluster.version = version;
        cluster.downgrade = cluster.downgrade.filter(|_| !source.is_restored);
    });
    if !source.is_restored && state.cluster().alarmed(pb::AlarmType::Corrupt) {
        return Err(CORRUPT_ALARM.to_owned().into());
    }
    if state.cluster().downgrade.is_some() && !has_returned {
        return Err("a downgrade is enabled; complete it, or run `etcdctl downgrade cancel`".to_owned().into());
    }
    // Without these records, a member that has lost its disk before it published its name would get its old ID back.
    let recorded = origin::exported(&source.log, contents).unwrap_or_default().started;
    mutant!(config.mutants, ImportDropsStartRecords, differs !recorded.is_empty() => let recorded = Vec::new());
    started::restore(&**disk, state.cluster(), &recorded).await.map_err(unwritten)?;
    files::write(&**disk, &incarnation(config, source, &state)).await.map_err(unwritten)?;
    let (index, term) = state.store.applied();
    let start = LogStart { segment, index: Index(index), term: Term(term) };
    base.wal.sync_end_file().await.map_err(unwritten)?;
    checkpoint::write_initial(disk, source.log.ids, &state, start).await.map_err(unwritten)?;
    prune(&**disk, &[start.index]).await.map_err(unwritten)?;
    base.warnings.extend(source.mislisted.iter().map(|id| {
        format!("etcd listed member {id:x} as a voter, but it is a learner; promote it when all members have moved")
    }));
    Ok(Imported { state, warnings: base.warnings })
}

/// A directory from etcdutl begins an incarnation, and an exported one continues the incarnation that it had.
fn incarnation(config: &Config, source: &EtcdDirectory, state: &State) -> Record {
    let cluster = source.log.ids.cluster;
    let contents = &source.database.contents;
    let hash = state.data_hash();
    mutant!(config.mutants, RestoreOriginOmitsData, when source.is_restored => let hash = 0);
    if source.is_restored {
        return Record::restored(cluster, Some(hash), contents.incarnation().as_ref());
    }
    origin::exported(&source.log, contents).and(contents.incarnation()).unwrap_or_else(|| Record::unknown(cluster))
}

/// A state whose values are in a WAL.
struct Base {
    wal: Wal,
    state: State,
    /// Whether the state is known to equal that of Evenkeel's members, including what etcd does not store.
    is_exact: bool,
    warnings: Vec<String>,
}

impl Base {
    /// Copies the database file.
    async fn load(
        config: &Config,
        source: &EtcdDirectory,
        origin: &Origin,
        disk: &Arc<dyn Disk>,
    ) -> Result<Base, ImportError> {
        let invalid = |why: &dyn fmt::Display| ImportError::Rejected(format!("the database file: {why}"));
        let position = source.database.position(&source.log)?;
        guard::install(&**disk).await.map_err(unwritten)?;
        let wal = Wal::create(disk.clone(), boot::options(config, source.log.ids)).await.map_err(unwritten)?;
        let (contents, versions, wal) = match load::copy(&*source.database.file, wal, config.wal_segment_bytes).await {
            Ok(loaded) => loaded,
            Err(LoadError::File(fault)) => return Err(invalid(&fault)),
            Err(LoadError::Wal(error)) => return Err(unwritten(error)),
        };
        // The hash of an exported state includes its index. Only empty entries can follow it in the file.
        let applied = if let Origin::Exported(exported) = origin { (exported.index, exported.term) } else { position };
        let revisions = (contents.newest(), contents.compacted);
        let mut warnings = contents.dropped_grants.clone();
        let store = load::index(&contents, versions, revisions, applied, &mut warnings).map_err(|why| invalid(&why))?;
        let mut state = State::new(store, members::of_database(&contents).map_err(|why| invalid(&why))?);
        state.bump = contents.bump;
        mutant!(config.mutants, ImportDropsBump, differs state.bump.0 != 0 => state.bump.0 = 0);
        let is_restored = matches!(origin, Origin::Exported(it) if origin::restore(&mut state, &contents, it));
        if !is_restored {
            state.set_auth(contents.users().map_err(|why| invalid(&why))?);
            imported::normalize(&mut state);
        }
        mutant!(config.mutants, ImportDatesLeases, when 0 < state.store.lease_count() =>
            contents.leases.iter().for_each(|(id, _)| state.store.rewrite_lease(*id, 0, position.0)));
        if applied.0 < position.0 {
            if position.1 < applied.1 {
                return Err(invalid(&"its terms are out of order"));
            }
            state.store.note_applied(position.0, position.1);
        }
        Ok(Base { wal, state, is_exact: is_restored || matches!(origin, Origin::Etcd), warnings })
    }

    /// Opens a prepared directory.
    async fn open(config: &Config, source: &EtcdDirectory, disk: &Arc<dyn Disk>) -> Result<Base, String> {
        let log = &source.log;
        let options = boot::options(config, source.log.ids);
        let found = checkpoint::newest(disk, options.identity, Mutants::NONE).await?.ok_or("it is incomplete")?;
        let LogStart { index: Index(index), term: Term(term), .. } = found.start;
        if source.database.index < index {
            return Err("the backup is newer than this member's database file".into());
        }
        if index + 1 < log.first() || log.term(index).is_some_and(|logged| logged != term) {
            return Err(format!("etcd's WAL no longer has the entries that follow entry {index} of the backup"));
        }
        if !matches!(origin::at(log, &source.database.contents, index)?, Origin::Etcd) {
            return Err("etcd has not written any request since the export".into());
        }
        let (wal, _) = Wal::open(disk.clone(), options, found.start).await.map_err(|error| error.to_string())?;
        // This fails if a segment is missing.
        ValueReader::new(wal.values(), &found.state.store).map_err(|error| error.to_string())?;
        verify_prepared(config, disk).await?;
        Ok(Base { wal, state: found.state, is_exact: true, warnings: source.database.contents.dropped_grants.clone() })
    }
}

/// Verifies every checksum of a prepared WAL. Once etcd's files are retired, it can be the only copy of the values.
async fn verify_prepared(config: &Config, disk: &Arc<dyn Disk>) -> Result<(), String> {
    mutant!(config.mutants, PreparedNotVerified => return Ok(()));
    let mut dump = Dump::open(disk.clone(), 0).await.map_err(|error| error.to_string())?;
    while let Some((_, item)) = dump.next_item().await.map_err(|error| error.to_string())? {
        if let Dumped::Corruption(error) = item {
            return Err(error.to_string());
        }
    }
    Ok(())
}

/// Writes and applies the entries after the base.
struct CatchUp<'a> {
    config: &'a Config,
    source: &'a EtcdDirectory,
    base: &'a mut Base,
    values: ValueReader,
    /// The last entry that the checkpoint contains.
    committed: u64,
    /// The state after that entry, once it has been reached.
    checkpoint: Option<State>,
    /// Whether the state must be compared with the database file when it reaches the file's index.
    is_prepared: bool,
}

impl CatchUp<'_> {
    /// Returns the committed state, and the segment in which the Raft log begins.
    async fn run(
        config: &Config,
        source: &EtcdDirectory,
        base: &mut Base,
        is_prepared: bool,
    ) -> Result<(State, u32), ImportError> {
        let committed = source.committed;
        let last = source.log.last();
        let hard_state = source.hard_state();
        mutant!(config.mutants, ImportDropsTail, differs committed < last => let last = committed);
        mutant!(config.mutants, ImportAppliesTail, differs committed < last => let committed = last);
        mutant!(config.mutants, ImportForgetsVote, differs hard_state.vote.is_some() =>
            let hard_state = HardState { vote: None, ..hard_state });
        let values = ValueReader::new(base.wal.values(), &Store::new()).map_err(unwritten)?;
        let mut catch_up = CatchUp { config, source, base, values, committed, checkpoint: None, is_prepared };
        let applied = catch_up.base.state.store.applied();
        let start = catch_up.log_start()?;
        catch_up.reached(applied.0)?;
        catch_up.write(applied.0 + 1..=start, false).await?;
        let segment = catch_up.base.wal.current_segment();
        let snapshot = Some((Index(start), Term(source.log.term(start).unwrap_or(applied.1))));
        let batch = Batch { hard_state: Some(hard_state), snapshot, ..Batch::default() };
        catch_up.base.wal.commit(batch).await.map_err(unwritten)?;
        catch_up.write(start + 1..=last, true).await?;
        Ok((catch_up.checkpoint.expect("the log reaches the commit index"), segment))
    }

    /// Chooses the entry after which the Raft log begins.
    fn log_start(&self) -> Result<u64, ImportError> {
        let EtcdDirectory { log, database, committed, cluster, .. } = self.source;
        let base = self.base.state.store.applied().0;
        let mut oldest = log.first() - 1;
        if log.term(oldest).is_none() && oldest != base {
            oldest += 1;
        }
        if !self.base.is_exact {
            let is_from_etcd = |index: &u64| matches!(self.source.entry(*index), Ok(Translated::Request(_, None)));
            oldest = (base + 1..=*committed).find(is_from_etcd).ok_or_else(|| {
                format!("etcd has not finished catching up with entries that Evenkeel wrote; {LET_ETCD_APPLY}")
            })?;
        }
        let mut start = *committed;
        let mut bytes = 0;
        while oldest < start && committed - start < self.config.snapshot_catchup_entries {
            bytes += log.bytes(start) as usize;
            let is_portable = match self.source.entry(start)? {
                Translated::Empty | Translated::Request(_, Some(_)) => true,
                Translated::Request(request, None) => {
                    // Before 3.5.16, a compaction also removes the tombstones at its own revision.
                    let may_remove_more = request.compaction.is_some() && cluster.level() == Release::V3_5;
                    database.index < start || !may_remove_more && !translate::depends_on_release(&request)
                }
                Translated::Members(_) | Translated::Unsupported(_) => false,
            };
            if !is_portable || self.config.raft_log_bytes < bytes {
                break;
            }
            start -= 1;
        }
        Ok(start)
    }

    /// Writes entries, and applies those after the base. Unless `is_log`, only their payloads are stored, as values.
    async fn write(&mut self, indexes: std::ops::RangeInclusive<u64>, is_log: bool) -> Result<(), ImportError> {
        let mut indexes = indexes.peekable();
        let batch_max = load::batch_bytes(self.config.wal_segment_bytes) as u64;
        while indexes.peek().is_some() {
            let mut entries = Vec::new();
            let mut requests = Vec::new();
            let mut bytes = 0;
            while let Some(index) = indexes.next_if(|_| bytes < batch_max) {
                bytes += self.source.log.bytes(index);
                let (entry, request) = self.translate(index)?;
                entries.push(entry);
                requests.push(request);
            }
            let data = |entry: &Entry| match &entry.payload {
                Payload::Data(data) => Bytes::from_owner(data.clone()),
                Payload::Empty | Payload::Config(_) => Bytes::new(),
            };
            let places = if is_log {
                self.base.wal.commit(Batch { entries: &entries, ..Batch::default() }).await.map_err(unwritten)?.places
            } else {
                let carries = &Vec::from_iter(entries.iter().map(data));
                self.base.wal.commit(Batch { carries, ..Batch::default() }).await.map_err(unwritten)?.carry_places
            };
            for ((entry, request), place) in entries.iter().zip(requests).zip(places) {
                let state = &mut self.base.state;
                let index = entry.index.0;
                if index <= state.store.applied().0 {
                    continue;
                }
                if entry.term.0 < state.store.applied().1 {
                    return Err(
                        format!("the WAL is corrupt: entry {index} has a lower term than its predecessor").into()
                    );
                }
                let is_second_grant = request.as_ref().is_some_and(|it| translate::is_second_grant(state, it));
                let rejection = replay::apply(state, entry, place, &self.values).await.map_err(|it| it.to_string())?;
                let is_doubtful =
                    request.zip(rejection).is_some_and(|(it, why)| translate::may_be_accepted(state, &it, why));
                if self.source.database.index < index && (is_second_grant || is_doubtful) {
                    return Err(
                        format!("etcd may give entry {index} another outcome than Evenkeel; {LET_ETCD_APPLY}").into()
                    );
                }
                self.reached(index)?;
            }
        }
        Ok(())
    }

    /// Translates an entry. Also returns its request if etcd wrote it.
    fn translate(&mut self, index: u64) -> Result<(Entry, Option<Box<pb::InternalRaftRequest>>), ImportError> {
        let (payload, request) = match self.source.entry(index)? {
            // The members are taken from `source`.
            Translated::Empty | Translated::Members(_) => (Payload::Empty, None),
            Translated::Request(_, Some(original)) if self.base.is_exact => (Payload::Data(original[..].into()), None),
            Translated::Request(request, original) => {
                self.base.is_exact |= original.is_none();
                (translate::payload(&request), Some(request))
            }
            // `EtcdDirectory` has rejected such entries unless the database file contains their effect.
            Translated::Unsupported(why) => return Err(ImportError::Unprepared(format!("entry {index} {why}"))),
        };
        let term = Term(self.source.log.term(index).expect("the entry was just read"));
        Ok((Entry { term, index: Index(index), payload }, request))
    }

    /// Called when the state includes the entry `index`.
    fn reached(&mut self, index: u64) -> Result<(), ImportError> {
        let state = &mut self.base.state;
        let database = &self.source.database;
        if self.is_prepared && index == database.index {
            let invalid = |fault| format!("the database file: {fault}");
            if let Some(what) = verify::difference(state, database).map_err(invalid)? {
                return Err(ImportError::Unprepared(format!("it differs from etcd's database file in {what}")));
            }
        }
        if index == self.committed {
            self.checkpoint = Some(state.clone());
        }
        Ok(())
    }
}
