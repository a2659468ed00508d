//! The state of a run at one moment, which `sim inspect` asks for.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use serde::Serialize;

/// The number of bytes of a value that a [`Version`] holds.
pub const VALUE_BYTES_SHOWN: usize = 64;

/// What to read from a run.
#[derive(Clone, Debug)]
pub struct Request {
    /// The state is read after everything that happens up to this time, or else at the end of the run.
    pub at: Duration,
    /// The most verbose level of the log messages in the trace, such as `debug`.
    pub log_level: String,
    /// Whether to read the members' files.
    pub reads_files: bool,
    /// Receives the result.
    pub result: Arc<OnceLock<Vec<Member>>>,
}

/// One member and its machine.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Member {
    /// The number in its name.
    pub number: u64,
    /// Its role in Raft, or `down`, `starting`, `exited` or `previous release`.
    pub role: &'static str,
    /// Whether its process is paused.
    pub is_paused: bool,
    /// The error with which its process has exited.
    pub error: Option<String>,
    /// What its process holds in memory, if that runs.
    pub state: Option<State>,
    /// The flags with which the real server would take its place. They are empty if it is no longer a member.
    #[serde(skip)]
    pub flags: Vec<String>,
    /// The files in its `member` directory.
    #[serde(skip)]
    pub files: Vec<File>,
}

/// The state of a running member. Other members are named by their numbers.
#[derive(Clone, Debug, Default, Serialize)]
#[expect(missing_docs, reason = "the glossary defines the names")]
pub struct State {
    pub term: u64,
    pub leader: Option<u64>,
    pub last_index: u64,
    /// Whether all entries are durable.
    pub is_synced: bool,
    pub commit_index: u64,
    pub applied_index: u64,
    pub revision: i64,
    pub compact_revision: i64,
    pub hash: String,
    /// The configuration as of the applied index.
    pub voters: Vec<u64>,
    pub outgoing_voters: Vec<u64>,
    pub learners: Vec<u64>,
    /// Each alarm with its member, such as `NOSPACE n1`.
    pub alarms: Vec<String>,
    /// The stored versions, by key and then by revision.
    #[serde(skip)]
    pub versions: Vec<Version>,
    #[serde(skip)]
    pub leases: Vec<Lease>,
}

/// One version of a key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[expect(missing_docs, reason = "these are the fields of etcd's `KeyValue`")]
pub struct Version {
    pub key: Vec<u8>,
    pub mod_revision: i64,
    pub create_revision: i64,
    pub version: i64,
    pub lease: i64,
    /// The length and the checksum of the value, or `None` for a deletion.
    pub value: Option<(u32, u32)>,
    /// The beginning of the value, or `None` if the disk has lost it.
    pub beginning: Option<Vec<u8>>,
}

/// One lease.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Lease {
    /// Its ID.
    pub id: i64,
    /// The granted TTL.
    pub ttl_seconds: i64,
    /// The remaining TTL at the last lease checkpoint, or 0.
    pub checkpointed_seconds: i64,
    /// The number of its keys.
    pub keys: usize,
}

/// A file as a new process would read it.
#[derive(Clone, Debug)]
pub struct File {
    /// Its path in the `member` directory.
    pub path: String,
    /// Its length.
    pub len: u64,
    /// Its contents, without the zeros at the end.
    pub bytes: Vec<u8>,
}
