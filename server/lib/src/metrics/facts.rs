//! A point-in-time view of a member, for health probes and metrics scrapes.

use crate::release::Release;

/// Values that are read on demand instead of being counted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct Facts {
    pub member_id: u64,
    /// 0 if there is no leader.
    pub leader: u64,
    pub raft_term: u64,
    pub committed: u64,
    pub applied: u64,
    pub is_learner: bool,
    pub release: Release,
    /// As `major.minor.patch`; `None` until the cluster has agreed on one.
    pub cluster_version: Option<String>,
    /// `None` if the storage has no version.
    pub storage_version: Option<&'static str>,
    pub downgrade_enabled: bool,
    /// The active alarms.
    pub alarms: Vec<evenkeel_proto::etcdserverpb::AlarmMember>,
    /// Whether the member knows that its data is corrupt.
    pub damaged: bool,
    pub leases: u64,
    pub watchers_of_largest_stream: u64,
    pub quota_bytes: Option<u64>,
    /// The size of the live data as the quota counts it, plus a little so that it is never 0. It is reported as both
    /// the total and the in-use database size, because tools compare the total with the quota, and defragment when much
    /// of it is not in use.
    pub used_bytes: u64,
    pub log_disk_bytes: u64,
    /// The memory used by the key index, recent events, cached values, retained Raft entries and free buffers.
    pub memory_bytes: [u64; 5],
    /// The free space on this member's disk.
    pub room: FreeSpace,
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

/// How much disk space is left.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum FreeSpace {
    /// No shortage is known.
    #[default]
    Enough,
    /// The disk is full. The WAL can continue until the end of its current segment.
    Short,
    /// The current segment is nearly full too.
    Low,
    /// The current segment is full, so the WAL accepts no more entries.
    None,
}
