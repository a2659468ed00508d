//! Reports the members that run etcd, which means that a migration in one direction or the other is incomplete.
//!
//! Such a member keeps sending requests of etcd's peer protocol to the peer port. They are rejected, but they name
//! their sender.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use evenkeel_proto::store::incarnation::Kind;
use evenkeel_raft::quorum::majority;
use tokio::sync::Notify;

use super::Dependencies;
use crate::consensus::Consensus;
use crate::member::Context;
use crate::state::shared::Shared;

/// A member counts for this long after its last request. etcd retries ten times a second.
const EXPIRY: Duration = Duration::from_secs(3);
/// The interval at which the warning is repeated while the same members run etcd.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// The members that have recently sent a request of etcd's peer protocol.
pub struct EtcdPeers {
    context: Arc<Context>,
    shared: Arc<Shared>,
    consensus: Arc<Consensus>,
    seen: Mutex<Seen>,
    met: Notify,
}

#[derive(Default)]
struct Seen {
    /// The time of each member's last request.
    members: BTreeMap<u64, Duration>,
    logged_at: Duration,
}

impl EtcdPeers {
    pub(super) fn new(parts: &Dependencies<'_>) -> EtcdPeers {
        let context = parts.context.clone();
        let shared = parts.shared.clone();
        let consensus = parts.consensus.clone();
        EtcdPeers { context, shared, consensus, seen: Mutex::default(), met: Notify::new() }
    }

    /// Records a request. It is ignored unless it names another member of this cluster, which bounds the record.
    pub fn note(&self, cluster: u64, member: u64) {
        let ids = self.context.ids;
        let now = self.context.now();
        if cluster != ids.cluster || member == ids.member || self.shared.members().iter().all(|it| it.id != member) {
            return;
        }
        let mut seen = self.seen.lock().expect("not poisoned");
        seen.members.retain(|_, at| now < *at + EXPIRY);
        if seen.members.insert(member, now).is_none() || seen.logged_at + LOG_INTERVAL <= now {
            seen.logged_at = now;
            drop(seen);
            self.met.notify_one();
            tracing::warn!(remote_peer_id = format!("{member:x}"), "{}", self.notice().unwrap_or_default());
        }
    }

    /// Resolves once a member that runs etcd has been seen.
    pub(crate) async fn met(&self) {
        self.met.notified().await;
    }

    /// The IDs of the members that run etcd.
    pub fn current(&self) -> Vec<u64> {
        let seen = self.seen.lock().expect("not poisoned");
        let now = self.context.now();
        seen.members.iter().filter(|(_, at)| now < **at + EXPIRY).map(|(id, _)| *id).collect()
    }

    /// Says which members run etcd, which side can serve, and what to do next.
    pub fn notice(&self) -> Option<String> {
        let ids = Some(self.current()).filter(|ids| !ids.is_empty())?;
        let members = self.shared.members();
        let etcd = || members.iter().filter(|member| ids.contains(&member.id));
        let names = Vec::from_iter(etcd().map(|member| format!("{} ({:x})", member.name, member.id))).join(", ");
        let is_bootstrapped = self.context.incarnation.record().kind() == Kind::Bootstrapped;
        if is_bootstrapped
            && !self.context.lifecycle.is_starting()
            && etcd().any(|member| member.client_urls.is_empty())
        {
            return Some(format!(
                "this member was bootstrapped without data, and has never met these members, which run etcd: {names}. If it \
                 should have imported etcd's data, stop it and correct --data-dir"
            ));
        }
        let voters = members.iter().filter(|member| !member.is_learner).count();
        let etcd_voters = etcd().filter(|member| !member.is_learner).count();
        let quorum = match majority(voters) {
            quorum if quorum <= etcd_voters => "etcd has the quorum, so this member cannot serve",
            quorum if voters - etcd_voters < quorum => "Neither program has a quorum, so no member can serve",
            _ if self.consensus.standing().leader.is_none() => {
                "Members serve only while most voters run the same program"
            }
            _ => "The members that run etcd have no quorum, so they cannot serve",
        };
        Some(format!(
            "the migration between etcd and Evenkeel is incomplete, because these members run etcd: {names}. {quorum}. \
             To continue, restart them as Evenkeel with --import-etcd-data. To return to etcd, stop this member and \
             run `evenkeel util export-etcd`"
        ))
    }
}
