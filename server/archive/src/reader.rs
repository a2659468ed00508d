//! Restores points of a timeline, and checks its objects. A corrupt object is recorded, and other objects are tried.
//!
//! A restore uses an older snapshot if that leads to the same point, and otherwise fails. At the first revision of a
//! restorable range, leases and users are as in its snapshot.

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::ops::ControlFlow;
use std::sync::Arc;

use evenkeel::restore::RestoreError;
use evenkeel::restore::forward::{RollForward, RolledForward};
use evenkeel_proto::changes::Change;
use evenkeel_types::thresholds;
use futures_util::stream::BoxStream;
use futures_util::{StreamExt, stream};
use sha2::{Digest, Sha256};
use tokio::sync::Semaphore;

use crate::archive::{Archive, MISSING};
use crate::catalog::{Chain, Target, Timeline};
use crate::env::Host;
use crate::error::{Error, Result};
use crate::format::{Kind, Manifest, Object, Point, Segment};

/// The number of segments that are downloaded at once.
const SEGMENT_DOWNLOADS_MAX: usize = 32;
/// The number of parts of a snapshot file that are downloaded at once.
const PART_DOWNLOADS_MAX: usize = 4;
/// The segments that are downloaded ahead have at most this size, unless there is only one.
const AHEAD_BYTES_MAX: u32 = 24 << 20;

/// Reads one timeline.
pub struct Reader<'a> {
    /// The timeline, with the problems that were found so far.
    pub timeline: Timeline,
    /// Whether the last restore was to a time at which the agent was not reading, so that it may lack much earlier writes.
    pub is_inexact: bool,
    archive: &'a Archive,
    host: &'a dyn Host,
    /// The objects whose checksums were correct.
    intact: BTreeSet<Object>,
}

/// The comparison of a restored state with the cluster's own hash.
pub struct Comparison {
    /// The snapshot from which the state was restored.
    pub snapshot: Point,
    /// The state.
    pub point: Point,
    /// Its `HashKV`.
    pub restored: u32,
    /// The cluster's, unless the agent has recorded none after this snapshot.
    pub recorded: Option<u32>,
}

fn blame(object: &Object) -> impl Fn(RestoreError) -> Error {
    move |error| match error {
        RestoreError::Backup(fault) => Error::corrupt(&object.name(), format!("cannot be restored: {fault}")),
        error => Error::scratch(error),
    }
}

/// A state on its way from a snapshot to a target.
struct Replay {
    state: RollForward,
    /// The point that the state has reached.
    point: Point,
    target: Target,
    /// See [`Reader::is_inexact`].
    is_inexact: bool,
}

impl Replay {
    /// Applies those changes of a segment that the state lacks. Breaks at the first one that follows the target.
    async fn apply(&mut self, object: &Object, mut segment: Segment) -> Result<ControlFlow<()>> {
        let mut previous = segment.start;
        for change in std::mem::take(&mut segment.changes) {
            let next = segment.point_of(&change);
            if let Target::Time(time) = self.target
                && time < next.time
            {
                self.is_inexact = segment.exact_until < time;
            }
            // A segment may overlap with the snapshot, or with another agent's segment.
            if self.point.index < next.index {
                if self.target.is_reached(self.point) || self.target.is_before(next) {
                    return Ok(ControlFlow::Break(()));
                }
                if previous != self.point.position() {
                    return Err(Error::corrupt(&object.name(), "continues another history than the objects before it"));
                }
                self.state.apply(change).await.map_err(blame(object))?;
                self.point = next;
            }
            previous = next.position();
        }
        Ok(ControlFlow::Continue(()))
    }
}

impl<'a> Reader<'a> {
    /// Creates a reader.
    pub fn new(archive: &'a Archive, host: &'a dyn Host, timeline: Timeline) -> Reader<'a> {
        Reader { timeline, is_inexact: false, archive, host, intact: BTreeSet::new() }
    }

    /// Records the problem and returns `None` if an object is corrupt.
    fn unless_corrupt<T>(&mut self, result: Result<T>) -> Result<Option<T>> {
        let Err(Error::Corrupt(problem)) = result else { return result.map(Some) };
        self.timeline.discard(problem);
        Ok(None)
    }

    /// Restores `target`, or else the newest point. That fails if a later point has been lost.
    pub async fn restore(&mut self, target: Option<Target>) -> Result<(Point, RolledForward)> {
        // Each round but the last discards one corrupt object.
        loop {
            let target = target.or_else(|| self.last_point()).ok_or(Error::NotRestorable)?;
            let chain = self.timeline.plan(target).ok_or(Error::NotRestorable)?;
            let restored = self.replay(chain, target).await;
            if let Some(restored) = self.unless_corrupt(restored)? {
                return Ok(restored);
            }
        }
    }

    /// The newest point, unless a later object is missing or corrupt.
    fn last_point(&self) -> Option<Target> {
        let newest = self.timeline.newest()?;
        let has_lost_later = self.timeline.problems.iter().any(|(index, _)| newest.index < *index);
        (!has_lost_later).then_some(Target::Index(newest.index))
    }

    async fn replay(&mut self, chain: Chain, target: Target) -> Result<(Point, RolledForward)> {
        let state = self.load(&chain.manifest).await?;
        let mut replay = Replay { state, point: chain.manifest.end, target, is_inexact: false };
        let mut segments = self.segments(chain.segments);
        while let Some((object, segment)) = segments.next().await {
            let segment = segment?;
            self.intact.insert(object);
            if replay.apply(&object, segment).await?.is_break() {
                break;
            }
        }
        let Replay { state, point, is_inexact, .. } = replay;
        assert!(!target.is_before(point), "a restore has no change that follows its target");
        self.is_inexact = is_inexact;
        self.host.busy("building the index");
        let state = state.finish(point.position()).await.map_err(blame(&chain.manifest))?;
        Ok((point, state))
    }

    /// Downloads, decrypts and loads a snapshot.
    async fn load(&mut self, manifest: &Object) -> Result<RollForward> {
        let mut spool = self.host.spool().map_err(Error::scratch)?;
        let file = self.download(manifest, &mut spool).await?;
        if file.kind == Kind::EncryptedSnapshot {
            let encrypted = spool.finish("decrypting the snapshot").map_err(Error::scratch)?;
            spool = self.host.spool().map_err(Error::scratch)?;
            self.archive.cipher.decrypt(&file.name(), &*encrypted, &mut spool)?;
        }
        let source = spool.finish("loading the snapshot").map_err(Error::scratch)?;
        let (disk, segment_bytes) = self.host.scratch_disk().map_err(Error::scratch)?;
        RollForward::begin(&*source, disk, segment_bytes).await.map_err(blame(&file))
    }

    /// Copies and checks the snapshot file of a manifest.
    async fn download(&mut self, object: &Object, to: &mut (dyn Write + Send)) -> Result<Object> {
        let manifest: Manifest = self.archive.read(&object.name()).await?;
        let file = manifest.file(object);
        let total = manifest.bytes;
        let mut sha = Sha256::new();
        let name = &file.name();
        let size = self.timeline.objects.get(&file).copied().unwrap_or(0);
        if size != total {
            return Err(Error::corrupt(name, format!("has {size} bytes instead of {total}")));
        }
        let part_bytes = thresholds::DOWNLOADED_BYTES.get();
        let get = |at: u64| self.archive.get(name, at..total.min(at + part_bytes as u64));
        let mut parts = stream::iter((0..total).step_by(part_bytes)).map(get).buffered(PART_DOWNLOADS_MAX);
        while let Some(part) = parts.next().await {
            let part = part?;
            sha.update(&part);
            to.write_all(&part).map_err(Error::scratch)?;
            self.host.progress("reading the snapshot", part.len() as u64, total);
        }
        if sha.finalize()[..] != manifest.sha256 {
            return Err(Error::corrupt(name, "has a wrong checksum: it is altered or from another place"));
        }
        self.intact.insert(*object);
        Ok(file)
    }

    /// Downloads ahead, and returns the objects in order. A gap or a hash is only checked, and gives an empty segment.
    fn segments(&self, objects: Vec<Object>) -> BoxStream<'a, (Object, Result<Segment>)> {
        let sized = Vec::from_iter(objects.into_iter().map(|object| (object, self.timeline.objects[&object])));
        let archive = self.archive;
        let host = self.host;
        let total = sized.iter().map(|it| it.1).sum();
        let room = Arc::new(Semaphore::new(AHEAD_BYTES_MAX as usize));
        let admit = move |(object, size): (Object, u64)| {
            let permit = room.clone().acquire_many_owned(size.min(AHEAD_BYTES_MAX.into()) as u32);
            async move { (object, size, permit.await) }
        };
        let read = move |(object, size, permit): (Object, u64, _)| async move {
            let segment = match object.kind {
                Kind::Changes => archive.read_segment(&object.name(), size).await,
                _ => archive.check(&object.name(), size).await.map(|_| Segment::default()),
            };
            host.progress("reading the changes", size, total);
            (object, segment, permit)
        };
        let downloads = stream::iter(sized).then(admit).map(read).buffered(SEGMENT_DOWNLOADS_MAX);
        downloads.map(|(object, segment, _permit)| (object, segment)).boxed()
    }

    /// Shows each archived change between two times once, in order, until `visit` returns false. Its second argument says
    /// whether the time is exact.
    pub async fn log(
        &mut self,
        (since, until): (u64, u64),
        visit: &mut (dyn FnMut(Point, bool, &Change) -> bool + Send),
    ) -> Result<()> {
        let objects = self.timeline.all(Kind::Changes).filter(|it| it.after < it.end.index && since <= it.end.time);
        let mut objects = Vec::from_iter(objects);
        objects.sort_by_key(|object| object.after);
        // The times are not in order if the agent's clock has jumped.
        let last = objects.iter().rposition(|object| object.end.time <= until).map_or(0, |place| place + 1);
        objects.truncate(last + 1);
        let mut segments = self.segments(objects);
        let mut shown = 0;
        while let Some((_, segment)) = segments.next().await {
            let Some(segment) = self.unless_corrupt(segment)? else { continue };
            for change in &segment.changes {
                let point = segment.point_of(change);
                let is_exact = point.time <= segment.exact_until;
                if shown < point.index && (since..=until).contains(&point.time) && !visit(point, is_exact, change) {
                    return Ok(());
                }
                shown = shown.max(point.index);
            }
        }
        Ok(())
    }

    /// Reads those of the segments, gaps and hashes that were not read yet.
    async fn check(&mut self, mut objects: Vec<Object>) -> Result<()> {
        objects.retain(|object| Kind::Manifest < object.kind && !self.intact.contains(object));
        let mut segments = self.segments(objects);
        while let Some((object, segment)) = segments.next().await {
            if self.unless_corrupt(segment)?.is_some() {
                self.intact.insert(object);
            }
        }
        Ok(())
    }

    /// Finds the newest point whose objects are all intact.
    pub async fn newest_intact(&mut self) -> Result<Option<Point>> {
        while let Some(end) = self.timeline.newest() {
            let chain = self.timeline.plan(Target::Index(end.index)).expect("a range leads to its end");
            let problems = self.timeline.problems.len();
            if !self.intact.contains(&chain.manifest) {
                let downloaded = self.download(&chain.manifest, &mut io::sink()).await;
                self.unless_corrupt(downloaded)?;
            }
            self.check(chain.segments).await?;
            if self.timeline.problems.len() == problems {
                return Ok(Some(end));
            }
        }
        Ok(None)
    }

    /// Checks the last `count` snapshots and all later objects. Rolls each snapshot forward to the last hash before the next one.
    pub async fn verify(&mut self, count: usize, report: &mut (dyn FnMut(Comparison) + Send)) -> Result<()> {
        let manifests = Vec::from_iter(self.timeline.all(Kind::Manifest));
        let skipped = manifests.len().saturating_sub(count);
        let first = match manifests.get(skipped) {
            Some(manifest) if 0 < skipped => manifest.end,
            _ => Point::default(),
        };
        // A problem of the head has index 0, and concerns the newest objects too.
        self.timeline.problems.retain(|(index, _)| !(1..=first.index).contains(index));
        for (place, manifest) in manifests.iter().enumerate().skip(skipped) {
            let next = manifests.get(place + 1).map_or(u64::MAX, |next| next.end.index);
            while self.timeline.objects.contains_key(manifest) {
                let compared = self.compare(*manifest, next).await;
                if let Some(comparison) = self.unless_corrupt(compared)? {
                    report(comparison);
                    break;
                }
            }
        }
        self.check(self.timeline.objects.keys().filter(|it| first <= it.end).copied().collect()).await?;
        self.forget_expired(manifests.first()).await
    }

    /// Drops the reports of objects that a running agent has deleted since `was_oldest` was the oldest manifest.
    async fn forget_expired(&mut self, was_oldest: Option<&Object>) -> Result<()> {
        let now = Timeline::of_snapshots(self.timeline.id, &self.archive.snapshots().await?.sizes);
        if let Some(oldest) = now.all(Kind::Manifest).next()
            && was_oldest.is_some_and(|was_oldest| *was_oldest < oldest)
        {
            self.timeline.problems.retain(|(index, problem)| oldest.end.index < *index || problem.what != MISSING);
        }
        Ok(())
    }

    /// Rolls a snapshot forward to its last hash up to the index `next`, or as far as that index if it has none.
    async fn compare(&mut self, manifest: Object, next: u64) -> Result<Comparison> {
        let reachable = manifest.end.index..=self.timeline.chain(manifest, Target::Index(next)).end.index;
        let hash = self.timeline.all(Kind::Hash).rfind(|hash| reachable.contains(&hash.end.index));
        let recorded = match hash {
            Some(hash) => Some(self.archive.read::<u32>(&hash.name()).await?),
            None => None,
        };
        let target = Target::Index(hash.map_or(*reachable.end(), |hash| hash.end.index));
        let (point, state) = self.replay(self.timeline.chain(manifest, target), target).await?;
        self.host.busy("hashing the keys");
        Ok(Comparison {
            snapshot: manifest.end,
            point,
            restored: state.hash_kv().await.map_err(Error::scratch)?,
            recorded,
        })
    }
}
