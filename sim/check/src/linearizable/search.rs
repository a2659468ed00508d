//! A bounded search for the owners of the gaps that remain ambiguous at the end of a run.
//!
//! The search is depth-first, in increasing revision order. Revisions between the gaps have known owners, and any
//! response that does not match the model prunes the branch. A combination of revision, used operations and state that
//! has failed is not tried again.

use std::collections::BTreeSet;

use super::gaps::Candidate;
use super::replay::Owner;
use super::{Done, Linearizable, SEARCH_BUDGET, fail};
use crate::history::Request;
use crate::ids::*;
use crate::model::{Mix, Write};
use crate::violation::{Related, Verdict, Violation};

/// One revision on the current search path.
struct Step {
    /// The possible owners, or `None` if the owner or the writes are already known.
    candidates: Option<Vec<Candidate>>,
    next: usize,
    used: Option<OpId>,
    past: Owner,
}

impl Linearizable {
    /// Replays all revisions up to the newest one that has been seen.
    pub(super) fn search(&mut self, at: Moment) -> Verdict {
        let base = self.model.head();
        let goal = self.sightings.newest().max(self.slots.keys().next_back().copied().unwrap_or_default());
        if goal <= base {
            return self.check_leftovers(at);
        }
        let mut path: Vec<Step> = Vec::new();
        let mut used: Vec<OpId> = Vec::new();
        let mut failed: BTreeSet<(Revision, u64, u64)> = BTreeSet::new();
        let mut deepest: Option<(Revision, Box<Violation>)> = None;
        let mut spent = 0;
        while self.model.head() < goal {
            let revision = self.model.head().next();
            path.push(self.step_at(revision, &used));
            // Try the next candidate for this revision, or backtrack if none is left.
            loop {
                let revision = self.model.head().next();
                let Some(step) = path.last_mut() else {
                    let (_, violation) = deepest.expect("a failed search has recorded a violation");
                    return Err(violation);
                };
                spent += 1;
                if SEARCH_BUDGET < spent {
                    let message = format!(
                        "the search for a valid order of operations gave up at {revision} after {SEARCH_BUDGET} steps"
                    );
                    return Err(fail(at, message).with([Related::Revision(revision)]).inconclusive());
                }
                let way = match &step.candidates {
                    None => (step.next == 0).then_some(None),
                    Some(candidates) => candidates.get(step.next).map(|candidate| Some(*candidate)),
                };
                step.next += 1;
                let Some(way) = way else {
                    if step.candidates.as_ref().is_some_and(Vec::is_empty) {
                        let message = format!("{revision} exists, but no request or lease expiry can have created it");
                        note(&mut deepest, revision, fail(at, message).with([Related::Revision(revision)]));
                    }
                    path.pop();
                    if let Some(previous) = path.last_mut() {
                        self.model.undo();
                        if previous.used.take().is_some() {
                            used.pop();
                        }
                    }
                    continue;
                };
                match self.attempt(at, revision, way, &used) {
                    Ok((writes, past)) => {
                        self.model.commit(writes);
                        let took = match (past, way) {
                            (Owner::Named(id), None | Some(Candidate::Op(_))) => Some(id),
                            _ => None,
                        };
                        used.extend(took);
                        let fits = self.check_parked(revision, past);
                        if let Err(violation) = fits {
                            note(&mut deepest, revision, violation);
                        } else if way.is_none() || failed.insert((revision, digest(&used), self.model.digest())) {
                            let step = path.last_mut().expect("the step just tried");
                            (step.used, step.past) = (took, past);
                            break;
                        }
                        self.model.undo();
                        if took.is_some() {
                            used.pop();
                        }
                    }
                    Err(violation) => note(&mut deepest, revision, violation),
                }
            }
        }
        for (n, step) in path.into_iter().enumerate() {
            let revision = Revision(base.0 + 1 + n as i64);
            self.past.push_back(step.past);
            if step.past == Owner::Somebody {
                self.unattributed.push(revision);
            }
            if let Owner::Named(id) = step.past {
                self.spent.insert(id, revision);
            }
            self.slots.remove(&revision);
            for done in self.parked.remove(&revision).unwrap_or_default() {
                self.verify_seen(&done)?;
            }
        }
        self.check_leftovers(at)
    }

    fn step_at(&self, revision: Revision, used: &[OpId]) -> Step {
        let forced = self.slots.get(&revision).is_some_and(|slot| slot.known());
        let candidates = (!forced).then(|| self.candidates(revision, used));
        Step { candidates, next: 0, used: None, past: Owner::Somebody }
    }

    fn attempt(
        &self,
        at: Moment,
        revision: Revision,
        way: Option<Candidate>,
        used: &[OpId],
    ) -> Verdict<(Vec<Write>, Owner)> {
        match way {
            Some(candidate) => Ok(self.fill(revision, candidate)),
            None => {
                let (writes, past) = self.replay_slot(at, revision)?;
                match past {
                    Owner::Named(id) if used.contains(&id) || self.spent.contains_key(&id) => {
                        Err(fail(at, format!("{id} took effect twice, the second time at {revision}"))
                            .with([Related::Op(id)]))
                    }
                    _ => Ok((writes, past)),
                }
            }
        }
    }

    /// Checks the responses that were waiting for this revision.
    fn check_parked(&self, revision: Revision, past: Owner) -> Verdict {
        let check = |done: &Done| match done.op.request {
            Request::LeaseRevoke { lease } => {
                let may_own = past == Owner::Ended || past == Owner::Named(done.op.id) || past == Owner::Somebody;
                if may_own && self.made_by_revoke(done, lease) { Ok(()) } else { self.check_revoked(done, lease) }
            }
            _ => self.check_seen(done),
        };
        self.parked.get(&revision).into_iter().flatten().try_for_each(check)
    }

    fn check_leftovers(&self, at: Moment) -> Verdict {
        match self.parked.values().flatten().next() {
            None => Ok(()),
            Some(done) => {
                let message = format!("{} returned {}, but that revision never existed", done.op.id, done.revision);
                Err(fail(at, message).with([Related::Op(done.op.id)]))
            }
        }
    }
}

/// Keeps the violation at the highest revision, which is the most informative one.
fn note(deepest: &mut Option<(Revision, Box<Violation>)>, revision: Revision, violation: Box<Violation>) {
    if deepest.as_ref().is_none_or(|(at, _)| *at < revision) {
        *deepest = Some((revision, violation));
    }
}

fn digest(used: &[OpId]) -> u64 {
    let mut sorted = used.to_vec();
    sorted.sort_unstable();
    let mut mix = Mix::default();
    sorted.iter().for_each(|id| mix.number(id.0));
    mix.0
}
