//! Starts, kills, pauses and restarts members that run as local processes.
//!
//! A machine is a directory, three ports and a list of arguments.

#![allow(clippy::disallowed_methods, reason = "real files")]

use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use evenkeel::boot::member_id;
use evenkeel_check::observation::{Booted, Observation};
use evenkeel_check::suite::Config as OracleConfig;
use evenkeel_check::{MemberId, NANOS_PER_SECOND};
use evenkeel_client::ConnectOptions;
use evenkeel_disk_model::Crash;
use evenkeel_scenario::cluster::Cluster as Settings;
use rustix::process::Signal;
use tempfile::TempDir;
use tokio::task::JoinHandle;

use super::child::Process;
use super::observer::{Agreement, MemberObserver};
use super::ports;
use crate::cluster::connection::Connection;
use crate::cluster::interface::STOP_TIMEOUT;
use crate::cluster::machine::name;
use crate::cluster::{Cluster, Host, Machine};
use crate::env::rng::Draws;
use crate::observe::names::Names;
use crate::observe::run_log::RunLog;

/// The cluster token of every run.
const TOKEN: &str = "parity";
/// A member counts as caught up if it has applied everything that was committed this long ago.
const CATCH_UP: Duration = Duration::from_secs(1);
/// Extra time that the checkers allow for delays on a busy host.
const LATENESS_NANOS: u64 = 5 * NANOS_PER_SECOND;

/// The external resources that a cluster of processes needs.
#[derive(Clone, Debug)]
pub struct ProcessEnv {
    /// The path of the server binary.
    pub server: PathBuf,
}

/// The directory, ports and process of one member.
pub struct ProcessHost {
    client: u16,
    peer: u16,
    /// A spare port, for a member that advertises a second peer URL.
    spare: u16,
    directory: PathBuf,
    incarnation: Mutex<Option<Incarnation>>,
    /// The previous process, which may not have exited yet.
    before: Mutex<Option<Arc<Process>>>,
}

/// One process incarnation.
#[derive(Clone)]
struct Incarnation {
    /// `None` until the previous process has exited.
    process: Arc<Mutex<Option<Arc<Process>>>>,
    /// Whether the process has exited or was killed.
    over: Arc<std::sync::atomic::AtomicBool>,
}

impl Incarnation {
    fn process(&self) -> Option<Arc<Process>> {
        self.process.lock().expect("one thread").clone()
    }

    fn is_over(&self) -> bool {
        self.over.load(std::sync::atomic::Ordering::Relaxed)
    }
}

/// A cluster of local processes.
pub struct ProcessCluster {
    machines: Vec<Machine<ProcessHost>>,
    names: Names,
    run_log: RunLog,
    settings: Settings,
    env: ProcessEnv,
    agreement: Arc<Agreement>,
    directory: TempDir,
}

fn url(port: u16) -> String {
    format!("http://127.0.0.1:{port}")
}

impl Cluster for ProcessCluster {
    const IS_REAL: bool = true;
    type Env = ProcessEnv;
    type Host = ProcessHost;

    fn new(settings: &Settings, joiners: u64, run_log: &RunLog, _: &Draws, env: &ProcessEnv) -> Self {
        let directory = TempDir::with_prefix("evenkeel-parity-").expect("a temporary directory can be made");
        let names = Names::default();
        let agreement = Arc::<Agreement>::default();
        let machine = |number: u64| {
            let observer = MemberObserver::new(number, run_log.clone(), names.clone(), Arc::clone(&agreement));
            let host = ProcessHost {
                client: ports::free(),
                peer: ports::free(),
                spare: ports::free(),
                directory: directory.path().join(name(number)),
                incarnation: Mutex::default(),
                before: Mutex::default(),
            };
            Machine::new(number, settings, observer, host)
        };
        let machines: Vec<_> = (1..=settings.nodes + joiners).map(machine).collect();
        for machine in machines.iter().take(settings.nodes as usize) {
            names.learn(machine.number, member_id(&[url(machine.peer)], TOKEN));
            names.joined(machine.number);
        }
        let (run_log, settings, env) = (run_log.clone(), settings.clone(), env.clone());
        ProcessCluster { machines, names, run_log, settings, env, agreement, directory }
    }

    /// Allows for black-box observation on a host that may be busy.
    fn checker_config(config: OracleConfig) -> OracleConfig {
        OracleConfig {
            black_box_only: true,
            fast_ppm: 0,
            slow_ppm: 0,
            lease_slack_nanos: config.lease_slack_nanos + LATENESS_NANOS,
            watch_delivery_nanos: config.watch_delivery_nanos + LATENESS_NANOS,
            ..config
        }
    }

    fn machines(&self) -> &[Machine<ProcessHost>] {
        &self.machines
    }

    fn names(&self) -> &Names {
        &self.names
    }

    fn peer_url(&self, number: u64) -> String {
        url(self.machine(number).peer)
    }

    fn spare_peer_url(&self, number: u64) -> String {
        url(self.machine(number).spare)
    }

    fn client_url(&self, number: u64) -> String {
        url(self.machine(number).client)
    }

    fn client_options(&self, _: Option<&str>) -> ConnectOptions {
        ConnectOptions::new()
    }

    fn spawn<F>(&self, task: F) -> JoinHandle<F::Output>
    where
        F: Future<Output: Send + 'static> + Send + 'static,
    {
        tokio::spawn(task)
    }

    /// The new process starts as soon as the previous one has exited.
    fn start(&self, number: u64) {
        let machine = self.machine(number);
        assert!(!machine.is_up(), "n{number} is already running");
        let incarnation = Incarnation { process: Arc::default(), over: Arc::default() };
        *machine.incarnation.lock().expect("one thread") = Some(incarnation.clone());
        let before = machine.before.lock().expect("one thread").take();
        let (server, arguments) = (self.env.server.clone(), self.arguments(number));
        // An older release ignores an unknown variable, but rejects an unknown flag.
        let is_direct_only = !self.settings.has_indirect_paths(number);
        let variables = Vec::from_iter(is_direct_only.then_some(("ETCD_PEER_INDIRECT_PATHS", "false")));
        let log = self.directory.path().join(format!("{}.log", name(number)));
        let (observer, run_log, port) = (Arc::clone(&machine.observer), self.run_log.clone(), machine.client);
        let connection =
            Connection::pinned(&self.client_url(number), |name| self.client_options(name), self.run_log.time().clone());
        tokio::spawn(async move {
            if let Some(before) = before {
                let _ = before.ended().wait_for(Option::is_some).await;
            }
            let process = match Process::start(&server, &arguments, &variables, &log) {
                Ok(process) => Arc::new(process),
                Err(error) => return observer.refused(&format!("cannot start {}: {error}", server.display())),
            };
            *incarnation.process.lock().expect("one thread") = Some(Arc::clone(&process));
            observer.started();
            run_log.happened("boot", Some(number));
            run_log.observe(Observation::Booted { member: MemberId(number), found: Booted::default() });
            let (alive, over) = (Arc::clone(&process), Arc::clone(&incarnation.over));
            let is_running = move || alive.end().is_none() && !over.load(std::sync::atomic::Ordering::Relaxed);
            tokio::spawn(Arc::clone(&observer).watch(connection, port, is_running));
            let mut ended = process.ended();
            let Ok(end) = ended.wait_for(Option::is_some).await.map(|end| end.clone()) else { return };
            incarnation.over.store(true, std::sync::atomic::Ordering::Relaxed);
            if let Some(end) = end.filter(|_| !process.is_signalled()) {
                if end.panicked {
                    run_log.happened("panic", Some(number));
                }
                match end.succeeded {
                    true => observer.exited(0),
                    false => observer.refused(&format!("{}: {}", end.how, end.last)),
                }
            }
        });
    }

    async fn stop(&self, number: u64) {
        let incarnation = self.machine(number).incarnation.lock().expect("one thread").clone();
        let Some(process) = incarnation.and_then(|incarnation| incarnation.process()) else { return };
        self.machine(number).observer.stopping();
        // A leader transfers its leadership and exits before the next poll, so record the step-down here.
        if self.leader() == Some(number) {
            self.run_log.happened("step_down", Some(number));
        }
        process.signal(Signal::TERM);
        let mut ended = process.ended();
        let _ = tokio::time::timeout(STOP_TIMEOUT, ended.wait_for(Option::is_some)).await;
        self.kill(number, Crash::Kill);
    }

    fn kill(&self, number: u64, _: Crash) {
        let machine = self.machine(number);
        let Some(incarnation) = machine.incarnation.lock().expect("one thread").take() else { return };
        // Ignore status responses still in flight. They would record a dead leader as elected again.
        incarnation.over.store(true, std::sync::atomic::Ordering::Relaxed);
        if let Some(process) = incarnation.process() {
            process.signal(Signal::KILL);
            *machine.before.lock().expect("one thread") = Some(process);
        }
        machine.observer.stopped();
        self.run_log.happened("fault.kill", Some(number));
    }

    fn pause(&self, number: u64) {
        self.machine(number).signal(Signal::STOP);
    }

    fn resume(&self, number: u64) {
        self.machine(number).signal(Signal::CONT);
    }

    fn wipe(&self, number: u64) {
        // Rename the directory instead of deleting it, because the old process may still be writing to it.
        let aside = self.directory.path().join(format!("{}.lost", name(number)));
        let _ = std::fs::remove_dir_all(&aside);
        let _ = std::fs::rename(&self.machine(number).directory, aside);
    }

    /// The members must serve clients and have applied everything that was committed `CATCH_UP` ago. A stricter test is
    /// not possible, because members are polled at different times and the load may continue. The observer separately
    /// checks that equal revisions have equal hashes.
    fn converged(&self) -> bool {
        let goal = self.agreement.committed(self.run_log.now().saturating_sub(CATCH_UP));
        let mut terms = self.members().map(|machine| machine.observer.standing().term);
        let first = terms.next();
        terms.all(|term| Some(term) == first)
            && self
                .members()
                .all(|machine| machine.is_up() && machine.observer.with(|seen| seen.ready && goal <= seen.applied))
    }

    fn broken(&self) -> Option<(&'static str, String)> {
        self.agreement.broken()
    }

    async fn end(&self) {
        for machine in &self.machines {
            let incarnation = machine.incarnation.lock().expect("one thread").take();
            let before = machine.before.lock().expect("one thread").take();
            for process in incarnation.and_then(|incarnation| incarnation.process()).into_iter().chain(before) {
                process.signal(Signal::KILL);
                let _ = process.ended().wait_for(Option::is_some).await;
            }
        }
    }
}

impl ProcessCluster {
    fn arguments(&self, number: u64) -> Vec<String> {
        let (machine, settings) = (self.machine(number), &self.settings);
        let options = machine.start_options().clone();
        let tick = settings.tick.to_std();
        let (client, peer) = (url(machine.client), url(machine.peer));
        let members = options.members.iter().map(|n| format!("{}={}", name(*n), self.peer_url(*n)));
        let flags = [
            ("name", name(number)),
            ("data-dir", machine.directory.display().to_string()),
            ("listen-client-urls", client.clone()),
            ("advertise-client-urls", client),
            ("listen-peer-urls", peer.clone()),
            ("initial-advertise-peer-urls", peer),
            ("initial-cluster", members.collect::<Vec<_>>().join(",")),
            ("initial-cluster-state", if options.joins { "existing" } else { "new" }.to_owned()),
            ("initial-cluster-token", TOKEN.to_owned()),
            ("heartbeat-interval", (tick * settings.heartbeat_ticks as u32).as_millis().to_string()),
            ("election-timeout", (tick * settings.election_ticks as u32).as_millis().to_string()),
            ("pre-vote", settings.pre_vote.to_string()),
            ("initial-election-tick-advance", settings.tick_advance.to_string()),
            ("snapshot-count", settings.snapshot_count.min(settings.checkpoint_every).to_string()),
            ("snapshot-catchup-entries", settings.snapshot_catchup.to_string()),
            ("snapshot-transfer-rate", settings.snapshot_rate.0.to_string()),
            ("quota-backend-bytes", if settings.quota.0 == 0 { "-1".to_owned() } else { settings.quota.0.to_string() }),
            ("watch-progress-notify-interval", format!("{}ms", settings.watch_progress.to_std().as_millis())),
            ("release-level", options.release.minor().to_owned()),
            ("replace", options.replaces.to_string()),
        ];
        flags.into_iter().map(|(flag, value)| format!("--{flag}={value}")).collect()
    }
}

impl Drop for ProcessCluster {
    fn drop(&mut self) {
        self.machines.iter().for_each(|machine| machine.signal(Signal::KILL));
    }
}

impl Host for ProcessHost {
    type Observer = MemberObserver;

    fn is_up(&self) -> bool {
        self.incarnation.lock().expect("one thread").as_ref().is_some_and(|incarnation| !incarnation.is_over())
    }

    fn is_meant_to_run(&self) -> bool {
        self.incarnation.lock().expect("one thread").is_some()
    }

    fn has_data(&self) -> bool {
        self.directory.join("member/wal").exists()
    }

    fn disk_bytes(&self) -> u64 {
        fn of(directory: &std::path::Path) -> u64 {
            let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
            let size = |entry: std::fs::DirEntry| match entry.metadata() {
                Ok(data) if data.is_dir() => of(&entry.path()),
                Ok(data) => data.len(),
                Err(_) => 0,
            };
            entries.map(size).sum()
        }
        of(&self.directory)
    }
}

impl ProcessHost {
    fn signal(&self, signal: Signal) {
        let incarnation = self.incarnation.lock().expect("one thread").clone();
        if let Some(process) = incarnation.and_then(|incarnation| incarnation.process()) {
            process.signal(signal);
        }
    }
}
