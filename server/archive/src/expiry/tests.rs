//! Random lives of an archive: whatever its ranges show can be restored, and expiry takes nothing of the retention period.

use evenkeel_proto::changes::Position;
use proptest::prelude::*;

use super::*;
use crate::catalog::{Target, candidates};
use crate::format::{Point, TimelineId};

const RETENTION: u64 = 40;

#[derive(Clone, Debug)]
enum Event {
    /// A segment with so many new entries. A second agent makes it overlap with earlier ones.
    Segment {
        entries: u64,
        overlap: u64,
    },
    Gap(u64),
    /// A snapshot that is so many entries ahead of the changes. Its agent may crash before the manifest.
    Snapshot {
        ahead: u64,
        is_complete: bool,
    },
    Pause(u64),
    Loss(usize),
    /// An expiry that is interrupted after so many deletions. The storage may reverse those of one request.
    Expiry {
        deletions: usize,
        is_reversed: bool,
    },
}

fn events(has_losses: bool) -> impl Strategy<Value = Vec<Event>> {
    let event = prop_oneof![
        8 => (0..4u64, 0..3u64).prop_map(|(entries, overlap)| Event::Segment { entries, overlap }),
        1 => (1..4u64).prop_map(Event::Gap),
        4 => (0..3u64, prop::bool::weighted(0.9)).prop_map(|(ahead, is_complete)| Event::Snapshot { ahead, is_complete }),
        2 => (0..100u64).prop_map(Event::Pause),
        1 => any::<usize>().prop_map(move |it| if has_losses { Event::Loss(it) } else { Event::Pause(1) }),
        3 => (0..12usize, any::<bool>()).prop_map(|(deletions, is_reversed)| Event::Expiry { deletions, is_reversed }),
    ];
    prop::collection::vec(event, 0..70)
}

struct Life {
    id: TimelineId,
    objects: BTreeMap<Object, u64>,
    /// The end of the stored changes, and the index that the cluster has reached.
    cursor: u64,
    applied: u64,
    now: u64,
}

impl Life {
    fn new(name: &str) -> Life {
        Life { id: TimelineId::of(name.as_bytes()), objects: BTreeMap::new(), cursor: 1, applied: 1, now: 1_000 }
    }

    fn add(&mut self, kind: Kind, after: u64, index: u64) {
        let end = Point::new(Some(Position { index, revision: index as i64, state_hash: 0 }), self.now);
        self.objects.insert(Object { timeline: self.id, end, after, kind }, 1);
    }

    fn advance(&mut self, kind: Kind, entries: u64, overlap: u64) {
        let after = self.cursor.saturating_sub(overlap).max(1);
        self.cursor = self.applied.max(self.cursor + entries);
        self.applied = self.cursor;
        self.add(kind, after, self.cursor);
    }

    fn timeline(&self) -> Timeline {
        let (snapshots, changes) = self.objects.iter().partition(|(object, _)| object.kind <= Kind::Manifest);
        let mut timeline = Timeline::of_snapshots(self.id, &snapshots);
        timeline.objects.extend::<BTreeMap<_, _>>(changes);
        timeline
    }

    fn period(&self) -> Period {
        Period {
            now: self.now,
            retention: RETENTION,
            snapshot_interval: Duration::from_millis(15),
            mutants: Mutants::NONE,
        }
    }

    fn apply(&mut self, event: &Event) {
        self.now += 3;
        match *event {
            Event::Segment { entries, overlap } => self.advance(Kind::Changes, entries, overlap),
            Event::Gap(entries) => self.advance(Kind::Gap, entries, 0),
            Event::Snapshot { ahead, is_complete } => {
                self.applied += ahead;
                self.add(Kind::Snapshot, 7, self.applied);
                if is_complete {
                    self.add(Kind::Manifest, 7, self.applied);
                }
            }
            Event::Pause(millis) => self.now += millis,
            Event::Loss(place) => {
                let lost = self.objects.keys().nth(place % self.objects.len().max(1)).copied();
                lost.inspect(|object| _ = self.objects.remove(object));
            }
            Event::Expiry { deletions, is_reversed } => {
                let Some(base) = self.period().base(&self.timeline()) else { return };
                let mut phases =
                    [Phase::Manifests, Phase::Changes, Phase::Files].map(|it| it.expired(&self.objects, Some(base)));
                if is_reversed {
                    phases.iter_mut().for_each(|objects| objects.reverse());
                }
                phases.concat().iter().take(deletions).for_each(|object| _ = self.objects.remove(object));
            }
        }
    }

    /// Whether the planned objects exist, and lead to `index` without a hole.
    fn restores(&self, timeline: &Timeline, index: u64) -> bool {
        let Some(chain) = timeline.plan(Target::Index(index)) else { return false };
        let mut needed = [chain.manifest, Object { kind: Kind::Snapshot, ..chain.manifest }]
            .into_iter()
            .chain(chain.segments.clone());
        let follow =
            |reached: u64, it: &Object| (it.kind == Kind::Changes && it.after <= reached).then_some(it.end.index);
        let reached = chain.segments.iter().try_fold(chain.manifest.end.index, follow);
        needed.all(|object| self.objects.contains_key(&object))
            && chain.manifest.end.index <= index
            && Some(index) <= reached
    }
}

fn listed(timeline: &Timeline) -> Vec<u64> {
    timeline.ranges().into_iter().flat_map(|(first, last)| first.index..=last.index).collect()
}

proptest! {
    #[test]
    fn every_listed_point_can_be_restored(events in events(true)) {
        let mut life = Life::new("one");
        for event in &events {
            life.apply(event);
            let timeline = life.timeline();
            for index in listed(&timeline) {
                prop_assert!(life.restores(&timeline, index), "{index} after {event:?}");
                prop_assert!(timeline.has(Target::Revision(index as i64)), "revision {index} after {event:?}");
            }
        }
    }

    #[test]
    fn expiry_keeps_the_newest_point_and_all_of_the_period(events in events(true)) {
        let mut life = Life::new("one");
        for event in &events {
            let before = life.timeline();
            life.apply(event);
            if !matches!(event, Event::Expiry { .. }) {
                continue;
            }
            let after = life.timeline();
            prop_assert_eq!(after.newest(), before.newest());
            for time in life.now - RETENTION..=life.now {
                prop_assert!(!before.has(Target::Time(time)) || after.has(Target::Time(time)), "time {time}");
            }
        }
    }

    #[test]
    fn a_finished_expiry_leaves_no_older_object_and_no_apparent_loss(events in events(false)) {
        let mut life = Life::new("one");
        events.iter().for_each(|event| life.apply(event));
        let base = life.period().base(&life.timeline());
        life.apply(&Event::Expiry { deletions: usize::MAX, is_reversed: false });
        prop_assert!(life.objects.keys().all(|object| base.is_none_or(|base| base.end <= object.end)));
        let mut timeline = life.timeline();
        timeline.find_missing(Ok(Default::default()));
        prop_assert_eq!(timeline.problems, []);
    }

    #[test]
    fn a_listed_point_never_selects_only_another_timeline(one in events(true), other in events(true)) {
        let mut timelines = [("one", one), ("other", other)].map(|(name, events)| {
            let mut life = Life::new(name);
            events.iter().for_each(|event| life.apply(event));
            life.timeline()
        });
        timelines.sort_by_key(Timeline::written);
        for timeline in &timelines {
            let revisions = listed(timeline).into_iter().map(|index| Target::Revision(index as i64));
            let times = timeline.ranges().into_iter().flat_map(|(first, last)| first.time..=last.time).map(Target::Time);
            for target in revisions.chain(times) {
                prop_assert!(candidates(&timelines, Some(target)).iter().any(|it| it.id == timeline.id), "{target:?}");
            }
        }
    }
}
