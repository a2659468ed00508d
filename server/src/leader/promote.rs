//! Automatic promotion of learners: those that replace a member, and all learners with `--auto-promote-learners`.

use std::sync::Arc;

use evenkeel_raft::Term;

use super::Duties;
use super::reign::Reign;
use crate::cluster::{Change, MembershipChange, rules};

/// Promotes learners that have caught up, until this member loses leadership.
pub async fn learners(duties: Arc<Duties>, reign: Reign) {
    while reign.lasts() {
        let Ok(()) = duties.context.sleep(duties.context.config.limits.promote_look).await else { return };
        let state = duties.shared.state();
        let all = duties.context.config.auto_promote_learners;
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
        let Ok(health) = duties.consensus.health().await else { continue };
        if let Some(id) = waiting.into_iter().find(|id| rules::may_promote_unasked(&health, *id)) {
            let change =
                MembershipChange { request_id: duties.consensus.next_request_id(), change: Some(Change::Promote(id)) };
            if let Err(error) = duties.membership.change_as_leader(change, Term(reign.term())).await {
                tracing::debug!(learner = format!("{id:x}"), %error, "a learner could not be promoted yet");
            }
        }
    }
}
