//! Builds etcd's data directory from that of a stopped Evenkeel member.
//!
//! The database file gets the state at the last entry that is known to be committed. The WAL gets all later entries,
//! and some earlier ones for members that lag. Evenkeel stores no commit index, so [`known_committed`] infers one.
//!
//! The file `member/applied` names an entry that is known to be committed. It is updated at a graceful shutdown, and
//! when the members, the users or the cluster version change.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use evenkeel_mvcc::Store;
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_raft::{Entry, Index, NodeId, Payload, Position, Term};
use evenkeel_storage::bbolt::{Layout, Writer};
use evenkeel_storage::wal::{Survey, WAL_DIR};
use evenkeel_storage::{Disk, OpenMode, ReadPriority, ValueLocation};

use super::messages::{self, HardState, Record, SnapshotRecord};
use super::wal::{Encoder, FIRST_FILE};
use super::{DATABASE, members, origin, translate};
use crate::boot;
use crate::cluster::apply;
use crate::disk::backup::pages::Pages;
use crate::disk::backup::schema;
use crate::env::Ids;
use crate::offline::Directory;
use crate::release::Release;
use crate::state::shared::Shared;
use crate::state::values::ValueReader;
use crate::state::{Cluster, State, format, replay};

/// The file that records an applied entry.
const APPLIED_FILE: &str = "applied";
/// How often a busy member checks whether it has to update that file.
const APPLIED_INTERVAL: Duration = Duration::from_millis(50);
/// The number of committed entries that the WAL keeps, which is how many etcd keeps for slow followers.
const CATCH_UP_ENTRIES: u64 = 5_000;

const START_AGAIN: &str = "start the member, wait until it serves, stop it with SIGTERM, and repeat the export. \
     If most members already run etcd, it cannot serve, so remove it from the cluster and add a new etcd member";

/// Receives etcd's files. Paths are relative to its directory `member`.
pub trait Output: Send {
    /// Writes `bytes` at `offset`, and creates the file if it does not exist.
    fn write(&mut self, path: &str, offset: u64, bytes: &[u8]) -> io::Result<()>;
}

/// Records that the entry `applied` is committed. That stays true, so the file needs no sync and is never outdated.
pub async fn record_applied(disk: &dyn Disk, (index, term): (u64, u64)) -> io::Result<()> {
    // After a restart, a member without a quorum stays at its checkpoint.
    if recorded_applied(disk).await.is_some_and(|known| (term, index) <= (known.term.0, known.index.0)) {
        return Ok(());
    }
    let mut bytes = [index.to_le_bytes(), term.to_le_bytes()].concat();
    bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
    disk.open(APPLIED_FILE, OpenMode::Create).await?.write_at(0, bytes.into()).await
}

/// Calls [`record_applied`] after each change of the members, the users or the cluster version, so that a killed member
/// can be exported too. An export can leave all other entries for etcd to commit. This never returns.
pub async fn keep_recording_applied<T>(disk: &dyn Disk, shared: &Shared) -> T {
    let mut applied = shared.applied();
    let published = shared.published();
    let mut recorded = None;
    while applied.changed().await.is_ok() {
        let changes = Some((published.membership_version(), published.auth_mark(), published.cluster_version()));
        if std::mem::replace(&mut recorded, changes) != changes {
            let position = shared.view().applied();
            // Without the record, an export is at worst declined.
            let _ = record_applied(disk, position).await;
        }
        tokio::time::sleep(APPLIED_INTERVAL).await;
    }
    std::future::pending().await
}

/// Returns the entry that [`record_applied`] has recorded, if the file is intact.
pub async fn recorded_applied(disk: &dyn Disk) -> Option<Position> {
    let file = disk.open(APPLIED_FILE, OpenMode::Read).await.ok()?;
    let bytes = file.read(Vec::from_iter(Some(0..20)), ReadPriority::One).await.pop()?.ok()?;
    let ([index, term], crc) = bytes.as_chunks() else { return None };
    let position = Position { index: Index(u64::from_le_bytes(*index)), term: Term(u64::from_le_bytes(*term)) };
    (*crc == crc32c::crc32c(&bytes[..16]).to_le_bytes()).then_some(position)
}

/// Returns the last entry of a directory that is certainly committed. `applied` is an entry that the member has applied.
pub fn known_committed(directory: &Directory, applied: Option<Position>) -> u64 {
    let entries = || directory.wal.iter().flat_map(Survey::entries).map(|(entry, _)| entry);
    let configuration = directory.cluster().configuration;
    let is_alone = configuration.members().into_iter().eq([NodeId(directory.ids.member)]);
    let mut known = directory.checkpoint.start.index;
    let mut first_of_term = Position::default();
    let mut last_change = Index(0);
    for entry in entries() {
        let position = Position { index: entry.index, term: entry.term };
        first_of_term = if first_of_term.term == entry.term { first_of_term } else { position };
        let mut request = pb::InternalRaftRequest::default();
        known = known.max(match &entry.payload {
            // The only member commits all that it has.
            _ if applied == Some(position) || is_alone => entry.index,
            // A leader changes the membership only after the previous change is committed.
            Payload::Config(_) => std::mem::replace(&mut last_change, entry.index),
            // Before it sets the cluster version, a leader waits until its first entry is committed.
            Payload::Data(data)
                if known == Index(0)
                    && format::read(Bytes::from_owner(data.clone()), &mut request).is_ok()
                    && request.data_format == 0
                    && request.cluster_version_set.is_some() =>
            {
                first_of_term.index
            }
            _ => known,
        });
    }
    known.0
}

/// The contents of etcd's directory.
pub struct Export {
    /// The IDs of the member.
    pub ids: Ids,
    /// The term, the vote and the commit index.
    pub hard_state: HardState,
    /// The state in the database file.
    pub state: State,
    /// The Raft log.
    pub entries: Vec<messages::Entry>,
    /// The oldest etcd that can start on the directory.
    pub release: Release,
    /// The entry that precedes `entries`, and the cluster metadata after it.
    start: ((u64, u64), Cluster),
    /// The members whose start this one has recorded.
    started: Vec<u64>,
    incarnation: schema::Rows,
    values: ValueReader,
}

impl Export {
    /// Plans the export of a directory whose entries up to `committed` are committed.
    pub async fn of(directory: &Directory, committed: u64) -> Result<Export, String> {
        let survey = directory.wal.as_ref().map_err(ToString::to_string)?;
        Export::of_entries(directory, survey.entries(), committed).await
    }

    /// Like [`Export::of`], with the entries of the directory's WAL given explicitly.
    pub async fn of_entries(
        directory: &Directory,
        entries: &[(Entry, ValueLocation)],
        committed: u64,
    ) -> Result<Export, String> {
        let survey = usable_wal(directory)?;
        let values = ValueReader::new(survey.values(), &Store::new()).map_err(|error| error.to_string())?;
        let mut state = directory.checkpoint.state.clone();
        let mut start = (state.store.applied(), state.cluster().clone());
        let mut exported = state.clone();
        let mut translated = Vec::new();
        let mut release = state.cluster().level();
        for (entry, place) in entries.iter().filter(|(entry, _)| directory.checkpoint.start.index < entry.index) {
            let index = entry.index.0;
            let term = entry.term.0;
            if let Payload::Config(change) = &entry.payload {
                if committed < index {
                    return Err(format!(
                        "entry {index} changes the membership, and is not known to be committed; {START_AGAIN}"
                    ));
                }
                let mut outcome = Ok(());
                state.change_cluster(|cluster| outcome = apply::apply(cluster, change).map(drop));
                outcome?;
            }
            let data = apply_and_translate(&mut state, entry, *place, &values, committed < index).await?;
            let is_portable = data.is_some();
            translated.extend(data.map(|data| messages::Entry { kind: messages::Entry::NORMAL, term, index, data }));
            // etcd cannot start from a snapshot at index 0.
            if !is_portable || index == 1 || index + CATCH_UP_ENTRIES <= committed {
                start = ((index, term), state.cluster().clone());
                translated.clear();
            }
            if index <= committed {
                release = state.cluster().level();
            }
            if index == committed {
                exported = state.clone();
            }
            release = release.max(state.cluster().level());
        }
        // The bump is older than every entry, so it counts even if only an uncommitted one reports it.
        exported.bump = state.bump;
        check(&exported, directory.ids)?;
        let evenkeel_raft::HardState { term, vote } =
            boot::proven_hard_state(survey.hard_state(), directory.checkpoint.start.term, directory.ids);
        let hard_state =
            HardState { term: term.0, vote: vote.map_or(0, |id| id.0), commit: exported.store.applied().0 };
        let started = directory.recorded_starts().await?.into_iter().collect();
        Ok(Export {
            ids: directory.ids,
            hard_state,
            state: exported,
            entries: translated,
            release,
            start,
            started,
            incarnation: schema::incarnation(&directory.incarnation),
            values,
        })
    }

    /// The bytes of keys and values that the database file will have.
    pub fn data_bytes(&self) -> u64 {
        self.state.store.live_bytes()
    }

    /// Encodes the WAL up to its entries.
    pub fn wal_head(&self) -> Encoder {
        let ((index, term), cluster) = &self.start;
        let mut wal = Encoder::new(self.ids);
        let conf_state = Some(members::conf_state(cluster));
        wal.push(Record::SNAPSHOT, &SnapshotRecord { index: *index, term: *term, conf_state });
        wal
    }

    /// Writes all files. Returns the size of the database file.
    pub async fn write(&self, output: &mut impl Output) -> Result<u64, String> {
        let mut wal = self.wal_head();
        self.entries.iter().for_each(|entry| wal.push(Record::ENTRY, entry));
        wal.push(Record::STATE, &self.hard_state);
        let (name, snapshot) = members::snapshot_file(&self.start.1, self.start.0);
        write(output, &format!("{WAL_DIR}/{FIRST_FILE}"), 0, &wal.finish())?;
        write(output, &name, 0, &snapshot)?;
        self.write_database(output).await
    }

    async fn write_database(&self, output: &mut impl Output) -> Result<u64, String> {
        let mut exported = (schema::EXPORTED, origin::bucket(&self.state, self.ids.cluster, self.started.clone()));
        exported.1.extend(self.incarnation.clone());
        let mut pages = Pages::new(&self.state, &self.values, Layout::default(), Some(exported));
        let mut offset = 0;
        while let Some(bytes) = pages.next_pages().await.map_err(|error| error.to_string())? {
            offset += write(output, DATABASE, offset, &bytes)?;
        }
        let layout = pages.layout;
        // The first pages describe the layout, which is known only now.
        write(output, DATABASE, 0, &Writer::new(layout).take())?;
        Ok(layout.bytes())
    }
}

fn write(output: &mut impl Output, path: &str, offset: u64, bytes: &[u8]) -> Result<u64, String> {
    output.write(path, offset, bytes).map_err(|error| format!("cannot write etcd's file {path}: {error}"))?;
    Ok(bytes.len() as u64)
}

/// Returns the WAL, unless it may have lost entries. etcd would vote as if the member had never acknowledged them.
fn usable_wal(directory: &Directory) -> Result<&Survey, String> {
    if let Some(why) = directory.refusal().or(directory.contradiction.map(str::to_owned)) {
        return Err(why);
    }
    let survey = directory.wal.as_ref().map_err(ToString::to_string)?;
    if survey.loss().is_some() || survey.missing_entries().is_some() {
        return Err(format!("the last write of the WAL is incomplete or corrupt; {START_AGAIN}"));
    }
    Ok(survey)
}

/// Applies an entry, and returns its payload for etcd, or `None` if etcd's log must begin after it. `is_open` says
/// whether etcd will apply it too.
async fn apply_and_translate(
    state: &mut State,
    entry: &Entry,
    place: ValueLocation,
    values: &ValueReader,
    is_open: bool,
) -> Result<Option<Bytes>, String> {
    let mut request = pb::InternalRaftRequest::default();
    let data = if let Payload::Data(data) = &entry.payload { Some(data) } else { None };
    // If the payload is unreadable, applying it reports the reason.
    data.into_iter().for_each(|data| _ = format::read(Bytes::from_owner(data.clone()), &mut request));
    let adds_long_name = schema::adds_long_name(&request);
    if is_open && (adds_long_name || translate::is_second_grant(state, &request)) {
        return Err(format!("etcd may give entry {} another outcome than Evenkeel; {START_AGAIN}", entry.index));
    }
    let rejection = replay::apply(state, entry, place, values).await.map_err(|error| error.to_string())?;
    if adds_long_name || matches!(entry.payload, Payload::Config(_)) {
        return Ok(None);
    }
    let Some(data) = data else { return Ok(Some(Bytes::new())) };
    translate::to_etcd(data, request, rejection.is_none())
        .map(Some)
        .map_err(|why| format!("entry {} {why}", entry.index))
}

/// Rejects a state that etcd cannot continue from.
fn check(state: &State, ids: Ids) -> Result<(), String> {
    let cluster = state.cluster();
    if state.store.applied().0 == 0 || cluster.configuration.voters.is_empty() {
        return Err(format!("no entry is known to be committed; {START_AGAIN}"));
    }
    if !cluster.members.contains_key(&ids.member) {
        return Err(format!("member {:x} has been removed, or has not caught up with its addition yet", ids.member));
    }
    if cluster.configuration.is_joint()
        || cluster.members.values().any(|it| it.promote_when_ready || it.replaces.is_some())
    {
        return Err("a replacement or an automatic promotion of a member is in progress, which etcd cannot complete; \
                    start the member, complete the change or remove the learner, and repeat the export"
            .into());
    }
    if cluster.alarmed(pb::AlarmType::Corrupt) {
        return Err(super::source::CORRUPT_ALARM.into());
    }
    schema::check_names(state)
}
