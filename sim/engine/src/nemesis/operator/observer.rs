//! Follows one process, and checks what it stores and applies against the history of its directory.

use std::sync::{Arc, Mutex};

use evenkeel::env::{Event, Observer};
use evenkeel_check::lineage::{Lineage, Origin};
use evenkeel_raft::Role;

use super::site::{State, report};
use crate::nemesis::recover::require;
use crate::observe::run_log::RunLog;

pub struct ProcessObserver {
    pub machine: usize,
    pub state: Arc<Mutex<State>>,
    pub run_log: RunLog,
}

impl Observer for ProcessObserver {
    fn observe(&self, event: Event<'_>) {
        let checked = self.check(&mut self.state.lock().expect("one thread"), event);
        report(&self.run_log, self.machine, checked);
    }
}

impl ProcessObserver {
    fn check(&self, state: &mut State, event: Event<'_>) -> Result<(), String> {
        let State { machines, histories, leaders, .. } = state;
        let is_spare = self.machine == machines.len() - 1;
        let machine = &mut machines[self.machine];
        let (lineage, Some(process)) = (&mut machine.directory.lineage, &mut machine.process) else { return Ok(()) };
        let history = &mut histories.0[lineage.history];
        match event {
            Event::Booted { revision, .. } => {
                lineage.revision = lineage.revision.max(revision);
                if lineage.is_forced || machine.config.force_new_cluster {
                    *lineage = histories.begin(Origin::Forced, Some(*lineage), is_spare);
                }
            }
            Event::Ready => process.ready_since = Some(self.run_log.now()),
            Event::Standing(standing) => {
                let Some(leader) = standing.leader.filter(|_| !is_spare) else { return Ok(()) };
                if standing.role == Role::Leader {
                    leaders.insert((leader, standing.term), lineage.history);
                    history.elected(standing.term.0, leader.0)?;
                }
                process.follows = leaders.get(&(leader, standing.term)).copied();
            }
            Event::Appended { .. } | Event::SnapshotInstalled { .. } => {
                if let Some(new) = process.follows.filter(|new| *new != lineage.history) {
                    require(histories.may_join(*lineage, new), || {
                        "takes entries from a leader of another history".into()
                    })?;
                    histories.join(lineage, new);
                }
            }
            Event::Placed { hard_state, entries, snapshot, .. } => {
                lineage.has_stored |= !entries.is_empty() || snapshot.is_some();
                let own = *lineage;
                let vote = hard_state.and_then(|state| Some((state.vote?, state.term)));
                let mut candidates = machines.iter().filter(|it| vote.is_some() && it.candidacy() == vote);
                let is_related = |other: Lineage| {
                    histories.may_join(own, other.history)
                        || histories.may_join(other, own.history)
                        || histories.incarnation(own.history) == histories.incarnation(other.history)
                };
                require(
                    is_spare
                        || candidates.clone().count() == 0
                        || candidates.any(|it| is_related(it.directory.lineage)),
                    || "votes for a member of another history".into(),
                )?;
            }
            Event::Applied { index, revision, state_hash, changes, .. } => {
                lineage.revision = lineage.revision.max(revision);
                history.reached(index.0, state_hash)?;
                changes
                    .iter()
                    .flat_map(|it| it.events.iter())
                    .try_for_each(|it| history.written(revision, &it.row.key))?;
            }
            Event::StateReplaced { index, revision, state_hash } => {
                lineage.revision = lineage.revision.max(revision);
                history.reached(index.0, state_hash)?;
            }
            Event::Distrusted { reason } => return Err(format!("takes its intact data for corrupt: {reason}")),
            _ => {}
        }
        Ok(())
    }
}
