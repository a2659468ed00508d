use std::collections::{BTreeMap, VecDeque};

use evenkeel_mvcc::{Command, Interval, Key, LeaseId, Put, ValueRef, Values};

use super::*;
use crate::member::budget::Budget;
use crate::watch::catch_up::{CatchUp, Turn};

struct NoValues;

impl Values for NoValues {
    type Error = std::convert::Infallible;
    fn load(&self, _: &ValueRef) -> Result<Vec<u8>, Self::Error> {
        unreachable!("no comparison by value here")
    }
}

/// A store and its hub, as the apply task has them.
struct Rig {
    store: Store,
    hub: Hub,
    pulled: std::cell::RefCell<VecDeque<(WatcherId, Delivery)>>,
}

impl Rig {
    fn new() -> Rig {
        let store = Store::new();
        let hub = Hub::new(
            &store,
            WatchLimits::DEFAULT,
            Capacity::DEFAULT,
            Arc::new(crate::env::real::clock::RealClock::new()),
        );
        Rig { store, hub, pulled: Default::default() }
    }

    fn apply(&mut self, command: Command) {
        let (index, term) = self.store.applied();
        let Ok(outcome) = self.store.apply(index + 1, term, &command, &NoValues);
        outcome.result.expect("the command is fine");
        if let Some(events) = &outcome.events {
            self.hub.publish(events);
        }
    }

    fn put(&mut self, key: &str) {
        let put = Put {
            key: Key::from(key.as_bytes()),
            value: ValueRef::EMPTY,
            lease: LeaseId::NONE,
            prev_kv: false,
            ignore_value: false,
            ignore_lease: false,
        };
        self.apply(Command::Put(put));
    }

    /// As after a restart: what happened is in the history only.
    fn restart_ring(&mut self) {
        self.hub = Hub::new(
            &self.store,
            WatchLimits::DEFAULT,
            Capacity::DEFAULT,
            Arc::new(crate::env::real::clock::RealClock::new()),
        );
    }

    fn watch(&self, stream: StreamId, key: &str, start_revision: i64) -> WatcherId {
        let interval = Interval::from_wire(key.as_bytes(), b"");
        let spec = WatchSpec { start_revision, ..WatchSpec::from_now(interval) };
        self.hub.create(stream, 0, spec).expect("there is room").0
    }

    /// The next delivery of a stream, as its watcher and the revisions in it.
    fn pull(&self, stream: StreamId) -> Option<(WatcherId, Vec<i64>)> {
        let mut catch_up = CatchUp::new(Budget::unlimited().account(), Mutants::NONE);
        let (watcher, delivery) = loop {
            let mut pulled = self.pulled.borrow_mut();
            if pulled.is_empty() {
                pulled.extend(self.hub.pull(stream, || self.store.compacted(), Mutants::NONE));
            }
            let (watcher, delivery) = pulled.pop_front()?;
            let Delivery::Missed(spec, missed) = delivery else { break (watcher, delivery) };
            if let Turn::Found(batch, _) = catch_up.turn(&self.hub, watcher, (spec, missed), || self.store.clone()) {
                break (watcher, Delivery::Batch(batch));
            }
        };
        match delivery {
            Delivery::Batch(batch) => Some((watcher, batch.revisions.iter().map(|r| r.revision().0).collect())),
            Delivery::Missed(..) => unreachable!("it was looked for"),
            Delivery::Compacted { compact_revision } => Some((watcher, vec![-compact_revision.0])),
        }
    }
}

#[test]
fn only_the_stream_that_wants_an_event_is_woken() {
    let mut rig = Rig::new();
    let (one, wake_one) = rig.hub.open();
    let (two, wake_two) = rig.hub.open();
    let a = rig.watch(one, "a", 0);
    rig.watch(two, "b", 0);
    rig.put("a");
    assert!(wake_one.is_ready());
    assert!(!wake_two.is_ready());
    assert_eq!(rig.pull(one), Some((a, vec![2])));
    assert_eq!(rig.pull(one), None);
    assert_eq!(rig.pull(two), None);
}

#[test]
fn watchers_of_a_stream_take_turns() {
    let mut rig = Rig::new();
    let (stream, _) = rig.hub.open();
    let a = rig.watch(stream, "a", 0);
    let b = rig.watch(stream, "b", 0);
    rig.put("a");
    rig.put("b");
    assert_eq!(rig.pull(stream), Some((a, vec![2])));
    rig.put("a");
    assert_eq!(rig.pull(stream), Some((b, vec![3])));
    assert_eq!(rig.pull(stream), Some((a, vec![4])));
    assert_eq!(rig.pull(stream), None);
}

#[test]
fn a_start_in_the_past_is_ready_at_once() {
    let mut rig = Rig::new();
    rig.put("a");
    rig.put("a");
    let (stream, _) = rig.hub.open();
    let watcher = rig.watch(stream, "a", 2);
    assert_eq!(rig.pull(stream), Some((watcher, vec![2, 3])));
}

#[test]
fn a_watcher_passed_by_compaction_is_told_and_gone() {
    let mut rig = Rig::new();
    let (stream, _) = rig.hub.open();
    let live = rig.watch(stream, "a", 0);
    rig.put("a");
    rig.put("a");
    rig.put("a");
    rig.apply(Command::Compact { revision: Revision(4) });
    // Who was up to date sees what the ring still has, as with etcd; who comes now does not.
    assert_eq!(rig.pull(stream), Some((live, vec![2, 3, 4])));
    rig.hub.cancel(stream, live);
    let watcher = rig.watch(stream, "a", 2);
    assert_eq!(rig.pull(stream), Some((watcher, vec![-4])));
    assert_eq!(rig.pull(stream), None);
    assert_eq!(rig.hub.figures().watchers, 0);
}

#[test]
fn progress_waits_for_what_is_still_to_be_pulled() {
    let mut rig = Rig::new();
    let (stream, _) = rig.hub.open();
    assert_eq!(rig.hub.progress_all(stream), Progress::None, "nobody to tell");
    let a = rig.watch(stream, "a", 0);
    assert_eq!(rig.hub.progress_all(stream), Progress::Synced(Revision(1)));
    rig.put("a");
    assert_eq!(rig.hub.progress_all(stream), Progress::Behind);
    assert_eq!(rig.hub.progress(a), None);
    while rig.pull(stream).is_some() {}
    assert_eq!(rig.hub.progress_all(stream), Progress::Synced(Revision(2)));
    rig.put("elsewhere");
    assert_eq!(rig.hub.progress_all(stream), Progress::Synced(Revision(3)));
    rig.watch(stream, "b", 9);
    assert_eq!(rig.hub.progress_all(stream), Progress::None, "a start in the future has seen nothing");
}

#[test]
fn a_cancelled_watcher_and_a_closed_stream_leave_nothing_behind() {
    let mut rig = Rig::new();
    let (stream, _) = rig.hub.open();
    let a = rig.watch(stream, "a", 0);
    let b = rig.watch(stream, "b", 0);
    rig.put("a");
    rig.put("b");
    rig.hub.cancel(stream, a);
    assert_eq!(rig.pull(stream), Some((b, vec![3])));
    rig.hub.close(stream);
    assert_eq!(rig.hub.figures().watchers, 0);
    rig.put("b");
    assert_eq!(rig.pull(stream), None);
}

#[test]
fn a_snapshot_is_caught_up_with_from_history() {
    let mut rig = Rig::new();
    let (stream, wake) = rig.hub.open();
    let watcher = rig.watch(stream, "a", 0);
    rig.put("a");
    while rig.pull(stream).is_some() {}
    assert!(!wake.is_ready());

    let mut ahead = Rig {
        store: rig.store.clone(),
        pulled: Default::default(),
        hub: Hub::new(
            &rig.store,
            WatchLimits::DEFAULT,
            Capacity::DEFAULT,
            Arc::new(crate::env::real::clock::RealClock::new()),
        ),
    };
    ahead.put("a");
    ahead.put("b");
    ahead.put("a");
    rig.store = ahead.store;
    rig.hub.reset(&rig.store, Mutants::NONE);
    assert!(wake.is_ready());
    assert_eq!(rig.pull(stream), Some((watcher, vec![3, 5])));
    assert_eq!(rig.pull(stream), None);
}

#[test]
fn slow_watchers_of_a_stream_catch_up_by_turns() {
    let mut rig = Rig::new();
    (0..2_500).for_each(|key| rig.put(&format!("{:04}", key % 1_250)));
    rig.restart_ring();
    let (stream, _) = rig.hub.open();
    let all = |start_revision| WatchSpec { start_revision, ..WatchSpec::from_now(Interval::from_wire(b"0", &[0])) };
    let watchers = [1, 1_000].map(|start| rig.hub.create(stream, 0, all(start)).expect("there is room").0);
    let mut catch_up = CatchUp::new(Budget::unlimited().account(), Mutants::NONE);
    let mut seen = BTreeMap::from([(watchers[0], 2), (watchers[1], 1_000)]);
    let mut batches = 0;
    while let Some((watcher, Delivery::Missed(spec, missed))) =
        rig.hub.pull(stream, || rig.store.compacted(), Mutants::NONE).pop()
    {
        let turn = catch_up.turn(&rig.hub, watcher, (spec, missed), || rig.store.clone());
        let Turn::Found(batch, _) = turn else { continue };
        let next = seen.get_mut(&watcher).expect("one of the two");
        let revisions: Vec<i64> = batch.revisions.iter().map(|revision| revision.revision().0).collect();
        assert_eq!(revisions, (*next..batch.next.0).collect::<Vec<_>>(), "whole and in order");
        assert!(revisions.len() <= WatchLimits::DEFAULT.batch.events);
        (*next, batches) = (batch.next.0, batches + 1);
    }
    assert_eq!(seen.into_values().collect::<Vec<_>>(), [2_502, 2_502]);
    assert_eq!(batches, 3 + 2);
    assert_eq!(rig.hub.large_slices.used_parts(), 0, "nothing is kept that was taken");
}

/// Gives 100 streams their first batch from the history, and returns the parts of large slices that are in use after each.
fn parts_while_catching_up(spec_of: impl Fn(usize) -> WatchSpec) -> Vec<usize> {
    let mut rig = Rig::new();
    (0..2_500).for_each(|key| rig.put(&format!("{key:04}")));
    rig.restart_ring();
    let mut catching_up = Vec::new();
    let mut used = Vec::new();
    for number in 0..100 {
        let (stream, _) = rig.hub.open();
        rig.hub.create(stream, 0, spec_of(number)).expect("there is room");
        let mut catch_up = CatchUp::new(Budget::unlimited().account(), Mutants::NONE);
        let Some((watcher, Delivery::Missed(spec, missed))) =
            rig.hub.pull(stream, || rig.store.compacted(), Mutants::NONE).pop()
        else {
            panic!("it is behind")
        };
        let Turn::Found(batch, _) = catch_up.turn(&rig.hub, watcher, (spec, missed), || rig.store.clone()) else {
            panic!("few keys are looked at in one turn")
        };
        let revisions = batch.revisions.iter().map(|revision| revision.revision().0);
        let expected = (missed.from.0..).take(WatchLimits::DEFAULT.batch.events);
        assert!(revisions.eq(expected), "stream {number} is served all the same");
        used.push(rig.hub.large_slices.used_parts());
        catching_up.push((watcher, catch_up));
    }
    catching_up.iter_mut().for_each(|(watcher, catch_up)| catch_up.forget(*watcher));
    assert_eq!(rig.hub.large_slices.used_parts(), 0);
    used
}

fn resuming(range_end: &[u8], start_revision: i64) -> WatchSpec {
    WatchSpec { start_revision, ..WatchSpec::from_now(Interval::from_wire(b"0", range_end)) }
}

#[test]
fn streams_with_different_keys_share_a_bounded_part_of_history() {
    let used = parts_while_catching_up(|number| resuming(&[b'9', number as u8], 2));
    assert!(used[..50].is_sorted_by(|before, after| before < after), "each scans once for several batches");
    assert_eq!(used.last(), Some(&256));
}

#[test]
fn streams_with_the_same_keys_share_one_slice_unless_their_filters_differ() {
    let spec = |number| WatchSpec { no_delete: 50 <= number, ..resuming(b"9", 2 + number as i64) };
    let mut used = parts_while_catching_up(spec);
    used.dedup();
    assert_eq!(used, [16, 31]);
}

#[test]
fn large_keys_do_not_stay_in_memory_for_watchers() {
    let mut rig = Rig::new();
    let key = "k".repeat(1 << 20);
    (0..40).for_each(|_| rig.put(&key));
    let (stream, _) = rig.hub.open();
    rig.watch(stream, &key, 2);
    let (_, delivery) = rig.hub.pull(stream, || rig.store.compacted(), Mutants::NONE).pop().expect("there is history");
    assert!(matches!(delivery, Delivery::Missed(..)), "the first of 40 MiB are looked for in the store");
}
