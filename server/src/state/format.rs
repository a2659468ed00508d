//! The data format: which builds can read a member's files, and follow its cluster's log.
//!
//! | format | has |
//! |---|---|
//! | 1 | keys, leases, members |
//! | 2 | users and roles; entries that name their caller |
//!
//! It rises by an entry, when something is first asked for that needs it (`cluster/version.rs`), and never falls. So a cluster
//! without users can go back to a build of format 1.
//!
//! Such a build would overlook all that is new, and serve everybody. So wherever it could meet format 2 it finds something that
//! it refuses: in a checkpoint the number, in a snapshot a kind of record, and in the entry, and in the answer to who wants to
//! join, a cluster version above its own ([`fence`]).

use bytes::Bytes;
use evenkeel_proto::{etcdserverpb as pb, membershippb};
use prost::Message;

/// That of the first release.
pub const FIRST: u32 = 1;
/// The first that has users and roles.
pub const USERS: u32 = 2;
/// The newest that this build knows.
pub const NEWEST: u32 = evenkeel_storage::checkpoint::FORMAT_MAX;

/// The cluster version that a build sees which does not know this format.
pub fn fence(format: u32) -> String {
    format!("99.{format}.0")
}

/// The entry from which on the format is at least this.
pub fn entry(data_format: u32) -> pb::InternalRaftRequest {
    let cluster_version_set = Some(membershippb::ClusterVersionSetRequest { ver: fence(data_format) });
    pb::InternalRaftRequest { data_format, cluster_version_set, ..Default::default() }
}

/// Reads an entry into an empty `request`, as this build means it, if it can follow.
pub fn read(payload: Bytes, request: &mut pb::InternalRaftRequest) -> Result<(), Unreadable> {
    request.merge(payload).map_err(Unreadable::Malformed)?;
    if request.data_format != 0 {
        known(request.data_format).map_err(Unreadable::Later)?;
        request.cluster_version_set = None;
    }
    Ok(())
}

/// Why an entry cannot be applied.
pub enum Unreadable {
    /// It is no request.
    Malformed(prost::DecodeError),
    /// It has a format of later builds.
    Later(String),
}

/// Refuses a format of later builds.
pub fn known(format: u32) -> Result<(), String> {
    if format <= NEWEST {
        return Ok(());
    }
    Err(format!("the cluster has data format {format}, and this build knows none above {NEWEST}; start a newer build"))
}
