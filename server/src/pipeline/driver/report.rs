//! Reports this member's last log position, so that an operator can choose the most up-to-date member after quorum
//! loss.

use evenkeel_raft::{Entry, Index, Payload, Position};
use evenkeel_storage::ValueLocation;

use super::Driver;
use crate::cluster::apply::logged;
use crate::state::replay::replay;

/// A member reports after this many election timeouts without a leader.
const LEADERLESS_ELECTIONS: u32 = 2;

impl Driver {
    /// Runs with every tick.
    pub(super) fn report_log(&mut self) {
        let (metrics, last, standing) = (&self.context.metrics, self.raft.last_position(), self.raft.soft_state());
        let gauge = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
        metrics.raft_term.set(gauge(standing.term.0));
        metrics.log_last_term.set(gauge(last.term.0));
        metrics.log_last_index.set(gauge(last.index.0));
        if standing.leader.is_some() {
            self.reported = None;
            return metrics.log_last_revision.set(0);
        }
        let is_due =
            LEADERLESS_ELECTIONS * self.context.config.election_ticks() <= self.raft.elapsed_since_leader_ticks();
        if is_due && self.reported != Some(last) {
            self.reported = self.report_without_quorum(last).map(|()| last);
        }
    }

    /// Starts the report. Returns `None` if some entries are still being written or applied.
    fn report_without_quorum(&self, last: Position) -> Option<()> {
        let (state, hold) = self.shared.held_state();
        let entry = |index| {
            let entry = self.raft.entry(Index(index))?;
            let has_data = matches!(entry.payload, Payload::Data(_));
            let place = if has_data { self.places.get(entry.index)? } else { ValueLocation::default() };
            Some((entry.clone(), place))
        };
        let is_durable = last.index <= self.raft.persisted();
        let entries: Vec<(Entry, ValueLocation)> =
            (state.store.applied().0 + 1..=last.index.0).map(entry).collect::<Option<_>>().filter(|_| is_durable)?;
        let (context, shared, term) = (self.context.clone(), self.shared.clone(), self.raft.soft_state().term);
        tokio::spawn(async move {
            let cluster = logged(state.members(), entries.iter().map(|(entry, _)| entry)).last().unwrap_or_default();
            let members: Vec<String> = cluster.members.keys().map(|id| format!("{id:x}")).collect();
            let data_format = state.format();
            let revision = replay(state, &entries, shared.values()).await.map(|state| state.store.revision());
            drop(hold);
            context.metrics.log_last_revision.set(revision.as_ref().map_or(0, |revision| revision.0));
            tracing::warn!(
                local_member_id = format!("{:x}", context.ids.member),
                cluster_id = format!("{:x}", context.ids.cluster),
                term = term.0,
                last_term = last.term.0,
                last_index = last.index.0,
                last_revision = revision.as_ref().ok().map(|revision| revision.0),
                error = revision.as_ref().err(),
                members = members.join(","),
                data_format,
                "this member has no quorum; the member with the highest last term, and then the highest last index, \
                 has the newest data"
            );
        });
        Some(())
    }
}
