//! Explores the states of a Raft cluster within a scope.

use crate::recover;
use crate::scope::Scope;
pub use crate::search::{EVERYTHING, Limits, Report, Violation};
use crate::search::{Model, catch_panic, search};
use crate::world::{Action, Outcome, World};

/// Recovery is checked from one in this many states.
const RECOVERY_SAMPLE: u64 = 256;

/// The maximum number of trace lines shown for a failed recovery.
const RECOVERY_LINES: usize = 40;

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
        world.actions(self)
    }

    fn step(&self, world: &World, action: Action) -> Result<Option<World>, String> {
        let mut successor = world.clone();
        let mut outcome = Outcome::default();
        successor.act(self, action, &mut outcome);
        outcome.violation.map_or(Ok(()), Err)?;
        Ok(Some(successor).filter(|successor| !world.includes(successor)))
    }

    fn fingerprint(&self, world: &World) -> u64 {
        world.fingerprint()
    }

    fn recover(&self, world: &World, fingerprint: u64) -> Option<Result<(), String>> {
        let is_sampled = self.recovers && fingerprint.is_multiple_of(RECOVERY_SAMPLE);
        is_sampled.then(|| recover::try_from(world, self, &mut Outcome::default()))
    }

    fn trace(&self, actions: &[Action]) -> Vec<String> {
        format_trace(self, actions)
    }
}

/// Replays a path and returns its trace.
fn format_trace(scope: &Scope, actions: &[Action]) -> Vec<String> {
    let mut world = World::new(scope);
    let mut trace = Vec::new();
    for (number, &action) in (1..).zip(actions) {
        let mut outcome = Outcome::told();
        let panicked = catch_panic(|| {
            world.act(scope, action, &mut outcome);
            Ok(())
        });
        let mut story = outcome.story.unwrap_or_default();
        if let Some(title) = story.first_mut() {
            *title = format!("{number}. {title}");
        }
        trace.extend(story);
        if panicked.is_err() {
            break;
        }
    }
    // If recovery fails from the final state, include it in the trace.
    let mut outcome = Outcome::told();
    if catch_panic(|| recover::try_from(&world, scope, &mut outcome)).is_err() {
        trace.push("--- all faults end ---".to_owned());
        let story = outcome.story.unwrap_or_default();
        trace.extend(story.into_iter().take(RECOVERY_LINES));
    }
    trace
}
