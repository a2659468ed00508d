//! The watchdog: monitors the member from a separate thread that does not depend on the async runtime, and reports to
//! the service manager. It sends `READY`, `STATUS`, `STOPPING`, timeout extensions for startup and shutdown, and the
//! keepalive pings that `WatchdogSec=` requires. The pings stop when a task is stuck (see
//! [`stuck_detector`](super::stuck_detector)).
#![allow(clippy::disallowed_methods, reason = "a thread with real clocks, outside the member")]

use std::fmt::Write;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use crate::cli::notify::{self, Manager};
use evenkeel_raft::ready::Role;
use evenkeel_server::Server;
use evenkeel_server::env::task_probe::TaskProbe;
use evenkeel_server::service::Inspector;
use evenkeel_storage::Disk;

use super::stuck_detector::{StuckDetector, TaskSample, Thread, Verdict, WatchdogTimeouts};
use crate::process::read_file;

/// The interval at which the member's tasks are sampled.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// The minimum interval between watchdog pings.
const PING_MIN: Duration = Duration::from_millis(5);
/// While startup makes progress, the start timeout is extended by this much, at the interval below.
const START_EXTENSION: Duration = Duration::from_secs(60);
const START_EXTENSION_EVERY: Duration = Duration::from_secs(10);

/// The handle of the watchdog thread, which runs until the process exits.
pub struct Watchdog {
    shared: Arc<Shared>,
    manager: Option<Arc<Manager>>,
}

struct Shared {
    /// The current stage, and whether the thread has yet to see it.
    stage: Mutex<(Stage, bool)>,
    entered: Condvar,
}

/// The member's lifecycle stage.
#[derive(Clone)]
enum Stage {
    Starting(Arc<TaskProbe>),
    /// Its tasks are running, but it may still be waiting for the other members.
    Running(Arc<Inspector>, Vec<Arc<TaskProbe>>),
    Serving(Arc<Inspector>, Vec<Arc<TaskProbe>>),
    Stopping,
}

impl Watchdog {
    /// Starts the watchdog for a member that is booting from `disk`. `start` is the probe of the startup task.
    pub fn watch(start: Arc<TaskProbe>, disk: Arc<dyn Disk>, timeouts: WatchdogTimeouts) -> std::io::Result<Watchdog> {
        let shared = Arc::new(Shared { stage: Mutex::new((Stage::Starting(start), true)), entered: Condvar::new() });
        let watcher = Watcher::new(Arc::clone(&shared), disk, timeouts);
        let manager = watcher.manager.clone();
        std::thread::Builder::new().name("watchdog".to_owned()).spawn(move || watcher.run())?;
        Ok(Watchdog { shared, manager })
    }

    /// Records that the member's tasks are running.
    pub fn runs(&self, server: &Server) {
        self.enter(Stage::Running(Arc::clone(server.inspector()), server.pulses().to_vec()));
    }

    /// Records that the member is serving clients.
    pub fn serves(&self, server: &Server) {
        self.enter(Stage::Serving(Arc::clone(server.inspector()), server.pulses().to_vec()));
    }

    /// Reports that the process will exit within `timeout`. The calling thread sends the notification, because the
    /// process may exit before the watchdog thread runs again.
    pub fn stops(&self, timeout: Duration) {
        self.enter(Stage::Stopping);
        let Some(manager) = &self.manager else { return };
        let lines = format!("STOPPING=1\nEXTEND_TIMEOUT_USEC={}\nSTATUS=shutting down\n", timeout.as_micros());
        if let Err(error) = manager.send(&lines) {
            tracing::warn!(%error, "cannot notify the service manager of the shutdown");
        }
    }

    fn enter(&self, stage: Stage) {
        *self.shared.stage() = (stage, true);
        self.shared.entered.notify_one();
    }
}

impl Shared {
    fn stage(&self) -> MutexGuard<'_, (Stage, bool)> {
        self.stage.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Stage {
    fn task_probes(&self) -> &[Arc<TaskProbe>] {
        match self {
            Stage::Starting(start) => std::slice::from_ref(start),
            Stage::Running(_, task_probes) | Stage::Serving(_, task_probes) => task_probes,
            Stage::Stopping => &[],
        }
    }

    /// A checkpoint is being written.
    fn is_at_checkpoint(&self) -> bool {
        match self {
            Stage::Running(member, _) | Stage::Serving(member, _) => member.writes_checkpoint(),
            Stage::Starting(_) | Stage::Stopping => false,
        }
    }

    /// The `STATUS` text, or `None` during shutdown.
    fn status(&self) -> Option<String> {
        Some(match self {
            Stage::Starting(_) => "starting: reading its data or looking for its cluster".into(),
            Stage::Running(..) => "waiting for the other members".into(),
            Stage::Serving(member, _) => {
                let standing = member.standing();
                match (standing.role, standing.leader) {
                    (Role::Leader, _) => format!("serving clients; leader in term {}", standing.term.0),
                    (_, Some(leader)) => format!("serving clients; following {leader} in term {}", standing.term.0),
                    (_, None) => "has no leader".into(),
                }
            }
            Stage::Stopping => return None,
        })
    }
}

/// A task's counters at the last sample.
#[derive(Clone, Copy, Default)]
struct Seen {
    turns: u64,
    cpu_ticks: u64,
}

/// What is wrong.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Problem {
    Disk,
    Stuck(&'static str),
}

/// The thread's own state.
struct Watcher {
    shared: Arc<Shared>,
    disk: Arc<dyn Disk>,
    timeouts: WatchdogTimeouts,
    detector: StuckDetector,
    seen: Vec<Seen>,
    /// Whether the last disk probe has completed.
    asked: Option<Arc<AtomicBool>>,
    problem: Option<Problem>,
    manager: Option<Arc<Manager>>,
    /// The interval between watchdog pings, if the service manager expects them.
    ping: Option<Duration>,
    notified: Notified,
}

/// What has been reported to the service manager.
#[derive(Default)]
struct Notified {
    is_ready: bool,
    status: String,
    ping: Option<Instant>,
    extension: Option<Instant>,
    is_failing: bool,
}

impl Watcher {
    fn new(shared: Arc<Shared>, disk: Arc<dyn Disk>, timeouts: WatchdogTimeouts) -> Watcher {
        let manager = std::env::var_os("NOTIFY_SOCKET").filter(|path| !path.is_empty()).and_then(|path| {
            let manager = Manager::at(&path);
            manager.inspect_err(|error| tracing::warn!(?path, %error, "cannot use NOTIFY_SOCKET")).ok().map(Arc::new)
        });
        let variable = |name| std::env::var(name).ok();
        let interval = notify::watchdog(
            variable("WATCHDOG_USEC").as_deref(),
            variable("WATCHDOG_PID").as_deref(),
            std::process::id(),
        );
        let interval = interval.unwrap_or_else(|reason| {
            tracing::warn!(reason, "not sending watchdog pings to the service manager");
            None
        });
        Watcher {
            shared,
            disk,
            timeouts,
            detector: StuckDetector::new(timeouts, 0),
            seen: Vec::new(),
            asked: None,
            problem: None,
            manager,
            ping: interval.map(|interval| (interval / 2).max(PING_MIN)),
            notified: Notified::default(),
        }
    }

    fn run(mut self) {
        let mut last = Instant::now();
        loop {
            let stage = {
                let mut stage = self.shared.stage();
                stage.1 = false;
                stage.0.clone()
            };
            let now = Instant::now();
            if self.seen.len() != stage.task_probes().len() {
                self.seen = vec![Seen::default(); stage.task_probes().len()];
                self.detector = StuckDetector::new(self.timeouts, stage.task_probes().len());
            }
            // If the whole process was suspended, count only a small part of that time.
            let problem = self.check(&stage, now.duration_since(last).min(2 * SAMPLE_INTERVAL));
            last = now;
            if problem != self.problem {
                self.problem = problem;
                if !matches!(stage, Stage::Stopping) {
                    report(problem);
                }
            }
            self.notify_manager(&stage, now);
            drop(stage);
            let pause = match (self.ping, self.notified.ping) {
                (Some(ping), Some(last)) if now < last + ping => last + ping - now,
                // No ping has been sent yet, or the service manager could not be reached.
                (Some(ping), _) => ping / 4,
                (None, _) => SAMPLE_INTERVAL,
            };
            let seen = |(_, is_new): &mut (Stage, bool)| !*is_new;
            drop(self.shared.entered.wait_timeout_while(
                self.shared.stage(),
                pause.clamp(PING_MIN, SAMPLE_INTERVAL),
                seen,
            ));
        }
    }

    fn check(&mut self, stage: &Stage, elapsed: Duration) -> Option<Problem> {
        let samples: Vec<TaskSample> =
            stage.task_probes().iter().zip(&mut self.seen).map(|(task_probe, seen)| sample(task_probe, seen)).collect();
        let disk_answers = self.asked.as_ref().is_none_or(|answered| answered.load(Ordering::Acquire));
        let is_checkpointing = samples.iter().any(|sample| !sample.is_well) && stage.is_at_checkpoint();
        let verdict = self.detector.check(elapsed, &samples, is_checkpointing, disk_answers);
        if verdict == Verdict::Well {
            self.asked = None;
            return None;
        }
        if disk_answers {
            self.asked = ask(&self.disk);
        }
        match verdict {
            Verdict::Stuck(task) => Some(Problem::Stuck(stage.task_probes()[task].name())),
            _ if !disk_answers => Some(Problem::Disk),
            // A completed disk probe does not yet mean that the tasks make progress.
            _ => self.problem.filter(|problem| *problem == Problem::Disk),
        }
    }

    fn notify_manager(&mut self, stage: &Stage, now: Instant) {
        let Some(manager) = &self.manager else { return };
        let is_due = |last: Option<Instant>, every| last.is_none_or(|last| every <= now.duration_since(last));
        let is_stuck = matches!(self.problem, Some(Problem::Stuck(_)));
        let status = match self.problem {
            Some(Problem::Stuck(task)) => format!("stuck: its {task} task makes no progress"),
            Some(Problem::Disk) => "waiting for its disk".into(),
            None => stage.status().unwrap_or_else(|| self.notified.status.clone()),
        };
        let is_ready = matches!(stage, Stage::Serving(..)) && !self.notified.is_ready;
        let is_alive = !is_stuck && self.ping.is_some_and(|ping| is_due(self.notified.ping, ping));
        let is_starting = matches!(stage, Stage::Starting(_) | Stage::Running(..)) && !is_stuck;
        let is_extended = is_starting && is_due(self.notified.extension, START_EXTENSION_EVERY);
        let mut lines = String::new();
        for (is_due, line) in [(is_ready, "READY=1\n"), (is_alive, "WATCHDOG=1\n")] {
            lines += if is_due { line } else { "" };
        }
        if is_extended {
            let _ = writeln!(lines, "EXTEND_TIMEOUT_USEC={}", START_EXTENSION.as_micros());
        }
        if status != self.notified.status {
            let _ = writeln!(lines, "STATUS={status}");
        }
        if lines.is_empty() {
            return;
        }
        // If sending fails, the same lines are sent again after the next sample.
        if let Err(error) = manager.send(&lines) {
            if !std::mem::replace(&mut self.notified.is_failing, true) {
                tracing::warn!(%error, "cannot reach the service manager");
            }
            return;
        }
        self.notified.is_failing = false;
        self.notified.is_ready |= is_ready;
        self.notified.status = status;
        self.notified.ping = if is_alive { Some(now) } else { self.notified.ping };
        self.notified.extension = if is_extended { Some(now) } else { self.notified.extension };
    }
}

fn report(problem: Option<Problem>) {
    match problem {
        Some(Problem::Stuck(task)) => {
            tracing::error!(task, "a task makes no progress; restart this member");
        }
        Some(Problem::Disk) => tracing::warn!("the disk is not responding; the member is waiting for it"),
        None => tracing::info!("the member makes progress again"),
    }
}

fn sample(task_probe: &TaskProbe, seen: &mut Seen) -> TaskSample {
    let sign = task_probe.look();
    let was = std::mem::replace(&mut seen.turns, sign.turns);
    let is_well = was != sign.turns || (sign.thread.is_none() && !sign.has_work);
    let thread = sign.thread.filter(|_| !is_well).map(|thread| {
        // A thread whose state cannot be read has exited.
        let (state, ticks) = activity(thread).unwrap_or_default();
        let before = std::mem::replace(&mut seen.cpu_ticks, ticks);
        match state.as_str() {
            "D" => Thread::WaitsForDisk,
            "R" => Thread::Computes,
            _ if before != ticks => Thread::Computes,
            _ => Thread::Sleeps,
        }
    });
    TaskSample { is_well, thread }
}

/// The kernel's state letter for a thread of this process, and the CPU time that it has used; see proc(5).
fn activity(thread: u32) -> Option<(String, u64)> {
    let stat = read_file(&format!("/proc/self/task/{thread}/stat")).ok()?;
    let stat = String::from_utf8_lossy(stat.as_ref());
    // The second field is a name in parentheses and may contain anything.
    let fields: Vec<&str> = stat.rsplit(')').next()?.split_whitespace().collect();
    let ticks = |field: usize| fields.get(field)?.parse::<u64>().ok();
    Some(((*fields.first()?).to_owned(), ticks(11)? + ticks(12)?))
}

/// Probes the disk with a cheap operation that queues behind all earlier ones. The flag is set when it completes.
fn ask(disk: &Arc<dyn Disk>) -> Option<Arc<AtomicBool>> {
    let disk = Arc::clone(disk);
    let answered = Arc::new(AtomicBool::new(false));
    let answer = Arc::clone(&answered);
    let question = move || {
        if let Ok(runtime) = tokio::runtime::Builder::new_current_thread().build() {
            // An error also shows that the disk responds.
            let _ = runtime.block_on(disk.sync_dir(""));
        }
        answer.store(true, Ordering::Release);
    };
    std::thread::Builder::new().name("disk question".to_owned()).spawn(question).ok().map(|_| answered)
}
