//! What probes and scrapes are shown of a member, as of the moment at which they ask.

use crate::env::space::Room;
use crate::release::Release;

/// What is looked up when asked for, instead of counted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct Facts {
    pub member_id: u64,
    /// 0 is none.
    pub leader: u64,
    pub raft_term: u64,
    pub committed: u64,
    pub applied: u64,
    pub is_learner: bool,
    pub release: Release,
    /// As `major.minor.patch`; `None` until the cluster has agreed on one.
    pub cluster_version: Option<String>,
    /// `None` for storage that does not say.
    pub storage_version: Option<&'static str>,
    pub downgrade_enabled: bool,
    /// Those that are active.
    pub alarms: Vec<evenkeel_proto::etcdserverpb::AlarmMember>,
    /// It knows of damage to its own data.
    pub damaged: bool,
    pub leases: u64,
    pub watchers_of_largest_stream: u64,
    pub quota_bytes: Option<u64>,
    /// What lives, as the quota counts it, and a little more: never 0. Clients and monitoring are told this as the database's
    /// size, used and in all: they compare it with the quota, and defragment when much of it is not in use.
    pub used_bytes: u64,
    pub log_disk_bytes: u64,
    /// Memory of the index, of the newest events, of cached values, of entries that are kept for others, and of free buffers.
    pub memory_bytes: [u64; 5],
    /// Room on this member's disk.
    pub room: Room,
    pub data_format: u32,
    pub auth_revision: u64,
    pub keys: u64,
    pub current_revision: i64,
    pub compact_revision: i64,
    pub watchers: u64,
    pub slow_watchers: u64,
    pub watch_streams: u64,
    pub pending_events: u64,
    pub members: Vec<evenkeel_proto::etcdserverpb::Member>,
}
