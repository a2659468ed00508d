//! A bounded model checker that runs the rules of `evenkeel-history` on three machines and a spare.
//!
//! It explores every order of starts, queries, commits and a few actions of an operator. Each step chooses the machines that
//! it reaches, which stands for crashes and lost messages. A violation names one of these properties:
//!
//! 1. **No mixing.** No entry or vote crosses between histories.
//! 2. **No silent loss.** No directory with an entry is discarded, and no member votes under an ID whose entries are lost.
//! 3. **No lasting split.** Once a recovery and the old members can communicate, only one side commits.
//! 4. **No false stop.** Only a recovery stops members, and it does not begin while a quorum of the old voters responds.
//! 5. **No false refusal.** A safe procedure ends with all members serving, and an empty store begins beside no data.
//! 6. **Advice is safe.** A member that its cluster has removed is told so, and nobody else is.
//!
//! # What is abstracted
//!
//! An election, an entry and its commit are one step, so logs have only committed entries. That entry also has the names of
//! new members, so no member waits until a quorum has recorded its start. A member whose log diverges from its leader's always
//! notices that. The simulator tests these mechanisms, and members without an incarnation.

mod directory;
mod operator;
mod properties;
mod raft;
mod start;
mod world;

use evenkeel_raft::{Mutant, Mutants};
use evenkeel_raft_model::explore::{Limits, Report};
use evenkeel_raft_model::search::{Model, search};

use operator::Operation;
use world::{Action, World};

/// The rules that release 0.4.0 lacks.
pub const SINCE_0_4: [Mutant; 11] = [
    Mutant::JoinerDrawsNoNonce,
    Mutant::UpdatedUrlCountsAsServed,
    Mutant::ForceOutlastsElection,
    Mutant::RecoveryObeyedAnywhere,
    Mutant::RecoveryHidesUrls,
    Mutant::RestoreIgnoresQuorum,
    Mutant::BootstrapIgnoresData,
    Mutant::BlankFounderStays,
    Mutant::RestoreNeedsWitnesses,
    Mutant::GivenNameCountsAsStart,
    Mutant::RemovedRestoreStays,
];

/// The cluster with which a search begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Beginning {
    /// All directories are empty.
    Empty,
    /// The cluster serves. A snapshot file and copies of the directories lack its last entry.
    Serving,
    /// All members were restored from that file, and serve.
    Restored,
    /// The cluster serves, and the snapshot file is from when it had one member.
    Grown,
}

/// The bounds of a search.
#[derive(Clone, Copy, Debug)]
pub struct Scope {
    /// Its name on the command line.
    pub name: &'static str,
    /// The initial state.
    pub beginning: Beginning,
    /// The most actions of the operator.
    pub operations: usize,
    /// The operator only restores members of the whole cluster, or wipes their directories. Without a file, it also forces them.
    pub only_restores: bool,
    /// The rules that all members lack.
    pub mutants: Mutants,
}

const fn scope(name: &'static str, beginning: Beginning, operations: usize) -> Scope {
    Scope { name, beginning, operations, only_restores: false, mutants: Mutants::NONE }
}

/// The scopes that the tests explore.
pub const SMALL: [Scope; 6] = [
    scope("bootstrap", Beginning::Empty, 1),
    scope("two-actions", Beginning::Serving, 2),
    scope("after-a-restore", Beginning::Restored, 2),
    scope("grown", Beginning::Grown, 1),
    Scope { only_restores: true, ..scope("restores", Beginning::Serving, 3) },
    Scope { only_restores: true, ..scope("wipes", Beginning::Empty, 2) },
];

/// The scopes that take minutes.
pub const LARGE: [Scope; 2] =
    [scope("bootstrap-two-actions", Beginning::Empty, 2), scope("three-actions", Beginning::Serving, 3)];

/// Explores the states of `scope` until it finds a violation, reaches a limit or has seen them all.
pub fn explore(scope: &Scope, limits: Limits) -> Report {
    search(scope, limits)
}

impl Model for Scope {
    type State = World;
    type Action = Action;

    fn initial(&self) -> World {
        World::new(self)
    }

    fn actions(&self, world: &World) -> Vec<Action> {
        let operations = Operation::all(self, world).into_iter().map(Action::Operate);
        world.steps().into_iter().chain(operations).collect()
    }

    fn step(&self, world: &World, action: Action) -> Result<Option<World>, String> {
        let mut next = world.clone();
        next.act(action).map(|()| Some(next))
    }

    fn fingerprint(&self, world: &World) -> u64 {
        world.fingerprint()
    }

    fn recover(&self, world: &World, _: u64) -> Option<Result<(), String>> {
        let mut settled = world.clone();
        Some(settled.settle().and_then(|()| properties::check_settled(&settled)))
    }

    fn trace(&self, actions: &[Action]) -> Vec<String> {
        let mut world = World::new(self);
        let mut lines = Vec::new();
        for (number, action) in (1..).zip(actions) {
            lines.push(format!("{number}. {action:?}"));
            if world.act(*action).is_err() {
                return [lines, world.describe()].concat();
            }
        }
        lines.push("--- all members are started, and reach each other ---".into());
        _ = world.settle();
        [lines, world.describe()].concat()
    }
}
