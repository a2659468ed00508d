//! Automatic promotion of learners: those that replace a member, and all learners with `--auto-promote-learners`.

use std::sync::Arc;

use evenkeel_raft::Term;

use super::LeaderTasks;
use super::leader_term::LeaderTerm;
use crate::cluster::{Change, MembershipChange, rules};

/// Promotes learners that have caught up, until this member loses leadership.
pub async fn learners(leader_tasks: Arc<LeaderTasks>, leader_term: LeaderTerm) {
    while leader_term.lasts() {
        let Ok(()) = leader_tasks.context.sleep(leader_tasks.context.config.limits.promote_look).await else { return };
        let state = leader_tasks.shared.state();
        let all = leader_tasks.context.config.auto_promote_learners;
        let waiting = state
            .cluster()
            .members
            .iter()
            .filter(|(_, info)| info.is_learner && info.has_started() && (all || info.promote_when_ready));
        let waiting: Vec<u64> = waiting.map(|(id, _)| *id).collect();
        if waiting.is_empty() {
            continue;
        }
        // If the driver is too busy to respond, try again in the next round.
        let Ok(health) = leader_tasks.consensus.health().await else { continue };
        if let Some(id) = waiting.into_iter().find(|id| rules::may_auto_promote(&health, *id)) {
            let change = MembershipChange {
                request_id: leader_tasks.consensus.next_request_id(),
                change: Some(Change::Promote(id)),
            };
            if let Err(error) = leader_tasks.membership.change_as_leader(change, Term(leader_term.term())).await {
                tracing::debug!(learner = format!("{id:x}"), %error, "a learner could not be promoted yet");
            }
        }
    }
}
