//! Starts, kills, pauses and restarts members that run as local processes.
//!
//! A machine is a directory, some ports and a command line. The URLs that a member advertises are those of its proxies.

#![allow(clippy::disallowed_methods, reason = "real files")]

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use evenkeel_check::observation::{Booted, Observation};
use evenkeel_check::suite::Config as OracleConfig;
use evenkeel_check::{MemberId, NANOS_PER_SECOND};
use evenkeel_client::{ConnectOptions, Duplex};
use evenkeel_disk_model::Crash;
use evenkeel_raft::NodeId;
use evenkeel_scenario::cluster::Cluster as Settings;
use evenkeel_types::ids::member_id;
use evenkeel_types::release::Release;
use futures_util::future::BoxFuture;
use rustix::process::Signal;
use tempfile::TempDir;
use tokio::net::TcpStream;
use tokio::task::JoinHandle;

use super::child::{self, Process};
use super::observer::{Agreement, MemberObserver};
use super::ports;
use super::proxy::{self, Proxies};
use super::store::Store;
use super::tls::Certificates;
use crate::cluster::connection::Connection;
use crate::cluster::interface::STOP_TIMEOUT;
use crate::cluster::machine::name;
use crate::cluster::{Cluster, Host, Machine};
use crate::env::rng::Draws;
use crate::observe::names::Names;
use crate::observe::run_log::RunLog;

/// How long the restore of one member may take.
const RESTORE_TIMEOUT: Duration = Duration::from_secs(60);
/// The cluster token, until a restore.
const TOKEN: &str = "parity";
/// A member counts as caught up if it has applied everything that was committed this long ago.
const CATCH_UP: Duration = Duration::from_secs(1);
/// How long a proxy may take to listen once its member does.
const LISTEN_TIMEOUT: Duration = Duration::from_secs(5);
/// Extra time that the checkers allow for delays on a busy host.
const LATENESS_NANOS: u64 = 5 * NANOS_PER_SECOND;

/// The external resources that a cluster of processes needs.
#[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
pub struct ProcessEnv {
    /// The server.
    pub store: Store,
    /// The binary of an older build of the server. A `roll` step changes members between the two.
    pub old: Option<PathBuf>,
    /// Whether the members start with the old binary.
    pub starts_old: bool,
    /// The directory for all files of the run. By default, it is a temporary one.
    pub directory: Option<PathBuf>,
    /// Whether a program under test uses the advertised client URLs, instead of the scenario's clients.
    pub has_program: bool,
    /// Whether that program must connect with TLS.
    pub has_tls: bool,
    /// The number of machines for new members, in addition to those that the scenario's steps need.
    pub spare_machines: u64,
}

impl ProcessEnv {
    /// Returns the resources for a scenario's own clients on this store.
    pub fn of(store: Store) -> ProcessEnv {
        let (old, starts_old, directory, has_program, has_tls, spare_machines) = Default::default();
        ProcessEnv { store, old, starts_old, directory, has_program, has_tls, spare_machines }
    }
}

/// The ports of one machine.
pub(super) struct Ports {
    /// The member listens on these three. The last one requires a client certificate.
    pub client: u16,
    pub peer: u16,
    admin: u16,
    /// The proxies in front of the first two.
    client_proxy: u16,
    peer_proxy: u16,
    /// The port in front of `client_proxy` on which a program's connections are tapped.
    tap: u16,
    /// The port of a second peer URL, on which nothing listens.
    spare: u16,
}

/// The directory, ports and process of one member.
pub struct ProcessHost {
    pub(super) ports: Ports,
    pub(super) directory: PathBuf,
    /// Whether its next process runs the old binary.
    is_old: AtomicBool,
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
    over: Arc<AtomicBool>,
}

impl Incarnation {
    fn process(&self) -> Option<Arc<Process>> {
        self.process.lock().expect("one thread").clone()
    }

    fn is_over(&self) -> bool {
        self.over.load(Ordering::Relaxed)
    }
}

/// A cluster of local processes.
pub struct ProcessCluster {
    machines: Vec<Machine<ProcessHost>>,
    names: Names,
    run_log: RunLog,
    /// The proxies between the machines, and between them and the clients.
    pub net: Proxies,
    pub(super) settings: Settings,
    pub(crate) env: ProcessEnv,
    agreement: Arc<Agreement>,
    /// Present if the run has a program.
    certificates: Option<Certificates>,
    directory: PathBuf,
    restores: AtomicU64,
    /// Keeps the members from starting.
    is_restoring: AtomicBool,
    _temporary: Option<TempDir>,
}

pub(super) fn url(port: u16) -> String {
    format!("http://127.0.0.1:{port}")
}

impl Cluster for ProcessCluster {
    const IS_REAL: bool = true;
    type Env = ProcessEnv;
    type Host = ProcessHost;

    fn new(settings: &Settings, joiners: u64, run_log: &RunLog, draws: &Draws, env: &ProcessEnv) -> Self {
        let temporary = || TempDir::with_prefix("evenkeel-parity-").expect("a temporary directory can be made");
        let _temporary = env.directory.is_none().then(temporary);
        let directory =
            env.directory.as_deref().or(_temporary.as_ref().map(TempDir::path)).expect("one exists").to_owned();
        let certificates =
            env.has_program.then(|| Certificates::generate(&directory).expect("certificates can be written"));
        let count = settings.nodes + joiners + env.spare_machines;
        let net = Proxies::new(count, run_log, draws);
        let names = Names::default();
        let agreement = Arc::<Agreement>::default();
        let machine = |number: u64| {
            let observer =
                MemberObserver::new(number, run_log.clone(), names.clone(), Arc::clone(&agreement), &env.store);
            let [client, peer, admin, client_proxy, peer_proxy, tap, spare] = std::array::from_fn(|_| ports::free());
            net.forward(number, client_proxy, client, false);
            net.forward(number, peer_proxy, peer, true);
            let host = ProcessHost {
                ports: Ports { client, peer, admin, client_proxy, peer_proxy, tap, spare },
                directory: directory.join(name(number)),
                is_old: env.starts_old.into(),
                incarnation: Mutex::default(),
                before: Mutex::default(),
            };
            Machine::new(number, settings, observer, host)
        };
        let machines: Vec<_> = (1..=count).map(machine).collect();
        for machine in machines.iter().take(settings.nodes as usize) {
            names.learn(machine.number, member_id(&[url(machine.ports.peer_proxy)], TOKEN, None));
            names.joined(machine.number);
        }
        let run_log = run_log.clone();
        let settings = settings.clone();
        let env = env.clone();
        let (restores, is_restoring) = Default::default();
        ProcessCluster {
            restores,
            is_restoring,
            machines,
            names,
            run_log,
            net,
            settings,
            env,
            agreement,
            certificates,
            directory,
            _temporary,
        }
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
        url(self.machine(number).ports.peer_proxy)
    }

    fn spare_peer_url(&self, number: u64) -> String {
        url(self.machine(number).ports.spare)
    }

    /// While a program runs, the test's own connections bypass the faults between members and clients.
    fn client_url(&self, number: u64) -> String {
        if self.env.has_program { self.direct_url(number) } else { self.advertised_url(number) }
    }

    fn client_options(&self, _: Option<&str>) -> ConnectOptions {
        self.admin_tls().into_iter().fold(ConnectOptions::new(), |options, tls| options.with_tls(tls.root.clone()))
    }

    fn spawn<F>(&self, task: F) -> JoinHandle<F::Output>
    where
        F: Future<Output: Send + 'static> + Send + 'static,
    {
        tokio::spawn(task)
    }

    /// The new process starts as soon as the previous one has exited.
    fn start(&self, number: u64) {
        if self.is_restoring.load(Ordering::Relaxed) {
            return;
        }
        let machine = self.machine(number);
        assert!(!machine.is_up(), "n{number} is already running");
        let incarnation = Incarnation { process: Arc::default(), over: Arc::default() };
        *machine.incarnation.lock().expect("one thread") = Some(incarnation.clone());
        let before = machine.before.lock().expect("one thread").clone();
        let command = self.command(number);
        let log = self.directory.join(format!("{}.log", name(number)));
        let observer = Arc::clone(&machine.observer);
        let run_log = self.run_log.clone();
        let port = machine.ports.client;
        let connection =
            Connection::pinned(&self.direct_url(number), |name| self.client_options(name), self.run_log.time().clone());
        let member = self.net.member(number).clone();
        let server = command.get_program().to_owned();
        let binary = if machine.runs_old_binary() { "the old binary" } else { &self.env.store.name };
        self.run_log.aside("starting", || serde_json::json!({"node": number, "release": binary}));
        let has_program = self.env.has_program;
        tokio::spawn(async move {
            if let Some(before) = before {
                let _ = before.ended().wait_for(Option::is_some).await;
            }
            // The member may have been killed again meanwhile.
            if incarnation.is_over() {
                return;
            }
            let process = match Process::spawn(command, &log) {
                Ok(process) => Arc::new(process),
                Err(error) => return observer.refused(&format!("cannot start {}: {error}", server.display())),
            };
            *incarnation.process.lock().expect("one thread") = Some(Arc::clone(&process));
            member.send_replace(Some(process.id()));
            observer.started();
            run_log.aside("booted", || serde_json::json!({"node": number}));
            run_log.happened("boot", Some(number));
            run_log.observe(Observation::Booted { member: MemberId(number), found: Booted::default() });
            let alive = Arc::clone(&process);
            let over = Arc::clone(&incarnation.over);
            let is_running = move || alive.end().is_none() && !over.load(Ordering::Relaxed);
            tokio::spawn(Arc::clone(&observer).watch(connection, port, has_program, is_running));
            let mut ended = process.ended();
            let Ok(end) = ended.wait_for(Option::is_some).await.map(|end| end.clone()) else { return };
            incarnation.over.store(true, Ordering::Relaxed);
            member.send_if_modified(|id| id.take_if(|id| *id == process.id()).is_some());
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
        incarnation.over.store(true, Ordering::Relaxed);
        if let Some(process) = incarnation.process() {
            process.signal(Signal::KILL);
            *machine.before.lock().expect("one thread") = Some(process);
        }
        self.net.member(number).send_replace(None);
        machine.observer.stopped();
        self.run_log.happened("fault.kill", Some(number));
    }

    fn pause(&self, number: u64) {
        self.run_log.aside("paused", || serde_json::json!({"node": number}));
        self.machine(number).signal(Signal::STOP);
    }

    fn resume(&self, number: u64) {
        self.run_log.aside("resumed", || serde_json::json!({"node": number}));
        self.machine(number).signal(Signal::CONT);
    }

    /// The old binary runs the older release of a rolling upgrade or downgrade. If both releases are equal, the roll
    /// goes from the old binary to the new one.
    fn set_release(&self, number: u64, release: Release) {
        let machine = self.machine(number);
        machine.start_options().release = release;
        let is_old = machine.rolling().is_some_and(|(from, to)| release < from.max(to));
        machine.is_old.store(is_old && self.env.old.is_some(), Ordering::Relaxed);
    }

    fn wipe(&self, number: u64) {
        // Rename the directory instead of deleting it, because the old process may still be writing to it.
        let aside = self.directory.join(format!("{}.lost", name(number)));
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
    /// Kills all members, and restores a snapshot file on the initial machines as a new cluster, which is not started.
    pub async fn restore(&self, file: &[u8], bump: u64) -> Result<(), String> {
        self.is_restoring.store(true, Ordering::Relaxed);
        self.machines.iter().for_each(|machine| self.kill(machine.number, Crash::Kill));
        self.end().await;
        self.restores.fetch_add(1, Ordering::Relaxed);
        let path = self.directory.join("snapshot.db");
        let numbers = 1..=self.settings.nodes;
        std::fs::write(&path, file).map_err(|error| format!("cannot write {}: {error}", path.display()))?;
        for number in numbers.clone() {
            self.wipe(number);
            self.machine(number).found_with(numbers.clone().collect());
            self.machine(number).observer.change(|seen| seen.standing = Default::default());
            let command = self.restore_command(number, &path, bump).ok_or("the restore command is gone")?;
            let outcome = child::run(command, &self.directory.join("restore-command.log"), RESTORE_TIMEOUT).await;
            outcome.map_err(|why| format!("the restore command {why}"))?;
        }
        self.agreement.start_over();
        self.names.start_over(numbers.map(|it| member_id(&[self.peer_url(it)], &self.token(), None)).collect(), None);
        self.is_restoring.store(false, Ordering::Relaxed);
        Ok(())
    }

    pub(super) fn token(&self) -> String {
        match self.restores.load(Ordering::Relaxed) {
            0 => TOKEN.to_owned(),
            restores => format!("{TOKEN}-{restores}"),
        }
    }

    /// Returns the URL on which the member itself serves clients without TLS.
    pub fn plain_url(&self, number: u64) -> String {
        url(self.machine(number).ports.client)
    }

    /// Returns the store and the options of the run.
    pub fn env(&self) -> &ProcessEnv {
        &self.env
    }

    /// Returns the directory for all files of the run.
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// Returns the path of the socket on which a run with a program takes steps.
    pub fn control_socket(&self) -> PathBuf {
        self.directory.join("control")
    }

    /// Returns the machine's ID in the network.
    pub fn station(&self, number: u64) -> NodeId {
        NodeId(number)
    }

    /// Returns the certificates, if the test itself connects with TLS.
    pub(super) fn admin_tls(&self) -> Option<&Certificates> {
        self.certificates.as_ref().filter(|_| !self.env.store.tls_arguments.is_empty())
    }

    /// Returns the certificates, if the program must connect with TLS.
    pub fn client_tls(&self) -> Option<&Certificates> {
        self.certificates.as_ref().filter(|_| self.env.has_tls)
    }

    /// Returns a URL on which the member itself listens.
    pub(super) fn direct_url(&self, number: u64) -> String {
        let ports = &self.machine(number).ports;
        self.admin_tls().map_or_else(|| url(ports.client), |_| format!("https://127.0.0.1:{}", ports.admin))
    }

    /// Returns the client URL that the member advertises.
    pub fn advertised_url(&self, number: u64) -> String {
        let ports = &self.machine(number).ports;
        match self.client_tls() {
            Some(_) => format!("https://127.0.0.1:{}", ports.tap),
            None => url(if self.env.has_program { ports.tap } else { ports.client_proxy }),
        }
    }

    /// Passes the connections to a member's advertised client URL to `accept`. If the member is running, this returns
    /// once the port is open.
    pub async fn accept_programs(
        &self,
        number: u64,
        accept: impl Fn(TcpStream) + Send + Sync + 'static,
    ) -> Result<(), String> {
        let (Ports { tap, client_proxy, .. }, member) = (&self.machine(number).ports, self.net.member(number));
        let (opened, mut is_open) = tokio::sync::watch::channel(false);
        tokio::spawn(proxy::listen(member.subscribe(), *tap, *client_proxy, move || _ = opened.send(true), accept));
        if !self.machine(number).is_up() {
            return Ok(());
        }
        let opening = tokio::time::timeout(LISTEN_TIMEOUT, is_open.changed()).await;
        opening.map(drop).map_err(|_| format!("cannot listen on the port {tap}"))
    }

    /// Opens a connection to a member's client port, through its proxy.
    pub fn dial(&self, number: u64) -> BoxFuture<'static, std::io::Result<Box<dyn Duplex>>> {
        let port = self.machine(number).ports.client_proxy;
        Box::pin(async move { Ok(Box::new(proxy::connect(port).await?) as Box<dyn Duplex>) })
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
        let member = self.directory.join("member");
        // A store without etcd's layout counts as having data once its directory exists.
        member.join("wal").exists() || self.directory.exists() && !member.exists()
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
    pub(super) fn runs_old_binary(&self) -> bool {
        self.is_old.load(Ordering::Relaxed)
    }

    fn signal(&self, signal: Signal) {
        let incarnation = self.incarnation.lock().expect("one thread").clone();
        if let Some(process) = incarnation.and_then(|incarnation| incarnation.process()) {
            process.signal(signal);
        }
    }
}
