//! The Changes service, which gives `evenkeel-backup` the [recent changes](crate::state::changes).

use std::sync::Arc;

use bytes::Bytes;
use evenkeel_auth::Caller;
use evenkeel_mvcc::{EventKind, Key, Revision, Row, Store, ValueRef, VersionKind, VersionRow};
use evenkeel_proto::changes::changes_server::Changes;
use evenkeel_proto::changes::identity_server::Identity;
use evenkeel_proto::changes::{Change, Cursor, HashResponse, IdentityRequest, Part, ReadResponse, SnapshotResponse};
use evenkeel_proto::mvccpb::KeyValue;
use evenkeel_proto::store::Incarnation;
use evenkeel_storage::Purpose;
use evenkeel_types::thresholds;
use tonic::{Request, Response, Status};

use super::Dependencies;
use super::backup::{Backups, Pieces};
use super::middleware::rpc::{self, Gate, MESSAGE_COPIES, Method, ResponseStream, Source};
use crate::consensus::Consensus;
use crate::member::Context;
use crate::member::budget::Reservation;
use crate::member::incarnation::Record;
use crate::state::changes::Next;
use crate::state::shared::Shared;
use crate::state::{changes, hash_kv, to_wire};
use crate::transport::{CallInfo, ResponseAllowance};

const SERVICE: &str = "evenkeel.changes.Changes";
/// A response ends at this size, unless it has only one change.
const RESPONSE_BYTES_MAX: u32 = 4 << 20;

/// `evenkeel.changes.Changes`.
#[derive(Clone)]
pub struct ChangesService {
    context: Arc<Context>,
    shared: Arc<Shared>,
    consensus: Arc<Consensus>,
    gate: Arc<Gate>,
    backups: Arc<Backups>,
}

fn deletion(key: &Key) -> KeyValue {
    KeyValue { key: to_wire::key(key), ..KeyValue::default() }
}

fn key_value(row: Row<&Key>, value: Bytes) -> KeyValue {
    let key = to_wire::key(row.key);
    let create_revision = row.create.0;
    let mod_revision = row.modified.0;
    KeyValue { key, create_revision, mod_revision, version: row.version, value, lease: row.lease.0 }
}

fn not_kept() -> Status {
    Status::out_of_range("evenkeel: this member does not have the next change; ask another one, or take a snapshot")
}

impl ChangesService {
    pub(super) fn new(parts: &Dependencies<'_>, gate: &Arc<Gate>) -> ChangesService {
        ChangesService {
            context: parts.context.clone(),
            shared: parts.shared.clone(),
            consensus: parts.consensus.clone(),
            gate: gate.clone(),
            backups: Arc::new(Backups::new(parts)),
        }
    }

    /// Catches up with the leader, and checks that the cursor belongs to this history.
    async fn confirm(&self, cursor: &Cursor, caller: &Caller) -> Result<(), Status> {
        self.consensus.read_barrier().await?;
        self.shared.look_for(caller, cursor, |_| ())?;
        let own = self.context.incarnation.record();
        if cursor.incarnation.clone().is_some_and(|theirs| !own.agrees_with(&Record::from(theirs)))
            || cursor.position.is_some_and(|position| self.shared.changes.contradicts(position))
        {
            return Err(Status::aborted("evenkeel: the cursor belongs to another history; take a snapshot"));
        }
        Ok(())
    }

    /// Reads the values of the changes, and converts them up to the first one that has lost a value.
    async fn with_values(
        &self,
        changes: Vec<changes::Change>,
        cursor: &Cursor,
        caller: &Caller,
    ) -> Result<Vec<Change>, Status> {
        // This state is at least as new as the changes, so a caller gets none that follows the loss of its role.
        let (store, _hold) = self.shared.held_view_for(caller, cursor)?;
        // A value may have been relocated. After a compaction, it stays at its old location until that segment is freed.
        let location = |row: &Row| {
            let stored = store.get(&row.key, row.modified.0);
            stored
                .filter(|it| (it.version, it.value.crc) == (row.version, row.value.crc))
                .map_or(row.value, |it| it.value)
        };
        let events = changes.iter().flat_map(|change| &change.keys).flat_map(|keys| &keys.events);
        let locations = Vec::from_iter(events.filter(|it| it.kind == EventKind::Put).map(|it| location(&it.row)));
        drop(store);
        let values = self.shared.values().read(&locations, Purpose::PassOn).await;
        let mut values = values.into_iter();
        let mut version = |kind, row: &Row| match kind {
            EventKind::Delete => Some(deletion(&row.key)),
            EventKind::Put => Some(key_value(row.borrowed(), values.next()?.ok()?)),
        };
        let convert = |change: &changes::Change| {
            let events = change.keys.iter().flat_map(|keys| &keys.events);
            let versions = events.map(|it| version(it.kind, &it.row)).collect::<Option<_>>()?;
            Some(self.to_wire(change, versions))
        };
        let readable = Vec::from_iter(changes.iter().map_while(convert));
        if readable.is_empty() && !changes.is_empty() { Err(not_kept()) } else { Ok(readable) }
    }

    fn to_wire(&self, change: &changes::Change, versions: Vec<KeyValue>) -> Change {
        let age_ms = self.context.since(change.at).as_millis() as u64;
        Change {
            position: Some(change.position),
            age_ms,
            versions,
            other: change.other.as_deref().cloned(),
            part: None,
            user: change.user.as_deref().unwrap_or_default().to_owned(),
        }
    }

    /// Reads the cursor's part of a change from the store.
    async fn part(
        &self,
        change: &changes::Change,
        (cursor, bytes_max): (&Cursor, usize),
        caller: &Caller,
        allowance: &ResponseAllowance,
    ) -> Result<(Vec<Change>, Reservation), Status> {
        let (store, _hold) = self.shared.held_view_for(caller, cursor)?;
        let revision = Revision(change.position.revision);
        if !cursor.accepts_parts || revision < store.compacted() {
            return Err(not_kept());
        }
        let (rows, next_key) = rows_of_part(&store, revision, &cursor.next_key, bytes_max);
        drop(store);
        let bytes = rows.iter().map(size_in_response).sum();
        let memory = allowance.response(&self.context, bytes, MESSAGE_COPIES * bytes).await?;
        let values = self.shared.values().read(&Vec::from_iter(rows.iter().map(location)), Purpose::PassOn).await;
        let version = |(row, value): (&VersionRow, Option<Bytes>)| match row.kind {
            VersionKind::Tombstone => Some(deletion(&row.key)),
            VersionKind::Put(at) => {
                let VersionRow { ref key, create, main: modified, version, lease, .. } = *row;
                Some(key_value(Row { key, create, modified, version, lease, value: at }, value?))
            }
        };
        let versions = rows.iter().zip(values.into_iter().map(Result::ok)).map(version).collect::<Option<_>>();
        let places = rows.iter().map(|row| row.sub).collect();
        let part = Some(Part { version_count: change.version_count as u64, places, next_key });
        Ok((vec![Change { part, ..self.to_wire(change, versions.ok_or_else(not_kept)?) }], memory))
    }
}

fn location(row: &VersionRow) -> ValueRef {
    if let VersionKind::Put(at) = row.kind { at } else { ValueRef::EMPTY }
}

fn size_in_response(row: &VersionRow) -> usize {
    size_of::<KeyValue>() + row.key.len() + location(row).len as usize
}

/// Returns the versions of `revision` for some keys from `first` on, and the next key unless that was the last.
fn rows_of_part(store: &Store, revision: Revision, first: &[u8], bytes_max: usize) -> (Vec<VersionRow>, Bytes) {
    let mut rows = Vec::new();
    let mut bytes = 0;
    for (examined, (key, versions)) in store.versions_of(revision, first).enumerate() {
        if thresholds::CHANGE_PART_KEYS.get() <= examined || bytes_max < bytes {
            return (rows, to_wire::key(key));
        }
        rows.extend(versions.inspect(|row| bytes += size_in_response(row)));
    }
    (rows, Bytes::new())
}

#[tonic::async_trait]
impl Identity for ChangesService {
    async fn get(&self, request: Request<IdentityRequest>) -> Result<Response<Incarnation>, Status> {
        let method = Method::unary("evenkeel.changes.Identity", "Get");
        rpc::unary(&self.gate, method, request, async |_| Ok(self.context.incarnation.record().shared())).await
    }
}

#[tonic::async_trait]
impl Changes for ChangesService {
    async fn read(&self, request: Request<Cursor>) -> Result<Response<ReadResponse>, Status> {
        let allowance = CallInfo::of(&request).allowance;
        let recent = &self.shared.changes;
        let read = rpc::unary_for(&self.gate, Method::unary(SERVICE, "Read"), request, |cursor, caller| async move {
            self.confirm(&cursor, &caller).await?;
            let current = recent.current();
            let bytes_max =
                if (1..RESPONSE_BYTES_MAX).contains(&cursor.max_bytes) { cursor.max_bytes } else { RESPONSE_BYTES_MAX };
            let bytes_max = recent.response_bytes(bytes_max as usize);
            let next = match cursor.position {
                Some(position) => recent.after(position, bytes_max, self.context.now()).ok_or_else(not_kept)?,
                None => Next::Changes(Vec::new(), 0),
            };
            let (changes, memory) = match next {
                Next::Parts(change) => self.part(&change, (&cursor, bytes_max), &caller, &allowance).await?,
                // Another member has sent the earlier parts.
                Next::Changes(changes, _) if !cursor.next_key.is_empty() => {
                    self.part(changes.first().ok_or_else(not_kept)?, (&cursor, bytes_max), &caller, &allowance).await?
                }
                Next::Changes(changes, bytes) => {
                    let memory = allowance.response(&self.context, bytes, MESSAGE_COPIES * bytes).await?;
                    (self.with_values(changes, &cursor, &caller).await?, memory)
                }
            };
            let incarnation = Some(self.context.incarnation.record().shared());
            Ok((ReadResponse { incarnation, changes, current: Some(current) }, memory))
        });
        read.await.map(rpc::holding_memory)
    }

    async fn hash(&self, request: Request<Cursor>) -> Result<Response<HashResponse>, Status> {
        rpc::unary_for(&self.gate, Method::unary(SERVICE, "Hash").may_wait(), request, |cursor, caller| async move {
            self.confirm(&cursor, &caller).await?;
            let held = self.shared.drop_off_thread(self.shared.held_state());
            let found = hash_kv::in_background(&self.context, &held.0.store, held.0.bump, &*self.shared).await?;
            Ok(HashResponse { position: Some(changes::position(&held.0)), hash: found.hash })
        })
        .await
    }

    type SnapshotStream = ResponseStream<SnapshotResponse>;

    async fn snapshot(&self, request: Request<Cursor>) -> Result<Response<Self::SnapshotStream>, Status> {
        let method = Method::server_stream(SERVICE, "Snapshot");
        let allowance = CallInfo::of(&request).allowance;
        rpc::streaming(&self.gate, method, request, |cursor, client, _| async move {
            self.confirm(&cursor, &client.caller).await?;
            self.backups.clone().begin(client.caller, &allowance).await.map(Positioned)
        })
        .await
    }
}

struct Positioned(Pieces);

impl Source for Positioned {
    type Answer = SnapshotResponse;

    fn size(piece: &SnapshotResponse) -> usize {
        piece.blob.len()
    }

    async fn next(&mut self) -> Result<Option<SnapshotResponse>, Status> {
        let piece = self.0.next_piece().await?;
        Ok(piece.map(|(piece, position)| SnapshotResponse { position: Some(position), blob: piece.blob }))
    }
}
