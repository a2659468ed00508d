//! The agent, which keeps an archive up to date. All of its state is in the archive.
//!
//! Four loops run side by side, so that a snapshot does not delay the changes. `follow` stores the changes, or records a gap.
//! `snapshots` takes a snapshot whenever the newest one is old or does not lead to the cursor, and applies the `retention`.
//! The others record hashes and compare the endpoints. `resume` prepares them at the start, and whenever the cluster has
//! another history.

mod follow;
mod members;
mod resume;
mod retention;
mod snapshots;

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use evenkeel::env::Clock;
use evenkeel::member::incarnation::Record;
use evenkeel_client::ConnectOptions;
use evenkeel_proto::changes::Cursor;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::sync::Notify;

use crate::archive::{Archive, RecoveredHeads};
use crate::error::{Error, Result};
use crate::format::{Head, Point, TimelineId};
use crate::history;
use members::Members;

/// At most one failure is logged in this time.
const LOG_INTERVAL: Duration = Duration::from_secs(10);
/// The endpoints are compared after this many intervals.
const COMPARISON_INTERVALS: u32 = 10;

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
        let mut status = self.lock_status();
        let now = self.clock.monotonic();
        status.failures += 1;
        if status.next_log <= now {
            status.next_log = now + LOG_INTERVAL;
            tracing::warn!("cannot {activity}, and will try again: {error}");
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
        let head = &self.progress().head;
        let max_bytes = self.agent.settings.segment_bytes;
        let incarnation = head.incarnation.clone();
        let position = Some(head.end.position());
        Cursor { incarnation, position, max_bytes, accepts_parts: true, ..Cursor::default() }
    }
}
