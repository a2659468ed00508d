//! etcd's bbolt buckets and their contents. Numbers are big-endian.
//!
//! | bucket | key | value |
//! |---|---|---|
//! | `key` | main revision, `_`, sub-revision, and `t` for a tombstone | `mvccpb.KeyValue` |
//! | `lease` | ID | [`Lease`] |
//! | `authUsers`, `authRoles` | name | `authpb.User`, `authpb.Role` |
//! | `members`, `members_removed` | ID in hex | JSON; `removed` |
//! | `alarm` | `AlarmMember` | empty |
//! | `meta`, `auth`, `cluster` | names | counters and versions |

use std::collections::BTreeMap;

use evenkeel_mvcc::Revision;
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_storage::bbolt::Writer;
use prost::Message;
use serde_json::json;

use crate::member::incarnation::Record;
use crate::state::auth::stored;
use crate::state::{Bump, State, feature_gates, to_wire};

pub const KEY: &str = "key";
pub const LEASE: &str = "lease";
pub const META: &str = "meta";
pub const ALARM: &str = "alarm";
pub const AUTH: &str = "auth";
pub const USERS: &str = "authUsers";
pub const ROLES: &str = "authRoles";
pub const CLUSTER: &str = "cluster";
pub const MEMBERS: &str = "members";
pub const REMOVED: &str = "members_removed";
/// The bucket in which an export stores the state that etcd has no place for. etcd keeps it and never reads it.
pub const EXPORTED: &str = "evenkeel";
/// The key of the cluster incarnation in that bucket, which backups have too.
pub const INCARNATION: &[u8] = b"incarnation";

pub const COMPACTION_BEGUN: &[u8] = b"scheduledCompactRev";
pub const COMPACTION_DONE: &[u8] = b"finishedCompactRev";
pub const STORAGE_VERSION: &[u8] = b"storageVersion";
pub const AUTH_ENABLED: &[u8] = b"authEnabled";
pub const AUTH_REVISION: &[u8] = b"authRevision";
pub const APPLIED_INDEX: &[u8] = b"consistent_index";
pub const APPLIED_TERM: &[u8] = b"term";
pub const CONF_STATE: &[u8] = b"confState";
pub const CLUSTER_VERSION: &[u8] = b"clusterVersion";
pub const DOWNGRADE: &[u8] = b"downgrade";

/// bbolt's limit for a key. Only the names of users and roles can reach it, because a client's key is part of a value.
const KEY_BYTES_MAX: usize = 32_768;

/// Whether the request adds a user or role whose name etcd cannot store. etcd exits when it applies such a request.
pub fn adds_long_name(request: &pb::InternalRaftRequest) -> bool {
    let users = request.auth_user_add.iter();
    let roles = request.auth_role_add.iter();
    users.map(|it| &it.name).chain(roles.map(|it| &it.name)).any(|name| KEY_BYTES_MAX < name.len())
}

/// Fails if the state has a name that etcd cannot store. Releases up to 0.3.0 accept such names.
pub fn check_names(state: &State) -> Result<(), String> {
    let Some(auth) = state.auth() else { return Ok(()) };
    let mut names = auth.users().map(|(name, _)| ("user", name)).chain(auth.roles().map(|(name, _)| ("role", name)));
    let Some((kind, name)) = names.find(|(_, name)| KEY_BYTES_MAX < name.len()) else { return Ok(()) };
    Err(format!(
        "the name of the {kind} {:?}... has {} bytes, but etcd can store only {KEY_BYTES_MAX}; while Evenkeel serves, \
         replace that {kind} with one that has a shorter name",
        String::from_iter(name.chars().take(32)),
        name.len()
    ))
}

/// A lease, with its times in seconds.
#[derive(Clone, PartialEq, Message)]
pub struct Lease {
    #[prost(int64, tag = "1")]
    pub id: i64,
    #[prost(int64, tag = "2")]
    pub ttl: i64,
    #[prost(int64, tag = "3")]
    pub remaining: i64,
}

/// A bucket that is small enough to be in memory.
pub type Rows = BTreeMap<Vec<u8>, Vec<u8>>;

/// The storage version recorded in a backup. It is `None` at cluster version 3.5.
pub fn storage_version(state: &State) -> Option<&'static str> {
    Some(state.cluster().level()).filter(|at| feature_gates::STORAGE_VERSION <= *at).map(|at| at.cluster())
}

/// All buckets except the key and lease buckets.
pub fn small_buckets(state: &State) -> Vec<(&'static str, Rows)> {
    let cluster = state.cluster();
    let auth = stored::to_proto(&state.auth().cloned().unwrap_or_default());
    let hex = |id: &u64| format!("{id:x}").into_bytes();
    let members = cluster.members.iter().map(|(id, it)| {
        let member = json!({
            "id": id, "name": it.name, "isLearner": it.is_learner, "peerURLs": it.peer_urls, "clientURLs": it.client_urls,
        });
        (hex(id), member.to_string().into())
    });
    let version = cluster.version.map(|version| (CLUSTER_VERSION.into(), version.to_string().into()));
    let downgrade = cluster.downgrade.map(|target| json!({"target-version": target.to_string(), "enabled": true}));
    let alarms = cluster.alarms.iter().map(|&(member_id, alarm)| pb::AlarmMember { member_id, alarm }.encode_to_vec());
    vec![
        (META, meta(state)),
        (
            AUTH,
            [
                (AUTH_ENABLED.into(), vec![auth.enabled.into()]),
                (AUTH_REVISION.into(), auth.revision.to_be_bytes().into()),
            ]
            .into(),
        ),
        (
            USERS,
            auth.users.iter().flat_map(|it| &it.user).map(|user| (user.name.to_vec(), user.encode_to_vec())).collect(),
        ),
        (ROLES, auth.roles.iter().map(|role| (role.name.to_vec(), role.encode_to_vec())).collect()),
        (ALARM, alarms.filter(|alarm| !alarm.is_empty()).map(|alarm| (alarm, Vec::new())).collect()),
        (CLUSTER, version.into_iter().chain(downgrade.map(|it| (DOWNGRADE.into(), it.to_string().into()))).collect()),
        (MEMBERS, members.collect()),
        (REMOVED, cluster.removed.iter().map(|id| (hex(id), "removed".into())).collect()),
    ]
}

/// The row that names the incarnation of the data.
pub fn incarnation(record: &Record) -> Rows {
    [(INCARNATION.into(), record.shared().encode_to_vec())].into()
}

fn meta(state: &State) -> Rows {
    let (index, term) = state.store.applied();
    let configuration = &state.cluster().configuration;
    let [voters, learners] =
        [&configuration.voters, &configuration.learners].map(|ids| Vec::from_iter(ids.iter().map(|id| id.0)));
    let mut rows = Rows::from([
        (APPLIED_INDEX.into(), index.to_be_bytes().into()),
        (APPLIED_TERM.into(), term.to_be_bytes().into()),
        (CONF_STATE.into(), json!({"voters": voters, "learners": learners, "auto_leave": false}).to_string().into()),
    ]);
    rows.extend(storage_version(state).map(|version| (STORAGE_VERSION.into(), version.into())));
    if state.store.compacted() != Revision::NEVER_COMPACTED {
        let mut floor = Vec::new();
        to_wire::bucket_revision(state.store.compacted(), 0, &mut floor);
        rows.extend([COMPACTION_BEGUN, COMPACTION_DONE].map(|name| (name.into(), floor.clone())));
    }
    rows
}

/// Decodes a key of the `key` bucket into the main revision, the sub-revision and the tombstone flag.
pub fn revision(key: &[u8]) -> Option<(Revision, u32, bool)> {
    let (main, rest) = key.split_first_chunk()?;
    let (sub, mark) = rest.strip_prefix(b"_")?.split_first_chunk()?;
    let main = i64::from_be_bytes(*main);
    let sub = u64::from_be_bytes(*sub).try_into().ok()?;
    (0 <= main && matches!(mark, [] | [to_wire::TOMBSTONE])).then_some((Revision(main), sub, !mark.is_empty()))
}

/// Adds the rows without a key to the `key` bucket, while the versions are written in revision order.
#[derive(Clone, Copy)]
pub struct KeylessRows {
    unwritten: Bump,
    /// The store's revision.
    revision: Revision,
    /// Whether a last row must record the store's revision, because `etcdutl` takes the revision from there.
    needs_last: bool,
}

impl KeylessRows {
    pub fn of(state: &State) -> KeylessRows {
        let revision = state.store.revision();
        // In etcd, that last row would delete the row of the bump.
        let needs_last = Revision::EMPTY_STORE < revision && !state.bump.exists_at(revision);
        KeylessRows { unwritten: state.bump, revision, needs_last }
    }

    /// Call this before each version, with its revision.
    pub fn before(&mut self, revision: Revision, writer: &mut Writer) {
        self.needs_last &= revision < self.revision;
        if let Some(key) = self.unwritten.take_at(revision) {
            writer.put(&key, &[]);
        }
    }

    /// Call this after the last version.
    pub fn finish(mut self, writer: &mut Writer) {
        if self.needs_last {
            let mut key = Vec::new();
            to_wire::bucket_revision(self.revision, 0, &mut key);
            // `HashKV` ignores tombstones at the compact revision.
            key.push(to_wire::TOMBSTONE);
            writer.put(&key, &[]);
        }
        self.before(self.revision, writer);
    }
}
