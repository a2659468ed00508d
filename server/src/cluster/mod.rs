//! Who belongs to the cluster, what it has agreed on, and how that changes.
//!
//! A change takes one way, whoever is asked: the member that was asked gives it an id ([`change`]), the leader checks
//! it against what is applied and what it hears ([`rules`]) and proposes *one* entry: the new configuration for Raft,
//! in force once appended, and a [`MembershipChange`] for the state machine, which checks again what does not depend
//! on the moment ([`apply`]). The answer is the outcome of applying, and the asked member waits until it has applied
//! the entry too.
//!
//! - [`roster`]: the driver's view of the others: whom it can reach, whom it hears, whom it refuses.
//! - [`query`]: questions of somebody who may not be a member yet, over [`crate::env::Network::query`].
//! - [`founding`]: who founds a cluster, and what the flags still say when there are data.
//! - [`join`]: a member with an empty disk that joins a cluster; [`force_new`]: `--force-new-cluster`.
//! - [`introduction`]: a new member reports its start and checks its ID; [`started`]: the others record that start.
//! - [`removal`]: how a member learns that it is none any more.
//! - What else all agree on: [`attributes`], the [`version`] and its [`downgrade`], the [`space_alarm`].
//!
//! A member that is replaced keeps its vote until its successor, a learner first, has caught up. Then both move in one
//! joint change, so that at no time fewer members vote; it is removed when that is left, because its half of the joint
//! configuration counts until then. Meanwhile both are listed with the same URLs: nobody takes messages for another id. A
//! successor that loses its disk can be replaced in turn, and the next one inherits the place. The successor of
//! a learner stays a learner.
//!
//! Ids are never used twice: applying remembers who was removed.
//!
//! Imports `peers`, `disk`, `consensus`, `state` and `env`.

pub mod apply;
pub mod attributes;
pub mod change;
pub mod downgrade;
pub mod force_new;
pub mod founding;
pub mod introduction;
pub mod join;
mod propose;
pub mod query;
pub mod removal;
pub mod roster;
pub mod rules;
pub mod space_alarm;
pub mod started;
pub mod version;

use std::time::Duration;

use evenkeel_proto::store as pb;
use evenkeel_raft::{MemberChange, NodeId};
use sha1::{Digest, Sha1};

use crate::state::{Cluster, MemberInfo};

pub use evenkeel_proto::store::MembershipChange;
pub use evenkeel_proto::store::membership_change::Change;

/// What a removed member says when it stops.
pub const REMOVED: &str = "the member has been permanently removed from the cluster; to bring this machine back, \
                           remove its data directory, add it with `etcdctl member add`, and start it with \
                           --initial-cluster-state existing";

/// What a member says when it stops because the entry that added it was never committed.
pub const NOT_A_MEMBER: &str = "this process is not a member of the cluster: the request that added its ID was lost before \
                                it was committed. Remove its data directory, run `etcdctl member add` again unless \
                                `etcdctl member list` shows its peer URLs, and start it with --initial-cluster-state existing";

/// The first eight bytes of SHA-1 over the sorted peer URLs, the cluster's token, and for a member that is added later
/// the second in which it was, as etcd's.
pub fn member_id(peer_urls: &[String], token: &str, added: Option<Duration>) -> u64 {
    let mut urls: Vec<&str> = peer_urls.iter().map(String::as_str).collect();
    urls.sort_unstable();
    let added = added.map_or_else(String::new, |at| at.as_secs().to_string());
    first_eight(Sha1::digest(urls.concat() + token + &added).as_slice())
}

/// A cluster's id: the same over its first members' sorted ids.
pub fn cluster_id(members: impl IntoIterator<Item = u64>) -> u64 {
    let mut ids: Vec<u64> = members.into_iter().collect();
    ids.sort_unstable();
    let bytes: Vec<u8> = ids.into_iter().flat_map(u64::to_be_bytes).collect();
    first_eight(Sha1::digest(bytes).as_slice())
}

fn first_eight(digest: &[u8]) -> u64 {
    u64::from_be_bytes(digest[..8].try_into().expect("a digest has 20 bytes"))
}

/// Whether these can be a member's URLs: at least one, each a scheme, and a host with a port or the path of a socket.
pub fn urls_are_valid(urls: &[String]) -> bool {
    let valid = |url: &String| {
        let Some((scheme @ ("http" | "https" | "unix" | "unixs"), address)) = url.split_once("://") else {
            return false;
        };
        let port = address.rsplit_once(':').filter(|(host, _)| !host.is_empty()).map(|(_, port)| port);
        let has_port = !address.contains('/') && port.is_some_and(|port| port.parse::<u16>().is_ok());
        !address.contains(['?', '#', ' ']) && (scheme.starts_with("unix") || has_port)
    };
    !urls.is_empty() && urls.iter().all(valid)
}

/// The same URLs in the same order.
pub(crate) fn sorted(urls: &[String]) -> Vec<String> {
    let mut urls = urls.to_vec();
    urls.sort_unstable();
    urls
}

/// What a change of `cluster` means to Raft.
pub fn for_raft(cluster: &Cluster, change: &Change) -> Vec<MemberChange> {
    let added = |member: &pb::Member| {
        let id = NodeId(member.id);
        if member.is_learner { MemberChange::AddLearner(id) } else { MemberChange::AddVoter(id) }
    };
    match change {
        Change::Add(member) => vec![added(member)],
        Change::Remove(id) => vec![MemberChange::Remove(NodeId(*id))],
        Change::Promote(id) => {
            // Two voters move: a joint change.
            let replaced = cluster.predecessor(*id);
            let removed = replaced.map(|old| MemberChange::Remove(NodeId(old)));
            std::iter::once(MemberChange::AddVoter(NodeId(*id))).chain(removed).collect()
        }
        Change::Replace(pb::Replacement { old, new }) => {
            let is_learner = cluster.is_learner(*old);
            let removed = is_learner.then_some(MemberChange::Remove(NodeId(*old)));
            let new = new.as_ref().map(|new| MemberChange::AddLearner(NodeId(new.id)));
            removed.into_iter().chain(new).collect()
        }
        // What the state machine knows about a member is nothing to Raft.
        Change::Update(_) => Vec::new(),
        // Never proposed: see [`force_new`].
        Change::ForceNew(_) => Vec::new(),
    }
}

impl MemberInfo {
    /// A member that nobody has heard of yet.
    pub fn added(member: &pb::Member) -> MemberInfo {
        MemberInfo {
            name: String::new(),
            peer_urls: sorted(&member.peer_urls),
            client_urls: Vec::new(),
            is_learner: member.is_learner,
            promote_when_ready: member.promote_when_ready,
            replaces: None,
        }
    }
}

#[cfg(test)]
mod tests;
