//! Tells from the names of a timeline's objects which points are restorable, and from which objects.

use std::collections::BTreeMap;

use crate::archive::{ALL_INDEXES, Archive, Checked, MISSING};
use crate::error::{Problem, Result};
use crate::format::{Head, Kind, Object, Point, TimelineId, name_prefix};

/// The times of two agents may differ by this much without making a time ambiguous.
const CLOCK_TOLERANCE_MILLIS: u64 = 2_000;

/// A point to restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// The state after the entry with this index.
    Index(u64),
    /// The state after the entry that created this revision.
    Revision(i64),
    /// The state before the first change with a later time.
    Time(u64),
}

impl Target {
    /// Whether `point` is later than the target.
    pub fn is_before(self, point: Point) -> bool {
        match self {
            Target::Index(index) => index < point.index,
            Target::Revision(revision) => revision < point.revision,
            Target::Time(time) => time < point.time,
        }
    }

    /// Whether nothing after `point` is needed.
    pub(crate) fn is_reached(self, point: Point) -> bool {
        self.is_before(point) || self == Target::Index(point.index) || self == Target::Revision(point.revision)
    }
}

/// The objects of one timeline.
#[derive(Clone)]
pub struct Timeline {
    /// Its ID.
    pub id: TimelineId,
    /// The objects that are not known to be corrupt, with their sizes.
    pub objects: BTreeMap<Object, u64>,
    /// The missing and corrupt objects, each with the index at which it ends.
    pub problems: Vec<(u64, Problem)>,
    /// The ID of its cluster, unless its head is lost.
    pub cluster_id: Option<u64>,
}

/// A manifest, and the segments that follow it.
pub(crate) struct Chain {
    pub manifest: Object,
    pub segments: Vec<Object>,
    pub end: Point,
}

/// The contents of an archive.
pub struct Catalog {
    /// The timelines. The one that was written last comes last.
    pub timelines: Vec<Timeline>,
    /// The objects that no restore uses.
    pub ignored: Vec<Problem>,
}

impl Catalog {
    /// Lists the whole archive.
    pub async fn load(archive: &Archive) -> Result<Catalog> {
        // A head refers to older objects, so it is read first.
        let mut heads = archive.heads().await?;
        let snapshots = archive.snapshots().await?;
        let mut timelines = Vec::new();
        let mut foreign = snapshots.foreign;
        let mut ignored = Vec::new();
        for object in snapshots.sizes.keys() {
            heads
                .entry(object.timeline)
                .or_insert(Err(Problem { object: object.timeline.head(), what: MISSING.into() }));
            let manifest = Object { kind: Kind::Manifest, ..*object };
            if !snapshots.sizes.contains_key(&manifest) {
                let what = "does not exist, so its snapshot file is ignored".into();
                ignored.push(Problem { object: manifest.name(), what });
            }
        }
        for (id, head) in heads {
            let changes = archive.changes(id, ALL_INDEXES).await?;
            // Retention may have deleted a snapshot and its changes during that listing.
            let mut timeline = Timeline::of_snapshots(id, &archive.snapshots().await?.sizes);
            timeline.objects.extend(changes.sizes);
            timeline.find_missing(head);
            timelines.push(timeline);
            foreign.extend(changes.foreign);
        }
        timelines.sort_by_key(Timeline::written);
        let what = "does not belong to the archive, and is ignored";
        ignored.extend(foreign.into_iter().map(|object| Problem { object, what: what.into() }));
        Ok(Catalog { timelines, ignored })
    }
}

/// The timelines that may be meant by `target`, or by the newest point, whether or not they can restore it. `timelines` are in
/// the order of a [`Catalog`].
pub fn candidates(timelines: &[Timeline], target: Option<Target>) -> Vec<&Timeline> {
    let last_began = timelines.last().and_then(|last| last.objects.keys().next()).map(|object| object.end.time);
    let fits = |timeline: &&Timeline| match target {
        Some(target) => timeline.spans(target),
        // Timelines that were written at the same time are of different clusters.
        None => last_began <= timeline.written(),
    };
    timelines.iter().filter(fits).collect()
}

impl Timeline {
    /// Begins with the complete snapshots of the timeline `id`.
    pub(crate) fn of_snapshots(id: TimelineId, all: &BTreeMap<Object, u64>) -> Timeline {
        let objects = all.iter().filter(|(object, _)| object.timeline == id).map(|(object, size)| (*object, *size));
        let mut timeline = Timeline { id, objects: objects.collect(), problems: Vec::new(), cluster_id: None };
        for manifest in Vec::from_iter(timeline.all(Kind::Manifest)) {
            let files = [Kind::Snapshot, Kind::EncryptedSnapshot].map(|kind| Object { kind, ..manifest });
            if !files.iter().any(|file| all.contains_key(file)) {
                timeline.objects.remove(&manifest);
                timeline.missing(manifest.end.index, files[0].name() + "*");
            }
        }
        timeline
    }

    /// The objects of one kind, oldest first.
    pub fn all(&self, kind: Kind) -> impl DoubleEndedIterator<Item = Object> {
        self.objects.keys().filter(move |object| object.kind == kind).copied()
    }

    /// The recorded gaps that no other agent has filled, except for the one with which the timeline begins.
    pub fn gaps(&self) -> impl Iterator<Item = Object> {
        let ranges = self.ranges();
        let is_filled =
            move |gap: &Object| ranges.iter().any(|it| it.0.index <= gap.after && gap.end.index <= it.1.index);
        self.all(Kind::Gap).filter(move |gap| 0 < gap.after && !is_filled(gap))
    }

    /// The time of the last object.
    pub fn written(&self) -> Option<u64> {
        self.objects.keys().next_back().map(|object| object.end.time)
    }

    fn missing(&mut self, index: u64, object: String) {
        self.problems.push((index, Problem { object, what: MISSING.into() }));
    }

    /// Segments and recorded gaps must cover everything from the oldest snapshot to the head.
    pub(crate) fn find_missing(&mut self, head: Checked<Head>) {
        let mut spans =
            Vec::from_iter(self.all(Kind::Changes).chain(self.all(Kind::Gap)).map(|it| (it.after, it.end.index)));
        spans.extend(head.iter().map(|head| (head.end.index, head.end.index)));
        spans.sort_unstable();
        let mut covered = self.all(Kind::Manifest).next().map_or(u64::MAX, |oldest| oldest.end.index);
        for (after, end) in spans {
            if covered < after {
                self.missing(after, format!("{}/{}-*", self.id.directory(), name_prefix(after)));
            }
            covered = covered.max(end);
        }
        let head = match head {
            Ok(head) => head,
            Err(Problem { object, what }) => {
                let what = format!("{what}. A loss of the newest objects would not be noticed");
                return self.problems.push((0, Problem { object, what }));
            }
        };
        self.cluster_id = Some(head.cluster_id());
        if let Some(newest) = Object::parse(&head.manifest)
            && self.all(Kind::Manifest).all(|manifest| manifest.end.index < newest.end.index)
            && self
                .problems
                .iter()
                .all(|problem| !problem.1.object.starts_with(head.manifest.trim_end_matches("manifest")))
        {
            self.missing(newest.end.index, head.manifest);
        }
    }

    /// Excludes an object from all further restores.
    pub(crate) fn discard(&mut self, problem: Problem) {
        let object = Object::parse(&problem.object).expect("only listed objects are read");
        let removed = self.objects.remove(&Object { kind: object.kind.max(Kind::Manifest), ..object });
        assert!(removed.is_some(), "a discarded object is not read again");
        self.problems.push((object.end.index, problem));
    }

    /// Follows the changes after a snapshot until they reach the target or end.
    pub(crate) fn chain(&self, manifest: Object, target: Target) -> Chain {
        let mut chain = Chain { manifest, segments: Vec::new(), end: manifest.end };
        for (object, _) in self.objects.range(manifest..) {
            if target.is_reached(chain.end) {
                break;
            }
            if object.kind == Kind::Changes && object.after <= chain.end.index {
                // Of the segments that only advance the time, the last one is enough.
                chain.segments.pop_if(|previous| previous.after == previous.end.index);
                chain.segments.push(*object);
                chain.end = object.end;
            }
        }
        chain
    }

    /// Chooses the objects from which `target` is restored.
    pub(crate) fn plan(&self, target: Target) -> Option<Chain> {
        let usable = || self.all(Kind::Manifest).filter(|manifest| !target.is_before(manifest.end));
        // A snapshot at the revision may have later changes of leases and users, so it is only the second choice.
        let is_late = |manifest: &Object| target == Target::Revision(manifest.end.revision);
        let choices = [usable().rfind(|manifest| !is_late(manifest)), usable().find(is_late)];
        let mut chains = choices.into_iter().flatten().map(|manifest| self.chain(manifest, target));
        // A later snapshot of the same state also shows that nothing has changed until its time.
        let lasts = |end: Point| {
            self.all(Kind::Manifest).any(|later| later.end.index == end.index && target.is_before(later.end))
        };
        chains.find(|chain| target.is_reached(chain.end) || target == Target::Time(chain.end.time) || lasts(chain.end))
    }

    /// Whether the objects that are not known to be corrupt lead to `target`.
    pub fn has(&self, target: Target) -> bool {
        self.plan(target).is_some()
    }

    /// Whether the agent's clock was set back past `time`.
    pub fn is_ambiguous(&self, time: u64) -> bool {
        let mut latest = 0;
        self.objects.keys().any(|object| {
            // A snapshot or a hash gets its time only when the member has computed it.
            if object.kind == Kind::Changes {
                latest = object.end.time.max(latest);
            }
            object.end.time < latest.saturating_sub(CLOCK_TOLERANCE_MILLIS)
                && (object.end.time..=latest).contains(&time)
        })
    }

    /// Whether `target` lies between the first object and the last one.
    fn spans(&self, target: Target) -> bool {
        let ends = || self.objects.keys().map(|object| object.end);
        ends().any(|end| !target.is_before(end))
            && ends().any(|end| target.is_reached(end) || target == Target::Time(end.time))
    }

    /// The first and the last point of each restorable range, oldest first.
    pub fn ranges(&self) -> Vec<(Point, Point)> {
        let mut ranges: Vec<(Point, Point)> = Vec::new();
        for manifest in self.all(Kind::Manifest) {
            match ranges.last_mut().filter(|range| manifest.end.index <= range.1.index) {
                Some(range) => range.1 = range.1.max(manifest.end),
                None => ranges.push((manifest.end, self.chain(manifest, Target::Index(u64::MAX)).end)),
            }
        }
        ranges
    }

    /// The end of the last range.
    pub fn newest(&self) -> Option<Point> {
        self.ranges().pop().map(|range| range.1)
    }
}
