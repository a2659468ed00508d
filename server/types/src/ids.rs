//! Derives the IDs of members and clusters, with the same results as etcd.

use std::time::Duration;

use sha1::{Digest, Sha1};

/// Computes a member ID as etcd does: the first eight bytes of the SHA-1 of the sorted peer URLs, the cluster token
/// and, for a member that is added after bootstrap, the time of its addition.
///
/// etcd uses whole seconds. A request that is lost and repeated within a second would then reuse an ID under which a process
/// may have started already.
pub fn member_id(peer_urls: &[String], token: &str, added: Option<Duration>) -> u64 {
    let mut urls: Vec<&str> = peer_urls.iter().map(String::as_str).collect();
    urls.sort_unstable();
    let added = added.map_or_else(String::new, |at| at.as_nanos().to_string());
    first_eight(Sha1::digest(urls.concat() + token + &added).as_slice())
}

/// Computes a cluster ID: the first eight bytes of the SHA-1 of the initial members' sorted IDs.
pub fn cluster_id(members: impl IntoIterator<Item = u64>) -> u64 {
    let mut ids: Vec<u64> = members.into_iter().collect();
    ids.sort_unstable();
    let bytes: Vec<u8> = ids.into_iter().flat_map(u64::to_be_bytes).collect();
    first_eight(Sha1::digest(bytes).as_slice())
}

fn first_eight(digest: &[u8]) -> u64 {
    u64::from_be_bytes(digest[..8].try_into().expect("a digest has 20 bytes"))
}
