//! The leader's side of leases: keep-alives (renewals), time-to-live queries, and expiry.
//!
//! The replicated state holds the leases, their granted TTLs, and their remaining TTLs as of the last lease checkpoint.
//! Only the leader tracks deadlines, on its own monotonic clock ([`deadlines`]).
//!
//! - A new leader gives each lease its checkpointed remaining TTL, or else its full TTL, plus one election timeout, so
//!   that no lease expires because the cluster had no leader. It does this after applying an entry of its own term.
//!   Before that, its state may be missing a lease checkpoint or the clearing of one.
//! - A renewal is on time if it reaches the leader before the deadline, even if the leader is then slow to confirm its
//!   leadership (for example, because its disk stalls). Expiry is held off for at most one request timeout.
//! - Otherwise, a lease past its deadline cannot be renewed and waits to be revoked. A successful renewal therefore
//!   cannot race with a revocation.
//! - After every wait, a renewal checks again that the same lease still exists.
//! - A checkpointed lease is renewed only after its checkpoint has been cleared through the Raft log, because the next
//!   leader must honor the renewal too. This costs one entry per lease and checkpoint, not one per renewal.
//! - The leader proposes an expiry only after confirming its leadership since it found the lease expired. The proposal
//!   is valid only in that term and for that grant: a lease granted again with the same ID is a different lease.

use std::sync::Arc;
use std::time::Duration;

use evenkeel_auth::Caller;
use evenkeel_mvcc::{LeaseCheckpoint, LeaseId};
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_raft::{Index, mutant};
use tokio::sync::watch;

use super::leader_term::LeaderTerm;
use crate::consensus::Consensus;
use crate::env::Event;
use crate::error::RequestError;
use crate::member::{Context, failpoint};
use crate::peers::rpcs::LeaseTtl;
use crate::state::auth::authorise_as_leader;
use crate::state::shared::Shared;

pub mod deadlines;
pub mod expiry;
#[cfg(feature = "mutants")]
mod mutants;

use deadlines::{Deadlines, LeaseTiming, Renewal, Renewing};

/// Lease timekeeping, which is active while this member is the leader.
pub struct Leases {
    context: Arc<Context>,
    shared: Arc<Shared>,
    consensus: Arc<Consensus>,
    deadlines: Deadlines,
}

impl Leases {
    /// Creates the member's lease timekeeping.
    pub fn new(context: &Arc<Context>, shared: &Arc<Shared>, consensus: &Arc<Consensus>) -> Arc<Leases> {
        Arc::new(Leases {
            context: context.clone(),
            shared: shared.clone(),
            consensus: consensus.clone(),
            deadlines: Deadlines::default(),
        })
    }

    /// The lease deadlines, on the clock of [`Leases::now`].
    pub fn deadlines(&self) -> &Deadlines {
        &self.deadlines
    }

    /// The current time on the lease clock, which is monotonic.
    pub fn now(&self) -> Duration {
        mutant!(self.context.config.mutants, LeaseByWallClock => return self.context.env.clock.wall());
        self.context.now()
    }

    /// Resets the deadlines when this member becomes the leader.
    pub(super) fn leader_term_began(&self, leader_term: &LeaderTerm) {
        let config = &self.context.config;
        let terms = LeaseTiming {
            grace: config.election_timeout,
            // Stay below the revocation rate, so that a backlog leaves capacity for leases that expire on schedule.
            ending_per_second: expiry::planned_per_second(&config.limits),
            checkpoint_interval: config.lease_checkpoint_interval,
            hold: self.context.request_timeout(),
            mutants: config.mutants,
        };
        self.deadlines.leader_term_began(leader_term.term(), terms);
    }

    /// Renews a lease as the leader, if `caller` is allowed to.
    pub async fn renew(&self, caller: &Caller, lease: i64) -> Result<i64, RequestError> {
        let Some(leader_term) = LeaderTerm::current(&self.consensus) else { return Err(RequestError::NotLeader) };
        let id = LeaseId(lease);
        let renewing = self.deadlines.asked(id, leader_term.term(), self.now());
        let _told = RenewalObserver::begin(&self.context, lease);
        self.confirm_renewal(caller, id, &leader_term, &renewing).await
    }

    async fn confirm_renewal(
        &self,
        caller: &Caller,
        id: LeaseId,
        leader_term: &LeaderTerm,
        renewing: &Renewing<'_>,
    ) -> Result<i64, RequestError> {
        // Concurrent renewals share one round of leadership confirmation.
        self.consensus.lease_barrier().await?;
        authorise_as_leader(&self.context, &self.shared, caller, &pb::LeaseKeepAliveRequest { id: id.0 })?;
        failpoint!(self.context, "lease.keep_alive_confirmed");
        let give_up = self.context.now() + self.context.request_timeout();
        let mut applied = self.shared.applied();
        loop {
            let (ttl_seconds, granted_at, renewal) = {
                let view = self.shared.view();
                let Some(lease) = view.lease(id) else { return Ok(0) };
                let renewal = self.deadlines.renew(renewing, lease, self.now());
                (lease.ttl_seconds, lease.granted_at, renewal)
            };
            let left = give_up.saturating_sub(self.context.now());
            match renewal {
                Renewal::Renewed => {
                    self.context.metrics.leases_renewed.inc();
                    return Ok(ttl_seconds);
                }
                Renewal::NotLeader => return Err(RequestError::NotLeader),
                Renewal::Expired => self.next_applied(&mut applied, left).await?,
                Renewal::Changed | Renewal::BeingCheckpointed if left.is_zero() => return Err(RequestError::Timeout),
                Renewal::Changed | Renewal::BeingCheckpointed => {
                    self.context.timer(self.context.config.heartbeat_interval).await;
                }
                Renewal::Checkpointed => {
                    mutant!(self.context.config.mutants, RenewalKeepsRemaining => {
                        self.deadlines.renew_keeping_checkpoint(id, self.now());
                        return Ok(ttl_seconds);
                    });
                    self.take_back_checkpoint(id, granted_at, leader_term).await?;
                }
            }
            mutant!(self.context.config.mutants, enabled RenewAfterRevoke => {
                let is_revoked = || self.shared.view().lease(id).is_none();
                self.context.config.mutants.bites(evenkeel_raft::Mutant::RenewAfterRevoke, is_revoked);
                return Ok(ttl_seconds);
            });
        }
    }

    /// Waits until the applied index advances, for at most `timeout`.
    async fn next_applied(&self, applied: &mut watch::Receiver<Index>, timeout: Duration) -> Result<(), RequestError> {
        tokio::select! {
            biased;
            () = self.context.lifecycle.stopped() => Err(RequestError::Stopped),
            changed = applied.changed() => changed.map_err(|_| RequestError::Stopped),
            () = self.context.timer(timeout) => Err(RequestError::Timeout),
        }
    }

    /// Clears a lease's checkpointed remaining TTL through the Raft log.
    async fn take_back_checkpoint(
        &self,
        id: LeaseId,
        granted_at: u64,
        leader_term: &LeaderTerm,
    ) -> Result<(), RequestError> {
        let whole = LeaseCheckpoint { id, remaining_seconds: 0, granted_at: Some(granted_at) };
        failpoint!(self.context, "lease.before_checkpoint_reset");
        leader_term.propose(expiry::request(&[whole])).await?;
        // One proposer's entries stay in order, so every earlier lease checkpoint of this term is applied or lost.
        self.deadlines.uncheckpointed(leader_term.term(), whole);
        Ok(())
    }

    /// Returns a lease's remaining TTL. This member must be the leader, and `caller` must have permission.
    pub async fn time_to_live(&self, caller: &Caller, lease: i64, keys: bool) -> Result<LeaseTtl, RequestError> {
        let Some(leader_term) = LeaderTerm::current(&self.consensus) else { return Err(RequestError::NotLeader) };
        leader_term.confirm().await?;
        authorise_as_leader(&self.context, &self.shared, caller, &pb::LeaseTimeToLiveRequest { id: lease, keys })?;
        let id = LeaseId(lease);
        let view = self.shared.view();
        let Some(found) = view.lease(id) else {
            return Ok(LeaseTtl { ttl: -1, granted_ttl: 0, keys: Vec::new() });
        };
        // The lease exists but has no deadline here, so this member has lost leadership.
        let left = self.deadlines.remaining(id, self.now()).ok_or(RequestError::LeaderChanged)?;
        let keys = if keys { found.keys().map(|k| k.to_vec().into()).collect() } else { Vec::new() };
        Ok(LeaseTtl { ttl: left, granted_ttl: found.ttl_seconds, keys })
    }
}

/// Reports the start of a renewal to the observer, and its end when dropped.
struct RenewalObserver<'a> {
    context: &'a Context,
    lease: i64,
}

impl<'a> RenewalObserver<'a> {
    fn begin(context: &'a Context, lease: i64) -> RenewalObserver<'a> {
        context.observe(Event::RenewalAsked { lease });
        RenewalObserver { context, lease }
    }
}

impl Drop for RenewalObserver<'_> {
    fn drop(&mut self) {
        self.context.observe(Event::RenewalAnswered { lease: self.lease });
    }
}
