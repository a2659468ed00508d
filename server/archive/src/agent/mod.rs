//! The agent, which keeps an archive up to date. All of its state is in the archive.
//!
//! Four loops run side by side, so that a snapshot does not delay the changes. `follow` stores the changes, or records a gap.
//! `snapshots` takes a snapshot whenever the newest one is old or does not lead to the cursor, and applies the `retention`.
//! The others record hashes and compare the endpoints. They all start over when the cluster has another history.

mod follow;
mod members;
mod retention;
mod snapshots;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use evenkeel::env::Clock;
use evenkeel::member::incarnation::Record;
use evenkeel_client::ConnectOptions;
use evenkeel_proto::changes::{Cursor, ReadResponse};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use prost::Message;
use tokio::sync::Notify;

use crate::archive::{Archive, RecoveredHeads};
use crate::error::{Error, Result};
use crate::format::{Head, Kind, Object, Point, TimelineId};
use crate::history;
use members::Members;

/// At most one failure is logged in this time.
const LOG_INTERVAL: Duration = Duration::from_secs(10);
const DEFAULT_RETENTION: Duration = Duration::from_secs(3 * 24 * 3_600);
/// The endpoints are compared after this many intervals.
const COMPARISON_INTERVALS: u32 = 10;
/// A start does not verify a larger last segment, which might not fit into the agent's memory.
const CHECKED_BYTES_MAX: u64 = 64 << 20;
/// The recipients of a head between a change of the keys and the next snapshot. They equal no agent's.
const MIXED_RECIPIENTS: &str = "mixed";

/// How an agent works.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The client URLs of the members.
    pub endpoints: Vec<String>,
    /// The credentials.
    pub options: ConnectOptions,
    /// The time between two reads of the changes.
    pub interval: Duration,
    /// The time between two snapshots.
    pub snapshot_interval: Duration,
    /// Whether it begins with a snapshot even if there is a recent one.
    pub snapshot_now: bool,
    /// The time between two hashes.
    pub hash_interval: Duration,
    /// How long a point stays restorable. The default is the archive's last one, or three days.
    pub retention: Option<Duration>,
    /// Whether all timelines expire that the cluster was not recovered from.
    pub expires_other_clusters: bool,
    /// Those of them that expire in any case.
    pub expiring: Vec<TimelineId>,
    /// The size of a full segment. Members send at most 4 MiB.
    pub segment_bytes: u32,
    /// A random number.
    pub id: u32,
}

/// What an agent has achieved since its start.
#[derive(Clone, Copy, Debug, Default)]
pub struct Status {
    /// The newest point that it knows to be restorable.
    pub restorable: Option<(TimelineId, Point)>,
    /// The snapshots that it has stored.
    pub snapshots: u64,
    /// The gaps that it has recorded.
    pub gaps: u64,
    /// The times that objects which it needed have disappeared.
    pub losses: u64,
    /// The attempts that have failed.
    pub failures: u64,
    /// Whether the endpoints belonged to different clusters when they were last compared.
    pub has_mixed_endpoints: bool,
    /// The timelines that do not expire, because the cluster was not recovered from them.
    pub unrelated_timelines: usize,
    next_log: Duration,
}

/// An agent.
pub struct Agent {
    archive: Archive,
    settings: Settings,
    clock: Arc<dyn Clock>,
    members: Members,
    status: Mutex<Status>,
    /// The problems of unreadable heads that were logged last.
    head_problems: Mutex<Vec<String>>,
    stop: Notify,
}

/// The work on one timeline.
struct Session<'a> {
    agent: &'a Agent,
    timeline: TimelineId,
    /// The heads when the session began, including its own.
    heads: Vec<Head>,
    progress: Mutex<Progress>,
    gap_recorded: Notify,
    snapshot_stored: Notify,
}

struct Progress {
    /// Its end is the cursor.
    head: Head,
    /// The index of a snapshot that the stored changes are known to continue. The cursor may still be before it.
    base: Option<u64>,
    /// Whether the existing snapshots must not be relied on.
    needs_snapshot: bool,
    /// The time of this agent's last snapshot.
    snapshot_time: Option<u64>,
    /// The field of that name for the next segment.
    exact_until: u64,
    /// Whether no comparison of the endpoints has found another cluster, or `None` before the first one.
    has_always_agreed: Option<bool>,
}

impl Agent {
    /// Creates an agent.
    pub fn new(archive: Archive, settings: Settings, clock: Arc<dyn Clock>) -> Agent {
        Agent {
            archive,
            members: Members::new(&settings),
            settings,
            clock,
            status: Mutex::default(),
            head_problems: Mutex::default(),
            stop: Notify::new(),
        }
    }

    /// Returns the status.
    pub fn status(&self) -> Status {
        *self.lock_status()
    }

    fn lock_status(&self) -> MutexGuard<'_, Status> {
        self.status.lock().expect("not poisoned")
    }

    /// Makes [`Agent::run`] store the latest changes and return.
    pub fn stop(&self) {
        self.stop.notify_one();
    }

    /// Runs until it is stopped. It fails only if it is refused at its start, which points to a wrong flag.
    pub fn run(&self) -> BoxFuture<'_, Result<()>> {
        async move {
            let mut has_started = false;
            loop {
                match self.resume().await {
                    Ok(session) => {
                        has_started = true;
                        tokio::select! {
                            biased;
                            ended = session.follow() => if !matches!(ended, Err(Error::OtherHistory)) { return ended },
                            () = session.keep_snapshots() => {}
                            () = session.keep_hashes() => {}
                            () = session.until_displaced() => {}
                        }
                        tracing::warn!(timeline = %session.timeline, "the cluster has another history, so this timeline ends");
                    }
                    Err(error @ Error::Refused(_)) if !has_started => return Err(error),
                    Err(error) => self.failed("start", &error),
                }
                if self.pause(self.settings.interval, &self.stop).await {
                    return Ok(());
                }
            }
        }
        .boxed()
    }

    /// Waits for `duration`. Returns true if `event` has ended the wait.
    async fn pause(&self, duration: Duration, event: &Notify) -> bool {
        tokio::select! {
            biased;
            () = event.notified() => true,
            () = self.clock.sleep(duration) => false,
        }
    }

    /// It is rounded up, so that no change gets a time at which it had not happened yet.
    fn time(&self) -> u64 {
        self.clock.wall().as_nanos().div_ceil(1_000_000) as u64
    }

    fn failed(&self, activity: &str, error: &Error) {
        let (mut status, now) = (self.lock_status(), self.clock.monotonic());
        status.failures += 1;
        if status.next_log <= now {
            status.next_log = now + LOG_INTERVAL;
            tracing::warn!("cannot {activity}, and will try again: {error}");
        }
    }

    /// Returns the heads that tell whose archive this is. A timeline that has a snapshot but no known head gets an empty one,
    /// which no cluster continues.
    async fn claims(&self, heads: &BTreeMap<TimelineId, Option<Head>>) -> Result<Vec<Head>> {
        let mut claims = Vec::from_iter(heads.values().flatten().cloned());
        if claims.len() < heads.len() {
            let is_headless = |it: &Object| it.kind == Kind::Manifest && matches!(heads.get(&it.timeline), Some(None));
            claims.extend(self.archive.snapshots().await?.sizes.keys().any(is_headless).then(Head::default));
        }
        Ok(claims)
    }

    /// Returns the current state of the cluster that the archive belongs to.
    async fn choose_cluster(&self, heads: &[Head]) -> Result<ReadResponse> {
        // Only this read says why no endpoint responds.
        self.members.read(&Cursor::default()).await?;
        let endpoints = self.members.incarnations().await;
        self.note_agreement(&endpoints);
        let Some(chosen) = history::choose(&endpoints, heads) else {
            return Err(Error::Unavailable(
                "no endpoint of the archive's cluster responds, and no other cluster has most of the endpoints; check --endpoints"
                    .into(),
            ));
        };
        match self.members.read(&Cursor { incarnation: Some(chosen.shared()), ..Cursor::default() }).await {
            Err(Error::OtherHistory) => Err(Error::Unavailable("the archive's cluster has stopped responding".into())),
            result => result,
        }
    }

    /// Returns whether the responding endpoints belong to one cluster.
    fn note_agreement(&self, endpoints: &[Option<Record>]) -> bool {
        let records = || endpoints.iter().flatten();
        let agree = records().all(|one| records().all(|other| one.agrees_with(other)));
        let was_mixed = std::mem::replace(&mut self.lock_status().has_mixed_endpoints, !agree);
        if !agree && !was_mixed {
            tracing::error!(
                "the endpoints belong to different clusters; check --endpoints and the members' data directories"
            );
        }
        agree
    }

    /// Logs each problem of a head once.
    async fn recovered_heads(&self) -> Result<RecoveredHeads> {
        let found = self.archive.recovered_heads().await?;
        let logged =
            std::mem::replace(&mut *self.head_problems.lock().expect("no panic while locked"), found.problems.clone());
        found
            .problems
            .iter()
            .filter(|problem| !logged.contains(problem))
            .for_each(|problem| tracing::error!("{problem}"));
        Ok(found)
    }

    /// Finds or begins the timeline of the cluster's history.
    async fn resume(&self) -> Result<Session<'_>> {
        let (heads, recipients) = (self.recovered_heads().await?.heads, self.archive.cipher.recipients());
        if recipients.is_empty() && heads.values().flatten().any(|head| !head.recipients.is_empty()) {
            return Err(Error::Refused("the archive is encrypted; set --encrypt-to, or use another location".into()));
        }
        let mut claims = self.claims(&heads).await?;
        let now = self.choose_cluster(&claims).await?;
        let (current, record) =
            (Point::new(now.current, self.time()), Record::from(now.incarnation.clone().unwrap_or_default()));
        let is_ours = |head: &&Head| record.agrees_with(&head.record());
        let known = heads.iter().filter_map(|(id, head)| Some((head.as_ref().filter(is_ours)?.end.time, *id))).max();
        let mut timeline = known.map_or_else(|| TimelineId::of(&record.id().encode_to_vec()), |known| known.1);
        // Each round passes one existing timeline.
        loop {
            // The members were rolled back if a timeline has a successor, and may have passed its end since.
            let successor = TimelineId::of(timeline.to_string().as_bytes());
            let head = heads.get(&timeline).cloned().flatten();
            let (end, is_corrupt) = self.end_of(timeline, head.as_ref()).await?;
            let (incarnation, position) = (now.incarnation.clone(), end.map(Point::position));
            let cursor = Cursor { incarnation, position, max_bytes: 1, ..Cursor::default() };
            let is_continued = match self.members.read(&cursor).await {
                Ok(_) | Err(Error::Behind) => !heads.contains_key(&successor),
                Err(Error::OtherHistory) if end.is_some() => false,
                Err(error) => return Err(error),
            };
            if !is_continued {
                timeline = successor;
                continue;
            }
            if end.is_none() {
                self.archive.write(&Object { timeline, end: current, after: 0, kind: Kind::Gap }.name(), &()).await?;
            }
            let (incarnation, arrival) = (now.incarnation, history::arrival(&record, &claims));
            let mut head = Head { incarnation, arrival, end: end.unwrap_or(current), ..head.unwrap_or_default() };
            let needs_snapshot = self.settings.snapshot_now || is_corrupt || head.recipients != recipients;
            let is_unchanged = !head.manifest.is_empty() && head.recipients == recipients;
            head.recipients =
                if is_unchanged || head.manifest.is_empty() { recipients } else { MIXED_RECIPIENTS.into() };
            if head.recipients == MIXED_RECIPIENTS {
                tracing::warn!("the keys have changed; existing objects stay unencrypted or still need their old key");
            }
            head.retention_millis = self.retention_millis(&head, &heads).await?;
            match self.archive.write(&timeline.head(), &head).await {
                // The storage may be full until the retention has been applied.
                Err(Error::Unavailable(_)) if is_unchanged => {}
                written => written?,
            }
            tracing::info!(%timeline, revision = head.end.revision, retention_seconds = head.retention_millis / 1_000, "{} a timeline", if end.is_some() { "resuming" } else { "beginning" });
            self.lock_status().restorable = None;
            claims.push(head.clone());
            let progress = Mutex::new(Progress {
                head,
                base: None,
                needs_snapshot,
                snapshot_time: None,
                exact_until: 0,
                has_always_agreed: None,
            });
            return Ok(Session {
                agent: self,
                timeline,
                heads: claims,
                progress,
                gap_recorded: Notify::new(),
                snapshot_stored: Notify::new(),
            });
        }
    }

    /// Without a setting, a timeline keeps its retention, and a new one gets the longest of the others.
    async fn retention_millis(&self, own: &Head, all: &BTreeMap<TimelineId, Option<Head>>) -> Result<u64> {
        let set = self.settings.retention.map(|retention| retention.as_millis() as u64);
        let longest = all.values().flatten().map(|head| head.retention_millis).max();
        let millis = match [set, Some(own.retention_millis), longest].into_iter().flatten().find(|millis| 0 < *millis) {
            Some(millis) => millis,
            None if self.archive.snapshots().await?.sizes.is_empty() => DEFAULT_RETENTION.as_millis() as u64,
            None => u64::MAX,
        };
        if millis == u64::MAX {
            tracing::warn!("the archive has lost its retention, so nothing expires until you set --retention");
        }
        Ok(millis)
    }

    /// Returns the end of the stored changes, and whether corrupt objects follow it.
    async fn end_of(&self, timeline: TimelineId, head: Option<&Head>) -> Result<(Option<Point>, bool)> {
        let (known, mut is_corrupt) = (head.map(|head| head.end), false);
        let mut objects = self.archive.changes(timeline, known.unwrap_or_default().index..u64::MAX).await?.sizes;
        objects.retain(|object, _| object.kind != Kind::Hash);
        while let Some((object, size)) = objects.pop_last() {
            let checked = if CHECKED_BYTES_MAX < size {
                Ok(())
            } else {
                self.archive.check(&object.name(), size).await.map(drop)
            };
            match checked {
                Err(Error::Corrupt(problem)) => tracing::error!("{problem}"),
                checked => return checked.map(|()| (Some(object.end), is_corrupt)),
            }
            is_corrupt = true;
        }
        Ok((known, is_corrupt))
    }
}

impl Session<'_> {
    fn progress(&self) -> MutexGuard<'_, Progress> {
        self.progress.lock().expect("not poisoned")
    }

    /// Returns when another cluster among the endpoints has a better claim to the archive.
    async fn until_displaced(&self) {
        loop {
            let endpoints = self.agent.members.incarnations().await;
            let agree = self.agent.note_agreement(&endpoints);
            *self.progress().has_always_agreed.get_or_insert(true) &= agree;
            let own = self.progress().head.record();
            if history::choose(&endpoints, &self.heads).is_some_and(|chosen| !chosen.agrees_with(&own)) {
                return;
            }
            self.agent.clock.sleep(COMPARISON_INTERVALS * self.agent.settings.interval).await;
        }
    }

    fn cursor(&self) -> Cursor {
        let (head, max_bytes) = (&self.progress().head, self.agent.settings.segment_bytes);
        let (incarnation, position) = (head.incarnation.clone(), Some(head.end.position()));
        Cursor { incarnation, position, max_bytes, accepts_parts: true, ..Cursor::default() }
    }
}
