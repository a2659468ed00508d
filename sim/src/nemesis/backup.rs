//! The `backup` step. It saves a snapshot file from a member and restores it into a new cluster, while the original
//! cluster keeps running.
//!
//! The new members lose power immediately after the restore. Each is then started and asked for all keys, at the
//! backup's revision and at earlier ones, and the checker compares the results with the original history. The state that
//! each member loads must also equal the backup's source in its leases, users and roles. A copy of the file with one
//! flipped bit must be rejected.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use evenkeel::config::Config;
use evenkeel::config::auth::AuthConfig;
use evenkeel::env::{Env, Event, Observer, Occasion, StateView};
use evenkeel::restore::{Options, restore};
use evenkeel_check::backup::{NAME, RestoredData};
use evenkeel_check::history::{Body, KeyRange, Outcome, Range, Request};
use evenkeel_check::{MemberId, Observation, Revision};
use evenkeel_client::ConnectOptions;
use evenkeel_disk_model::{Crash, Keep, Latencies};
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_raft::NodeId;
use evenkeel_scenario::verb;
use madsim::runtime::{Handle, NodeHandle};

use super::steps::{Nemesis, REQUEST_TIMEOUT};
use crate::cluster::Cluster;
use crate::cluster::connection::Connection;
use crate::env::clock::SimClock;
use crate::env::disk::SimDisk;
use crate::env::net::{Quality, SimNet};
use crate::env::runtime::{create_node, node_ip};
use crate::env::secrets::SimSecrets;
use crate::observe::copies::Contents;
use crate::observe::run_log::RunLog;

/// The machines of the new cluster.
const MACHINES: [u8; 3] = [201, 202, 203];
/// The timeout for receiving a backup, and for the new cluster to start serving.
const TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The latency of messages and disk operations in the new cluster.
const QUICK: std::ops::Range<Duration> = Duration::from_micros(200)..Duration::from_millis(1);

fn name(machine: u8) -> String {
    format!("restored{machine}")
}

fn url(machine: u8, port: u16) -> Vec<String> {
    vec![format!("http://{}:{port}", node_ip(machine))]
}

fn config(machine: u8) -> Config {
    Config {
        name: name(machine),
        listen_client_urls: url(machine, 2379),
        initial_advertise_peer_urls: url(machine, 2380),
        initial_cluster: MACHINES.map(|machine| (name(machine), url(machine, 2380))).into(),
        auth: AuthConfig { by_certificate: true, ..AuthConfig::default() },
        wal_segment_bytes: 64 << 10,
        ..Config::default()
    }
}

/// Downloads a complete snapshot file. Also returns the revision in the response header.
async fn save(connection: &Connection) -> Result<(Bytes, i64), tonic::Status> {
    let mut pieces = connection.snapshot().await?;
    let (mut file, mut last) = (Vec::new(), None);
    while let Some(piece) = pieces.message::<pb::SnapshotResponse>().await? {
        file.extend_from_slice(&piece.blob);
        // The checksum follows the chunk whose `remaining_bytes` is 0.
        if last.replace(piece.remaining_bytes) == Some(0) {
            return Ok((file.into(), piece.header.unwrap_or_default().revision));
        }
    }
    Err(tonic::Status::unavailable("the stream ended"))
}

/// Compares the state that a restored member loads with the source of its backup.
struct Comparison {
    source: Contents,
    run_log: RunLog,
}

impl Observer for Comparison {
    fn observe(&self, _: Event<'_>) {}

    fn state(&self, occasion: Occasion, state: StateView<'_>) {
        if occasion == Occasion::Loaded
            && let Some(difference) = Contents::of(&state).difference(&self.source, false)
        {
            self.run_log.report(NAME, format!("a member was restored from a backup, but it {difference}"));
        }
    }
}

impl Nemesis {
    /// Downloads a snapshot file from a member. Also returns the state from which the member made it.
    pub(super) async fn save(&self, number: u64) -> Result<(Bytes, Contents), String> {
        let (connection, sent) = (&self.connections[number as usize - 1], self.run_log.now());
        let (file, revision) = match connection.bounded(Box::pin(save(connection)), TIMEOUT).await.ok_or("no answer")? {
            Ok(saved) => saved,
            Err(status) => {
                connection.refused(&pb::SnapshotRequest {}, &status);
                connection.failed("Maintenance/Snapshot", sent, None, &evenkeel_client::Error::InDoubt(status.clone()));
                return Err(status.message().to_owned());
            }
        };
        if !self.run_log.is_checked(sent) {
            return Err("the cluster was rolled back, or a member had diverged".into());
        }
        let source = self.cluster.machine(number).observer.backup_source(revision);
        if source.is_none() {
            self.run_log
                .report(NAME, format!("a backup from n{number} is labelled r{revision}, but it is of another state"));
        }
        Ok((file, source.ok_or("the backup has the wrong revision")?))
    }

    pub(super) async fn backup(&self, step: &verb::Backup, id: &str) {
        for number in self.members(&step.node, id, &[]) {
            let (file, source) = match self.save(number).await {
                Ok(saved) => saved,
                Err(reason) => return self.ended(id, Some(&reason)),
            };
            let saved = self.run_log.now();
            let mut machines = self.cluster.restored.lock().await;
            let machines =
                machines.get_or_insert_with(|| MACHINES.map(|machine| create_node(&name(machine), machine)).into());
            let found = self.restored(machines, file, source, id).await;
            for machine in machines {
                Handle::current().kill(machine.id());
                Handle::current().restart(machine.id());
                *machine = Handle::current().get_node(machine.id()).expect("the machine exists");
            }
            if !self.run_log.was_rolled_back_since(saved) {
                self.run_log.observe(Observation::Restored { member: MemberId(number), found });
            }
        }
        self.ended(id, None);
    }

    async fn restored(
        &self,
        machines: &[NodeHandle],
        file: Bytes,
        source: Contents,
        id: &str,
    ) -> Result<Vec<RestoredData>, String> {
        let revision = source.store.revision().0;
        let observer = Arc::new(Comparison { source, run_log: self.run_log.clone() });
        let (mut corrupt, bit) =
            (file.to_vec(), self.draws.below(self.draws.label(&format!("step/{id}/bit")), 8 * file.len() as u64));
        corrupt[bit as usize / 8] ^= 1 << (bit % 8);
        let disk = SimDisk::new("corrupt", &self.draws, Latencies { sync: QUICK, read: QUICK, name: QUICK });
        if restore(&config(MACHINES[0]), &disk.mount(), &Bytes::from(corrupt), Options::default()).await.is_ok() {
            return Err(format!("a copy of it in which bit {bit} is flipped was accepted"));
        }
        let quality = Quality { latency: QUICK, loss: 0.0, duplicate: 0.0, reorder: 0.0, bandwidth: None };
        let (net, mut members) = (SimNet::start(&self.draws, quality, Box::new(|_| {})), Vec::new());
        for machine in MACHINES {
            let disk = SimDisk::new(&name(machine), &self.draws, Latencies { sync: QUICK, read: QUICK, name: QUICK });
            let config = Config { mutants: self.cluster.machine(1).config.mutants, ..config(machine) };
            let made =
                restore(&config, &disk.mount(), &file, Options::default()).await.map_err(|error| error.to_string())?;
            if made.revision != revision || made.warnings.iter().any(|warning| warning.contains("lease")) {
                return Err(format!("it was said to be of r{revision}, and gives {made:?}"));
            }
            disk.crash(Crash::PowerLoss(Keep::Nothing));
            net.add(NodeId(made.ids.member), &name(machine));
            net.listens(NodeId(made.ids.member), &url(machine, 2380)[0]);
            members.push((machine, NodeId(made.ids.member), disk));
        }
        for ((machine, member, disk), node) in members.into_iter().zip(machines) {
            let env = Env {
                disk: disk.mount(),
                network: net.plug(member),
                clock: Arc::new(SimClock::new(0)),
                seed: self.draws.draw(self.draws.label(&format!("step/{id}/seed"))) ^ u64::from(machine),
                secrets: Arc::new(SimSecrets(self.draws.clone())),
                observer: observer.clone(),
            };
            let started = node.spawn(async move { evenkeel::serve(config(machine), env).await.map(drop) });
            started.await.expect("the machine is not killed during startup").map_err(|error| error.to_string())?;
        }
        let mut found = Vec::new();
        for machine in MACHINES {
            found.extend(self.shown_by(&net, machine, revision, id).await?);
        }
        Ok(found)
    }

    /// Reads all keys from a restored member at the oldest revision, the backup's revision, and a random one in
    /// between.
    async fn shown_by(&self, net: &SimNet, machine: u8, newest: i64, id: &str) -> Result<Vec<RestoredData>, String> {
        let options = |name: Option<&str>| ConnectOptions::new().with_connector(net.streams().connector(None, name));
        let connection = Connection::pinned(&url(machine, 2379)[0], options, self.run_log.time().clone());
        let give_up = self.run_log.now() + TIMEOUT;
        let oldest = loop {
            match connection.hash_kv(REQUEST_TIMEOUT).await {
                Ok(answer) => break answer.compact_revision.clamp(1, newest),
                Err(why) if give_up < self.run_log.now() => {
                    return Err(format!("the new cluster does not serve: {why}"));
                }
                Err(_) => self.run_log.time().sleep(POLL_INTERVAL).await,
            }
        };
        let between = oldest
            + self.draws.below(self.draws.label(&format!("step/{id}/revision")), newest.abs_diff(oldest) + 1) as i64;
        let mut found = Vec::new();
        for revision in [oldest, between, newest].map(Revision) {
            let read = Request::Range(Range { revision, serializable: true, ..Range::of(KeyRange::all()) });
            match connection.call(&read, REQUEST_TIMEOUT, &|_| MemberId(machine.into())).await {
                Outcome::Ok(_, Body::Range(reply)) => found.push((revision, reply.kvs)),
                other => return Err(format!("{revision} cannot be read: {other:?}")),
            }
        }
        Ok(found)
    }
}
