//! Leases as members see them outside the log: renewals, questions about time, and expiry by the leader's clock.
//!
//! The replicated state knows which leases exist, for how long they were granted and what they had left at their last
//! checkpoint. Deadlines live on the leader alone, in its own monotonic time ([`deadlines`]).
//!
//! - A new leader gives every lease what it had left at its last checkpoint, or else its full time to live, and one
//!   election timeout more: no lease dies because the cluster was without a leader.
//!   It begins when the leader has applied an entry of its own term: before, its state may lack a checkpoint, or that
//!   one was taken back.
//! - A renewal counts when it reaches the leader in time, however long the leader needs to confirm that it leads (its disk
//!   may hang): meanwhile the lease does not end, for one request timeout at most.
//! - A lease past its deadline is not renewed otherwise; it waits for its revocation. So a renewal that succeeded and a
//!   revocation cannot pass each other.
//! - After every wait a renewal looks again whether the lease is still there, and still the same.
//! - A lease with a checkpoint is renewed only when the checkpoint was taken back in the log: a promise must bind the
//!   next leader too. This costs one entry per lease and checkpoint, not per renewal.
//! - Expiry is proposed only by a leader that has confirmed its leadership after it found the lease due, only within
//!   that term, and for that very lease: granted again under its id, it is another one.

use std::sync::Arc;
use std::time::Duration;

use evenkeel_auth::Caller;
use evenkeel_mvcc::{LeaseCheckpoint, LeaseId};
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_raft::{Index, Mutant};
use tokio::sync::watch;

use super::reign::Reign;
use crate::consensus::Consensus;
use crate::env::{Context, Event, point};
use crate::error::RequestError;
use crate::peers::ask::LeaseTtl;
use crate::state::auth::authorise_as_leader;
use crate::state::shared::Shared;

pub mod deadlines;
pub mod expiry;

use deadlines::{Deadlines, Renewal, Renewing, Terms};

/// The clock of leases, which runs while this member leads.
pub struct Leases {
    context: Arc<Context>,
    shared: Arc<Shared>,
    consensus: Arc<Consensus>,
    deadlines: Deadlines,
}

impl Leases {
    /// One for a member.
    pub fn new(context: &Arc<Context>, shared: &Arc<Shared>, consensus: &Arc<Consensus>) -> Arc<Leases> {
        Arc::new(Leases {
            context: context.clone(),
            shared: shared.clone(),
            consensus: consensus.clone(),
            deadlines: Deadlines::default(),
        })
    }

    /// When each ends, in the time of [`Leases::now`].
    pub fn deadlines(&self) -> &Deadlines {
        &self.deadlines
    }

    /// The time that lease deadlines are in: monotonic, but for a planted bug.
    pub fn now(&self) -> Duration {
        if self.context.config.mutants.on(Mutant::LeaseByWallClock) {
            self.context.env.clock.wall()
        } else {
            self.context.now()
        }
    }

    /// A new reign of this member: deadlines begin anew.
    pub(super) fn reign_began(&self, reign: &Reign) {
        let no_grace = self.context.config.mutants.on(Mutant::LeaseNoGrace);
        let grace = if no_grace { None } else { Some(self.context.config.election_timeout) };
        // So that a pile-up leaves room for leases that end in their own time.
        let most = 3 * expiry::revoked_per_second(&self.context.config.limits) / 4;
        let ending_per_second = (!self.context.config.mutants.on(Mutant::LeasesAllAtOnce)).then_some(most);
        let (checkpoint_interval, hold) =
            (self.context.config.lease_checkpoint_interval, self.context.request_timeout());
        let terms = Terms { grace, ending_per_second, checkpoint_interval, hold };
        self.deadlines.reign_began(reign.term(), terms);
    }

    /// Renews a lease as the leader, if `caller` is allowed to.
    pub async fn renew(&self, caller: &Caller, lease: i64) -> Result<i64, RequestError> {
        let Some(reign) = Reign::current(&self.consensus) else { return Err(RequestError::NotLeader) };
        let id = LeaseId(lease);
        let renewing = self.deadlines.asked(id, reign.term(), self.now());
        let _told = Told::begin(&self.context, lease);
        self.confirm_renewal(caller, id, &reign, &renewing).await
    }

    async fn confirm_renewal(
        &self,
        caller: &Caller,
        id: LeaseId,
        reign: &Reign,
        renewing: &Renewing<'_>,
    ) -> Result<i64, RequestError> {
        // Shared by everybody who waits for one: many renewals cost one round.
        self.consensus.lease_barrier().await?;
        authorise_as_leader(&self.context, &self.shared, caller, &pb::LeaseKeepAliveRequest { id: id.0 })?;
        point!(self.context, "lease.renewal_confirmed");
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
                Renewal::Checkpointed if self.context.config.mutants.on(Mutant::RenewalKeepsRemaining) => {
                    self.deadlines.renew_planted(id, self.now());
                    return Ok(ttl_seconds);
                }
                Renewal::Checkpointed => self.take_back_checkpoint(id, granted_at, reign).await?,
            }
            // The planted bug does not look again.
            if self.context.config.mutants.has(Mutant::RenewAfterRevoke) {
                self.context.config.mutants.bites(Mutant::RenewAfterRevoke, || self.shared.view().lease(id).is_none());
                return Ok(ttl_seconds);
            }
        }
    }

    /// Waits until something more is applied.
    async fn next_applied(&self, applied: &mut watch::Receiver<Index>, patience: Duration) -> Result<(), RequestError> {
        tokio::select! {
            biased;
            () = self.context.life.stopped() => Err(RequestError::Stopped),
            changed = applied.changed() => changed.map_err(|_| RequestError::Stopped),
            () = self.context.timer(patience) => Err(RequestError::Timeout),
        }
    }

    /// Makes the log forget what a lease had left.
    async fn take_back_checkpoint(&self, id: LeaseId, granted_at: u64, reign: &Reign) -> Result<(), RequestError> {
        let whole = LeaseCheckpoint { id, remaining_seconds: 0, granted_at: Some(granted_at) };
        point!(self.context, "lease.before_take_back");
        reign.propose(expiry::request(&[whole])).await?;
        // Entries of one proposer keep their order: every earlier checkpoint of this reign is applied, or lost.
        self.deadlines.uncheckpointed(reign.term(), whole);
        Ok(())
    }

    /// Time left of a lease, as the leader, if `caller` is allowed to see it.
    pub async fn time_to_live(&self, caller: &Caller, lease: i64, keys: bool) -> Result<LeaseTtl, RequestError> {
        let Some(reign) = Reign::current(&self.consensus) else { return Err(RequestError::NotLeader) };
        reign.confirm().await?;
        authorise_as_leader(&self.context, &self.shared, caller, &pb::LeaseTimeToLiveRequest { id: lease, keys })?;
        let id = LeaseId(lease);
        let view = self.shared.view();
        let Some(found) = view.lease(id) else {
            return Ok(LeaseTtl { ttl: -1, granted_ttl: 0, keys: Vec::new() });
        };
        // It lives, and its time is another leader's by now.
        let left = self.deadlines.remaining(id, self.now()).ok_or(RequestError::LeaderChanged)?;
        let keys = if keys { found.keys().map(|k| k.to_vec().into()).collect() } else { Vec::new() };
        Ok(LeaseTtl { ttl: left, granted_ttl: found.ttl_seconds, keys })
    }
}

/// Tells who watches that a renewal is under way, until it is answered or given up.
struct Told<'a> {
    context: &'a Context,
    lease: i64,
}

impl<'a> Told<'a> {
    fn begin(context: &'a Context, lease: i64) -> Told<'a> {
        context.observe(Event::RenewalAsked { lease });
        Told { context, lease }
    }
}

impl Drop for Told<'_> {
    fn drop(&mut self) {
        self.context.observe(Event::RenewalAnswered { lease: self.lease });
    }
}
