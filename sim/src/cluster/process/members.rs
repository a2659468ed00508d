//! Starts, kills, pauses and restarts members that run as local processes.
//!
//! As in the simulation, every member that the run will ever have gets a machine in advance. Here a machine is a
//! directory, three ports and a list of arguments.

#![allow(clippy::disallowed_methods, reason = "real files")]

use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use evenkeel::boot::member_id;
use evenkeel::release::Release;
use evenkeel_check::observation::{Booted, Observation};
use evenkeel_check::suite::Config as OracleConfig;
use evenkeel_check::{MemberId, NANOS_PER_SECOND};
use evenkeel_client::ConnectOptions;
use evenkeel_disk_model::Crash;
use evenkeel_raft::ready::Role;
use evenkeel_scenario::cluster::Cluster as Settings;
use rustix::process::Signal;
use tempfile::TempDir;
use tokio::task::JoinHandle;

use super::child::Process;
use super::observer::{Agreement, MemberObserver};
use super::ports;
use crate::cluster::connection::Connection;
use crate::env::rng::Draws;
use crate::observe::names::{Names, release};
use crate::observe::run_log::RunLog;

/// The cluster token of every run.
const TOKEN: &str = "parity";
/// A member is killed if its graceful shutdown takes longer than this.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// A member counts as caught up if it has applied everything that was committed this long ago.
const CATCH_UP: Duration = Duration::from_secs(1);
/// Extra time that the checkers allow for delays on a busy host.
const LATENESS_NANOS: u64 = 5 * NANOS_PER_SECOND;

/// The external resources that a cluster needs.
#[derive(Clone, Debug)]
pub struct ClusterEnv {
    /// The path of the server binary.
    pub server: PathBuf,
}

/// The directory, ports and process of one member.
pub struct Machine {
    /// The machine's number, which is 1 for n1.
    pub number: u64,
    /// The observer of its member.
    pub look: Arc<MemberObserver>,
    client: u16,
    peer: u16,
    /// A spare port, for a member that advertises a second peer URL.
    spare: u16,
    directory: PathBuf,
    told: Mutex<ProcessSettings>,
    /// The old and the new release of the rolling upgrade or downgrade in progress.
    roll: Mutex<Option<(Release, Release)>>,
    life: Mutex<Option<Incarnation>>,
    /// The previous process, which may not have exited yet.
    before: Mutex<Option<Arc<Process>>>,
}

/// The settings of a machine's next process that can change during a run.
#[derive(Clone)]
struct ProcessSettings {
    release: Release,
    members: Vec<u64>,
    joins: bool,
    replaces: bool,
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

/// All members.
pub struct Cluster {
    /// All machines, starting with n1.
    pub machines: Vec<Machine>,
    /// The member IDs and the current membership.
    pub names: Names,
    run_log: RunLog,
    settings: Settings,
    ground: ClusterEnv,
    agreement: Arc<Agreement>,
    directory: TempDir,
}

fn url(port: u16) -> String {
    format!("http://127.0.0.1:{port}")
}

/// The name of a member.
pub fn name(number: u64) -> String {
    format!("n{number}")
}

/// Whether members can be observed only through their client API.
pub const FROM_OUTSIDE: bool = true;

/// Adapts the checkers' configuration to black-box observation on a host that may be busy.
pub fn oracles(config: OracleConfig) -> OracleConfig {
    OracleConfig {
        black_box_only: true,
        fast_ppm: 0,
        slow_ppm: 0,
        lease_slack_nanos: config.lease_slack_nanos + LATENESS_NANOS,
        watch_delivery_nanos: config.watch_delivery_nanos + LATENESS_NANOS,
        ..config
    }
}

impl Cluster {
    /// Creates a machine for each initial member and for each of the `joiners`. No process is started yet.
    pub fn new(settings: &Settings, joiners: u64, run_log: &RunLog, _: &Draws, ground: &ClusterEnv) -> Cluster {
        let directory = TempDir::with_prefix("evenkeel-parity-").expect("a temporary directory can be made");
        let names = Names::default();
        let agreement = Arc::<Agreement>::default();
        let machine = |number: u64| Machine {
            number,
            look: MemberObserver::new(number, run_log.clone(), names.clone(), Arc::clone(&agreement)),
            client: ports::free(),
            peer: ports::free(),
            spare: ports::free(),
            directory: directory.path().join(name(number)),
            told: Mutex::new(ProcessSettings {
                release: release(settings.release),
                members: (1..=settings.nodes).collect(),
                joins: false,
                replaces: false,
            }),
            roll: Mutex::default(),
            life: Mutex::default(),
            before: Mutex::default(),
        };
        let machines: Vec<Machine> = (1..=settings.nodes + joiners).map(machine).collect();
        for machine in machines.iter().take(settings.nodes as usize) {
            names.learn(machine.number, member_id(&[url(machine.peer)], TOKEN));
            names.joined(machine.number);
        }
        let (run_log, settings, ground) = (run_log.clone(), settings.clone(), ground.clone());
        Cluster { machines, names, run_log, settings, ground, agreement, directory }
    }

    /// Spawns a client task.
    pub fn spawn<F>(&self, task: F) -> JoinHandle<F::Output>
    where
        F: Future<Output: Send + 'static> + Send + 'static,
    {
        tokio::spawn(task)
    }

    /// Returns the checker's name and a message if the members have contradicted each other.
    pub fn broken(&self) -> Option<(&'static str, String)> {
        self.agreement.broken()
    }

    /// Sends a `MemberAdd` request. A rejection is not checked, because the client API does not show whether it is
    /// justified.
    pub async fn watch_add<T>(&self, call: impl Future<Output = Result<T, tonic::Status>>) -> Result<T, tonic::Status> {
        call.await
    }

    /// The machine with this number.
    pub fn machine(&self, number: u64) -> &Machine {
        &self.machines[number as usize - 1]
    }

    /// Returns a member's peer URL.
    pub fn peer_url(&self, number: u64) -> String {
        url(self.machine(number).peer)
    }

    /// Returns a second peer URL of the same machine, on which nothing listens.
    pub fn spare_peer_url(&self, number: u64) -> String {
        url(self.machine(number).spare)
    }

    /// Returns a member's client URL.
    pub fn client_url(&self, number: u64) -> String {
        url(self.machine(number).client)
    }

    /// Returns the connection options for clients, which use real sockets and no certificate.
    pub fn client_options(&self, _: Option<&str>) -> ConnectOptions {
        ConnectOptions::new()
    }

    /// The numbers of all members, in order.
    pub fn numbers(&self) -> impl Iterator<Item = u64> + use<> {
        self.names.present().into_iter()
    }

    /// All members.
    pub fn members(&self) -> impl Iterator<Item = &Machine> {
        self.numbers().map(|number| self.machine(number))
    }

    /// Returns an unused machine for a new member.
    pub fn spare(&self) -> Option<u64> {
        self.machines.iter().map(|machine| machine.number).find(|number| self.names.id(*number) == 0)
    }

    /// Returns the running member that considers itself the leader, or the one with the highest term if several do.
    pub fn leader(&self) -> Option<u64> {
        let leaders = self.members().filter(|m| m.look.standing().role == Role::Leader && m.is_up());
        leaders.max_by_key(|m| m.look.standing().term).map(|m| m.number)
    }

    /// Starts a member as soon as its previous process has exited.
    pub fn start(&self, number: u64) {
        let machine = self.machine(number);
        assert!(!machine.is_up(), "n{number} is already running");
        let life = Incarnation { process: Arc::default(), over: Arc::default() };
        *machine.life.lock().expect("one thread") = Some(life.clone());
        let before = machine.before.lock().expect("one thread").take();
        let (server, arguments) = (self.ground.server.clone(), self.arguments(number));
        let log = self.directory.path().join(format!("{}.log", name(number)));
        let (look, run_log, port) = (Arc::clone(&machine.look), self.run_log.clone(), machine.client);
        let connection =
            Connection::pinned(&self.client_url(number), |name| self.client_options(name), self.run_log.time().clone());
        tokio::spawn(async move {
            if let Some(before) = before {
                let _ = before.ended().wait_for(Option::is_some).await;
            }
            let process = match Process::start(&server, &arguments, &log) {
                Ok(process) => Arc::new(process),
                Err(error) => return look.refused(&format!("cannot start {}: {error}", server.display())),
            };
            *life.process.lock().expect("one thread") = Some(Arc::clone(&process));
            look.started();
            run_log.happened("boot", Some(number));
            run_log.observe(Observation::Booted { member: MemberId(number), found: Booted::default() });
            let (alive, over) = (Arc::clone(&process), Arc::clone(&life.over));
            let lives = move || alive.end().is_none() && !over.load(std::sync::atomic::Ordering::Relaxed);
            tokio::spawn(Arc::clone(&look).watch(connection, port, lives));
            let mut ended = process.ended();
            let Ok(end) = ended.wait_for(Option::is_some).await.map(|end| end.clone()) else { return };
            life.over.store(true, std::sync::atomic::Ordering::Relaxed);
            if let Some(end) = end.filter(|_| !process.is_signalled()) {
                if end.panicked {
                    run_log.happened("panic", Some(number));
                }
                match end.succeeded {
                    true => look.exited(0),
                    false => look.refused(&format!("{}: {}", end.how, end.last)),
                }
            }
        });
    }

    fn arguments(&self, number: u64) -> Vec<String> {
        let (machine, settings) = (self.machine(number), &self.settings);
        let told = machine.told.lock().expect("one thread").clone();
        let tick = settings.tick.to_std();
        let (client, peer) = (url(machine.client), url(machine.peer));
        let members = told.members.iter().map(|n| format!("{}={}", name(*n), self.peer_url(*n)));
        let flags = [
            ("name", name(number)),
            ("data-dir", machine.directory.display().to_string()),
            ("listen-client-urls", client.clone()),
            ("advertise-client-urls", client),
            ("listen-peer-urls", peer.clone()),
            ("initial-advertise-peer-urls", peer),
            ("initial-cluster", members.collect::<Vec<_>>().join(",")),
            ("initial-cluster-state", if told.joins { "existing" } else { "new" }.to_owned()),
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
            ("release-level", told.release.minor().to_owned()),
            ("replace", told.replaces.to_string()),
        ];
        flags.into_iter().map(|(flag, value)| format!("--{flag}={value}")).collect()
    }

    /// Kills a member's process.
    pub fn kill(&self, number: u64, _: Crash) {
        let machine = self.machine(number);
        let Some(life) = machine.life.lock().expect("one thread").take() else { return };
        // Ignore status responses still in flight. They would record a dead leader as elected again.
        life.over.store(true, std::sync::atomic::Ordering::Relaxed);
        if let Some(process) = life.process() {
            process.signal(Signal::KILL);
            *machine.before.lock().expect("one thread") = Some(process);
        }
        machine.look.stopped();
        self.run_log.happened("fault.kill", Some(number));
    }

    /// Shuts a member down gracefully, and waits until it has exited.
    pub async fn stop(&self, number: u64) {
        let life = self.machine(number).life.lock().expect("one thread").clone();
        let Some(process) = life.and_then(|life| life.process()) else { return };
        self.machine(number).look.stopping();
        // A leader transfers its leadership and exits before the next poll, so record the step-down here.
        if self.leader() == Some(number) {
            self.run_log.happened("step_down", Some(number));
        }
        process.signal(Signal::TERM);
        let mut ended = process.ended();
        let _ = tokio::time::timeout(STOP_TIMEOUT, ended.wait_for(Option::is_some)).await;
        self.kill(number, Crash::Kill);
    }

    /// Pauses a member's process.
    pub fn pause(&self, number: u64) {
        self.machine(number).signal(Signal::STOP);
    }

    /// Resumes a paused process.
    pub fn resume(&self, number: u64) {
        self.machine(number).signal(Signal::CONT);
    }

    /// Configures the machine's next process to join the cluster with its current membership.
    pub fn will_join(&self, number: u64) {
        self.will_join_with(number, None);
    }

    fn will_join_with(&self, number: u64, joining: Option<u64>) {
        let mut members = self.names.present();
        members.push(number);
        // Include a member whose `MemberAdd` request may still be in flight, as `etcdctl member list` would.
        members.extend(joining.filter(|joining| self.names.id(*joining) != 0));
        members.sort_unstable();
        members.dedup();
        let mut told = self.machine(number).told.lock().expect("one thread");
        (told.members, told.joins) = (members, true);
    }

    /// Updates the member list of a machine that is configured to join, because the membership may have changed.
    /// `joining` is the machine that is currently being added, if any.
    pub fn rejoin(&self, number: u64, joining: Option<u64>) {
        let joins = self.machine(number).told.lock().expect("one thread").joins;
        if joins {
            self.will_join_with(number, joining);
        }
    }

    /// Empties the machine's data directory, and configures its next process to replace the previous member.
    pub fn will_replace(&self, number: u64) {
        let machine = self.machine(number);
        // Rename the directory instead of deleting it, because the old process may still be writing to it.
        let aside = self.directory.path().join(format!("{}.lost", name(number)));
        let _ = std::fs::remove_dir_all(&aside);
        let _ = std::fs::rename(&machine.directory, aside);
        self.will_join(number);
        machine.told.lock().expect("one thread").replaces = true;
    }

    /// Sets the release of the machine's next process.
    pub fn set_release(&self, number: u64, release: Release) {
        self.machine(number).told.lock().expect("one thread").release = release;
    }

    /// Starts a rolling upgrade or downgrade. Until it ends, the machine may restart with either release.
    pub fn begin_roll(&self, number: u64, to: Release) {
        let machine = self.machine(number);
        *machine.roll.lock().expect("one thread") = Some((machine.release(), to));
    }

    /// Ends the machine's rolling upgrade or downgrade.
    pub fn end_roll(&self, number: u64) {
        *self.machine(number).roll.lock().expect("one thread") = None;
    }

    /// Returns whether all members serve clients in the same term and have applied everything that was committed
    /// `CATCH_UP` ago. A stricter test is not possible, because members are polled at different times and the load may
    /// continue. The observer separately checks that equal revisions have equal hashes.
    pub fn converged(&self) -> bool {
        let goal = self.agreement.committed(self.run_log.now().saturating_sub(CATCH_UP));
        let mut terms = self.members().map(|machine| machine.look.standing().term);
        let first = terms.next();
        terms.all(|term| Some(term) == first)
            && self
                .members()
                .all(|machine| machine.is_up() && machine.look.with(|seen| seen.ready && goal <= seen.applied))
    }
}

impl Cluster {
    /// Kills every process and waits until it is gone.
    pub async fn end(&self) {
        for machine in &self.machines {
            let life = machine.life.lock().expect("one thread").take();
            let before = machine.before.lock().expect("one thread").take();
            for process in life.and_then(|life| life.process()).into_iter().chain(before) {
                process.signal(Signal::KILL);
                let _ = process.ended().wait_for(Option::is_some).await;
            }
        }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.machines.iter().for_each(|machine| machine.signal(Signal::KILL));
    }
}

impl Machine {
    fn signal(&self, signal: Signal) {
        let life = self.life.lock().expect("one thread").clone();
        if let Some(process) = life.and_then(|life| life.process()) {
            process.signal(signal);
        }
    }

    /// The release of its next process.
    pub fn release(&self) -> Release {
        self.told.lock().expect("one thread").release
    }

    /// The total size of the files in its directory.
    pub fn disk_bytes(&self) -> u64 {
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

    /// Whether it has a WAL, which means that its member has bootstrapped or joined the cluster.
    pub fn has_data(&self) -> bool {
        self.directory.join("member/wal").exists()
    }

    /// The number of WAL fsyncs, according to its metrics.
    pub fn syncs(&self) -> u64 {
        self.look.syncs()
    }

    /// The old and the new release of the rolling upgrade or downgrade in progress.
    pub fn rolling(&self) -> Option<(Release, Release)> {
        *self.roll.lock().expect("one thread")
    }

    /// Whether its process is running.
    pub fn is_up(&self) -> bool {
        self.life.lock().expect("one thread").as_ref().is_some_and(|life| !life.is_over())
    }

    /// Whether its process was started and the scenario has not killed or stopped it. The process may have exited on
    /// its own.
    pub fn is_meant_to_run(&self) -> bool {
        self.life.lock().expect("one thread").is_some()
    }
}
