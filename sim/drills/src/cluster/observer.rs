//! Checks the events of a drill's members: each term has one leader, members agree on their state, and a restart loses no
//! applied entry. The checks end when the drill itself has split the history.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use evenkeel::env::{Event, InjectedFault, Observer};
use evenkeel_raft::{Index, Role, Term};
use evenkeel_sim_engine::nemesis::side_cluster::name;
use evenkeel_sim_engine::observe::run_log::RunLog;

use crate::{require_equal, require_within};

/// What the members of one cluster have reported.
#[derive(Default)]
pub struct History {
    is_split: bool,
    leaders: BTreeMap<Term, u8>,
    hashes: BTreeMap<Index, u128>,
}

#[derive(Default)]
struct Own {
    applied: Index,
    may_have_lost_data: bool,
    fault: Option<InjectedFault>,
}

pub struct DrillObserver {
    machine: u8,
    own: Mutex<Own>,
    history: Arc<Mutex<History>>,
    run_log: RunLog,
}

impl DrillObserver {
    pub fn new(machine: u8, history: &Arc<Mutex<History>>, run_log: &RunLog) -> Arc<DrillObserver> {
        Arc::new(DrillObserver { machine, own: Mutex::default(), history: history.clone(), run_log: run_log.clone() })
    }

    /// Injects a fault once.
    pub fn inject(&self, fault: InjectedFault) {
        self.own.lock().expect("one thread").fault = Some(fault);
        self.history.lock().expect("one thread").is_split = true;
    }

    pub fn starting(&self, is_forced: bool, is_disk_altered: bool) {
        self.own.lock().expect("one thread").may_have_lost_data = is_disk_altered;
        self.history.lock().expect("one thread").is_split |= is_forced;
    }

    fn check(&self, history: &mut History, own: &mut Own, event: Event<'_>) -> Result<(), String> {
        match event {
            _ if history.is_split => Ok(()),
            Event::Booted { last_index, .. } if own.may_have_lost_data => {
                history.is_split = last_index < own.applied;
                Ok(())
            }
            Event::Booted { last_index, .. } => {
                require_within("the last index after a restart", last_index, own.applied..)
            }
            Event::Standing(it) if it.role == Role::Leader => require_equal(
                "the leader of a term",
                self.machine,
                *history.leaders.entry(it.term).or_insert(self.machine),
            ),
            Event::Applied { index, state_hash, .. } | Event::StateReplaced { index, state_hash, .. } => {
                own.applied = own.applied.max(index);
                require_equal("the state hash", state_hash, *history.hashes.entry(index).or_insert(state_hash))
            }
            _ => Ok(()),
        }
    }
}

impl Observer for DrillObserver {
    fn observe(&self, event: Event<'_>) {
        let mut history = self.history.lock().expect("one thread");
        let mut own = self.own.lock().expect("one thread");
        if let Err(wrong) = self.check(&mut history, &mut own, event) {
            self.run_log.report_drill(format!("on {} in a drill, {wrong}", name(self.machine)));
        }
    }

    fn injects(&self, fault: InjectedFault) -> bool {
        self.own.lock().expect("one thread").fault.take_if(|armed| *armed == fault).is_some()
    }
}
