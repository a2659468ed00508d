//! Reports this member's last log position, so that an operator can choose the most up-to-date member after quorum
//! loss.

use std::sync::Arc;

use evenkeel_mvcc::{Revision, ValueRef};
use evenkeel_raft::{Entry, Index, Payload, Position, Raft};
use evenkeel_storage::ValueLocation;
use evenkeel_types::thresholds;

use crate::cluster::apply::logged;
use crate::member::Context;
use crate::pipeline::Parts;
use crate::pipeline::locations::PayloadLocations;
use crate::state::shared::Shared;
use crate::state::values::{ValueReader, wanted};
use crate::state::{State, evicted, replay};

/// A member reports after this many election timeouts without a leader.
const LEADERLESS_ELECTIONS: u32 = 2;

/// An entry, the location of its payload, and that location with its checksum if the payload is evicted.
type Unapplied = (Entry, ValueLocation, Option<ValueRef>);

/// Publishes the log position as metrics, and logs it when there is no quorum.
pub(super) struct PositionReport {
    context: Arc<Context>,
    shared: Arc<Shared>,
    locations: Arc<PayloadLocations>,
    /// The last log position that was logged because there was no quorum.
    reported: Option<Position>,
}

impl PositionReport {
    pub(super) fn new(parts: &Parts<'_>, locations: &Arc<PayloadLocations>) -> PositionReport {
        let context = parts.context.clone();
        let shared = parts.shared.clone();
        PositionReport { context, shared, locations: locations.clone(), reported: None }
    }

    pub(super) fn tick(&mut self, raft: &Raft) {
        let metrics = &self.context.metrics;
        let last = raft.last_position();
        let soft_state = raft.soft_state();
        let gauge = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
        metrics.log_last_term.set(gauge(last.term.0));
        metrics.log_last_index.set(gauge(last.index.0));
        if soft_state.leader.is_some() {
            self.reported = None;
            return metrics.log_last_revision.set(0);
        }
        let is_due = LEADERLESS_ELECTIONS * self.context.config.election_ticks() <= raft.elapsed_since_leader_ticks();
        if is_due && self.reported != Some(last) {
            self.reported = self.report_without_quorum(raft, last).map(|()| last);
        }
    }

    /// Starts the report. Returns `None` if some entries are still being written or applied.
    fn report_without_quorum(&self, raft: &Raft, last: Position) -> Option<()> {
        let (state, hold) = self.shared.held_state();
        let entry = |index| {
            let Some(entry) = raft.entry(index) else {
                let term = raft.term_at(index)?;
                let payload = self.locations.evicted_at(index)?;
                let entry = Entry { term, index, payload: Payload::Data(Arc::default()) };
                return Some((entry, wanted(&payload).place, Some(payload)));
            };
            let has_data = matches!(entry.payload, Payload::Data(_));
            let location = if has_data { self.locations.get(index)? } else { ValueLocation::default() };
            Some((entry.clone(), location, None))
        };
        let is_durable = last.index <= raft.persisted();
        let unapplied = (state.store.applied().0 + 1..=last.index.0).map(Index);
        let entries: Vec<Unapplied> = unapplied.map(entry).collect::<Option<_>>().filter(|_| is_durable)?;
        let context = self.context.clone();
        let shared = self.shared.clone();
        let term = raft.soft_state().term;
        tokio::spawn(async move {
            let cluster = logged(state.members(), entries.iter().map(|(entry, ..)| entry)).last().unwrap_or_default();
            let members: Vec<String> = cluster.members.keys().map(|id| format!("{id:x}")).collect();
            let data_format = state.format();
            let revision = revision_after(state, entries, shared.values()).await;
            drop(hold);
            context.metrics.log_last_revision.set(revision.as_ref().map_or(0, |revision| revision.0));
            tracing::warn!(
                local_member_id = format!("{:x}", context.ids.member),
                cluster_id = format!("{:x}", context.ids.cluster),
                term = term.0,
                last_term = last.term.0,
                last_index = last.index.0,
                last_revision = revision.as_ref().ok().map(|revision| revision.0),
                error = revision.as_ref().err().map(ToString::to_string),
                members = members.join(","),
                data_format,
                "this member has no quorum; the member with the highest last term, and then the highest last index, \
                 has the newest data"
            );
        });
        Some(())
    }
}

/// Applies the entries to a copy of the state, with only one evicted payload in memory at a time.
async fn revision_after(mut state: State, entries: Vec<Unapplied>, values: &ValueReader) -> Result<Revision, String> {
    for (count, (mut entry, location, payload)) in (1_usize..).zip(entries) {
        if let Some(payload) = payload {
            evicted::restore(vec![(&mut entry, payload)], values).await.map_err(|error| error.to_string())?;
        }
        replay::apply(&mut state, &entry, location, values).await.map_err(|error| error.to_string())?;
        if count.is_multiple_of(thresholds::REPLAYED_ENTRIES_PER_TURN.get()) {
            tokio::task::yield_now().await;
        }
    }
    Ok(state.store.revision())
}
