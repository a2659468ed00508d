//! The protobuf messages in etcd's WAL and snapshot files, and Evenkeel's additions to them.
#![allow(missing_docs, reason = "the fields have etcd's names")]

use bytes::Bytes;
use prost::Message;

/// A frame of the WAL.
#[derive(Clone, PartialEq, Message)]
pub struct Record {
    #[prost(int64, required, tag = "1")]
    pub kind: i64,
    #[prost(uint32, required, tag = "2")]
    pub crc: u32,
    #[prost(bytes = "bytes", tag = "3")]
    pub data: Bytes,
}

impl Record {
    pub const METADATA: i64 = 1;
    pub const ENTRY: i64 = 2;
    pub const STATE: i64 = 3;
    pub const CRC: i64 = 4;
    pub const SNAPSHOT: i64 = 5;
}

#[derive(Clone, Copy, PartialEq, Message)]
pub struct Metadata {
    #[prost(uint64, required, tag = "1")]
    pub member: u64,
    #[prost(uint64, required, tag = "2")]
    pub cluster: u64,
}

#[derive(Clone, PartialEq, Message)]
pub struct Entry {
    #[prost(int32, required, tag = "1")]
    pub kind: i32,
    #[prost(uint64, required, tag = "2")]
    pub term: u64,
    #[prost(uint64, required, tag = "3")]
    pub index: u64,
    #[prost(bytes = "bytes", tag = "4")]
    pub data: Bytes,
}

impl Entry {
    pub const NORMAL: i32 = 0;
    pub const CONF_CHANGE: i32 = 1;
}

#[derive(Clone, Copy, PartialEq, Message)]
pub struct HardState {
    #[prost(uint64, required, tag = "1")]
    pub term: u64,
    #[prost(uint64, required, tag = "2")]
    pub vote: u64,
    #[prost(uint64, required, tag = "3")]
    pub commit: u64,
}

/// The WAL's record of a snapshot.
#[derive(Clone, PartialEq, Message)]
pub struct SnapshotRecord {
    #[prost(uint64, required, tag = "1")]
    pub index: u64,
    #[prost(uint64, required, tag = "2")]
    pub term: u64,
    #[prost(message, optional, tag = "3")]
    pub conf_state: Option<ConfState>,
}

#[derive(Clone, PartialEq, Message)]
pub struct ConfState {
    #[prost(uint64, repeated, packed = "false", tag = "1")]
    pub voters: Vec<u64>,
    #[prost(uint64, repeated, packed = "false", tag = "2")]
    pub learners: Vec<u64>,
}

#[derive(Clone, PartialEq, Message)]
pub struct ConfChange {
    #[prost(int32, tag = "2")]
    pub kind: i32,
    #[prost(uint64, tag = "3")]
    pub member: u64,
    /// The member as JSON.
    #[prost(bytes = "bytes", tag = "4")]
    pub context: Bytes,
}

impl ConfChange {
    pub const ADD: i32 = 0;
    pub const REMOVE: i32 = 1;
    pub const UPDATE: i32 = 2;
    pub const ADD_LEARNER: i32 = 3;
}

/// A `.snap` file. `data` is a [`Snapshot`].
#[derive(Clone, PartialEq, Message)]
pub struct SnapFile {
    #[prost(uint32, required, tag = "1")]
    pub crc: u32,
    #[prost(bytes = "bytes", tag = "2")]
    pub data: Bytes,
}

#[derive(Clone, PartialEq, Message)]
pub struct Snapshot {
    /// The v2 store as JSON.
    #[prost(bytes = "bytes", tag = "1")]
    pub data: Bytes,
    #[prost(message, required, tag = "2")]
    pub metadata: SnapshotMetadata,
}

#[derive(Clone, PartialEq, Message)]
pub struct SnapshotMetadata {
    #[prost(message, required, tag = "1")]
    pub conf_state: ConfState,
    #[prost(uint64, required, tag = "2")]
    pub index: u64,
    #[prost(uint64, required, tag = "3")]
    pub term: u64,
}

/// A request of the v2 API. etcd 3.4 and 3.5 use it for member attributes and for the cluster version.
#[derive(Clone, PartialEq, Message)]
pub struct V2Request {
    #[prost(string, tag = "2")]
    pub method: String,
    #[prost(string, tag = "3")]
    pub path: String,
    #[prost(bytes = "bytes", tag = "4")]
    pub value: Bytes,
}

/// The fields of an entry's payload that Evenkeel's `InternalRaftRequest` skips.
#[derive(Clone, PartialEq, Message)]
pub struct Envelope {
    /// The method of a bare [`V2Request`], or an encoded one.
    #[prost(bytes = "bytes", tag = "2")]
    pub v2: Bytes,
    /// The entry as Evenkeel wrote it, if it was exported. etcd ignores this field, and replicates it unchanged.
    #[prost(bytes = "bytes", tag = "20005")]
    pub original: Bytes,
}

/// The part of an exported state for which etcd has no place.
#[derive(Clone, PartialEq, Message)]
pub struct Exported {
    #[prost(uint64, tag = "1")]
    pub cluster: u64,
    #[prost(uint64, tag = "2")]
    pub index: u64,
    #[prost(uint64, tag = "3")]
    pub term: u64,
    #[prost(uint64, tag = "4")]
    pub data_hash: u64,
    #[prost(uint32, tag = "5")]
    pub data_format: u32,
    /// The ID, the remaining TTL and the index of the grant of each lease.
    #[prost(uint64, repeated, tag = "6")]
    pub leases: Vec<u64>,
    /// `added_at` and `logins_from` of each user, in the order of their names.
    #[prost(uint64, repeated, tag = "7")]
    pub users: Vec<u64>,
    /// The revision of the last compaction and the two halves of the state hash after it.
    #[prost(uint64, repeated, tag = "8")]
    pub compaction: Vec<u64>,
    /// The members that have started, but whose names were not applied. Unlike the rest, this stays true while etcd runs.
    #[prost(uint64, repeated, tag = "9")]
    pub started: Vec<u64>,
}
