//! Delta debugging over the steps and listed operations of a case, in chronological order.

use evenkeel_scenario::step::Trigger;
use evenkeel_scenario::{Nanos, Resolved};

use super::{Case, Shrinker};

/// A step or an operation that can be removed from a case.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Item {
    /// A step, by its index.
    Step(usize),
    /// An operation, by the index of its client group and its index within the group.
    Op(usize, usize),
}

/// Returns all removable items in chronological order. Steps without a fixed start time come first.
pub(super) fn items(resolved: &Resolved) -> Vec<Item> {
    let mut items: Vec<(Nanos, Item)> = Vec::new();
    for (place, step) in resolved.steps.iter().enumerate() {
        let at = if let Trigger::At(at) = step.trigger { at } else { Nanos::ZERO };
        items.push((at, Item::Step(place)));
    }
    for (group, client) in resolved.clients.iter().enumerate() {
        items.extend(client.knobs.ops.0.iter().enumerate().map(|(place, op)| (op.at, Item::Op(group, place))));
    }
    items.sort_by_key(|(at, _)| *at);
    items.into_iter().map(|(_, item)| item).collect()
}

/// Returns the case without the items in `gone`. A client group whose list becomes empty is removed too, because it
/// would otherwise generate a random workload.
pub(super) fn without(case: &Case, gone: &[Item]) -> Case {
    let mut case = case.clone();
    let mut place = 0;
    case.resolved.steps.retain(|_| {
        place += 1;
        !gone.contains(&Item::Step(place - 1))
    });
    let mut emptied = Vec::new();
    for (group, client) in case.resolved.clients.iter_mut().enumerate() {
        let listed = !client.knobs.ops.0.is_empty();
        let mut place = 0;
        client.knobs.ops.0.retain(|_| {
            place += 1;
            !gone.contains(&Item::Op(group, place - 1))
        });
        emptied.push(listed && client.knobs.ops.0.is_empty());
    }
    let mut emptied = emptied.into_iter();
    case.resolved.clients.retain(|_| !emptied.next().expect("one for each group"));
    case
}

/// The number of runs for each chunk size. With fewer, larger chunks, each candidate gets more seeds.
const RUNS: u64 = 24;

impl Shrinker<'_> {
    /// Removes as many items as possible: first all of them, then halves, and then ever smaller chunks.
    pub(super) fn fewer_items(&mut self) -> bool {
        let mut helped = false;
        let tries = self.tries;
        let mut chunk = items(&self.best.resolved).len();
        while chunk > 0 && !self.is_late() {
            helped |= self.fewer_of(chunk, tries);
            chunk = if chunk == 1 { 0 } else { chunk.div_ceil(2) };
        }
        self.tries = tries;
        helped
    }

    /// Removes chunks of `chunk` items, starting from the end. Once the run has been cut after its failure, the last
    /// items usually matter least.
    fn fewer_of(&mut self, chunk: usize, tries: u64) -> bool {
        let mut helped = false;
        let mut left = usize::MAX;
        loop {
            let items = items(&self.best.resolved);
            left = left.min(items.len());
            let candidates: Vec<Case> = items[..left].rchunks(chunk).map(|gone| without(&self.best, gone)).collect();
            if candidates.is_empty() {
                return helped;
            }
            self.tries = tries.max(RUNS / candidates.len() as u64);
            // The chunks after the removed one have just been tried.
            let Some(place) = self.improve_at("removed items", candidates) else { return helped };
            left = left.saturating_sub((place + 1) * chunk);
            helped = true;
        }
    }
}
