//! The cluster of a drill, with the actions of its operator. Members are identified by their position, from 0.

mod clients;
mod monitoring;
mod observer;
mod scripted_peer;

use std::fmt::Display;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use evenkeel::Server;
use evenkeel::cluster::bootstrap::initial_members;
use evenkeel::config::{ClusterState, Config};
use evenkeel::env::InjectedFault;
use evenkeel_client::raw::Call;
use evenkeel_client::{GetOptions, MemberAddOptions};
use evenkeel_disk_model::{Crash, Keep};
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_raft::NodeId;
use evenkeel_sim_engine::env::disk::SimDisk;
use evenkeel_sim_engine::env::net::{Effect, Kinds, Rule, RuleId};
use evenkeel_sim_engine::nemesis::recover::require;
use evenkeel_sim_engine::nemesis::side_cluster::{MACHINES, QUICK_DISK, SideCluster, name};
use futures_util::future::BoxFuture;

pub use self::clients::PROMPT;
use self::observer::{DrillObserver, History};
pub use self::scripted_peer::ScriptedPeer;

/// The time within which the cluster must react to an action.
const TIMEOUT: Duration = Duration::from_secs(20);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// A rejoin changes the list of files about this often.
const FILE_CHANGES_MAX: u64 = 14;
/// No drill writes a value further into a file, although `accept-loss` creates a much larger segment.
const SEARCHED_BYTES: u64 = 256 << 10;

pub fn key(number: u64) -> String {
    format!("key/{number:03}")
}

pub fn value(number: u64) -> String {
    format!("value/{number:03}")
}

/// Returns the member's name, which ends with the last part of its IP address.
fn label(member: usize) -> String {
    name(MACHINES[member])
}

struct Member {
    id: NodeId,
    config: Config,
    disk: SimDisk,
    observer: Arc<DrillObserver>,
    server: Option<Server>,
}

pub struct DrillCluster<'a> {
    side: &'a SideCluster<'a>,
    members: Vec<Member>,
    history: Arc<Mutex<History>>,
}

impl<'a> DrillCluster<'a> {
    /// Starts a new cluster, and waits until all members serve. `flags` applies to every start of a member.
    pub fn bootstrap(
        side: &'a SideCluster<'a>,
        size: usize,
        flags: impl Fn(&mut Config),
    ) -> BoxFuture<'a, Result<Self, String>> {
        Box::pin(Self::bootstrap_with(side, Self::configs(side, size, &flags)))
    }

    fn configs(side: &SideCluster<'_>, size: usize, flags: &dyn Fn(&mut Config)) -> Vec<Config> {
        let config = |machine: &u8| {
            let mut config = side.config(*machine);
            config.initial_cluster.truncate(size);
            flags(&mut config);
            config
        };
        MACHINES[..size].iter().map(config).collect()
    }

    /// This is not generic, so that it is compiled once and not for every drill.
    async fn bootstrap_with(side: &'a SideCluster<'a>, configs: Vec<Config>) -> Result<Self, String> {
        let mut cluster = DrillCluster { side, members: Vec::new(), history: Arc::default() };
        let size = configs.len();
        for (machine, config) in MACHINES.into_iter().zip(configs) {
            let id = NodeId(initial_members(&config).map_err(|error| error.to_string())?.0.member);
            cluster.prepare(machine, id, config);
        }
        for member in 0..size {
            cluster.start(member, |_| {}).await?;
        }
        for member in 0..size {
            cluster
                .require_keys(member, 0)
                .await
                .map_err(|why| format!("the new cluster does not become ready: {why}"))?;
        }
        Ok(cluster)
    }

    /// Returns the ID with which the member was bootstrapped.
    pub fn id(&self, member: usize) -> NodeId {
        self.members[member].id
    }

    pub fn peer_urls(&self, member: usize) -> Vec<String> {
        self.members[member].config.initial_advertise_peer_urls.clone()
    }

    pub fn disk(&self, member: usize) -> &SimDisk {
        &self.members[member].disk
    }

    /// Returns the ID, the name, the peer URLs and the client URLs with which the member must be listed.
    pub fn listing(&self, member: usize) -> (u64, String, Vec<String>, Vec<String>) {
        let Member { id, config, .. } = &self.members[member];
        (id.0, config.name.clone(), self.peer_urls(member), config.advertise_client_urls.clone())
    }

    /// Runs `member add` for the next machine, and prepares its flags. It gets the limits of the first member.
    pub async fn add_member(&mut self, through: usize, is_learner: bool) -> Result<(), String> {
        let size = self.members.len() + 1;
        let client = self.client(through);
        let machine = MACHINES[size - 1];
        let limits = self.members[0].config.limits;
        let mut config = Config { initial_cluster_state: ClusterState::Existing, limits, ..self.side.config(machine) };
        config.initial_cluster.truncate(size);
        let options = is_learner.then(|| MemberAddOptions::new().with_is_learner());
        let add = || client.member_add(&config.initial_advertise_peer_urls, options.clone());
        let id = self.retry("`member add`", add).await?.member().ok_or("`member add` returns no member")?.id();
        self.prepare(machine, NodeId(id), config);
        Ok(())
    }

    fn prepare(&mut self, machine: u8, id: NodeId, config: Config) {
        self.side.add(machine, id);
        let disk = SimDisk::new(&name(machine), &self.side.nemesis.draws, QUICK_DISK);
        let observer = DrillObserver::new(machine, &self.history, &self.side.nemesis.run_log);
        self.members.push(Member { id, config, disk, observer, server: None });
    }

    pub async fn transfer(&self, leader: usize, successor: usize) -> Result<(), String> {
        self.log(leader, &format!("is told to transfer its leadership to {}", label(successor)));
        self.promptly("`move-leader`", self.client(leader).move_leader(self.id(successor).0)).await.map(drop)
    }

    /// Records an action of a member for `explain`.
    pub fn log(&self, member: usize, action: &str) {
        super::log_action(self.side, &format!("{} {action}", label(member)));
    }

    pub fn now(&self) -> Duration {
        self.side.nemesis.run_log.now()
    }

    pub async fn sleep(&self, duration: Duration) {
        self.side.nemesis.run_log.time().sleep(duration).await;
    }

    /// Downloads a snapshot file. Returns it with the storage version that the member has stated.
    pub async fn backup(&self, member: usize) -> evenkeel_client::Result<(String, Bytes)> {
        let client = self.client(member);
        let call = Call::read("/etcdserverpb.Maintenance/Snapshot");
        let (requests, mut chunks) = client.channel().stream(&call).await?;
        let mut version = String::new();
        let mut file = Vec::new();
        requests.send(&pb::SnapshotRequest {})?;
        requests.finish();
        while let Some(chunk) = chunks.message::<pb::SnapshotResponse>().await? {
            file.extend_from_slice(&chunk.blob);
            version = chunk.version;
        }
        Ok((version, file.into()))
    }

    /// Shuts a member down gracefully.
    pub async fn stop(&mut self, member: usize) {
        self.log(member, "begins a graceful shutdown");
        self.members[member].server.take().expect("the member was started").stop().await;
        self.power_off(member);
    }

    /// Starts a member. `flags` applies only to this start.
    pub fn start(&mut self, member: usize, flags: impl FnOnce(&mut Config)) -> BoxFuture<'_, Result<(), String>> {
        let mut config = self.members[member].config.clone();
        flags(&mut config);
        Box::pin(self.start_with(member, config))
    }

    async fn start_with(&mut self, member: usize, config: Config) -> Result<(), String> {
        self.log(member, "starts");
        let Member { id, disk, observer, server, .. } = &mut self.members[member];
        observer.starting(config.force_new_cluster, disk.is_altered());
        let started = self.side.serve((MACHINES[member], *id), config, disk, observer.clone()).await;
        *server = Some(started.map_err(|error| format!("{} does not start: {error}", label(member)))?);
        Ok(())
    }

    /// Starts a member, and crashes it after a random number of changes to its list of files, or else once it has started.
    pub async fn crash_during_start(&mut self, member: usize) -> Result<(), String> {
        let side = self.side;
        let disk = self.disk(member).clone();
        let files_change = async {
            for _ in 0..=side.below("changes", FILE_CHANGES_MAX) {
                let before = disk.files();
                while disk.files() == before {
                    side.nemesis.run_log.time().sleep(QUICK_DISK.name.start).await;
                }
            }
        };
        tokio::select! {
            biased;
            started = self.start(member, |_| {}) => started?,
            () = files_change => {}
        }
        self.crash(member, if side.below("crash", 2) == 0 { Crash::Kill } else { Crash::PowerLoss(Keep::Nothing) });
        Ok(())
    }

    pub fn power_off(&mut self, member: usize) {
        self.crash(member, Crash::PowerLoss(Keep::Nothing));
    }

    fn crash(&mut self, member: usize, how: Crash) {
        self.log(member, if matches!(how, Crash::Kill) { "is killed" } else { "is powered off" });
        self.disk(member).crash(how);
        self.side.kill_machine(MACHINES[member], self.id(member));
        self.members[member].server = None;
    }

    /// Stops all members, starts one with `--force-new-cluster`, and restarts it without that flag.
    pub async fn force_new_cluster(&mut self, member: usize) -> Result<(), String> {
        (0..self.members.len()).for_each(|member| self.power_off(member));
        self.start(member, |config| config.force_new_cluster = true).await?;
        self.power_off(member);
        self.start(member, |_| {}).await
    }

    /// Drops all messages between a member and its peers, until the returned rules are healed.
    pub fn isolate(&self, member: usize) -> Vec<RuleId> {
        self.cut(Kinds::ALL, |from, to| from == member || to == member)
    }

    /// Drops the messages of these kinds whose sender and receiver satisfy `is_cut`, until the returned rules are healed.
    pub fn cut(&self, kinds: Kinds, is_cut: impl Fn(usize, usize) -> bool) -> Vec<RuleId> {
        let links = (0..self.members.len()).flat_map(|from| (0..self.members.len()).map(move |to| (from, to)));
        let rule = |(from, to)| Rule { from: self.id(from), to: self.id(to), kinds, effect: Effect::Drop(1.0) };
        links
            .filter(|&(from, to)| from != to && is_cut(from, to))
            .inspect(|&(from, to)| self.log(from, &format!("is cut off from {}", label(to))))
            .map(|link| self.side.net.add_rule(rule(link)))
            .collect()
    }

    pub fn heal(&self, rules: Vec<RuleId>) {
        super::log_action(self.side, "the links work again");
        rules.into_iter().for_each(|rule| _ = self.side.net.remove_rule(rule));
    }

    /// Makes the member apply the next suitable entry wrongly.
    pub fn inject(&self, member: usize, fault: InjectedFault) {
        self.log(member, &format!("will apply an entry wrongly ({fault:?})"));
        self.members[member].observer.inject(fault);
    }

    /// Stops a member, and inverts the last byte of each of its checkpoints.
    pub fn corrupt_checkpoints(&mut self, member: usize) {
        self.power_off(member);
        self.log(member, "gets a corrupt byte in each checkpoint");
        let checkpoints = self.disk(member).files().into_iter().filter(|(file, _)| file.ends_with(".ckpt"));
        checkpoints.for_each(|(file, len)| _ = self.disk(member).rot(&file, len - 1, 0xff));
    }

    /// Returns the file and the offset of each copy of a value on the member's disk.
    pub fn copies(&self, member: usize, value: &str) -> Vec<(String, u64)> {
        let disk = self.disk(member);
        let mut copies = Vec::new();
        for (file, len) in disk.files() {
            let bytes = disk.peek(&file, 0, len.min(SEARCHED_BYTES) as usize).unwrap_or_default();
            let offsets = (0..).zip(bytes.windows(value.len())).filter(|(_, window)| *window == value.as_bytes());
            copies.extend(offsets.map(|(offset, _)| (file.clone(), offset)));
        }
        copies
    }

    /// Flips a bit of a value in the member's WAL.
    pub fn corrupt(&self, member: usize, value: &str) -> Result<(), String> {
        self.log(member, &format!("gets a flipped bit in the value \"{value}\""));
        let copies = self.copies(member, value);
        let (file, offset) = copies.first().ok_or("an acknowledged value is not on the disk")?;
        let offset = offset + self.side.below("offset", value.len() as u64);
        self.disk(member).rot(file, offset, 1 << self.side.below("bit", 8));
        Ok(())
    }

    /// Repeats an action until it succeeds, for at most [`TIMEOUT`].
    pub async fn retry<T, E: Display, F: Future<Output = Result<T, E>>>(
        &self,
        action: &str,
        attempt: impl Fn() -> F,
    ) -> Result<T, String> {
        let time = self.side.nemesis.run_log.time();
        let deadline = time.now() + TIMEOUT;
        loop {
            match attempt().await {
                Ok(result) => return Ok(result),
                Err(error) if deadline < time.now() => {
                    return Err(format!("{action} still fails after {TIMEOUT:?}: {error}"));
                }
                Err(_) => {}
            }
            time.sleep(RETRY_INTERVAL).await;
        }
    }

    /// Writes the keys with these numbers through a member.
    pub async fn write(&self, member: usize, numbers: Range<u64>) -> Result<(), String> {
        self.log(member, &format!("is asked to write the keys {numbers:?}"));
        let client = self.client(member);
        for number in numbers {
            self.retry("a write", || client.put(key(number), value(number), None)).await?;
        }
        Ok(())
    }

    /// Requires that a linearizable read on the member returns exactly the first `count` keys.
    pub async fn require_keys(&self, member: usize, count: u64) -> Result<(), String> {
        let client = self.client(member);
        let read = self.retry("a read", || client.get("", Some(GetOptions::new().with_all_keys()))).await?;
        let text = |bytes: &[u8]| bytes.escape_ascii().to_string();
        let found = Vec::from_iter(read.kvs().iter().map(|kv| (text(kv.key()), text(kv.value()))));
        let expected = Vec::from_iter((0..count).map(|number| (key(number), value(number))));
        require(found == expected, || {
            format!("{} must have the first {count} keys, but it has {found:?}", label(member))
        })
    }

    /// Requires that a running member stops with an error that contains `cause`.
    pub async fn require_exit(&mut self, member: usize, cause: &str) -> Result<(), String> {
        let server = self.members[member].server.as_ref().expect("the member was started");
        let outcome = self.within(TIMEOUT, server.wait()).await.unwrap_or(Ok(()));
        self.require_error(member, "stop", outcome, cause)
    }

    /// Requires that a start with these flags fails with an error that contains `cause`.
    pub async fn require_refusal(
        &mut self,
        member: usize,
        flags: impl FnOnce(&mut Config),
        cause: &str,
    ) -> Result<(), String> {
        let outcome = self.start(member, flags).await;
        self.require_error(member, "refuse to start", outcome, cause)
    }

    fn require_error(
        &mut self,
        member: usize,
        action: &str,
        outcome: Result<(), String>,
        cause: &str,
    ) -> Result<(), String> {
        self.power_off(member);
        let actual = outcome.err().unwrap_or_else(|| "it is running".into());
        require(actual.contains(cause), || {
            format!("{} must {action} with \"{cause}\"; instead, {actual}", label(member))
        })
    }
}
