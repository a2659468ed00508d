//! The Changes service, which gives `evenkeel-backup` the [recent changes](crate::state::changes).

use std::sync::Arc;

use evenkeel_auth::Caller;
use evenkeel_mvcc::{EventKind, Row};
use evenkeel_proto::changes::changes_server::Changes;
use evenkeel_proto::changes::{Change, Cursor, HashResponse, ReadResponse, SnapshotResponse};
use evenkeel_proto::mvccpb::KeyValue;
use evenkeel_storage::Purpose;
use tonic::{Request, Response, Status};

use super::Dependencies;
use super::backup::{Backups, Pieces};
use super::middleware::rpc::{self, Gate, MESSAGE_COPIES, Method, ResponseStream, Source};
use crate::consensus::Consensus;
use crate::member::Context;
use crate::member::incarnation::Record;
use crate::state::shared::Shared;
use crate::state::{changes, hash_kv, to_wire};
use crate::transport::CallInfo;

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
        let (mut values, now) = (values.into_iter(), self.context.now());
        let mut version = |kind, row: &Row| match kind {
            EventKind::Delete => Some(KeyValue { key: to_wire::key(&row.key), ..KeyValue::default() }),
            EventKind::Put => Some(KeyValue {
                key: to_wire::key(&row.key),
                create_revision: row.create.0,
                mod_revision: row.modified.0,
                version: row.version,
                value: values.next()?.ok()?,
                lease: row.lease.0,
            }),
        };
        let convert = |change: &changes::Change| {
            Some(Change {
                position: Some(change.position),
                age_ms: now.saturating_sub(change.at).as_millis() as u64,
                versions: change
                    .keys
                    .iter()
                    .flat_map(|keys| &keys.events)
                    .map(|it| version(it.kind, &it.row))
                    .collect::<Option<_>>()?,
                other: change.other.as_deref().cloned(),
            })
        };
        let readable = Vec::from_iter(changes.iter().map_while(convert));
        if readable.is_empty() && !changes.is_empty() { Err(not_kept()) } else { Ok(readable) }
    }
}

#[tonic::async_trait]
impl Changes for ChangesService {
    async fn read(&self, request: Request<Cursor>) -> Result<Response<ReadResponse>, Status> {
        let (allowance, recent) = (CallInfo::of(&request).allowance, &self.shared.changes);
        let read = rpc::unary_for(&self.gate, Method::unary(SERVICE, "Read"), request, |cursor, caller| async move {
            self.confirm(&cursor, &caller).await?;
            let current = recent.current();
            let bytes_max =
                if (1..RESPONSE_BYTES_MAX).contains(&cursor.max_bytes) { cursor.max_bytes } else { RESPONSE_BYTES_MAX };
            let found = cursor
                .position
                .map_or(Some(Default::default()), |it| recent.after(it, bytes_max as usize, self.context.now()));
            let (changes, bytes) = found.ok_or_else(not_kept)?;
            let memory = allowance.response(&self.context, bytes, MESSAGE_COPIES * bytes).await?;
            let changes = self.with_values(changes, &cursor, &caller).await?;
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

    async fn next(&mut self) -> Result<Option<SnapshotResponse>, Status> {
        let piece = self.0.next_piece().await?;
        Ok(piece.map(|(piece, position)| SnapshotResponse { position: Some(position), blob: piece.blob }))
    }
}
