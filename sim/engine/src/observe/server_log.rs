//! Copies the members' log messages into the trace, reports warnings as events, and keeps them for drills. Runs that need
//! none of that do not format them at all.
//!
//! The runtime enters a span before it runs a task, so this is also the only place that learns of the moments between tasks.

use std::collections::VecDeque;
use std::fmt::{Debug, Write};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use evenkeel_sim_base::record::{LOG, SIDE_MACHINE, SIDE_WARNING};
use serde_json::json;
use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Subscriber};

use super::run_log::{RunLog, WARNING};

/// The runtime has a span for each machine, which is the parent of the spans of its tasks. Here, all of them get the
/// machine's position in `machines` as their ID.
struct ServerLog {
    run_log: RunLog,
    machines: Mutex<Vec<String>>,
    current: AtomicU64,
    /// The newest messages of the machines outside the main cluster.
    messages: Mutex<VecDeque<(Level, String)>>,
    /// The most verbose level that is recorded.
    level: Mutex<Level>,
    /// The number of spans that have been entered and not left.
    depth: AtomicU64,
    /// What is called before the first task that runs after a time.
    callback: Mutex<Option<(Duration, Callback)>>,
}

type Callback = Box<dyn FnOnce() + Send>;

/// The ID of the spans that belong to no known machine.
const UNKNOWN: u64 = u64::MAX;
/// The maximum number of messages that are kept.
const MESSAGES_MAX: usize = 1_024;

/// Sends this thread's log messages to the trace from now on. Call this before the machines are created.
pub fn capture(run_log: &RunLog) {
    let log = ServerLog {
        run_log: run_log.clone(),
        machines: Mutex::default(),
        current: AtomicU64::new(UNKNOWN),
        messages: Mutex::default(),
        level: Mutex::new(Level::INFO),
        depth: AtomicU64::new(0),
        callback: Mutex::default(),
    };
    // The thread ends with the run.
    std::mem::forget(tracing::subscriber::set_default(log));
}

/// Returns the messages of at least this severity that the machines outside the main cluster have logged since the previous call.
pub fn take_messages(severity: Level) -> Vec<String> {
    let messages = with_log(|log| std::mem::take(&mut *log.messages.lock().expect("one thread")));
    messages.into_iter().filter(|(level, _)| *level <= severity).map(|(_, text)| text).collect()
}

/// Records messages up to this level, if that is more verbose than `info`. Call it before a member starts.
pub fn set_level(level: Level) {
    with_log(|log| *log.level.lock().expect("one thread") = level.max(Level::INFO));
}

/// Calls `callback` once, before the first task that runs later than `at`.
pub fn call_after(at: Duration, callback: impl FnOnce() + Send + 'static) {
    let mut callback = Some((at, Box::new(callback) as Callback));
    with_log(|log| *log.callback.lock().expect("one thread") = callback.take());
}

fn with_log<T>(mut call: impl FnMut(&ServerLog) -> T) -> T {
    tracing::dispatcher::get_default(|dispatch| dispatch.downcast_ref().map(&mut call)).expect("the log is captured")
}

#[derive(Default)]
struct Fields {
    message: String,
    name: String,
    others: String,
}

impl Visit for Fields {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        _ = match field.name() {
            "message" => write!(self.message, "{value:?}"),
            name => write!(self.others, " {name}={value:?}"),
        };
        if field.name() == "name" {
            self.name = format!("{value:?}").replace('"', "");
        }
    }
}

impl Subscriber for ServerLog {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        let level = *self.level.lock().expect("one thread");
        metadata.is_span() || *metadata.level() <= level && metadata.target().starts_with("evenkeel")
    }

    fn new_span(&self, span: &Attributes<'_>) -> Id {
        if span.metadata().name() != "node" {
            return span.parent().cloned().unwrap_or(Id::from_u64(UNKNOWN));
        }
        let mut fields = Fields::default();
        let mut machines = self.machines.lock().expect("one thread");
        span.record(&mut fields);
        machines.push(fields.name);
        Id::from_u64(machines.len() as u64)
    }

    fn enter(&self, span: &Id) {
        self.current.store(span.into_u64(), Ordering::Relaxed);
        if self.depth.fetch_add(1, Ordering::Relaxed) == 0 {
            let due = self.callback.lock().expect("one thread").take_if(|(at, _)| *at < self.run_log.now());
            due.into_iter().for_each(|(_, callback)| callback());
        }
    }

    fn event(&self, event: &Event<'_>) {
        let mut fields = Fields::default();
        let place = self.current.load(Ordering::Relaxed) - 1;
        event.record(&mut fields);
        let machine = self.machines.lock().expect("one thread").get(place as usize).cloned();
        let level = *event.metadata().level();
        let text = fields.message + &fields.others;
        self.run_log.aside(LOG, || json!({"machine": machine, "level": level.as_str(), "text": text}));
        let number = machine.as_ref().and_then(|name| name.strip_prefix('n')?.parse().ok());
        if machine.as_ref().is_some_and(|name| name.starts_with(SIDE_MACHINE)) {
            if level <= Level::WARN {
                self.run_log.aside(SIDE_WARNING, || json!({"machine": machine, "text": text}));
            }
            let mut messages = self.messages.lock().expect("one thread");
            if messages.len() == MESSAGES_MAX {
                messages.pop_front();
            }
            messages.push_back((level, text.clone()));
        }
        if level <= Level::WARN && self.run_log.wants(WARNING) {
            self.run_log.note_quietly(WARNING, number, Default::default());
            self.run_log.aside("warning", || json!({"what": WARNING, "node": number, "message": text}));
        }
    }

    fn exit(&self, _: &Id) {
        self.depth.fetch_sub(1, Ordering::Relaxed);
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}
}
