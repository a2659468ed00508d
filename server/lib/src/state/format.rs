//! The data format, which determines the builds that can read a member's files and apply its cluster's Raft log.
//!
//! | Format | Adds |
//! |---|---|
//! | 1 | keys, leases, members |
//! | 2 | users and roles; entries that identify their caller |
//! | 3 | entries and users that were imported from etcd ([`super::imported`]) |
//!
//! A Raft entry raises the format when a request first needs it (`cluster/version.rs`), and the format is never
//! lowered. A cluster that has never had users can therefore be rolled back to a build that supports only format 1.
//!
//! Such a build would ignore the new fields and serve every client without authentication. Format 2 therefore includes
//! something that the build rejects wherever it could encounter it. A checkpoint has the format number, and a Raft
//! snapshot has an unknown record kind. The entry that raises the format, and the response to a joining member, have a
//! cluster version above the build's own ([`fence`]).

use bytes::Bytes;
use evenkeel_proto::{etcdserverpb as pb, membershippb};
use prost::Message;

/// The format of the first release.
pub const FIRST: u32 = 1;
/// The first format with users and roles.
pub const USERS: u32 = 2;
/// The first format with data that was imported from etcd. Only the entries that etcd wrote have this number.
pub const IMPORTED: u32 = 3;
/// The newest format that this build supports.
pub const NEWEST: u32 = evenkeel_storage::checkpoint::FORMAT_MAX;

/// The cluster version that is shown to a build without support for `format`, so that the build stops.
pub fn fence(format: u32) -> String {
    format!("99.{format}.0")
}

/// Builds the request that raises the data format to at least `data_format`.
pub fn entry(data_format: u32) -> pb::InternalRaftRequest {
    let cluster_version_set = Some(membershippb::ClusterVersionSetRequest { ver: fence(data_format) });
    pb::InternalRaftRequest { data_format, cluster_version_set, ..Default::default() }
}

/// Whether `payload` is the entry that raises the data format to [`USERS`].
pub fn adds_users(payload: &[u8]) -> bool {
    /// No such entry is longer, so others need not be decoded.
    const BYTES_MAX: usize = 256;
    payload.len() <= BYTES_MAX && pb::InternalRaftRequest::decode(payload).is_ok_and(|it| it.data_format == USERS)
}

/// Marks `request` as one that etcd wrote. [`read`] restores its cluster version.
pub fn imported(request: pb::InternalRaftRequest) -> pb::InternalRaftRequest {
    let pb::InternalRaftRequest { data_format, cluster_version_set, .. } = entry(IMPORTED);
    let true_cluster_version = request.cluster_version_set.as_ref().map(|set| set.ver.clone()).unwrap_or_default();
    pb::InternalRaftRequest { data_format, cluster_version_set, true_cluster_version, ..request }
}

/// Decodes an entry into an empty `request`. Removes the version fence if this build supports the entry's data format,
/// and fails otherwise.
pub fn read(payload: Bytes, request: &mut pb::InternalRaftRequest) -> Result<(), Unreadable> {
    request.merge(payload).map_err(Unreadable::Malformed)?;
    if request.data_format != 0 {
        known(request.data_format).map_err(Unreadable::Later)?;
        let ver = Some(std::mem::take(&mut request.true_cluster_version)).filter(|ver| !ver.is_empty());
        request.cluster_version_set = ver.map(|ver| membershippb::ClusterVersionSetRequest { ver });
    }
    Ok(())
}

/// Why an entry cannot be applied.
pub enum Unreadable {
    /// The payload is not a valid request.
    Malformed(prost::DecodeError),
    /// The entry requires a newer data format than this build supports.
    Later(String),
}

/// Rejects a data format that is newer than this build supports.
pub fn known(format: u32) -> Result<(), String> {
    if format <= NEWEST {
        return Ok(());
    }
    Err(format!(
        "the cluster has data format {format}, but this build supports only formats up to {NEWEST}; start a newer build"
    ))
}
