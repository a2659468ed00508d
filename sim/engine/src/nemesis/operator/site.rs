//! The operator's machines. Starts and stops their members, and checks that each start and each exit is justified.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use evenkeel::cluster::{NOT_A_MEMBER, REMOVED};
use evenkeel::config::{ClusterState, Config};
use evenkeel::env::Env;
use evenkeel::integrity::contradiction::LEADER_LACKS_ENTRIES;
use evenkeel::member::incarnation::{ABANDONED, SUPERSEDED};
use evenkeel::offline::Directory as Offline;
use evenkeel::{Inspect, Inspector, ServeError, Server};
use evenkeel_check::lineage::{Histories, Lineage, Origin, Running};
use evenkeel_disk_model::{Crash, Keep};
use evenkeel_raft::{NodeId, Role, Term};
use evenkeel_sim_base::record::trace::Value;
use evenkeel_sim_base::record::{DRILL_ACTION, DRILL_BEGINS};
use futures_util::FutureExt;
use futures_util::future::join_all;
use madsim::runtime::{Handle, NodeHandle};

use super::network::ByUrl;
use super::observer::ProcessObserver;
use crate::cluster::Cluster;
use crate::env::clock::SimClock;
use crate::env::disk::SimDisk;
use crate::env::net::{End, Quality, RuleId, SimNet};
use crate::env::runtime::create_node;
use crate::env::secrets::SimSecrets;
use crate::nemesis::recover::require;
use crate::nemesis::side_cluster::{self, QUICK_DISK};
use crate::nemesis::steps::Nemesis;
use crate::observe::run_log::RunLog;

/// The members' election timeout.
pub const ELECTION: Duration = Duration::from_secs(1);
/// Five members and a spare.
const MACHINES_MAX: usize = 6;
/// The last part of the first machine's address.
const FIRST_ADDRESS: u8 = 211;
/// One start in this many is interrupted by a crash, after at most this many fsyncs, and then repeated.
const INTERRUPTED_ONE_IN: u64 = 6;
const SYNCS_MAX: u64 = 10;
/// A restored member may wait for its old cluster, so the operator goes on after this time.
const RESTORED_START_MAX: Duration = Duration::from_secs(5);

fn address(machine: usize) -> u8 {
    FIRST_ADDRESS + machine as u8
}

pub fn name(machine: usize) -> String {
    side_cluster::name(address(machine))
}

pub fn client_url(machine: usize) -> String {
    side_cluster::client_url(address(machine))
}

pub fn peer_url(machine: usize) -> String {
    side_cluster::peer_url(address(machine))
}

pub fn machine_at(urls: &[String]) -> Option<usize> {
    (0..MACHINES_MAX).find(|machine| urls.first() == Some(&peer_url(*machine)))
}

pub fn station(machine: usize) -> NodeId {
    NodeId(address(machine).into())
}

/// Reports a failed check of a machine's member. The error is a sentence without its subject.
pub fn report(run_log: &RunLog, machine: usize, checked: Result<(), String>) {
    if let Err(wrong) = checked {
        run_log.report_drill(format!("after an operator's actions, {} {wrong}", name(machine)));
    }
}

pub struct Directory {
    pub disk: SimDisk,
    pub lineage: Lineage,
}

#[derive(Default)]
pub struct Process {
    /// Present once the member has opened its data.
    pub server: Option<Server>,
    pub ready_since: Option<Duration>,
    /// The history of its last leader.
    pub follows: Option<usize>,
}

pub struct Machine {
    pub directory: Directory,
    /// The directories that were moved aside.
    pub earlier: Vec<Directory>,
    /// The flags of the next start.
    pub config: Config,
    pub process: Option<Process>,
    /// Since when its links and its disk have had no fault.
    pub healthy_since: Option<Duration>,
    /// Whether the operator has ever asked a cluster to add a member here, or to replace one.
    pub was_added: bool,
    pub was_replaced: bool,
}

impl Machine {
    pub fn inspector(&self) -> Option<&Arc<Inspector>> {
        Some(self.process.as_ref()?.server.as_ref()?.inspector())
    }

    pub fn ready_since(&self) -> Option<Duration> {
        self.process.as_ref().filter(|process| process.server.is_some())?.ready_since
    }

    /// Since when it has been both ready and free of faults.
    pub fn reachable_since(&self) -> Option<Duration> {
        Some(self.ready_since()?.max(self.healthy_since?))
    }

    /// The machines in its member list. With `only_started`, only those that have published their attributes.
    pub fn listed(&self, only_started: bool) -> BTreeSet<usize> {
        let members = self.inspector().map(|inspector| inspector.shared().members()).unwrap_or_default();
        let members = members.iter().filter(|member| !(only_started && member.client_urls.is_empty()));
        members.filter_map(|member| machine_at(&member.peer_urls)).collect()
    }

    /// Its ID and its term, if it asks for votes.
    pub fn candidacy(&self) -> Option<(NodeId, Term)> {
        let inspector = self.inspector().filter(|it| it.standing().role == Role::Candidate)?;
        Some((NodeId(inspector.facts().member_id), inspector.standing().term))
    }
}

#[derive(Default)]
pub struct State {
    /// The last one is the spare.
    pub machines: Vec<Machine>,
    pub histories: Histories,
    /// The history in which a member was last elected for a term.
    pub leaders: BTreeMap<(NodeId, Term), usize>,
    pub backups: Vec<(Bytes, Lineage)>,
    pub rules: Vec<RuleId>,
    /// The number of keys that clients have sent.
    pub keys: u64,
    /// The ID of the current step, under which its choices are drawn.
    pub step: String,
}

pub struct Site<'a> {
    pub nemesis: &'a Nemesis,
    pub net: SimNet,
    size: usize,
    /// With few entries between checkpoints, members that return need Raft snapshots.
    snapshot_count: u64,
    state: Arc<Mutex<State>>,
}

impl<'a> Site<'a> {
    pub fn new(nemesis: &'a Nemesis, size: usize) -> Site<'a> {
        let net = SimNet::start(&nemesis.draws, Quality::default(), Box::new(|_| {}));
        let snapshot_count = 8 << nemesis.draws.below(nemesis.draws.label("operate/snapshot_count"), 7);
        let site = Site { nemesis, net, size, snapshot_count, state: Arc::default() };
        site.log(DRILL_BEGINS);
        for machine in 0..=size {
            site.net.add(station(machine), &name(machine));
            site.net.listens(station(machine), &peer_url(machine));
            let directory = site.empty_directory();
            let config = site.config(machine, &site.machines());
            let earlier = Vec::new();
            let healthy_since = Some(Duration::ZERO);
            site.state().machines.push(Machine {
                directory,
                earlier,
                config,
                process: None,
                healthy_since,
                was_added: false,
                was_replaced: false,
            });
        }
        site
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("one thread")
    }

    pub fn with<T>(&self, machine: usize, access: impl FnOnce(&mut Machine) -> T) -> T {
        access(&mut self.state().machines[machine])
    }

    /// All machines except the spare.
    pub fn machines(&self) -> Vec<usize> {
        (0..self.size).collect()
    }

    pub fn spare(&self) -> usize {
        self.size
    }

    /// The machines, except the spare, that satisfy `is_wanted`.
    pub fn find(&self, is_wanted: impl Fn(&Machine) -> bool) -> Vec<usize> {
        (0..self.size).filter(|machine| self.with(*machine, |it| is_wanted(it))).collect()
    }

    pub fn lineage(&self, machine: usize) -> Lineage {
        self.with(machine, |it| it.directory.lineage)
    }

    pub fn disk(&self, machine: usize) -> SimDisk {
        self.with(machine, |it| it.directory.disk.clone())
    }

    pub fn below(&self, what: &str, count: u64) -> u64 {
        let draws = &self.nemesis.draws;
        draws.below(draws.label(&format!("operate/{}/{what}", self.state().step)), count)
    }

    pub fn pick<T: Clone>(&self, what: &str, items: &[T]) -> Option<T> {
        (!items.is_empty()).then(|| items[self.below(what, items.len() as u64) as usize].clone())
    }

    pub fn now(&self) -> Duration {
        self.nemesis.run_log.now()
    }

    pub async fn sleep(&self, duration: Duration) {
        self.nemesis.run_log.time().sleep(duration).await;
    }

    /// Records an action for `explain`.
    pub fn log(&self, action: &str) {
        self.nemesis.run_log.log(DRILL_ACTION, &[("text", Value::Text(action))]);
    }

    pub fn report(&self, machine: usize, checked: Result<(), String>) {
        report(&self.nemesis.run_log, machine, checked);
    }

    pub fn empty_disk(&self) -> SimDisk {
        SimDisk::new("operate", &self.nemesis.draws, QUICK_DISK)
    }

    pub fn empty_directory(&self) -> Directory {
        Directory { disk: self.empty_disk(), lineage: self.state().histories.begin(Origin::Empty, None, false) }
    }

    /// The flags with which a machine bootstraps a cluster of `members`.
    pub fn config(&self, machine: usize, members: &[usize]) -> Config {
        Config {
            name: name(machine),
            listen_client_urls: vec![client_url(machine)],
            advertise_client_urls: vec![client_url(machine)],
            initial_advertise_peer_urls: vec![peer_url(machine)],
            initial_cluster: members.iter().map(|member| (name(*member), vec![peer_url(*member)])).collect(),
            election_timeout: ELECTION,
            snapshot_count: self.snapshot_count,
            snapshot_catchup_entries: self.snapshot_count / 2,
            wal_segment_bytes: 64 << 10,
            mutants: self.nemesis.cluster.machine(1).config.mutants,
            ..Config::default()
        }
    }

    /// Returns a new handle, because tasks that are spawned on the handle of a killed machine never run.
    fn node(&self, machine: usize) -> NodeHandle {
        let mut nodes = self.nemesis.operations.nodes.lock().expect("one thread");
        let missing = nodes.len()..=machine;
        nodes.extend(missing.map(|machine| create_node(&name(machine), address(machine))));
        Handle::current().get_node(nodes[machine].id()).expect("the machine exists")
    }

    pub fn kill(&self, machine: usize) {
        self.crash(machine, Crash::Kill);
    }

    fn crash(&self, machine: usize, how: Crash) {
        let Some(process) = self.with(machine, |it| it.process.take()) else { return };
        self.disk(machine).crash(how);
        self.net.unplug(station(machine), if matches!(how, Crash::Kill) { End::Refused } else { End::Silent });
        let runtime = Handle::current();
        let id = self.node(machine).id();
        runtime.kill(id);
        runtime.restart(id);
        drop(process);
    }

    /// Stops a member in a random way.
    pub async fn stop(&self, machine: usize) {
        match self.below("stop", 4) {
            0 => self.crash(machine, Crash::PowerLoss(Keep::Drawn)),
            1 => self.crash(machine, Crash::PowerLoss(Keep::Nothing)),
            2 => {}
            _ => {
                if let Some(server) = self.with(machine, |it| it.process.as_mut()?.server.take()) {
                    _ = self.node(machine).spawn(server.stop()).await;
                }
            }
        }
        self.kill(machine);
    }

    /// Checks why a member has exited although the operator did not stop it.
    pub fn check_exit(&self, machine: usize) {
        let ended = self.with(machine, |it| it.process.as_ref()?.server.as_ref()?.wait().now_or_never());
        let Some(Err(reason)) = ended else { return };
        self.kill(machine);
        self.log(&format!("{} exits: {reason}", name(machine)));
        let is_explained = self.may_exit(machine, &reason);
        self.report(machine, require(is_explained, || format!("exits without a cause: {reason}")));
    }

    fn may_exit(&self, machine: usize, reason: &str) -> bool {
        let own = self.lineage(machine).history;
        let state = self.state();
        let (histories, Machine { was_added, was_replaced, .. }) = (&state.histories, &state.machines[machine]);
        match reason {
            REMOVED => *was_replaced,
            ABANDONED => !state.machines[machine].directory.lineage.has_stored,
            NOT_A_MEMBER => *was_added || *was_replaced,
            SUPERSEDED => histories.has_recovery(own) || histories.has_lost_race(own) || histories.has_forced_twin(own),
            LEADER_LACKS_ENTRIES => {
                (own + 1..histories.0.len()).any(|later| histories.incarnation(later) == histories.incarnation(own))
            }
            _ => false,
        }
    }

    /// Starts stopped members at the same moment, and waits until each has opened its data or has refused to.
    pub async fn start_all(&self, machines: &[usize]) {
        join_all(machines.iter().map(|machine| Box::pin(self.start(*machine)))).await;
    }

    async fn start(&self, machine: usize) {
        if self.below("interrupted", INTERRUPTED_ONE_IN) == 0 {
            self.interrupt_start(machine).await;
        }
        let objection = self.objection(machine).await;
        match self.serve(machine).await {
            Ok(()) if !self.has_started(machine) => {}
            Ok(()) => self.report(machine, objection.map_or(Ok(()), |reason| Err(format!("starts although {reason}")))),
            Err(error) => {
                self.kill(machine);
                self.log(&format!("{} refuses to start: {error}", name(machine)));
                let is_corrupt = matches!(error, ServeError::Damaged(_));
                self.report(machine, require(!is_corrupt, || format!("takes its intact data for corrupt: {error}")));
            }
        }
    }

    pub async fn serve(&self, machine: usize) -> Result<(), ServeError> {
        let draws = &self.nemesis.draws;
        let run_log = self.nemesis.run_log.clone();
        let is_contacted = !self.find(|it| it.listed(false).contains(&machine)).is_empty();
        let env = Env {
            disk: self.disk(machine).mount(),
            network: Arc::new(ByUrl::new(machine, self.net.plug(station(machine)), is_contacted)),
            clock: Arc::new(SimClock::new(0)),
            seed: draws.draw(draws.label("operate/seed")),
            secrets: Arc::new(SimSecrets(draws.clone())),
            observer: Arc::new(ProcessObserver { machine, state: self.state.clone(), run_log }),
        };
        for running in self.find(|it| it.process.is_some()) {
            let [one, other] = [machine, running].map(|it| Running { machine: it, history: self.lineage(it).history });
            self.state().histories.run_together(one, other);
        }
        self.with(machine, |it| it.process = Some(Process::default()));
        let config = self.with(machine, |it| it.config.clone());
        let state = self.state.clone();
        let started = self.node(machine).spawn(async move {
            let server = evenkeel::serve(config, env).await?;
            let mut state = state.lock().expect("one thread");
            state.machines[machine].process.as_mut().expect("it was started").server = Some(server);
            Ok(())
        });
        if !self.is_restored(machine) {
            return started.await.expect("the machine is not killed while it is awaited");
        }
        tokio::select! {
            biased;
            started = started => started.expect("the machine is not killed while it is awaited"),
            () = self.sleep(RESTORED_START_MAX) => {
                self.log(&format!("{} is still starting", name(machine)));
                Ok(())
            }
        }
    }

    /// Whether the directory was restored, and its member has not taken part in a cluster yet.
    fn is_restored(&self, machine: usize) -> bool {
        let lineage = self.lineage(machine);
        !lineage.has_stored && matches!(self.state().histories.0[lineage.history].origin, Origin::Restored(_))
    }

    /// Whether the member has opened its data.
    pub fn has_started(&self, machine: usize) -> bool {
        self.with(machine, |it| it.inspector().is_some())
    }

    /// Crashes a member while it starts. If a forced recovery has taken effect by then, the operator may remove the flag.
    async fn interrupt_start(&self, machine: usize) {
        let disk = self.disk(machine);
        let history = self.lineage(machine).history;
        let last = async || Offline::read(disk.mount()).await.ok()?.last().await.ok();
        let before = last().await;
        let syncs = disk.counters().syncs + self.below("syncs", SYNCS_MAX);
        let has_synced = async {
            while disk.counters().syncs <= syncs {
                self.sleep(QUICK_DISK.sync.end * 2).await;
            }
        };
        tokio::select! {
            biased;
            _ = self.serve(machine) => {}
            () = has_synced => {}
        }
        self.crash(machine, Crash::PowerLoss(Keep::Drawn));
        self.log(&format!("{} loses power while it starts", name(machine)));
        if before < last().await && history == self.lineage(machine).history {
            self.with(machine, |it| it.directory.lineage.is_forced = std::mem::take(&mut it.config.force_new_cluster));
        }
    }

    /// The reachable members of restored clusters that list the machine.
    fn restored_peers(&self, machine: usize) -> Vec<usize> {
        let mut peers = self.find(|peer| peer.healthy_since.is_some() && peer.listed(false).contains(&machine));
        peers.retain(|peer| {
            let history = self.lineage(*peer).history;
            let state = self.state();
            matches!(state.histories.0[history].origin, Origin::Restored(_)) && !state.histories.has_recovery(history)
        });
        peers
    }

    /// A member of the cluster that the machine was restored from, if the restored member has to wait for that cluster.
    async fn working_source(&self, machine: usize, directory: &Offline, peers: &[usize]) -> Option<usize> {
        let own = self.lineage(machine).history;
        let served = directory.incarnation.source_peer_urls();
        let is_source = |peer: &&usize| {
            let theirs = self.lineage(**peer).history;
            let state = self.state();
            served.contains(&peer_url(**peer)) && state.histories.is_source(own, theirs)
        };
        let peer = *peers.iter().find(is_source).filter(|_| served.contains(&peer_url(machine)))?;
        let is_checked = !self.with(machine, |it| it.config.force_new_cluster_unchecked);
        (is_checked && self.find(|it| it.healthy_since.is_none()).is_empty() && self.write(peer).await).then_some(peer)
    }

    /// Returns why a reachable member must prevent the next start of this machine, if there is a reason.
    async fn objection(&self, machine: usize) -> Option<String> {
        let config = self.with(machine, |it| it.healthy_since.map(|_| it.config.clone()))?;
        let history = self.lineage(machine).history;
        let mut peers = self.find(|peer| peer.reachable_since().is_some() && peer.listed(true).contains(&machine));
        // A member that a recovery stops may be gone before it is asked.
        peers.retain(|peer| {
            let history = self.lineage(*peer).history;
            !self.state().histories.has_recovery(history)
        });
        let Ok(directory) = Offline::read(self.disk(machine).mount()).await else {
            let is_asked = |peer: &String| {
                config.initial_cluster.len() == 1 || config.initial_cluster.iter().any(|it| it.0 == *peer)
            };
            let bootstraps = config.initial_cluster_state == ClusterState::New;
            let is_listed = |peer: &String| config.initial_cluster.iter().any(|it| it.0 == *peer);
            if let Some(peer) = self.restored_peers(machine).into_iter().map(name).find(is_listed) {
                return bootstraps.then(|| format!("its directory is empty, and {peer} has restored data for it"));
            }
            let peer = peers.into_iter().map(name).find(is_asked)?;
            return bootstraps.then(|| format!("its directory is empty, and {peer} knows that it has started before"));
        };
        if let Some(peer) = self.working_source(machine, &directory, &peers).await {
            return Some(format!("it was restored, and its old cluster still works on {}", name(peer)));
        }
        let is_known = |peer| directory.cluster().members.values().any(|it| machine_at(&it.peer_urls) == Some(peer));
        let peer = peers.into_iter().find(|peer| is_known(*peer) && self.lineage(*peer).history == history)?;
        let is_checked = config.force_new_cluster && !config.force_new_cluster_unchecked;
        (is_checked && self.find(|it| it.healthy_since.is_none()).is_empty() && self.write(peer).await)
            .then(|| format!("it forces a new cluster while {} has a leader", name(peer)))
    }
}
