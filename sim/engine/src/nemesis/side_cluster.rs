//! Machines with a network of their own, on which a step starts members from a backup or from a copied disk while the
//! original cluster keeps running.

use std::sync::Arc;
use std::time::Duration;

use evenkeel::config::Config;
use evenkeel::config::auth::AuthConfig;
use evenkeel::env::{Env, Observer};
use evenkeel::error::ServeError;
use evenkeel_check::backup::RestoredData;
use evenkeel_check::history::{Body, KeyRange, Outcome, Range, Request};
use evenkeel_check::{MemberId, Revision};
use evenkeel_client::ConnectOptions;
use evenkeel_disk_model::Latencies;
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_raft::NodeId;
use evenkeel_sim_base::record::SIDE_MACHINE;
use madsim::runtime::{Handle, NodeHandle};
use tokio::sync::MutexGuard;

use super::steps::{Nemesis, REQUEST_TIMEOUT};
use crate::cluster::Cluster;
use crate::cluster::connection::Connection;
use crate::env::clock::SimClock;
use crate::env::disk::SimDisk;
use crate::env::net::{Quality, SimNet};
use crate::env::runtime::{create_node, node_ip};
use crate::env::secrets::SimSecrets;

/// The machines.
pub const MACHINES: [u8; 3] = [201, 202, 203];
/// The time within which a started cluster must serve.
const START_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The latency of messages and disk operations.
const QUICK: std::ops::Range<Duration> = Duration::from_micros(200)..Duration::from_millis(1);
/// The latencies of the disks.
pub const QUICK_DISK: Latencies = Latencies { sync: QUICK, read: QUICK, name: QUICK };

/// Returns the name of a machine's member.
pub fn name(machine: u8) -> String {
    format!("{SIDE_MACHINE}{machine}")
}

/// Returns the client URL of a machine's member.
pub fn client_url(machine: u8) -> String {
    format!("http://{}:2379", node_ip(machine))
}

pub(super) fn peer_url(machine: u8) -> String {
    format!("http://{}:2380", node_ip(machine))
}

/// Exclusive use of the machines.
pub struct SideCluster<'a> {
    /// The nemesis of the original cluster.
    pub nemesis: &'a Nemesis,
    step: &'a str,
    nodes: MutexGuard<'a, Option<Vec<NodeHandle>>>,
    /// The network between the machines.
    pub net: SimNet,
}

impl<'a> SideCluster<'a> {
    /// Waits until no other step uses the machines.
    pub async fn new(nemesis: &'a Nemesis, step: &'a str) -> SideCluster<'a> {
        let mut nodes = nemesis.cluster.side_machines.lock().await;
        nodes.get_or_insert_with(|| MACHINES.map(|machine| create_node(&name(machine), machine)).into());
        let quality = Quality { latency: QUICK, loss: 0.0, duplicate: 0.0, reorder: 0.0, bandwidth: None };
        SideCluster { nemesis, step, nodes, net: SimNet::start(&nemesis.draws, quality, Box::new(|_| {})) }
    }

    /// Draws a number below `count` for the purpose `what`.
    pub fn below(&self, what: &str, count: u64) -> u64 {
        let draws = &self.nemesis.draws;
        draws.below(draws.label(&format!("step/{}/{what}", self.step)), count)
    }

    /// Returns the configuration of a machine's member.
    pub fn config(&self, machine: u8) -> Config {
        Config {
            name: name(machine),
            listen_client_urls: vec![client_url(machine)],
            advertise_client_urls: vec![client_url(machine)],
            initial_advertise_peer_urls: vec![peer_url(machine)],
            initial_cluster: MACHINES.map(|machine| (name(machine), vec![peer_url(machine)])).into(),
            auth: AuthConfig { by_certificate: true, ..AuthConfig::default() },
            wal_segment_bytes: 64 << 10,
            mutants: self.nemesis.cluster.machine(1).config.mutants,
            ..Config::default()
        }
    }

    /// Connects a machine to the network, as the member with this ID.
    pub fn add(&self, machine: u8, member: NodeId) {
        self.net.add(member, &name(machine));
        self.net.listens(member, &peer_url(machine));
    }

    /// Starts a member on a machine that has been added. Returns once the member has opened its data.
    pub async fn start(
        &self,
        place: (u8, NodeId),
        config: Config,
        disk: &SimDisk,
        observer: Arc<dyn Observer>,
    ) -> Result<(), ServeError> {
        self.serve(place, config, disk, observer).await.map(drop)
    }

    /// Works like [`SideCluster::start`], and returns the running member.
    pub async fn serve(
        &self,
        (machine, member): (u8, NodeId),
        config: Config,
        disk: &SimDisk,
        observer: Arc<dyn Observer>,
    ) -> Result<evenkeel::Server, ServeError> {
        let draws = &self.nemesis.draws;
        let env = Env {
            disk: disk.mount(),
            network: self.net.plug(member),
            clock: Arc::new(SimClock::new(0)),
            seed: draws.draw(draws.label(&format!("step/{}/seed", self.step))) ^ u64::from(machine),
            secrets: Arc::new(SimSecrets(draws.clone())),
            observer,
        };
        // Get a new handle, because tasks spawned on the handle of a killed machine never run.
        let node = Handle::current().get_node(self.node(machine).id()).expect("the machine exists");
        let started = node.spawn(evenkeel::serve(config, env));
        started.await.expect("the machine is not killed during startup")
    }

    /// Kills the process of the member with this ID. Crash its disk first.
    pub fn kill(&self, member: NodeId) {
        self.net.unplug(member, crate::env::net::End::Refused);
        self.kill_all();
    }

    /// Works like [`SideCluster::kill`], but leaves the other machines running.
    pub fn kill_machine(&self, machine: u8, member: NodeId) {
        self.net.unplug(member, crate::env::net::End::Refused);
        self.reboot(machine);
    }

    /// Kills all processes. A step must end with this.
    pub fn kill_all(&self) {
        MACHINES.into_iter().for_each(|machine| self.reboot(machine));
    }

    fn reboot(&self, machine: u8) {
        let runtime = Handle::current();
        let id = self.node(machine).id();
        runtime.kill(id);
        runtime.restart(id);
    }

    fn node(&self, machine: u8) -> &NodeHandle {
        &self.nodes.as_ref().expect("they were created")[usize::from(machine - MACHINES[0])]
    }

    /// Returns the options of a client with a certificate for `name`, or without one.
    pub fn client_options(&self, name: Option<&str>) -> ConnectOptions {
        ConnectOptions::new().with_connector(self.net.streams().connector(None, name))
    }

    /// Waits until a member serves. Returns a connection to it, and the hash of its history.
    pub async fn serving(&self, machine: u8) -> Result<(Connection, pb::HashKvResponse), String> {
        let time = self.nemesis.run_log.time();
        let connection = Connection::pinned(&client_url(machine), |name| self.client_options(name), time.clone());
        let give_up = time.now() + START_TIMEOUT;
        loop {
            match connection.hash_kv(REQUEST_TIMEOUT).await {
                Ok(hash) => return Ok((connection, hash)),
                Err(why) if give_up < time.now() => return Err(format!("the new cluster does not serve: {why}")),
                Err(_) => time.sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// Reads all keys at the revisions `oldest` and `newest`, and at a random one in between.
    pub async fn read(&self, connection: &Connection, oldest: i64, newest: i64) -> Result<Vec<RestoredData>, String> {
        let between = oldest + self.below("revision", newest.abs_diff(oldest) + 1) as i64;
        let mut found = Vec::new();
        for revision in [oldest, between, newest].map(Revision) {
            let read = Request::Range(Range { revision, serializable: true, ..Range::of(KeyRange::all()) });
            match connection.call(&read, REQUEST_TIMEOUT, &|_| MemberId::ANY).await {
                Outcome::Ok(_, Body::Range(reply)) => found.push((revision, reply.kvs)),
                other => return Err(format!("{revision} cannot be read: {other:?}")),
            }
        }
        Ok(found)
    }
}
