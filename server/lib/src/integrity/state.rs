//! Repairs a corrupt state by fetching a Raft snapshot from the leader. `pipeline/driver/apply_queue.rs` installs it.
//!
//! Like a repair of values, it ends with a new segment and a checkpoint, so that a restart does not read the corrupt
//! data.

use evenkeel_proto::peer;
use evenkeel_proto::peer::ask::Question;
use evenkeel_raft::{Index, NodeId};
use tokio::sync::oneshot;

use super::Integrity;
use super::verdict::Poll;
use crate::consensus::input::Input;
use crate::error::RequestError;
use crate::member::space::FreeSpace;
use crate::peers::rpcs::usual_timeout;

/// The maximum number of snapshot repairs per process. Repeated corruption needs an operator's attention, and each
/// repair puts load on the leader.
const STATES_MAX: u32 = 3;
/// The number of consecutive failed requests to the leader after which an attempt is abandoned.
const UNANSWERED_MAX: u32 = 3;
/// No entries are applied while a snapshot is awaited, so a transfer is abandoned if it makes no progress for one
/// request timeout. A large transfer may need longer per step, so the timeout doubles after each abandoned transfer, at
/// most this many times.
const DOUBLINGS_MAX: u32 = 6;

/// Counts this process's completed and stalled snapshot repairs.
#[derive(Default)]
pub(super) struct Fetches {
    whole: u32,
    stalled: u32,
}

impl Integrity {
    /// Returns true if the state was replaced. This requires a leader that `poll` found to be healthy.
    pub(super) async fn replace_state(&self, poll: &Poll) -> bool {
        let Ok(mut fetches) = self.fetches.try_lock() else { return false };
        let config = &self.context.config;
        let damage = &self.context.damage;
        let may = config.checks.repair && fetches.whole < STATES_MAX && self.context.space.room() == FreeSpace::Enough;
        let Some(leader) = self.consensus.standing().leader.filter(|leader| may && poll.is_healthy(leader.0)) else {
            return false;
        };
        let before = self.shared.recent_hashes().states();
        let (reply, paused) = oneshot::channel();
        let _ = self.consensus.inputs().send(Input::BeginRepair(reply)).await;
        let Ok(Index(index)) = paused.await else { return false };
        tracing::warn!(%leader, index, "requesting a Raft snapshot from the leader to repair this member");
        let is_done = || before != self.shared.recent_hashes().states();
        let mut unanswered = 0;
        let timeout = self.context.request_timeout() * (1 << fetches.stalled.min(DOUBLINGS_MAX));
        let mut farthest = 0;
        let mut moved = self.context.now();
        damage.take_state_bytes();
        while !is_done() && unanswered < UNANSWERED_MAX && self.consensus.standing().leader == Some(leader) {
            let bytes = damage.take_state_bytes();
            if farthest < bytes {
                (farthest, moved) = (bytes, self.context.now());
            } else if timeout < self.context.since(moved) {
                fetches.stalled += 1;
                tracing::warn!(
                    %leader,
                    ?timeout,
                    "the Raft snapshot for the repair has stalled and will be requested again; see the leader's logs"
                );
                break;
            }
            // Repeat the request. It does not affect a transfer in progress, and it restarts one that has failed.
            if damage.awaits_state() {
                let question = Question::StateWanted(peer::StateWanted { index });
                let said = self.peer_rpcs.probe(&self.context, leader, question, usual_timeout(&self.context)).await;
                unanswered = if said.is_ok() { 0 } else { unanswered + 1 };
            }
            self.context.timer(config.election_timeout).await;
        }
        let _ = self.consensus.inputs().send(Input::GiveUpRepair).await;
        fetches.whole += u32::from(is_done());
        if fetches.whole == STATES_MAX {
            tracing::error!(
                "this member was repaired {STATES_MAX} times and will not be repaired again; move it to another machine"
            );
        }
        is_done()
    }

    /// Handles a request for a Raft snapshot from a member whose state is corrupt.
    pub async fn give_state(&self, to: NodeId, wanted: peer::StateWanted) -> Result<peer::StateComes, RequestError> {
        self.shared
            .wait_applied(Index(wanted.index), self.context.now() + self.context.config.election_timeout)
            .await?;
        if self.context.damage.exists() {
            return Err(RequestError::MemberDamaged);
        }
        self.consensus.leader_term().ok_or(RequestError::NotLeader)?;
        self.consensus.try_send_input(Input::SendState(to)).map(|()| peer::StateComes {})
    }
}
