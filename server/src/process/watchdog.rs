//! Watches over the member from a thread of its own, which needs nothing of what it watches, and speaks for it to the
//! service manager: `READY`, `STATUS`, `STOPPING`, more time for a start or a stop, and the signs of life that
//! `WatchdogSec=` asks for. These end when a task is stuck ([`judge`](super::judge)).
#![allow(clippy::disallowed_methods, reason = "a thread with real clocks, outside the member")]

use std::fmt::Write;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use evenkeel::Server;
use evenkeel::env::pulse::Pulse;
use evenkeel::service::Inspector;
use evenkeel_raft::ready::Role;
use evenkeel_storage::Disk;

use super::judge::{Judge, Patience, Sight, Thread, Verdict};
use super::notify::{self, Manager};
use super::read_file;

/// Between two looks at the member.
const LOOK: Duration = Duration::from_secs(1);
/// Between two signs of life, at least.
const PING_MIN: Duration = Duration::from_millis(5);
/// A start that goes on asks for so much more time, this often.
const START_EXTENSION: Duration = Duration::from_secs(60);
const START_EXTENSION_EVERY: Duration = Duration::from_secs(10);

/// The handle of the thread. It ends with the process.
pub struct Watchdog {
    shared: Arc<Shared>,
    manager: Option<Arc<Manager>>,
}

struct Shared {
    /// And whether the thread has not seen it yet.
    stage: Mutex<(Stage, bool)>,
    entered: Condvar,
}

/// How far the member has come.
#[derive(Clone)]
enum Stage {
    Starting(Arc<Pulse>),
    /// It runs, and may wait for the others.
    Running(Arc<Inspector>, Vec<Arc<Pulse>>),
    Serving(Arc<Inspector>, Vec<Arc<Pulse>>),
    Stopping,
}

impl Watchdog {
    /// Begins with a member that starts on `disk`, and does so under `start`.
    pub fn watch(start: Arc<Pulse>, disk: Arc<dyn Disk>, patience: Patience) -> std::io::Result<Watchdog> {
        let shared = Arc::new(Shared { stage: Mutex::new((Stage::Starting(start), true)), entered: Condvar::new() });
        let watcher = Watcher::new(Arc::clone(&shared), disk, patience);
        let manager = watcher.manager.clone();
        std::thread::Builder::new().name("watchdog".to_owned()).spawn(move || watcher.run())?;
        Ok(Watchdog { shared, manager })
    }

    /// The member runs.
    pub fn runs(&self, server: &Server) {
        self.enter(Stage::Running(Arc::clone(server.inspector()), server.pulses().to_vec()));
    }

    /// It serves clients.
    pub fn serves(&self, server: &Server) {
        self.enter(Stage::Serving(Arc::clone(server.inspector()), server.pulses().to_vec()));
    }

    /// The process will have ended after `patience`. That is said from here: it may be gone before the thread's next turn.
    pub fn stops(&self, patience: Duration) {
        self.enter(Stage::Stopping);
        let Some(manager) = &self.manager else { return };
        let lines = format!("STOPPING=1\nEXTEND_TIMEOUT_USEC={}\nSTATUS=stops\n", patience.as_micros());
        if let Err(error) = manager.tell(&lines) {
            tracing::warn!(%error, "cannot tell the service manager that the server stops");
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
    fn pulses(&self) -> &[Arc<Pulse>] {
        match self {
            Stage::Starting(start) => std::slice::from_ref(start),
            Stage::Running(_, pulses) | Stage::Serving(_, pulses) => pulses,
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

    /// In words, until it stops.
    fn status(&self) -> Option<String> {
        Some(match self {
            Stage::Starting(_) => "starting: reads its data or looks for its cluster".into(),
            Stage::Running(..) => "waits for the other members".into(),
            Stage::Serving(member, _) => {
                let standing = member.standing();
                match (standing.role, standing.leader) {
                    (Role::Leader, _) => format!("serves clients; leader in term {}", standing.term.0),
                    (_, Some(leader)) => format!("serves clients; follows {leader} in term {}", standing.term.0),
                    (_, None) => "has no leader".into(),
                }
            }
            Stage::Stopping => return None,
        })
    }
}

/// What was seen of a task at the last look.
#[derive(Clone, Copy, Default)]
struct Seen {
    turns: u64,
    cpu_ticks: u64,
}

/// What is wrong.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Trouble {
    Disk,
    Stuck(&'static str),
}

/// The thread's own state.
struct Watcher {
    shared: Arc<Shared>,
    disk: Arc<dyn Disk>,
    patience: Patience,
    judge: Judge,
    seen: Vec<Seen>,
    /// Whether the disk has answered the last question.
    asked: Option<Arc<AtomicBool>>,
    trouble: Option<Trouble>,
    manager: Option<Arc<Manager>>,
    /// Between two signs of life, when the manager wants any.
    ping: Option<Duration>,
    told: Told,
}

/// What the manager knows.
#[derive(Default)]
struct Told {
    is_ready: bool,
    status: String,
    ping: Option<Instant>,
    extension: Option<Instant>,
    is_failing: bool,
}

impl Watcher {
    fn new(shared: Arc<Shared>, disk: Arc<dyn Disk>, patience: Patience) -> Watcher {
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
            tracing::warn!(reason, "the service manager gets no signs of life");
            None
        });
        Watcher {
            shared,
            disk,
            patience,
            judge: Judge::new(patience, 0),
            seen: Vec::new(),
            asked: None,
            trouble: None,
            manager,
            ping: interval.map(|interval| (interval / 2).max(PING_MIN)),
            told: Told::default(),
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
            if self.seen.len() != stage.pulses().len() {
                self.seen = vec![Seen::default(); stage.pulses().len()];
                self.judge = Judge::new(self.patience, stage.pulses().len());
            }
            // After a pause of the whole process, only a little of it counts.
            let trouble = self.look(&stage, now.duration_since(last).min(2 * LOOK));
            last = now;
            if trouble != self.trouble {
                self.trouble = trouble;
                if !matches!(stage, Stage::Stopping) {
                    report(trouble);
                }
            }
            self.speak(&stage, now);
            drop(stage);
            let pause = match (self.ping, self.told.ping) {
                (Some(ping), Some(last)) if now < last + ping => last + ping - now,
                // There is none, or the manager could not be reached.
                (Some(ping), _) => ping / 4,
                (None, _) => LOOK,
            };
            let seen = |(_, is_new): &mut (Stage, bool)| !*is_new;
            drop(self.shared.entered.wait_timeout_while(self.shared.stage(), pause.clamp(PING_MIN, LOOK), seen));
        }
    }

    fn look(&mut self, stage: &Stage, elapsed: Duration) -> Option<Trouble> {
        let sights: Vec<Sight> =
            stage.pulses().iter().zip(&mut self.seen).map(|(pulse, seen)| sight(pulse, seen)).collect();
        let disk_answers = self.asked.as_ref().is_none_or(|answered| answered.load(Ordering::Acquire));
        let is_toil = sights.iter().any(|sight| !sight.is_well) && stage.is_at_checkpoint();
        let verdict = self.judge.look(elapsed, &sights, is_toil, disk_answers);
        if verdict == Verdict::Well {
            self.asked = None;
            return None;
        }
        if disk_answers {
            self.asked = ask(&self.disk);
        }
        match verdict {
            Verdict::Stuck(task) => Some(Trouble::Stuck(stage.pulses()[task].name())),
            _ if !disk_answers => Some(Trouble::Disk),
            // That the disk has answered is no progress yet.
            _ => self.trouble.filter(|trouble| *trouble == Trouble::Disk),
        }
    }

    fn speak(&mut self, stage: &Stage, now: Instant) {
        let Some(manager) = &self.manager else { return };
        let is_due = |last: Option<Instant>, every| last.is_none_or(|last| every <= now.duration_since(last));
        let is_stuck = matches!(self.trouble, Some(Trouble::Stuck(_)));
        let status = match self.trouble {
            Some(Trouble::Stuck(task)) => format!("stuck: its {task} task makes no progress"),
            Some(Trouble::Disk) => "waits for its disk".into(),
            None => stage.status().unwrap_or_else(|| self.told.status.clone()),
        };
        let is_ready = matches!(stage, Stage::Serving(..)) && !self.told.is_ready;
        let is_alive = !is_stuck && self.ping.is_some_and(|ping| is_due(self.told.ping, ping));
        let is_starting = matches!(stage, Stage::Starting(_) | Stage::Running(..)) && !is_stuck;
        let is_extended = is_starting && is_due(self.told.extension, START_EXTENSION_EVERY);
        let mut lines = String::new();
        for (is_due, line) in [(is_ready, "READY=1\n"), (is_alive, "WATCHDOG=1\n")] {
            lines += if is_due { line } else { "" };
        }
        if is_extended {
            let _ = writeln!(lines, "EXTEND_TIMEOUT_USEC={}", START_EXTENSION.as_micros());
        }
        if status != self.told.status {
            let _ = writeln!(lines, "STATUS={status}");
        }
        if lines.is_empty() {
            return;
        }
        // What does not arrive is said again at the next look.
        if let Err(error) = manager.tell(&lines) {
            if !std::mem::replace(&mut self.told.is_failing, true) {
                tracing::warn!(%error, "cannot reach the service manager");
            }
            return;
        }
        self.told.is_failing = false;
        self.told.is_ready |= is_ready;
        self.told.status = status;
        self.told.ping = if is_alive { Some(now) } else { self.told.ping };
        self.told.extension = if is_extended { Some(now) } else { self.told.extension };
    }
}

fn report(trouble: Option<Trouble>) {
    match trouble {
        Some(Trouble::Stuck(task)) => {
            tracing::error!(task, "a task makes no progress: this member has to be restarted");
        }
        Some(Trouble::Disk) => tracing::warn!("the disk does not answer: the member waits for it"),
        None => tracing::info!("the member makes progress again"),
    }
}

fn sight(pulse: &Pulse, seen: &mut Seen) -> Sight {
    let sign = pulse.look();
    let was = std::mem::replace(&mut seen.turns, sign.turns);
    let is_well = was != sign.turns || (sign.thread.is_none() && !sign.has_work);
    let thread = sign.thread.filter(|_| !is_well).map(|thread| {
        // A thread that cannot be looked at is gone.
        let (state, ticks) = activity(thread).unwrap_or_default();
        let before = std::mem::replace(&mut seen.cpu_ticks, ticks);
        match state.as_str() {
            "D" => Thread::WaitsForDisk,
            "R" => Thread::Computes,
            _ if before != ticks => Thread::Computes,
            _ => Thread::Sleeps,
        }
    });
    Sight { is_well, thread }
}

/// What a thread of this process does, by the kernel's letter, and the processor time that it has used: see proc(5).
fn activity(thread: u32) -> Option<(String, u64)> {
    let stat = read_file(&format!("/proc/self/task/{thread}/stat")).ok()?;
    let stat = String::from_utf8_lossy(stat.as_ref());
    // The second field is a name in parentheses and may contain anything.
    let fields: Vec<&str> = stat.rsplit(')').next()?.split_whitespace().collect();
    let ticks = |field: usize| fields.get(field)?.parse::<u64>().ok();
    Some(((*fields.first()?).to_owned(), ticks(11)? + ticks(12)?))
}

/// Has the disk do something that costs little, behind all that it was asked for before.
fn ask(disk: &Arc<dyn Disk>) -> Option<Arc<AtomicBool>> {
    let (disk, answered) = (Arc::clone(disk), Arc::new(AtomicBool::new(false)));
    let answer = Arc::clone(&answered);
    let question = move || {
        if let Ok(runtime) = tokio::runtime::Builder::new_current_thread().build() {
            // An error is an answer as well.
            let _ = runtime.block_on(disk.sync_dir(""));
        }
        answer.store(true, Ordering::Release);
    };
    std::thread::Builder::new().name("disk question".to_owned()).spawn(question).ok().map(|_| answered)
}
