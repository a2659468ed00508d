//! The whole state is fetched from the leader, as a snapshot. How it takes the damaged one's place is in
//! `pipeline/driver/repair.rs`.

use evenkeel_proto::peer;
use evenkeel_proto::peer::ask::Question;
use evenkeel_raft::{Index, NodeId};
use tokio::sync::oneshot;

use super::Integrity;
use super::verdict::Poll;
use crate::consensus::input::Input;
use crate::env::space::Room;
use crate::error::RequestError;

/// States that one process fetches. What is damaged again and again needs an operator, and the leader has other things to send.
const STATES_MAX: u32 = 3;
/// Questions in a row that the leader may leave without a yes.
const UNANSWERED_MAX: u32 = 3;

impl Integrity {
    /// True when the state was replaced. That takes a leader whom the poll has found sound.
    pub(super) async fn replace_state(&self, poll: &Poll) -> bool {
        let Ok(mut replaced) = self.replaced.try_lock() else { return false };
        let may =
            self.context.config.checks.repair && *replaced < STATES_MAX && self.context.space.room() == Room::Enough;
        let Some(leader) = self.consensus.standing().leader.filter(|leader| may && poll.is_sound(leader.0)) else {
            return false;
        };
        let (before, (reply, paused)) = (self.shared.recent_hashes().states(), oneshot::channel());
        let _ = self.consensus.inputs().send(Input::BeginRepair(reply)).await;
        let Ok(Index(index)) = paused.await else { return false };
        tracing::warn!(%leader, index, "asking the leader for its data, to repair this member's");
        let (is_done, mut unanswered) = (|| before != self.shared.recent_hashes().states(), 0);
        while !is_done() && unanswered < UNANSWERED_MAX && self.consensus.standing().leader == Some(leader) {
            // Again and again: a transfer that goes on is not disturbed by it, and one that has failed begins anew.
            if self.context.damage.awaits_state() {
                let said =
                    self.asks.ask(&self.context, leader, Question::StateWanted(peer::StateWanted { index })).await;
                unanswered = if said.is_ok() { 0 } else { unanswered + 1 };
            }
            self.context.timer(self.context.config.election_timeout).await;
        }
        let _ = self.consensus.inputs().send(Input::GiveUpRepair).await;
        *replaced += u32::from(is_done());
        if *replaced == STATES_MAX {
            tracing::error!(
                "this member was repaired {STATES_MAX} times, and will not be again; next: move it to another machine"
            );
        }
        is_done()
    }

    /// Answers a member whose state is damaged.
    pub async fn give_state(&self, to: NodeId, wanted: peer::StateWanted) -> Result<peer::StateComes, RequestError> {
        self.shared
            .wait_applied(Index(wanted.index), self.context.now() + self.context.config.election_timeout)
            .await?;
        if self.context.damage.exists() {
            return Err(RequestError::MemberDamaged);
        }
        self.consensus.reign().ok_or(RequestError::NotLeader)?;
        self.consensus.hand_in(Input::SendState(to)).map(|()| peer::StateComes {})
    }
}
