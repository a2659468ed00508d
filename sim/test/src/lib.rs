//! Tests a Rust program against a simulated cluster, deterministically and under faults, with plain `cargo test`.
//!
//! ```no_run
//! # async fn my_service(endpoints: &[String]) -> std::io::Result<()> { Ok(()) }
//! evenkeel_test::Sim::new()
//!     .program("worker", 3, |me| async move { my_service(me.endpoints()).await })
//!     .run();
//! ```
//!
//! The program runs on stock tokio, with any client library. The cluster is the server's own code, inside the `sim`
//! program, which must be on the `PATH` or named by `EVENKEEL_SIM`. For each run, `sim` starts the test binary again, and
//! that process executes the test up to [`Sim::run`]. `docs/testing/rust.md` is the tutorial.
//!
//! This crate needs Linux with glibc.
#![allow(clippy::disallowed_methods, reason = "starts the simulator")]

mod guest;
mod instance;
mod interpose;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::fmt;
use std::io::Write;
use std::ops::Range;
use std::path::PathBuf;
use std::pin::Pin;
use std::process::{Command, Stdio};
use std::time::Duration;

pub use instance::Instance;
use serde::Deserialize;
use serde_json::json;

/// The main task of an instance. Its output is its error, if it has one.
type Main = Pin<Box<dyn Future<Output = Option<String>>>>;

struct Program {
    name: String,
    count: u64,
    main: Box<dyn Fn(Instance) -> Main + Send>,
}

/// What the main task of an instance may return.
pub trait Termination {
    /// Returns the error, if there is one.
    fn error(self) -> Option<String>;
}

impl Termination for () {
    fn error(self) -> Option<String> {
        None
    }
}

/// Names the type `!`, which stable Rust otherwise allows only as a return type.
#[doc(hidden)]
pub trait Returns {
    type Output;
}

impl<T> Returns for fn() -> T {
    type Output = T;
}

/// The main task of a service is often an endless loop.
impl Termination for <fn() -> ! as Returns>::Output {
    fn error(self) -> Option<String> {
        self
    }
}

impl<E: fmt::Display> Termination for Result<(), E> {
    fn error(self) -> Option<String> {
        self.err().map(|error| error.to_string())
    }
}

/// A test: the programs, and the faults that they must survive. By default, these are 100 seeds of random faults on three
/// members, after one run without faults.
#[must_use = "call `run`"]
pub struct Sim {
    programs: Vec<Program>,
    seeds: Range<u64>,
    scenario: Option<String>,
    aims: bool,
    is_strict: bool,
    rules: Vec<serde_json::Value>,
    restarts: bool,
    recovery: Duration,
    repeated: u64,
    shrink_time: Duration,
}

/// The result of a test that passed.
#[derive(Clone, Debug, Deserialize)]
#[non_exhaustive]
pub struct Passed {
    /// The number of runs.
    pub runs: u64,
    /// The first message of each kind of warning.
    pub warnings: BTreeMap<String, String>,
    /// For each `sometimes` assertion, whether it was ever true.
    pub sometimes: BTreeMap<String, bool>,
    failure: Option<Box<Failure>>,
}

/// The first failure of a test.
#[derive(Clone, Debug, Default, Deserialize)]
#[non_exhaustive]
pub struct Failure {
    /// The check that failed, such as `view`. It is `incomplete` if the test could not be carried out, and
    /// `nondeterminism` if two runs of one seed differ.
    pub check: String,
    /// What happened.
    pub message: String,
    /// The scenario and the seed that failed.
    pub run: String,
    /// The faults that led to the failure, after shrinking.
    pub timeline: Vec<String>,
    /// The number of steps after shrinking.
    pub steps: usize,
    /// The file that replays the failure.
    pub repro: Option<PathBuf>,
    /// The HTML report.
    pub page: Option<PathBuf>,
    /// The output of the programs.
    pub output: Option<PathBuf>,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let run = if self.run.is_empty() { String::new() } else { format!(" ({})", self.run) };
        writeln!(f, "{}{run}: {}", self.check, self.message)?;
        self.timeline.iter().try_for_each(|sentence| write!(f, "\n  {sentence}"))?;
        if let (Some(repro), Some(page), Some(output)) = (&self.repro, &self.page, &self.output) {
            write!(f, "\n\nreport: {}\noutput: {}", page.display(), output.display())?;
            write!(f, "\nreplay: EVENKEEL_REPLAY={} cargo test {}", repro.display(), test_name())?;
        }
        Ok(())
    }
}

impl std::error::Error for Failure {}

fn test_name() -> String {
    std::thread::current().name().unwrap_or("main").to_owned()
}

fn failure(check: &str, message: String) -> Box<Failure> {
    Box::new(Failure { check: check.to_owned(), message, ..Failure::default() })
}

impl Default for Sim {
    fn default() -> Sim {
        Sim {
            programs: Vec::new(),
            seeds: 0..100,
            scenario: None,
            aims: false,
            is_strict: false,
            rules: Vec::new(),
            restarts: false,
            recovery: Duration::from_secs(10),
            repeated: 2,
            shrink_time: Duration::from_secs(20),
        }
    }
}

impl Sim {
    /// Returns a test without programs.
    pub fn new() -> Sim {
        Sim::default()
    }

    /// Adds `count` instances of a program. `main` is called at each start of an instance. An error or a panic, in any
    /// task, fails the run.
    pub fn program<F>(mut self, name: &str, count: u64, main: impl Fn(Instance) -> F + Send + 'static) -> Sim
    where
        F: Future<Output: Termination> + 'static,
    {
        let main = move |instance| -> Main {
            let task = main(instance);
            Box::pin(async move { task.await.error() })
        };
        self.programs.push(Program { name: name.to_owned(), count, main: Box::new(main) });
        self
    }

    /// Sets the seeds. The variable `EVENKEEL_SEEDS`, such as `7` or `0..2000`, overrides them.
    pub fn seeds(self, seeds: Range<u64>) -> Sim {
        Sim { seeds, ..self }
    }

    /// Uses the steps of a scenario file, or of the bundled scenario with this name, instead of random faults.
    pub fn scenario(self, path: &str) -> Sim {
        Sim { scenario: Some(path.to_owned()), ..self }
    }

    /// Before the seeds, tries each fault at each kind of call that the run without faults has shown.
    pub fn aim(self) -> Sim {
        Sim { aims: true, ..self }
    }

    /// Makes warnings fail the test.
    pub fn strict(self) -> Sim {
        Sim { is_strict: true, ..self }
    }

    /// Ignores a warning about keys with this prefix, which may be empty. The rule with the longest prefix applies.
    pub fn allow(mut self, warning: &str, prefix: &str) -> Sim {
        self.rules.push(json!({"warning": warning, "prefix": prefix, "is_denied": false}));
        self
    }

    /// Makes a warning about keys with this prefix fail the test.
    pub fn deny(mut self, warning: &str, prefix: &str) -> Sim {
        self.rules.push(json!({"warning": warning, "prefix": prefix, "is_denied": true}));
        self
    }

    /// Restarts an instance that fails, as a supervisor would, instead of failing the run.
    pub fn restart_on_failure(self) -> Sim {
        Sim { restarts: true, ..self }
    }

    /// Sets how long the programs get to catch up after the faults. The default is 10 s.
    pub fn recovery(self, recovery: Duration) -> Sim {
        Sim { recovery, ..self }
    }

    /// Executes every run twice and compares the two. By default, only the first two runs and a failure are repeated.
    pub fn check_determinism(self) -> Sim {
        Sim { repeated: u64::MAX, ..self }
    }

    /// Sets the real time that shrinking a failure may take. The default is 20 s.
    pub fn shrink_time(self, shrink_time: Duration) -> Sim {
        Sim { shrink_time, ..self }
    }

    /// Runs the test, and prints its warnings.
    ///
    /// # Panics
    /// Panics with an explanation if the test fails.
    #[track_caller]
    pub fn run(self) {
        match self.try_run() {
            Err(failure) => panic!("{failure}"),
            // The test harness would hide the output of `eprintln!`.
            Ok(passed) => passed.warnings.iter().for_each(|(check, message)| {
                let _ = writeln!(std::io::stderr(), "warning: {}: {check}: {message}", test_name());
            }),
        }
    }

    /// Like [`Sim::run`], but returns the result. A test function can run only one `Sim`.
    pub fn try_run(self) -> Result<Passed, Box<Failure>> {
        thread_local!(static HAS_RUN: Cell<bool> = const { Cell::new(false) });
        if std::env::var_os(evenkeel_test_protocol::GUEST).is_some() {
            guest::serve(self.programs);
        } else if HAS_RUN.replace(true) {
            return Err(failure("incomplete", "A test function can run only one `Sim`: split this one.".to_owned()));
        }
        let mut passed = self.ask_simulator().map_err(|message| failure("incomplete", message))?;
        let is_replay = std::env::var_os("EVENKEEL_REPLAY").is_some();
        match (passed.failure.take(), passed.sometimes.iter().find(|(_, held)| !**held && !is_replay)) {
            (Some(failure), _) => Err(failure),
            (None, Some((name, _))) => {
                Err(failure("sometimes", format!("\"{name}\" was not true in any of {} runs.", passed.runs)))
            }
            (None, None) => Ok(passed),
        }
    }

    fn request(&self) -> Result<serde_json::Value, String> {
        let binary = std::env::current_exe().map_err(|error| error.to_string())?;
        let test = test_name();
        let command =
            [&binary.display().to_string(), "--exact", &test, "--include-ignored", "--nocapture"].map(str::to_owned);
        let programs = self.programs.iter().map(|it| json!({"name": it.name, "count": it.count, "command": command}));
        let seeds = match std::env::var("EVENKEEL_SEEDS") {
            Ok(text) => parse_seeds(&text)
                .ok_or(format!("EVENKEEL_SEEDS={text} is neither a seed nor a range such as 0..2000."))?,
            Err(_) => self.seeds.clone(),
        };
        // Cargo keeps this file in the directory of a profile, such as target/debug.
        let profile = binary.ancestors().find(|directory| directory.join(".cargo-lock").exists());
        let directory = profile.map_or_else(|| binary.with_file_name("evenkeel-test"), |it| it.join("evenkeel-test"));
        Ok(json!({
            "version": env!("CARGO_PKG_VERSION"),
            "spec": {"programs": Vec::from_iter(programs), "is_strict": self.is_strict, "rules": self.rules,
                "restarts": self.restarts, "recovery": self.recovery},
            "seeds": seeds, "scenario": self.scenario, "aims": self.aims, "repeated": self.repeated,
            "shrink_seconds": self.shrink_time.as_secs(), "files": directory.join(test.replace("::", ".")),
            "replay": std::env::var("EVENKEEL_REPLAY").ok(),
        }))
    }

    fn ask_simulator(&self) -> Result<Passed, String> {
        let request = self.request()?;
        let sim = std::env::var_os("EVENKEEL_SIM").unwrap_or_else(|| "sim".into());
        let ask = || {
            let mut command = Command::new(&sim);
            let mut child = command
                .arg("test-program")
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .stderr(Stdio::piped())
                .spawn()?;
            let _ = writeln!(child.stdin.take().expect("it is piped"), "{request}");
            child.wait_with_output()
        };
        let output = ask().map_err(|error| {
            format!(
                "Cannot start `{}`: {error}. Install the simulator, or set EVENKEEL_SIM to its path.",
                sim.display()
            )
        })?;
        serde_json::from_slice(&output.stdout).map_err(|_| {
            format!(
                "`{}` failed ({}): {}",
                sim.display(),
                output.status,
                String::from_utf8_lossy(&output.stderr).trim()
            )
        })
    }
}

fn parse_seeds(text: &str) -> Option<Range<u64>> {
    match text.trim().split_once("..") {
        Some((start, end)) => {
            Some(start.parse().ok()?..end.parse().ok()?).filter(|seeds: &Range<u64>| !seeds.is_empty())
        }
        None => text.trim().parse().ok().and_then(|seed: u64| Some(seed..seed.checked_add(1)?)),
    }
}
