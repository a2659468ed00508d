//! What a leader does about leases by itself: it revokes those past their deadline, and puts the remaining time of
//! long ones into the log now and then.
//!
//! Both happen in turns, at most so many leases in each: thousands that end at once end over some seconds, and leave
//! room for everything else. While nothing is due a turn is one look at the first entry of an ordered index.

use std::sync::Arc;

use evenkeel_mvcc::LeaseCheckpoint;
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_raft::Mutant;

use super::Leases;
use super::deadlines::Due;
use crate::config::limits::Limits;
use crate::consensus::waiters::Reply;
use crate::env::{Event, point};
use crate::error::RequestError;
use crate::leader::reign::Reign;
use crate::release::Release;
use crate::state::level;

/// At most so many are revoked in a second.
pub fn revoked_per_second(limits: &Limits) -> usize {
    limits.revoked_per_look * 1_000 / limits.lease_look.as_millis() as usize
}

/// Revokes due leases and checkpoints long ones until the reign ends.
pub async fn run(leases: Arc<Leases>, reign: Reign) {
    let revoking = async {
        while next_turn(&leases, &reign).await {
            revoke_due(&leases, &reign).await;
        }
    };
    let checkpointing = async {
        while next_turn(&leases, &reign).await {
            checkpoint_long(&leases, &reign).await;
        }
    };
    futures_util::future::join(revoking, checkpointing).await;
}

/// Waits for the next turn. False when the reign is over, or the member stops.
async fn next_turn(leases: &Leases, reign: &Reign) -> bool {
    leases.context.sleep(leases.context.config.limits.lease_look).await.is_ok() && reign.lasts()
}

async fn revoke_due(leases: &Leases, reign: &Reign) {
    if leases.context.space.refuses_writes() || leases.context.damage.differs() {
        return; // They are as due when there is room, or a sound leader.
    }
    let unlimited = leases.context.config.mutants.on(Mutant::LeasesAllAtOnce);
    let Limits { revoked_per_look, revoking, .. } = leases.context.config.limits;
    let (per_look, at_once) = if unlimited { (usize::MAX, usize::MAX) } else { (revoked_per_look, revoking) };
    let Some(due) = leases.deadlines.due(leases.now(), per_look) else { return };
    // The planted bug believes what it knew when it looked, and lets whoever leads have the proposal.
    let believes = leases.context.config.mutants.on(Mutant::OldLeaderRevokes);
    // Somebody else may lead by now, and renew: only a leadership confirmed after the look counts.
    if !believes && reign.confirm().await.is_err() {
        return;
    }
    point!(leases.context, "lease.before_revoke");
    for chunk in due.chunks(at_once) {
        let known = chunk.iter().filter(|due| believes || leases.deadlines.is_due(**due, leases.now()));
        let only_in_term = (!believes).then_some(reign.term());
        let revocations = futures_util::future::join_all(known.map(|due| revoke(leases, *due, only_in_term)));
        let outcomes = tokio::select! {
            biased;
            outcomes = revocations => outcomes,
            // What an old reign has not committed by now may never be answered.
            () = reign.ended(), if !believes => return,
            () = leases.context.life.stopped() => return,
        };
        point!(leases.context, "lease.revoked");
        for error in outcomes.into_iter().filter_map(Result::err) {
            tracing::warn!(%error, "a due lease could not be revoked; it is tried again");
        }
    }
}

async fn revoke(leases: &Leases, due: Due, only_in_term: Option<u64>) -> Result<Reply, RequestError> {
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

async fn checkpoint_long(leases: &Leases, reign: &Reign) {
    if leases.context.space.refuses_writes() || leases.context.damage.differs() {
        return;
    }
    if Release::turned_on_by(leases.shared.published().cluster_version()) < level::LEASE_TIME {
        return;
    }
    let Some(taken) =
        leases.deadlines.take_checkpoints(reign.term(), leases.now(), leases.context.config.limits.lease_checkpoints)
    else {
        return;
    };
    point!(leases.context, "lease.before_checkpoint");
    let outcome = tokio::select! {
        biased;
        outcome = reign.propose(request(&taken)) => outcome.map(|_| ()),
        () = reign.ended() => Ok(()),
        () = leases.context.life.stopped() => return,
    };
    // Whatever the outcome: it may be in the log, before everything this member proposes from now on.
    point!(leases.context, "lease.checkpointed");
    leases.deadlines.checkpointed(reign.term(), &taken);
    if let Err(error) = outcome {
        tracing::warn!(%error, "the remaining time of leases could not be checkpointed; it is tried again");
    }
}

/// The entry that notes these remaining times.
pub(super) fn request(checkpoints: &[LeaseCheckpoint]) -> pb::InternalRaftRequest {
    let checkpoints = checkpoints.iter().map(|checkpoint| pb::LeaseCheckpoint {
        id: checkpoint.id.0,
        remaining_ttl: checkpoint.remaining_seconds,
        granted_at: checkpoint.granted_at.unwrap_or(0),
    });
    let lease_checkpoint = Some(pb::LeaseCheckpointRequest { checkpoints: checkpoints.collect() });
    pb::InternalRaftRequest { lease_checkpoint, ..Default::default() }
}
