//! Runs a user's program against the cluster, in place of the scenario's own clients.
//!
//! Every connection of the program passes a `tap`, which forwards its bytes, lets `calls` record them in the history,
//! and carries out the `faults` that are aimed at calls. `audit` records every revision of the store over separate
//! connections, and `statements` parses the program's assertions. [`evenkeel_check::program`] checks the history once the
//! run has ended, and `activity` compares it with a run without faults.
//!
//! Only the host of the instances depends on the build: `processes` starts a command, and `guest` drives a Rust test
//! binary in simulated time.

mod activity;
mod audit;
mod calls;
mod decode;
mod faults;
#[cfg(madsim)]
mod guest;
mod http1;
mod json;
#[cfg(not(madsim))]
mod processes;
mod recorder;
#[cfg(not(madsim))]
mod setup;
mod statements;
mod summary;
mod tap;
mod wire;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use evenkeel_check::Moment;
use evenkeel_check::program::{History, Process, Statement};
use evenkeel_sim_base::record::INSTANCE;
pub use evenkeel_sim_base::record::spec::{Program, Spec};
use evenkeel_sim_base::record::trace::Value;
use tokio::sync::watch;

#[cfg(madsim)]
use self::guest::Host;
#[cfg(not(madsim))]
use self::processes::Host;
use crate::cluster::{ActiveCluster, Cluster};
use crate::env::rng::Draws;
use crate::observe::run_log::RunLog;

/// The maximum size of a history, in bytes of messages and assertions. A longer run is not checked.
const HISTORY_BYTES_MAX: usize = 2 << 30;
/// The bytes that each record counts for in addition to its message.
const RECORD_BYTES: usize = 512;
/// The delay before an instance that has failed is started again.
const RESTART_DELAY: Duration = Duration::from_secs(1);

/// The instances of the programs in one run.
pub struct Programs {
    spec: Spec,
    run_log: RunLog,
    cluster: Arc<ActiveCluster>,
    draws: Draws,
    host: Host,
    state: Mutex<State>,
    /// Notifies the taps and the waiting steps that a fault has begun or ended.
    changed: watch::Sender<()>,
}

struct Instance {
    name: String,
    /// The index of its program in the [`Spec`].
    program: usize,
    /// Its number among the instances of that program, starting at 1.
    #[cfg_attr(madsim, expect(dead_code, reason = "a guest numbers its instances itself"))]
    number: u64,
    /// The index of its latest process in the history.
    process: usize,
    /// Whether it has exited and will not be started again.
    has_finished: bool,
}

#[derive(Default)]
struct State {
    history: History,
    history_bytes: usize,
    /// Whether the history is closed to calls and assertions.
    is_closed: bool,
    instances: Vec<Instance>,
    /// The instance of each process.
    owners: Vec<usize>,
    connections: u64,
    /// The number of connections whose calls could not be decoded.
    opaque_connections: u64,
    /// When a program that is not in the background first connected.
    first_connection: Option<Duration>,
    /// The instances that have connected.
    connected: BTreeSet<usize>,
    /// How often an instance has failed and was restarted.
    restarts: u64,
    faults: faults::Faults,
    /// When each member last served a linearizable read.
    served: BTreeMap<u64, Duration>,
    /// The first reason why the run cannot be checked.
    obstacle: Option<String>,
    /// When the instances were started, and the time from which steps count.
    started: Duration,
    origin: Duration,
    has_faults: bool,
    /// While the cluster is being restored: since when, and the revision bump once the old members are gone.
    restoring: Option<(Duration, Option<u64>)>,
}

impl State {
    fn instance_of(&self, process: usize) -> &Instance {
        &self.instances[self.owners[process]]
    }

    /// Whether all instances except those of background programs have exited.
    fn has_finished(&self, spec: &Spec) -> bool {
        self.instances.iter().all(|it| it.has_finished || spec.programs[it.program].is_background)
    }

    fn step_time_ms(&self, nanos: u64) -> u64 {
        Duration::from_nanos(nanos).saturating_sub(self.origin).as_millis() as u64
    }

    fn end(&mut self, now: Duration, healthy_for: Option<Duration>) {
        self.history.end = now.as_nanos() as u64;
        self.history.healthy_for = healthy_for.map(|time| time.as_nanos() as u64);
    }

    fn is_running(&self, instance: usize) -> bool {
        self.history.processes.get(self.instances[instance].process).is_some_and(|process| process.ended.is_none())
    }

    /// Accounts for a record of this size. Returns false if it must not be added to the history.
    fn admits(&mut self, bytes: usize) -> bool {
        self.history_bytes += bytes + RECORD_BYTES;
        if HISTORY_BYTES_MAX < self.history_bytes {
            self.obstacle
                .get_or_insert(format!("the history exceeds {} GiB: use a shorter run", HISTORY_BYTES_MAX >> 30));
        }
        self.history_bytes <= HISTORY_BYTES_MAX
    }
}

impl Programs {
    /// Prepares the instances. None is started yet.
    pub fn new(spec: Spec, run_log: &RunLog, cluster: &Arc<ActiveCluster>, draws: &Draws) -> Arc<Programs> {
        let instance =
            |(program, number, name)| Instance { name, program, number, process: usize::MAX, has_finished: false };
        let state = State { instances: spec.instances().map(instance).collect(), ..State::default() };
        Arc::new(Programs {
            host: Host::new(state.instances.len()),
            spec,
            run_log: run_log.clone(),
            cluster: Arc::clone(cluster),
            draws: draws.clone(),
            state: Mutex::new(state),
            changed: watch::Sender::new(()),
        })
    }

    /// Returns the programs and their options.
    pub fn spec(&self) -> &Spec {
        &self.spec
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("one thread")
    }

    fn moment(&self) -> Moment {
        self.run_log.lock().moment(self.run_log.now())
    }

    /// Starts all instances. The cluster must be available.
    pub async fn start(self: &Arc<Self>) {
        if let Err(error) = self.host.open(self).await {
            return self.give_up(error);
        }
        self.state().started = self.run_log.now();
        (0..self.spec.instances().count()).for_each(|instance| self.start_instance(instance));
    }

    /// Records the time from which steps count, and whether there are any.
    pub fn steps_begin(&self, origin: Duration, has_faults: bool) {
        let mut state = self.state();
        (state.origin, state.has_faults) = (origin, has_faults);
    }

    /// Fails the run because of an instance that should have exited.
    pub fn fail_unfinished(&self) {
        let state = &mut *self.state();
        for instance in
            state.instances.iter().filter(|it| !it.has_finished && !self.spec.programs[it.program].is_background)
        {
            let process = &mut state.history.processes[instance.process];
            process.ended = Some(self.run_log.now().as_nanos() as u64);
            process.failure = Some(Spec::UNFINISHED.to_owned());
        }
    }

    fn start_instance(self: &Arc<Self>, instance: usize) {
        let mut state = self.state();
        if state.is_closed {
            return;
        }
        let process = state.owners.len();
        let name = state.instances[instance].name.clone();
        state.history.processes.push(Process { instance: name, ..Process::default() });
        state.owners.push(instance);
        (state.instances[instance].process, state.instances[instance].has_finished) = (process, false);
        drop(state);
        self.log(instance, "starts");
        if let Err(error) = self.host.start(self, instance) {
            self.give_up(error);
        }
    }

    /// Adds an event of an instance to the event log. `text` is a clause without its subject.
    fn log(&self, instance: usize, text: &str) {
        let state = self.state();
        let Instance { name, program, .. } = &state.instances[instance];
        let fields = [
            ("client", Value::U64(instance as u64 + 1)),
            ("name", Value::Text(name)),
            ("program", Value::Text(&self.spec.programs[*program].name)),
            ("text", Value::Text(text)),
        ];
        self.run_log.log(INSTANCE, &fields);
    }

    /// Records that an instance has ended on its own. `failure` is a clause that says how it failed, if it did.
    fn exited(self: &Arc<Self>, instance: usize, failure: Option<String>) {
        let mut state = self.state();
        if state.is_closed || !state.is_running(instance) {
            return;
        }
        let process = state.instances[instance].process;
        let restarts = self.spec.restarts && failure.is_some();
        state.history.processes[process].ended = Some(self.run_log.now().as_nanos() as u64);
        state.history.processes[process].failure = failure.clone().filter(|_| !restarts);
        state.instances[instance].has_finished = !restarts;
        state.restarts += u64::from(restarts);
        drop(state);
        self.log(instance, failure.as_deref().unwrap_or("exited successfully"));
        if restarts {
            let programs = Arc::clone(self);
            self.cluster.spawn(async move {
                programs.run_log.time().sleep(RESTART_DELAY).await;
                programs.start_instance(instance);
            });
        }
    }

    /// Records an assertion of an instance.
    fn stated(&self, instance: usize, line: &[u8]) {
        let at = self.moment();
        let mut state = self.state();
        if state.is_closed || line.trim_ascii().is_empty() || !state.admits(line.len()) {
            return;
        }
        let Instance { name, process, .. } = &state.instances[instance];
        match (statements::parse(line), *process) {
            (Ok(assertion), process) => {
                self.run_log.log("assertion", &[("name", Value::Text(name)), ("text", Value::Bytes(line))]);
                state.history.statements.push(Statement { process, at, assertion });
            }
            (Err(error), _) => {
                let obstacle =
                    format!("{name} wrote an invalid assertion: {error}: {:.200}", String::from_utf8_lossy(line));
                state.obstacle.get_or_insert(obstacle);
            }
        }
    }

    /// Records why the run cannot be checked.
    pub fn give_up(&self, why: String) {
        self.state().obstacle.get_or_insert(why);
    }

    /// Returns whether there is no point in continuing: the run cannot be checked, an instance has failed, or all
    /// instances except those of background programs have exited.
    pub fn is_over(&self) -> bool {
        let state = self.state();
        state.obstacle.is_some() && !self.spec.is_interactive
            || state.history.processes.iter().any(|process| process.failure.is_some())
            || state.has_finished(&self.spec)
    }

    /// Waits up to `timeout` for the first connection of a program under test, and returns whether there has been one.
    pub async fn connected(&self, timeout: Duration) -> bool {
        let mut changed = self.changed.subscribe();
        if self.state().first_connection.is_none() {
            tokio::select! {
                biased;
                _ = changed.changed() => {}
                () = self.run_log.time().sleep(timeout) => {}
            }
        }
        self.state().first_connection.is_some()
    }

    /// Closes the history to calls and assertions. `healthy_for` is the length of the recovery period, if there was one.
    pub fn close(&self, healthy_for: Option<Duration>) {
        self.host.read_assertions(self);
        let mut state = self.state();
        state.is_closed = true;
        state.end(self.run_log.now(), healthy_for);
    }

    /// Ends all instances.
    pub async fn stop(&self) {
        self.host.stop().await;
    }

    /// Returns the environment variables through which a program finds the cluster.
    #[cfg(not(madsim))]
    pub fn environment(&self) -> Vec<(&'static str, String)> {
        self.host.environment(self, 0)
    }
}
