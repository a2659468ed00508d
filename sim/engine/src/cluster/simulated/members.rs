//! Starts, kills, pauses and restarts members that run the server's `serve` with a simulated disk, clock and network.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use evenkeel::cluster::{NOT_A_MEMBER, REMOVED};
use evenkeel::config::Config;
use evenkeel::env::Env;
use evenkeel::error::ServeError;
use evenkeel::integrity::rejoin::ASIDE;
use evenkeel_check::excuses::{Cause, ONGOING};
use evenkeel_check::observation::Observation;
use evenkeel_check::{MemberId, availability, rejections};
use evenkeel_client::{ConnectOptions, Connector, Duplex};
use evenkeel_disk_model::{Crash, Faults, Latencies};
use evenkeel_raft::NodeId;
use evenkeel_raft::quorum::majority;
use evenkeel_scenario::client::GatewayProtocol;
use evenkeel_scenario::cluster::{Build, Cluster as Settings, Transport};
use evenkeel_scenario::{Limits, Nanos, Spread};
use evenkeel_sim_base::record::inspection::Request;
use evenkeel_types::ids::member_id;
use futures_util::future::BoxFuture;
use madsim::runtime::{Handle, NodeHandle};
use serde_json::json;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;

use self::config::{base_config, start_config};
use super::builds::{self, Start};
use super::contacts::Contacts;
use super::observer::MemberObserver;
use super::{gateway, inspection};
use crate::cluster::Location;
use crate::cluster::interface::STOP_TIMEOUT;
use crate::cluster::machine::name;
use crate::cluster::{Cluster, Host, Machine};
use crate::env::clock::SimClock;
use crate::env::disk::SimDisk;
use crate::env::net::{End, Quality, SimNet, Streams};
use crate::env::rng::Draws;
use crate::env::runtime::create_node;
use crate::env::secrets::SimSecrets;
use crate::observe::names::Names;
use crate::observe::run_log::RunLog;
use crate::observe::traffic;

pub mod config;
mod programs;
mod rejoin;
mod restore;

/// The cluster token of every run.
const TOKEN: &str = "simulation";
/// The machine that clients run on.
const CLIENT_MACHINE: u8 = 200;
/// The maximum age of the commit index that `converged` compares the members with.
const CAUGHT_UP_MAX: Duration = Duration::from_secs(1);
/// The time that a machine gets to deliver the last messages of a member that has shut down.
const LAST_PACKETS: Duration = Duration::from_millis(100);

/// A simulated machine.
pub struct SimHost {
    /// Its disk.
    pub disk: SimDisk,
    /// Its clocks.
    pub clock: SimClock,
    /// The baseline drift of its clock, as a fraction. Steps can override it.
    pub drift: f64,
    /// The baseline fraction of writes and syncs that fail. Steps can override it.
    disk_errors: f64,
    node: NodeHandle,
    /// How its member exchanges messages.
    pub transport: Transport,
    /// How long its peer port outlasts a process.
    port_linger: Duration,
    /// Whether its links lose messages even without a fault.
    pub(super) has_lossy_links: bool,
    /// The part of the server's configuration that is the same for every start.
    pub config: Config,
    incarnation: Mutex<Option<Incarnation>>,
    /// The time at which its last pause ended, or `None` while it is paused.
    resumed: Mutex<Option<Duration>>,
    /// Whether a step has changed its clock's rate, which makes the durations that it measures unpredictable.
    pub has_drifted: AtomicBool,
    /// Set if a step has corrupted the data on this disk in order to make the member rejoin.
    rejoin: Arc<Mutex<Option<rejoin::Rejoin>>>,
}

/// One process incarnation.
struct Incarnation {
    stop: Option<oneshot::Sender<()>>,
    ended: watch::Receiver<bool>,
}

/// A cluster of simulated machines.
pub struct SimCluster {
    machines: Vec<Machine<SimHost>>,
    /// The network between the machines.
    pub net: SimNet,
    names: Names,
    /// The machines on which steps start members from backups. The lock allows one such step at a time.
    pub side_machines: tokio::sync::Mutex<Option<Vec<NodeHandle>>>,
    run_log: RunLog,
    draws: Draws,
    clients: NodeHandle,
    /// The processes of the client groups that can be paused, by the index of the group.
    groups: Mutex<BTreeMap<usize, NodeHandle>>,
    initial_members: u64,
    limits: Limits,
    /// Whether the network loses messages even without a fault.
    pub is_lossy: bool,
    /// Set while the members are kept from starting, because their data is being restored.
    is_shut_down: AtomicBool,
    /// Whether the cluster was restored from a backup.
    is_restored: AtomicBool,
    /// The time at which [`Cluster::converged`] last sampled the commit index, and that index.
    caught_up: Mutex<(Duration, u64)>,
    contacts: Contacts,
    /// The message for the first unjustified rejection of a new member.
    wrong_refusal: Mutex<Option<String>>,
    programs: Mutex<programs::Programs>,
}

/// The text before and after the member's number in a peer URL.
pub const PEER_URL: (&str, &str) = ("http://10.0.0.", ":2380");

fn peer_url(number: u64) -> String {
    format!("{}{number}{}", PEER_URL.0, PEER_URL.1)
}

fn client_url(number: u64) -> String {
    format!("{}{number}:2379", PEER_URL.0)
}

fn station(number: u64) -> NodeId {
    NodeId(member_id(&[peer_url(number)], TOKEN, None))
}

fn connector_at(streams: &Streams, Location { machine, site }: &Location, name: Option<&str>) -> Arc<dyn Connector> {
    streams.connector_at(station(*machine), &Vec::from_iter(site.iter().copied().map(station)), name)
}

impl Cluster for SimCluster {
    const IS_REAL: bool = false;
    type Env = ();
    type Host = SimHost;

    fn new(settings: &Settings, joiners: u64, run_log: &RunLog, draws: &Draws, (): &()) -> Self {
        let names = Names::new((1..=settings.nodes).map(|n| station(n).0).collect());
        let latency = settings.net.latency.low.to_std()..settings.net.latency.high.to_std();
        let quality = Quality {
            latency,
            loss: settings.net.loss.0,
            duplicate: settings.net.duplicate.0,
            reorder: settings.net.reorder.0,
            bandwidth: settings.net.bandwidth.map(|bytes| bytes.0),
        };
        let record = run_log.clone();
        let who = names.clone();
        let contacts = Contacts::default();
        let tapped = contacts.clone();
        let net = SimNet::start(
            draws,
            quality.clone(),
            Box::new(move |event| {
                tapped.note(event, || record.now());
                traffic::report(&record, &who, event);
            }),
        );
        let machine = |number| new_machine(number, settings, run_log, draws, &names);
        let machines = (1..=settings.nodes + joiners).map(machine).collect();
        for number in 1..=settings.nodes + joiners {
            net.add(station(number), &name(number));
            net.listens(station(number), &peer_url(number));
            net.streams().limit_bandwidth(station(number), settings.net.client_bandwidth.map(|bytes| bytes.0));
        }
        let numbers = || 1..=settings.nodes + joiners;
        for (from, to) in numbers().flat_map(|from| numbers().map(move |to| (from, to))) {
            if let Some(round_trip) = settings.round_trip(from, to) {
                let latency = round_trip.low.to_std() / 2..round_trip.high.to_std() / 2;
                net.set_quality(station(from), station(to), Quality { latency, ..quality.clone() });
            }
        }
        let clients = create_node("clients", CLIENT_MACHINE);
        let (caught_up, side_machines, wrong_refusal) = Default::default();
        SimCluster {
            machines,
            net,
            names,
            side_machines,
            run_log: run_log.clone(),
            draws: draws.clone(),
            clients,
            groups: Mutex::default(),
            initial_members: settings.nodes,
            limits: settings.limits.clone(),
            is_lossy: 0.0 < settings.net.loss.0,
            is_shut_down: AtomicBool::new(false),
            is_restored: AtomicBool::new(false),
            caught_up,
            contacts,
            wrong_refusal,
            programs: Mutex::default(),
        }
    }

    fn machines(&self) -> &[Machine<SimHost>] {
        &self.machines
    }

    fn names(&self) -> &Names {
        &self.names
    }

    fn peer_url(&self, number: u64) -> String {
        peer_url(number)
    }

    fn spare_peer_url(&self, number: u64) -> String {
        peer_url(number).replace(PEER_URL.1, ":2390")
    }

    fn client_url(&self, number: u64) -> String {
        client_url(number)
    }

    fn client_options(&self, name: Option<&str>) -> ConnectOptions {
        self.base_options().with_connector(self.net.streams().connector(None, name))
    }

    fn client_options_at(&self, location: &Location, name: Option<&str>) -> ConnectOptions {
        self.base_options().with_connector(connector_at(self.net.streams(), location, name))
    }

    fn gateway_options(
        &self,
        protocol: GatewayProtocol,
        location: Option<&Location>,
        name: Option<&str>,
    ) -> ConnectOptions {
        let streams = self.net.streams();
        let network = location.map_or_else(|| streams.connector(None, name), |at| connector_at(streams, at, name));
        let time = self.run_log.time().clone();
        let draws = self.draws.clone();
        self.base_options().with_connector(Arc::new(gateway::Adapter { protocol, network, time, draws }))
    }

    fn spawn<F>(&self, task: F) -> JoinHandle<F::Output>
    where
        F: Future<Output: Send + 'static> + Send + 'static,
    {
        self.clients.spawn(task)
    }

    fn spawn_in<F>(&self, group: usize, task: F) -> JoinHandle<F::Output>
    where
        F: Future<Output: Send + 'static> + Send + 'static,
    {
        let mut groups = self.groups.lock().expect("one thread");
        let new = || Handle::current().create_node().name(format!("clients{group}")).build();
        groups.entry(group).or_insert_with(new).spawn(task)
    }

    fn schedule_inspection(self: &Arc<Self>, request: &Request) {
        inspection::schedule(self, request);
    }

    fn inspect(&self, request: &Request) {
        inspection::read(self, request);
    }

    fn problems(&self, number: u64) -> Option<u64> {
        super::resources::problems(self.machine(number))
    }

    fn checker_config(config: evenkeel_check::Config) -> evenkeel_check::Config {
        // Unlike etcd, a leader confirms its leadership before it responds to `LeaseTimeToLive`.
        evenkeel_check::Config { stale_leader_nanos: 0, ..config }
    }

    fn limits(&self) -> Option<rejections::Limits> {
        let config = &self.machines[0].config;
        let settles = config.election_timeout * availability::ELECTIONS_MAX as u32 + config.limits.healthy_for;
        Some(rejections::Limits {
            quota_bytes: config.quota_backend_bytes,
            leases: config.capacity.leases as u64,
            watchers: config.capacity.watchers as u64,
            watchers_per_stream: config.capacity.watchers_per_stream as u64,
            watch_streams: config.capacity.watch_streams as u64,
            memory_bytes: config.capacity.bytes_in_flight.min(config.capacity.bytes_per_connection) as u64,
            settle_nanos: settles.as_nanos() as u64 + availability::SERVE_GRACE_NANOS,
            is_lossy: self.is_lossy || 0.0 < self.machines[0].disk_errors,
        })
    }

    fn start(&self, number: u64) {
        if self.is_shut_down.load(Ordering::Relaxed) || !self.choose_program(number) {
            return;
        }
        let machine = self.machine(number);
        assert!(!machine.is_up(), "n{number} is already running");
        self.discard_dropped(machine);
        self.replace_if_abandoned(machine);
        let seed = self.draws.draw(self.draws.label(&format!("node/n{number}/seed")));
        // Get a new handle, because tasks spawned on the handle of a killed machine never run.
        let node = Handle::current().get_node(machine.node.id()).expect("the machine exists");
        let clock = Arc::new(machine.clock.clone());
        let uses_connections = machine.transport != Transport::Messages;
        let has_proxy = machine.transport == Transport::Proxied;
        let env = Env {
            disk: machine.disk.mount(),
            network: match uses_connections {
                true => self.net.plug_transport(station(number), &machine.config, clock.clone(), &node, has_proxy),
                false => self.net.plug(station(number)),
            },
            clock,
            seed,
            secrets: Arc::new(SimSecrets(self.draws.clone())),
            observer: machine.observer.clone(),
        };
        if uses_connections {
            self.net.streams().linger(&machine.config.listen_peer_urls[0], machine.port_linger);
        }
        let is_previous = match machine.build() {
            Build::Either => self.draws.chance(self.draws.label(&format!("node/n{number}/build")), 0.5),
            build => build == Build::Previous,
        };
        self.run_log.aside(
            "starting",
            || json!({"node": number, "release": machine.release().minor(), "previous": is_previous}),
        );
        if is_previous {
            self.run_log.happened("previous_build", Some(number));
            self.run_log.lock().oracles.excuse(Cause::OlderBuild, MemberId(number).into(), ONGOING);
        } else {
            self.run_log.end_excuse(Cause::OlderBuild, MemberId(number).into());
        }
        machine.observer.starting();
        let (stop, stop_wanted) = oneshot::channel();
        let (has_ended, ended) = watch::channel(false);
        let config = start_config(machine);
        let observer = machine.observer.clone();
        let joins = machine.start_options().joins;
        let start = Start { config, limits: self.limits.clone(), env, observer: observer.clone() };
        let net = self.net.clone();
        let rejoin = machine.rejoin.clone();
        node.spawn(async move {
            let started = builds::serve(is_previous, start).await;
            let has_failed_to_start = started.is_err();
            match started {
                Ok(server) => {
                    let by_itself = tokio::select! {
                        biased;
                        _ = stop_wanted => {
                            server.stop().await;
                            false
                        }
                        outcome = server.wait() => {
                            match outcome.err().as_deref() {
                                Some(REMOVED) => observer.exited_after_removal(),
                                Some(NOT_A_MEMBER) => observer.exited_as_non_member(net.member(station(number))),
                                _ => {}
                            }
                            true
                        }
                    };
                    // The kernel closes the sockets of a process that exits on its own, too.
                    if by_itself {
                        net.unplug(station(number), End::Refused);
                    }
                }
                Err(ServeError::Refused(reason)) if reason == REMOVED => observer.exited_after_removal(),
                Err(error) => {
                    observer.failed_to_start(&error, joins, is_previous);
                    if let (ServeError::Damaged(_), Some(rejoin)) = (error, &mut *rejoin.lock().expect("one thread")) {
                        *rejoin = rejoin::Rejoin::Abandoned;
                    }
                }
            }
            // The peer port is open from the start of the process.
            if uses_connections && has_failed_to_start {
                net.unplug(station(number), End::Refused);
            }
            let _ = has_ended.send(true);
        });
        *machine.incarnation.lock().expect("one thread") = Some(Incarnation { stop: Some(stop), ended });
    }

    async fn stop(&self, number: u64) {
        let machine = self.machine(number);
        let (stop, mut ended) = {
            let mut incarnation = machine.incarnation.lock().expect("one thread");
            let Some(incarnation) = incarnation.as_mut() else { return };
            (incarnation.stop.take(), incarnation.ended.clone())
        };
        self.run_log.aside("stopping", || json!({"node": number}));
        machine.observer.stopping();
        if let Some(stop) = stop {
            let _ = stop.send(());
        }
        tokio::select! {
            biased;
            _ = ended.wait_for(|ended| *ended) => {}
            () = self.run_log.time().sleep(STOP_TIMEOUT) => {}
        }
        self.run_log.time().sleep(LAST_PACKETS).await;
        self.kill(number, Crash::Kill);
    }

    fn kill(&self, number: u64, crash: Crash) {
        let machine = self.machine(number);
        if machine.incarnation.lock().expect("one thread").take().is_none() {
            return;
        }
        machine.disk.crash(crash);
        let end = if matches!(crash, Crash::PowerLoss(_)) { End::Silent } else { End::Refused };
        self.net.unplug(station(number), end);
        machine.observer.stopped();
        let handle = Handle::current();
        handle.kill(machine.node.id());
        handle.restart(machine.node.id());
        self.crashed(number, crash);
        if matches!(crash, Crash::PowerLoss(_)) {
            self.run_log.lock().oracles.note_power_loss();
            self.run_log.happened("fault.power_loss", Some(number));
        } else {
            self.run_log.happened("fault.kill", Some(number));
        }
    }

    fn pause(&self, number: u64) {
        self.run_log.aside("paused", || json!({"node": number}));
        *self.machine(number).resumed.lock().expect("one thread") = None;
        Handle::current().pause(self.machine(number).node.id());
    }

    fn resume(&self, number: u64) {
        self.run_log.aside("resumed", || json!({"node": number}));
        self.machine(number).resumed.lock().expect("one thread").get_or_insert(self.run_log.now());
        Handle::current().resume(self.machine(number).node.id());
    }

    fn has_side_cluster(&self) -> bool {
        self.side_machines.try_lock().is_err()
    }

    fn sample_disk(&self) {
        self.machines.iter().for_each(|machine| machine.observer.sample_disk());
    }

    fn wipe(&self, number: u64) {
        self.discard_dropped(self.machine(number));
        self.machine(number).observer.forget_restored();
        self.machine(number).erase();
        // A restored member that is still in its first term has neither voted nor acknowledged anything. It may therefore
        // come back under the same ID without its data.
        if self.is_restored.load(Ordering::Relaxed) && self.machine(number).observer.standing().term.0 == 1 {
            self.run_log.observe(Observation::Discarded { member: MemberId(number) });
        }
    }

    fn will_rejoin(&self, number: u64) -> bool {
        self.corrupt_checkpoints(number)
    }

    fn abandon_rejoin(&self, number: u64) -> bool {
        self.abandon_blocked_rejoin(number)
    }

    /// Under load, the members may never have the same commit index and state at any one moment. It is therefore enough
    /// that there is a leader, and that all members are in the same term and have applied everything that was committed
    /// at a recent earlier call.
    fn converged(&self) -> bool {
        let now = self.run_log.now();
        let mut caught_up = self.caught_up.lock().expect("one thread");
        let (asked, mark) = *caught_up;
        let fresh = asked <= now && now <= asked + CAUGHT_UP_MAX;
        let seen: Vec<(u64, u64, u64)> = (self.members())
            .map(|machine| machine.observer.with(|seen| (seen.standing.term.0, seen.committed, seen.applied)))
            .collect();
        let one_term = seen.iter().all(|(term, ..)| *term == seen[0].0);
        let reached = seen.iter().all(|(.., applied)| mark <= *applied);
        if !fresh || reached {
            *caught_up = (now, seen.iter().map(|(_, committed, _)| *committed).max().unwrap_or(0));
        }
        let in_motion = fresh && asked < now && reached && one_term && self.leader().is_some();
        self.members().all(|machine| machine.is_up()) && (in_motion || self.at_rest())
    }

    fn broken(&self) -> Option<(&'static str, String)> {
        if let Some(number) = self.names.unwanted_voter() {
            return Some(("roles", format!("n{number} was added as a learner and votes, but no step promoted it")));
        }
        if let Some(message) = self.wrong_refusal.lock().expect("one thread").clone() {
            return Some(("admission", message));
        }
        let unexplained_failure = |machine: &Machine<SimHost>| {
            machine.observer.with(|seen| seen.unexplained_failure.clone()).map(|why| (machine.number, why))
        };
        let (number, why) = self.machines.iter().find_map(unexplained_failure)?;
        Some(("trust", format!("n{number} {why}")))
    }

    /// Records a violation if the request is rejected with "unhealthy cluster" without a reason.
    async fn watch_add<T>(&self, call: impl Future<Output = Result<T, tonic::Status>>) -> Result<T, tonic::Status> {
        let sent = self.run_log.now();
        let before = self.healthy_leader();
        let outcome = call.await;
        if let Some(leader) = before
            && outcome.as_ref().is_err_and(|status| status.message().contains("unhealthy cluster"))
            && self.run_log.now() < sent + self.machine(leader).config.election_timeout / 4
            && self.healthy_leader() == before
        {
            let message = format!("n{leader} refuses a new member although it is connected to enough voters");
            self.wrong_refusal.lock().expect("one thread").get_or_insert(message);
        }
        outcome
    }
}

impl SimCluster {
    /// A handshake with a machine that then loses power ends only at the connect timeout, which must therefore be shorter than the time
    /// that the checks allow for recovery.
    fn base_options(&self) -> ConnectOptions {
        let recovery = self.machine(1).config.election_timeout * availability::ELECTIONS_MAX as u32;
        ConnectOptions::new().with_connect_timeout((recovery + Duration::from_secs(1)).min(Duration::from_secs(5)))
    }

    /// Returns the leader if, by etcd's rule, it currently has no reason to reject a new member with "unhealthy
    /// cluster".
    fn healthy_leader(&self) -> Option<u64> {
        let leader = self.leader()?;
        let now = self.run_log.now();
        let configuration = self.names.configuration();
        let config = &self.machine(leader).config;
        // The margin covers the drift of clocks, and the tick at which a member notices a connection.
        let steady_since = now.checked_sub(config.limits.healthy_for * 5 / 4 + config.heartbeat_interval * 3)?;
        let heard_since = now.saturating_sub(config.election_timeout / 2);
        let has_run = |number| {
            let machine = self.machine(number);
            let is_steady = machine.resumed.lock().expect("one thread").is_some_and(|until| until <= steady_since);
            is_steady
                && !machine.has_drifted.load(Ordering::Relaxed)
                && machine.is_up()
                && machine.observer.with(|seen| seen.ready && seen.ready_since <= steady_since)
        };
        let own = NodeId(self.names.id(leader));
        let counts = |id: &&NodeId| {
            let is_heard = || self.contacts.is_steady(**id, own, steady_since, heard_since);
            has_run(self.names.number(id.0)) && (**id == own || is_heard())
        };
        let is_quorum = majority(configuration.voters.len() + 1) <= configuration.voters.iter().filter(counts).count();
        (is_quorum && has_run(leader) && !configuration.is_joint() && !self.names.may_change()).then_some(leader)
    }

    /// Opens a connection to a member's client port.
    pub fn dial(&self, number: u64) -> BoxFuture<'static, std::io::Result<Box<dyn Duplex>>> {
        self.net.streams().connector(None, None).connect(&client_url(number))
    }

    /// Ends the processes of all clients, which closes their connections.
    pub fn kill_clients(&self) {
        let groups = self.groups.lock().expect("one thread");
        groups.values().chain([&self.clients]).for_each(|node| Handle::current().kill(node.id()));
    }

    /// Pauses or resumes the process of the client group with this index, or of all groups.
    pub fn pause_clients(&self, group: Option<usize>, is_paused: bool) {
        let groups = self.groups.lock().expect("one thread");
        for (_, node) in groups.iter().filter(|(index, _)| group.is_none_or(|group| group == **index)) {
            if is_paused { Handle::current().pause(node.id()) } else { Handle::current().resume(node.id()) }
        }
    }

    /// Returns the machine's ID in the network. This is the ID that an initial member on it has, and it never changes.
    pub fn station(&self, number: u64) -> NodeId {
        station(number)
    }

    /// Removes the data directory if the previous process asked the operator to do so.
    fn discard_dropped(&self, machine: &Machine<SimHost>) {
        let Some(id) = machine.observer.with(|seen| seen.dropped) else { return };
        machine.observer.change(|seen| seen.dropped = None);
        machine.erase();
        // Until the machine has a newer ID, the checkers still expect the data that it stored under this one.
        if self.names.id(machine.number) != id {
            self.run_log.observe(Observation::Discarded { member: MemberId(machine.number) });
        }
    }

    fn at_rest(&self) -> bool {
        let mut states = self.members().map(|machine| {
            machine.observer.with(|seen| (seen.standing.term, seen.committed, seen.applied, seen.state_hash))
        });
        let first = states.next().expect("a cluster has a member");
        first.1 == first.2 && states.all(|state| state == first)
    }
}

impl Host for SimHost {
    type Observer = MemberObserver;

    fn is_up(&self) -> bool {
        self.incarnation.lock().expect("one thread").as_ref().is_some_and(|incarnation| !*incarnation.ended.borrow())
    }

    fn is_meant_to_run(&self) -> bool {
        self.incarnation.lock().expect("one thread").is_some()
    }

    fn has_data(&self) -> bool {
        let files = self.disk.files();
        let has = |ending: &str| files.iter().any(|(path, _)| path.ends_with(ending));
        match self.rejoins() {
            true => has(ASIDE) && has(".ckpt") && !has("rejoining"),
            false => files.iter().any(|(path, _)| path.starts_with("wal/")),
        }
    }

    fn is_initialized(&self) -> bool {
        self.has_data() && self.disk.files().iter().any(|(path, _)| path.ends_with(".ckpt"))
    }

    fn disk_bytes(&self) -> u64 {
        self.disk.files().iter().filter(|(path, _)| !path.ends_with(ASIDE)).map(|(_, len)| len).sum()
    }
}

impl SimHost {
    /// Returns whether the member's process is paused.
    pub fn is_paused(&self) -> bool {
        self.resumed.lock().expect("one thread").is_none()
    }

    fn erase(&self) {
        self.disk.wipe();
        *self.rejoin.lock().expect("one thread") = None;
    }

    /// Restores the clock's baseline drift, and returns it.
    pub fn reset_drift(&self) -> f64 {
        self.clock.set_drift((self.drift * 1e6) as i32);
        self.drift
    }

    /// Restores the disk's baseline error rate, and ends all other disk faults.
    pub fn reset_disk(&self) {
        let share = self.disk_errors;
        self.disk.set_faults(|faults| *faults = Faults { write_error: share, sync_error: share, ..Faults::default() });
    }
}

fn new_machine(number: u64, settings: &Settings, run_log: &RunLog, draws: &Draws, names: &Names) -> Machine<SimHost> {
    let time = |spread: &Spread<Nanos>| spread.low.to_std()..spread.high.to_std();
    let usual = Latencies {
        sync: time(&settings.disk.fsync),
        read: time(&settings.disk.read),
        name: time(&settings.disk.names),
    };
    let disk = SimDisk::new(&name(number), draws, usual);
    disk.limit_files(settings.disk.files as usize);
    disk.limit_bandwidth(settings.disk.bandwidth.map(|bytes| bytes.0));
    let offset = draws.with(|d| settings.clock.offset.draw(d, &format!("clock/n{number}/offset")));
    let drift = draws.with(|d| settings.clock.drift.draw(d, &format!("clock/n{number}/drift")));
    let clock = SimClock::new(offset.0);
    let audit = Some(crate::observe::audit_log::config(number, run_log));
    let client_limits = Some(Default::default());
    let config = Config { audit, client_limits, ..base_config(number, settings) };
    let observer = MemberObserver::new(number, run_log.clone(), names.clone(), disk.clone(), &config);
    let node = create_node(&name(number), number as u8);
    let host = SimHost {
        disk,
        clock,
        drift,
        disk_errors: settings.disk.error_rate.0,
        node,
        transport: settings.transport.unwrap_or(Transport::Messages),
        port_linger: settings.port_linger.map_or(Duration::ZERO, |it| it.to_std()),
        has_lossy_links: 0.0 < settings.net.loss.0,
        config,
        incarnation: Mutex::default(),
        resumed: Mutex::new(Some(Duration::ZERO)),
        has_drifted: AtomicBool::new(false),
        rejoin: Arc::default(),
    };
    host.reset_drift();
    host.reset_disk();
    Machine::new(number, settings, observer, host)
}
