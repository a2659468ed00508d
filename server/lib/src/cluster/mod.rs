//! Cluster membership and other cluster-wide metadata, and the procedures that change them.
//!
//! Every membership change follows the same path. The member that receives the request assigns it an ID ([`change`]).
//! The leader checks it against the applied state and the members' health ([`rules`]) and proposes *one* entry. That
//! entry contains the new Raft configuration, which takes effect when it is appended, and a [`MembershipChange`] for
//! the state machine, which repeats the deterministic checks ([`apply`]). The response is the result of applying the
//! entry, and the receiving member sends it only after it has applied the entry too.
//!
//! - [`roster`]: the driver's view of the peers, including their URLs, their health, and which are rejected.
//! - [`query`]: RPCs from a process that may not be a member yet, over [`crate::env::Network::query`].
//! - [`bootstrap`]: bootstrapping a cluster, and the meaning of the bootstrap flags once a member has data.
//! - [`join`]: joining a cluster with an empty data directory.
//! - [`force_new`]: the recovery with `--force-new-cluster`, which [`force_check`] may refuse.
//! - `restore_check`: a restored member waits while its old cluster works.
//! - [`peer_check`]: how a member learns of a recovery, or of a peer with another history.
//! - [`first_start`]: a new member reports its start and checks its ID.
//! - [`started`]: the other members record that start.
//! - [`removal`]: how a member learns that it was removed.
//! - [`attributes`], the cluster [`version`], its [`downgrade`] and the [`space_alarm`]: other replicated metadata.
//!
//! The modules for starts and recoveries only ask peers and act. The crate `evenkeel-history` makes their decisions.
//!
//! A voter that is being replaced keeps its vote until its successor, which starts as a learner, has caught up. One
//! joint configuration change then swaps them, so the number of voters never drops. The old member is removed when the
//! joint configuration ends, because it counts towards the outgoing quorum until then. In the meantime both are listed
//! with the same URLs, which is safe because a member ignores messages addressed to another ID. A successor that loses
//! its disk can itself be replaced, and the next successor inherits its role. The successor of a learner stays a
//! learner.
//!
//! Member IDs are never reused, because the state records all removed IDs.
//!
//! Imports `peers`, `disk`, `consensus`, `state` and `env`.

pub mod apply;
pub mod attributes;
pub mod bootstrap;
pub mod change;
pub mod downgrade;
pub mod first_start;
pub mod force_check;
pub mod force_new;
mod forward;
pub mod join;
pub mod peer_check;
mod propose;
pub mod query;
pub mod removal;
pub(crate) mod restore_check;
pub mod roster;
pub mod rules;
pub mod space_alarm;
pub mod started;
pub mod version;

use evenkeel_history::Refusal;
pub use evenkeel_history::refusal::{NOT_A_MEMBER, REMOVED};
use evenkeel_proto::store as pb;
use evenkeel_raft::{MemberChange, NodeId};
pub use evenkeel_types::ids::{cluster_id, member_id};

use crate::config::Config;
use crate::error::ServeError;
use crate::state::{Cluster, MemberInfo};

pub use evenkeel_proto::store::MembershipChange;
pub use evenkeel_proto::store::membership_change::Change;

/// The error for a start that the rules of `evenkeel-history` refuse.
pub(crate) fn refused(config: &Config, refusal: Refusal) -> ServeError {
    let message = refusal.message(&config.data_dir);
    if refusal.is_about_flags() { ServeError::Config(message) } else { ServeError::Refused(message) }
}

/// Whether there is at least one URL, and all are valid member URLs.
pub fn urls_are_valid(urls: &[String]) -> bool {
    !urls.is_empty() && urls.iter().all(|url| evenkeel_proto::url::is_valid_member_url(url))
}

/// Returns the URLs sorted, so that equal sets compare as equal.
pub(crate) fn sorted(urls: &[String]) -> Vec<String> {
    let mut urls = urls.to_vec();
    urls.sort_unstable();
    urls
}

/// Translates a membership change of `cluster` into Raft configuration changes.
pub fn for_raft(cluster: &Cluster, change: &Change) -> Vec<MemberChange> {
    let added = |member: &pb::Member| {
        let id = NodeId(member.id);
        if member.is_learner { MemberChange::AddLearner(id) } else { MemberChange::AddVoter(id) }
    };
    match change {
        Change::Add(member) => vec![added(member)],
        Change::Remove(id) => vec![MemberChange::Remove(NodeId(*id))],
        Change::Promote(id) => {
            // Promoting a successor also removes a voter, which makes it a joint change.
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
        // Raft does not track URLs, so an update leaves its configuration unchanged.
        Change::Update(_) => Vec::new(),
        // Never proposed: see [`force_new`].
        Change::ForceNew(_) => Vec::new(),
    }
}

impl MemberInfo {
    /// The record of a member that was just added and has not started yet.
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
