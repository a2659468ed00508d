//! The NOSPACE alarm, which stops writes when the space quota ([`crate::state::quota`]) is exhausted.
//!
//! A leader whose disk is full and whose WAL is almost out of space also rejects requests that would grow the store
//! (see `space`). The remaining space is reserved for compactions.
//!
//! Each member checks its own quota, before proposing and after applying. The alarm affects the whole cluster, so a
//! member raises it only after a read barrier. Otherwise a member that was partitioned while the others freed space
//! would raise the alarm again.

use std::sync::Arc;

use evenkeel_proto::etcdserverpb as pb;
use evenkeel_raft::mutant;
use tokio::sync::watch;

use crate::consensus::Consensus;
use crate::error::RequestError;
use crate::member::space::FreeSpace;
use crate::member::{Context, failpoint};
use crate::state::shared::Shared;

/// Enforces the space quota of one member.
pub struct SpaceAlarm {
    context: Arc<Context>,
    shared: Arc<Shared>,
    consensus: Arc<Consensus>,
    /// Set while an alarm is being raised. There is only one attempt at a time.
    raising: watch::Sender<bool>,
}

impl SpaceAlarm {
    /// Creates the member's quota enforcement.
    pub fn new(context: &Arc<Context>, shared: &Arc<Shared>, consensus: &Arc<Consensus>) -> Arc<SpaceAlarm> {
        Arc::new(SpaceAlarm {
            context: context.clone(),
            shared: shared.clone(),
            consensus: consensus.clone(),
            raising: watch::Sender::new(false),
        })
    }

    /// Rejects a request whose `cost` exceeds the remaining quota. As in etcd, the alarm is active by the time the
    /// client gets the error, unless raising it takes longer than an election timeout.
    pub async fn admit(self: &Arc<Self>, cost: Option<u64>) -> Result<(), RequestError> {
        mutant!(self.context.config.mutants, PutsFillTheWal, when self.context.space.room() == FreeSpace::Low => return Ok(()));
        match cost {
            Some(_) if FreeSpace::Low <= self.context.space.room() && self.consensus.leader_term().is_some() => {
                Err(RequestError::NoSpace)
            }
            Some(cost) if !self.has_room(cost) => {
                self.begin_to_raise(cost);
                // Boxed so that this rarely needed future does not increase the size of every write's future.
                Box::pin(self.raised()).await;
                Err(RequestError::NoSpace)
            }
            _ => Ok(()),
        }
    }

    async fn raised(&self) {
        let mut raising = self.raising.subscribe();
        tokio::select! {
            biased;
            _ = raising.wait_for(|raising| !raising) => {}
            () = self.context.timer(self.context.config.election_timeout) => {}
        }
    }

    /// Raises the alarm if applied entries, from any proposer, have exhausted this member's quota.
    pub fn applied(self: &Arc<Self>) {
        if !self.has_room(0) {
            self.begin_to_raise(0);
        }
    }

    fn has_room(&self, cost: u64) -> bool {
        mutant!(self.context.config.mutants, QuotaReachedEarly => let cost = cost + self.shared.published().used_bytes());
        self.context.config.quota_backend_bytes.is_none_or(|quota| self.shared.published().used_bytes() + cost < quota)
    }

    fn begin_to_raise(self: &Arc<Self>, cost: u64) {
        let is_active = self.shared.has_alarm(pb::AlarmType::Nospace);
        mutant!(self.context.config.mutants, AlarmRaisedAgain, when is_active && 0 < cost => let is_active = false);
        if is_active {
            return;
        }
        if !self.raising.send_replace(true) {
            let alarm = self.clone();
            tokio::spawn(async move {
                if let Err(error) = alarm.raise(cost).await {
                    tracing::warn!(
                        %error,
                        "failed to raise the NOSPACE alarm; will retry on the next rejected request"
                    );
                }
                alarm.raising.send_replace(false);
            });
        }
    }

    async fn raise(&self, cost: u64) -> Result<(), RequestError> {
        self.consensus.read_barrier().await?;
        if self.has_room(cost) {
            return Ok(());
        }
        tracing::warn!(
            "the space quota is exhausted; delete keys and compact, or raise --quota-backend-bytes, and then disarm \
             the alarm"
        );
        let alarm = pb::AlarmRequest {
            action: pb::alarm_request::AlarmAction::Activate as i32,
            member_id: self.context.ids.member,
            alarm: pb::AlarmType::Nospace as i32,
        };
        failpoint!(self.context, "alarm.before_raise");
        let propose =
            |alarm| self.consensus.propose(pb::InternalRaftRequest { alarm: Some(alarm), ..Default::default() });
        propose(alarm).await?;
        if self.has_room(cost) {
            // Space was freed while the alarm was being proposed.
            propose(pb::AlarmRequest { action: pb::alarm_request::AlarmAction::Deactivate as i32, ..alarm }).await?;
        }
        Ok(())
    }
}
