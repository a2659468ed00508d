//! Logging in the format of etcd's logger (zap), so that tools which parse etcd's logs can parse Evenkeel's.
//!
//! Each event is one line with `level`, `ts`, `caller` and `msg`, followed by the event's own fields in order.
//! Evenkeel's events are logged from the configured level up, and those of libraries from `warn` up.
//!
//! Logging never blocks on the reader of the logs, however many lines there are (see `logging/output.rs`). Only
//! process exit and a panic wait briefly for it: [`EXIT_FLUSH_TIMEOUT`] and `PANIC_FLUSH_TIMEOUT`.

use std::io::{self, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::panic::PanicHookInfo;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use crate::flags::{LogFormat, LogLevel, LogOutput, LogSettings};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::Registry;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};

use line::{Fields, Line, now, short};
use output::{Output, SinkKind};
use rotation::RotatingFile;

pub mod audit;
mod journal;
mod line;
mod output;
mod rotation;

/// How long the process waits at exit for unwritten lines.
pub const EXIT_FLUSH_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a panicking thread waits for its message to be written, because the process may abort right afterwards.
const PANIC_FLUSH_TIMEOUT: Duration = Duration::from_millis(100);

/// The outputs of this process, once logging has started.
static LOG: OnceLock<Log> = OnceLock::new();

struct Log {
    format: LogFormat,
    outputs: Vec<Arc<Output>>,
    /// Receives fatal errors and panics, even if it is not one of the configured outputs.
    stderr: Arc<Output>,
}

/// Starts logging. Call it once per process.
pub fn start(settings: &LogSettings) -> io::Result<()> {
    let stderr = Arc::new(open(&LogOutput::Stderr, settings.format)?);
    let open = |output: &LogOutput| match output {
        LogOutput::Stderr => Ok(Arc::clone(&stderr)),
        other => open(other, settings.format).map(Arc::new),
    };
    let outputs = settings.outputs.iter().map(open).collect::<io::Result<Vec<_>>>()?;
    let layer = layer(settings.format, outputs.clone(), settings.level);
    tracing::subscriber::set_global_default(tracing_subscriber::registry().with(layer)).map_err(io::Error::other)?;
    // Messages that the Rust runtime prints directly, such as on allocation failure, must not block either.
    if let Some(file) = stderr.reopened() {
        rustix::stdio::dup2_stderr(file)?;
    }
    let log = LOG.get_or_init(|| Log { format: settings.format, outputs, stderr });
    std::panic::set_hook(Box::new(|panic| log.panicked(panic)));
    Ok(())
}

/// Logs a fatal error as the last line of the process. It works before [`start`], and always writes to standard error
/// too.
#[track_caller]
pub fn fatal(settings: &LogSettings, message: &str) {
    last(settings, "fatal", message);
}

/// Like [`fatal`], with another level.
#[track_caller]
pub fn last(settings: &LogSettings, level: &'static str, message: &str) {
    let at = std::panic::Location::caller();
    let caller = &format!("{}:{}", short(at.file()), at.line());
    let line = Line { level, since_epoch: now(), caller, message, fields: &[] };
    let text = line.render(settings.format);
    if let Some(log) = LOG.get() {
        log.everywhere().for_each(|output| output.write_last(&text));
        return;
    }
    let files = settings.outputs.iter().filter(|output| matches!(output, LogOutput::File(..)));
    let outputs = files.filter_map(|output| open(output, settings.format).ok()).collect();
    print_to(outputs, &text);
}

/// Prints a line to standard error, waiting only briefly for the reader. This is for a process that exits before
/// logging has started.
pub fn print(line: &str) {
    print_to(Vec::new(), &format!("{line}\n"));
}

fn print_to(mut outputs: Vec<Output>, text: &str) {
    match open(&LogOutput::Stderr, LogFormat::Json) {
        Ok(stderr) => outputs.push(stderr),
        // The writer thread cannot be started, so a blocking write is the only option.
        Err(_) => drop(io::stderr().write_all(text.as_bytes())),
    }
    outputs.iter().for_each(|output| output.write(text));
    settle(outputs.iter(), EXIT_FLUSH_TIMEOUT);
}

/// Flushes the outputs, with a short timeout. Call it when the process exits.
pub fn finish() {
    if let Some(log) = LOG.get() {
        settle(log.everywhere().chain(audit::output()), EXIT_FLUSH_TIMEOUT);
    }
}

#[allow(clippy::disallowed_methods, reason = "the reader of the logs runs in real time")]
fn settle<'a>(outputs: impl Iterator<Item = &'a Output> + Clone, timeout: Duration) {
    let deadline = Instant::now() + timeout;
    outputs.clone().for_each(Output::hurry);
    outputs.for_each(|output| output.settle(deadline.saturating_duration_since(Instant::now())));
}

// Logs are not member state and are never read back, so they do not go through the `Disk` trait.
#[allow(clippy::disallowed_methods, clippy::disallowed_types)]
fn open(output: &LogOutput, format: LogFormat) -> io::Result<Output> {
    let why = |place: &str, error: io::Error| {
        io::Error::new(error.kind(), format!("cannot log to {place}: {error}; check --log-outputs"))
    };
    let (file, sink_kind): (OwnedFd, _) = match output {
        LogOutput::Stderr => (io::stderr().as_fd().try_clone_to_owned()?, SinkKind::Plain),
        LogOutput::Stdout => (io::stdout().as_fd().try_clone_to_owned()?, SinkKind::Plain),
        LogOutput::Journal => (journal::connect().map_err(|error| why("systemd/journal", error))?, SinkKind::Journal),
        LogOutput::File(path, None) => {
            let file = std::fs::OpenOptions::new().create(true).append(true).open(path);
            (file.map_err(|error| why(path, error))?.into(), SinkKind::Plain)
        }
        LogOutput::File(path, Some(rotation)) => {
            let (directory, rotor) = RotatingFile::open(path, *rotation).map_err(|error| why(path, error))?;
            (directory, SinkKind::Rotated(rotor))
        }
    };
    Output::new(file, sink_kind, move |lines| {
        let message = "dropped log lines because the output did not accept them in time";
        let fields = [("lines", lines.into())];
        Line {
            level: "warn",
            since_epoch: now(),
            caller: concat!("logging/mod.rs:", line!()),
            message,
            fields: &fields,
        }
        .render(format)
    })
}

impl Log {
    fn everywhere(&self) -> impl Iterator<Item = &Output> + Clone {
        let is_other = |output: &&Arc<Output>| !Arc::ptr_eq(output, &self.stderr);
        self.outputs.iter().filter(is_other).chain([&self.stderr]).map(|output| &**output)
    }

    fn panicked(&self, panic: &PanicHookInfo<'_>) {
        let thread = std::thread::current();
        let message = format!("thread '{}' {panic}", thread.name().unwrap_or("without a name"));
        let caller = panic.location().map_or_else(String::new, |at| format!("{}:{}", short(at.file()), at.line()));
        let trace = std::backtrace::Backtrace::capture();
        let is_wanted = trace.status() == std::backtrace::BacktraceStatus::Captured;
        let fields: Vec<_> = is_wanted.then(|| ("stacktrace", trace.to_string().into())).into_iter().collect();
        let line = Line { level: "panic", since_epoch: now(), caller: &caller, message: &message, fields: &fields };
        let text = line.render(self.format);
        self.everywhere().for_each(|output| output.write(&text));
        settle(self.everywhere().chain(audit::output()), PANIC_FLUSH_TIMEOUT);
    }
}

fn layer(format: LogFormat, outputs: Vec<Arc<Output>>, level: LogLevel) -> impl Layer<Registry> {
    let (ours, others) = match level {
        LogLevel::Debug => (LevelFilter::DEBUG, LevelFilter::WARN),
        LogLevel::Info => (LevelFilter::INFO, LevelFilter::WARN),
        LogLevel::Warn => (LevelFilter::WARN, LevelFilter::WARN),
        LogLevel::Error => (LevelFilter::ERROR, LevelFilter::ERROR),
        LogLevel::Fatal => (LevelFilter::OFF, LevelFilter::OFF),
    };
    let filter = Targets::new().with_target("evenkeel", ours).with_default(others);
    Lines { format, outputs }.with_filter(filter)
}

struct Lines {
    format: LogFormat,
    outputs: Vec<Arc<Output>>,
}

impl<S: Subscriber> Layer<S> for Lines {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut fields = Fields::default();
        event.record(&mut fields);
        let metadata = event.metadata();
        let caller = match (metadata.file(), metadata.line()) {
            (Some(file), Some(line)) => format!("{}:{line}", short(file)),
            _ => metadata.target().to_owned(),
        };
        let level = match *metadata.level() {
            Level::ERROR => "error",
            Level::WARN => "warn",
            Level::INFO => "info",
            Level::DEBUG | Level::TRACE => "debug",
        };
        let line =
            Line { level, since_epoch: now(), caller: &caller, message: &fields.message, fields: &fields.others };
        let text = line.render(self.format);
        self.outputs.iter().for_each(|output| output.write(&text));
    }
}

#[cfg(test)]
mod tests;
