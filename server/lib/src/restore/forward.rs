//! Rolls a snapshot file forward with the changes that have followed it.
//!
//! A change states an entry's effect and not its request, so the result does not depend on the release that applied it.

use std::collections::BTreeMap;
use std::sync::Arc;

use evenkeel_mvcc::{Key, LeaseId, Revision, VersionKind, VersionRow};
use evenkeel_proto::changes::change::Other;
use evenkeel_proto::changes::{Change, Position};
use evenkeel_storage::bbolt::Source;
use evenkeel_storage::{Disk, Wal};

use super::{ENTRY, RestoreError, unwritten};
use crate::boot;
use crate::config::Config;
use crate::disk::backup::load::{self, Copy};
use crate::disk::backup::pages::SnapshotFile;
use crate::disk::backup::read::{Contents, Fault, Versions};
use crate::disk::backup::schema;
use crate::member::Ids;
use crate::member::incarnation::Record;
use crate::state::hash_kv::hash_kv;
use crate::state::values::ValueReader;
use crate::state::{Cluster, State, from_wire};

/// A state that is being rolled forward.
pub struct RollForward {
    copy: Copy,
    contents: Contents,
    leases: BTreeMap<LeaseId, i64>,
    cluster: Cluster,
}

/// The result. It has no members and no alarms, which a restore would drop anyway.
pub struct RolledForward {
    /// The keys with their history, and the leases, users and roles.
    pub state: State,
    /// The values.
    pub values: ValueReader,
    /// The incarnation of the cluster that had this state.
    pub incarnation: Option<Record>,
}

impl RollForward {
    /// Loads `file`. The values are kept on the empty disk `scratch`, in files of `segment_bytes`.
    pub async fn begin(
        file: &dyn Source,
        scratch: Arc<dyn Disk>,
        segment_bytes: u32,
    ) -> Result<RollForward, RestoreError> {
        let config = Config { wal_segment_bytes: segment_bytes, ..Config::default() };
        let wal =
            Wal::create(scratch, boot::options(&config, Ids { cluster: 1, member: 1 })).await.map_err(unwritten)?;
        let (mut contents, copy) = Copy::begin(file, wal, segment_bytes).await?;
        let version = contents.other.get(schema::CLUSTER).and_then(|rows| rows.get(schema::CLUSTER_VERSION));
        let cluster =
            Cluster { version: version.and_then(|it| str::from_utf8(it).ok()?.parse().ok()), ..Cluster::default() };
        Ok(RollForward { copy, leases: contents.leases.drain(..).collect(), contents, cluster })
    }

    /// Applies the next change.
    pub async fn apply(&mut self, change: Change) -> Result<(), RestoreError> {
        for (sub, kv) in (0..).zip(change.versions) {
            self.contents.revision = change.position.unwrap_or_default().revision;
            let row = VersionRow {
                key: Key::from(&*kv.key),
                main: Revision(self.contents.revision),
                sub,
                create: Revision(kv.create_revision),
                version: kv.version,
                lease: LeaseId(kv.lease),
                kind: if kv.version == 0 {
                    VersionKind::Tombstone
                } else {
                    VersionKind::Put(from_wire::unplaced(&kv.value))
                },
            };
            self.copy.take(row, kv.value).await?;
        }
        match change.other {
            Some(Other::Granted(lease)) => _ = self.leases.insert(LeaseId(lease.id), lease.ttl),
            Some(Other::Revoked(id)) => _ = self.leases.remove(&LeaseId(id)),
            Some(Other::Compacted(revision)) => self.contents.compacted = Some(Revision(revision)),
            Some(Other::Auth(auth)) => self.contents.auth = auth,
            Some(Other::ClusterVersion(version)) => self.cluster.version = version.parse().ok(),
            None => {}
        }
        Ok(())
    }

    /// Builds the state, which must have reached `position`.
    pub async fn finish(self, position: Position) -> Result<RolledForward, RestoreError> {
        let contents = Contents { leases: self.leases.into_iter().collect(), ..self.contents };
        let (versions, wal) = self.copy.finish().await?;
        let revision = contents.newest();
        if revision.0 != position.revision {
            return Err(
                Fault::Contents(format!("it leads to revision {}, not {}", revision.0, position.revision)).into()
            );
        }
        let applied = (position.index, ENTRY.1.0);
        let store = load::index(&contents, versions, (revision, contents.compacted), applied, &mut Vec::new())?;
        let values = ValueReader::new(wal.values(), &store).map_err(unwritten)?;
        let mut state = State::new(store, self.cluster);
        state.bump = contents.bump;
        state.set_auth(contents.users()?);
        Ok(RolledForward { state, values, incarnation: contents.incarnation() })
    }
}

impl RolledForward {
    /// Computes `HashKV` from the values.
    pub async fn hash_kv(&self) -> Result<u32, RestoreError> {
        Ok(hash_kv(&self.state.store, self.state.bump, 0, &self.values).await.map_err(unwritten)?.hash)
    }

    /// Begins to encode the state as a snapshot file.
    pub async fn snapshot_file(&self) -> Result<SnapshotFile<'_>, RestoreError> {
        SnapshotFile::of_incarnation(&self.state, &self.values, self.incarnation.as_ref()).await.map_err(unwritten)
    }
}
