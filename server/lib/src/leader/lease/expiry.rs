//! The leader's background work on leases: it revokes expired leases and periodically checkpoints the remaining TTL of
//! long-lived ones.
//!
//! Both run in rounds with a bounded number of leases. If thousands of leases expire at once, a few hundred revocations
//! are in flight at a time, so another request waits behind no more than those. An idle round reads only the first element
//! of an ordered index.

use std::sync::Arc;

use evenkeel_mvcc::LeaseCheckpoint;
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_raft::mutant;

use super::Leases;
use super::deadlines::Due;
use crate::config::limits::Limits;
use crate::consensus::waiters::Reply;
use crate::env::Event;
use crate::error::RequestError;
use crate::leader::leader_term::LeaderTerm;
use crate::member::failpoint;
use crate::release::Release;
use crate::state::feature_gates;

/// A new leader expects to revoke no more leases per second than this, as in etcd.
const PLANNED_PER_SECOND_MAX: usize = 1_000;

/// The number of leases per second that a new leader lets expire, with a margin for those that are granted later.
pub fn planned_per_second(limits: &Limits) -> usize {
    let allowed = limits.revoked_per_look.saturating_mul(1_000) / limits.lease_look.as_millis() as usize;
    3 * allowed.min(PLANNED_PER_SECOND_MAX) / 4
}

/// Revokes expired leases and checkpoints long-lived ones, until this member loses leadership.
pub async fn run(leases: Arc<Leases>, leader_term: LeaderTerm) {
    let revoking = async {
        while next_turn(&leases, &leader_term).await {
            revoke_due(&leases, &leader_term).await;
        }
    };
    let checkpointing = async {
        while next_turn(&leases, &leader_term).await {
            checkpoint_long(&leases, &leader_term).await;
        }
    };
    futures_util::future::join(revoking, checkpointing).await;
}

/// Waits for the next round. Returns false if this member has lost leadership or is stopping.
async fn next_turn(leases: &Leases, leader_term: &LeaderTerm) -> bool {
    leases.context.sleep(leases.context.config.limits.lease_look).await.is_ok() && leader_term.lasts()
}

async fn revoke_due(leases: &Leases, leader_term: &LeaderTerm) {
    if leases.context.space.refuses_writes() || leases.context.damage.differs() {
        return; // They are revoked later, once there is disk space or a healthy leader.
    }
    let Limits { revoked_per_look, revoking, .. } = leases.context.config.limits;
    mutant!(leases.context.config.mutants, LeasesAllAtOnce =>
        let (revoked_per_look, revoking) = (usize::MAX, usize::MAX));
    let Some(due) = leases.deadlines.due(leases.now(), revoked_per_look) else { return };
    mutant!(leases.context.config.mutants, OldLeaderRevokes =>
        return super::mutants::revoke_unchecked(leases, &due, revoking).await);
    // Another leader may be renewing these leases by now, so confirm leadership after finding them expired.
    if leader_term.confirm().await.is_err() {
        return;
    }
    failpoint!(leases.context, "lease.before_revoke");
    for chunk in due.chunks(revoking) {
        let known = chunk.iter().filter(|due| leases.deadlines.is_due(**due, leases.now()));
        let only_in_term = Some(leader_term.term());
        let revocations = futures_util::future::join_all(known.map(|due| revoke(leases, *due, only_in_term)));
        let outcomes = tokio::select! {
            biased;
            outcomes = revocations => outcomes,
            // A proposal that a deposed leader has not committed may never complete.
            () = leader_term.ended() => return,
            () = leases.context.lifecycle.stopped() => return,
        };
        failpoint!(leases.context, "lease.revoked");
        for error in outcomes.into_iter().filter_map(Result::err) {
            tracing::warn!(%error, "failed to revoke an expired lease; will retry");
        }
    }
}

pub(super) async fn revoke(leases: &Leases, due: Due, only_in_term: Option<u64>) -> Result<Reply, RequestError> {
    leases.context.observe(Event::LeaseExpired { lease: due.id.0 });
    let request = pb::InternalRaftRequest {
        lease_revoke: Some(pb::LeaseRevokeRequest { id: due.id.0 }),
        lease_granted_at: due.granted_at,
        ..Default::default()
    };
    let outcome = leases.consensus.propose_in(request, only_in_term).await;
    if outcome.as_ref().is_ok_and(|reply| reply.result.is_ok()) {
        leases.context.metrics.leases_expired.inc();
    }
    outcome
}

async fn checkpoint_long(leases: &Leases, leader_term: &LeaderTerm) {
    if leases.context.space.refuses_writes() || leases.context.damage.differs() {
        return;
    }
    if Release::turned_on_by(leases.shared.published().cluster_version()) < feature_gates::LEASE_TIME {
        return;
    }
    let Some(taken) = leases.deadlines.take_checkpoints(
        leader_term.term(),
        leases.now(),
        leases.context.config.limits.lease_checkpoints,
    ) else {
        return;
    };
    failpoint!(leases.context, "lease.before_checkpoint");
    let outcome = tokio::select! {
        biased;
        outcome = leader_term.propose(request(&taken)) => outcome.map(|_| ()),
        () = leader_term.ended() => Ok(()),
        () = leases.context.lifecycle.stopped() => return,
    };
    // Whatever the outcome, the checkpoint may be in the Raft log, ahead of this member's later proposals.
    failpoint!(leases.context, "lease.checkpointed");
    leases.deadlines.checkpointed(leader_term.term(), &taken);
    if let Err(error) = outcome {
        tracing::warn!(%error, "failed to checkpoint the remaining TTL of leases; will retry");
    }
}

/// Builds the request that records these remaining TTLs.
pub(super) fn request(checkpoints: &[LeaseCheckpoint]) -> pb::InternalRaftRequest {
    let checkpoints = checkpoints.iter().map(|checkpoint| pb::LeaseCheckpoint {
        id: checkpoint.id.0,
        remaining_ttl: checkpoint.remaining_seconds,
        granted_at: checkpoint.granted_at.unwrap_or(0),
    });
    let lease_checkpoint = Some(pb::LeaseCheckpointRequest { checkpoints: checkpoints.collect() });
    pb::InternalRaftRequest { lease_checkpoint, ..Default::default() }
}
