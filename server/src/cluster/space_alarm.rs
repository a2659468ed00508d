//! The alarm that stops writes when the space quota ([`crate::state::quota`]) is used up.
//!
//! What would make the store larger is refused, too, by a leader whose disk is full and whose log has little room left (see
//! `space`): what is left is for compactions.
//!
//! Each member looks at its own quota, before it proposes and after it has applied. The alarm is for all of them, so nobody
//! raises it before having heard the newest state: a member that was cut off while others made room would take it back.

use std::sync::atomic::{AtomicBool, Ordering};

use evenkeel_proto::etcdserverpb as pb;

use crate::env::point;
use crate::env::space::Room;
use crate::error::RequestError;
use crate::member::Member;
use crate::state::quota;

/// Keeps one alarm on its way at a time.
#[derive(Default)]
pub struct Quota {
    raising: AtomicBool,
}

impl Member {
    /// Refuses a request that does not fit into the quota any more, and sees to the alarm.
    pub(crate) fn check_quota(&self, request: &pb::InternalRaftRequest) -> Result<(), RequestError> {
        match quota::cost(request) {
            Some(_) if Room::Low <= self.space().room() && self.reign().is_some() => Err(RequestError::NoSpace),
            Some(cost) if !self.has_room(cost) => {
                self.raise_space_alarm(cost);
                Err(RequestError::NoSpace)
            }
            _ => Ok(()),
        }
    }

    /// Sees to the alarm when what was applied, whoever proposed it, has used up this member's quota.
    pub(crate) fn watch_quota(&self) {
        if !self.has_room(0) {
            self.raise_space_alarm(0);
        }
    }

    fn has_room(&self, cost: u64) -> bool {
        self.config().quota_backend_bytes.is_none_or(|quota| self.used_bytes() + cost < quota)
    }

    fn raise_space_alarm(&self, cost: u64) {
        if self.has_alarm(pb::AlarmType::Nospace) {
            return;
        }
        if let Some(member) = self.handle()
            && !self.quota().raising.swap(true, Ordering::Relaxed)
        {
            tokio::spawn(async move {
                if let Err(error) = raise(&member, cost).await {
                    tracing::warn!(%error, "the space alarm could not be raised; the next refused request tries again");
                }
                member.quota().raising.store(false, Ordering::Relaxed);
            });
        }
    }
}

async fn raise(member: &Member, cost: u64) -> Result<(), RequestError> {
    member.read_barrier().await?;
    if member.has_room(cost) {
        return Ok(());
    }
    tracing::warn!("the space quota is used up: delete, compact, then disarm the alarm; or raise the quota");
    let alarm = pb::AlarmRequest {
        action: pb::alarm_request::AlarmAction::Activate as i32,
        member_id: member.ids().member,
        alarm: pb::AlarmType::Nospace as i32,
    };
    point!(member.env(), "alarm.before_raise");
    let propose = |alarm| member.propose(pb::InternalRaftRequest { alarm: Some(alarm), ..Default::default() });
    propose(alarm).await?;
    if member.has_room(cost) {
        // Made while that was on its way.
        propose(pb::AlarmRequest { action: pb::alarm_request::AlarmAction::Deactivate as i32, ..alarm }).await?;
    }
    Ok(())
}
