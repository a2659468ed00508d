//! Administers a cluster of real processes. Each step ends when all members have applied it.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use evenkeel_client::{
    AlarmAction, AlarmOptions, AlarmType, Client, CompactionOptions, ConnectOptions, DowngradeAction, Error,
    MemberAddOptions, Permission, PutOptions,
};
use rand::{RngExt, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;

use crate::migration::output;
use crate::support::{Cluster, Node, oracle_program, page, until};

const MACHINES: usize = 4;

/// What an operator does. A step that is impossible in the current cluster does nothing.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Step {
    Write,
    Compact,
    AddRole,
    AddLearner,
    Update,
    Promote,
    Remove,
    Restore,
    RestoreWithBump,
    ForceNewCluster,
    Alarm,
    Defragment,
    Restart,
    Upgrade,
    Downgrade,
    CancelDowngrade,
}

/// A member's role in Raft.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Role {
    Voter,
    Learner,
    /// A learner that etcd lists as a voter.
    Mislisted,
}

pub struct Operator {
    pub random: Xoshiro256PlusPlus,
    pub cluster: Cluster,
    /// The members, by their position in `cluster`.
    pub roles: BTreeMap<usize, Role>,
    /// The directory of each available etcd, by minor version.
    pub releases: BTreeMap<u32, PathBuf>,
    pub minor: u32,
    snapshot_count: u64,
}

/// Repeats a call until it succeeds, because any step can cause an election.
pub async fn retry<T>(what: &str, call: impl AsyncFn() -> Result<T, Error>) -> T {
    let mut result = None;
    let mut last = String::new();
    until(what, async || {
        match call().await.map_err(|error| error.to_string()) {
            Ok(value) => result = Some(value),
            Err(error) if error == last => {}
            Err(error) => {
                println!("    {what}: {error}");
                last = error;
            }
        }
        result.is_some()
    })
    .await;
    result.unwrap()
}

/// Like [`retry`], for a call that fails with `done` if an earlier attempt has taken effect.
async fn retry_unless<T>(what: &str, done: &str, call: impl AsyncFn() -> Result<T, Error>) {
    retry(what, async || call().await.err().filter(|error| !error.message().contains(done)).map_or(Ok(()), Err)).await;
}

impl Operator {
    /// Starts a cluster of one of these versions. Returns `None` if one of them is missing.
    pub async fn start(seed: u64, versions: &str, snapshot_count: u64) -> Option<Operator> {
        let release = |version: &str| {
            // Debian's package is etcd 3.4.
            let minor = version.split('.').nth(1).map_or(4, |minor| minor.parse().unwrap());
            Some((minor, oracle_program(version, "etcd")?.parent()?.to_owned()))
        };
        let releases: BTreeMap<_, _> = versions.split(',').map(release).collect::<Option<_>>()?;
        let mut random = Xoshiro256PlusPlus::seed_from_u64(seed);
        let mut cluster = Cluster::new(MACHINES);
        let minor = *releases.keys().nth(random.random_range(0..releases.len()))?;
        println!("seed {seed}: etcd 3.{minor}, a snapshot every {snapshot_count} entries");
        let flags = format!(
            "--snapshot-count={snapshot_count} --heartbeat-interval=50 --election-timeout=500 \
             --strict-reconfig-check=false --logger=zap"
        );
        cluster.nodes.iter_mut().for_each(|node| flags.split(' ').for_each(|flag| node.add(flag)));
        let mut operator = Operator { random, cluster, roles: BTreeMap::new(), releases, minor, snapshot_count };
        operator.choose_initial_members();
        operator.start_etcd().await;
        Some(operator)
    }

    /// Calls `action` for each member.
    pub fn each(&mut self, mut action: impl FnMut(&mut Node)) {
        self.roles.keys().for_each(|at| action(&mut self.cluster.nodes[*at]));
    }

    /// The first member with this role.
    pub fn find(&self, role: Role) -> Option<usize> {
        self.roles.keys().copied().find(|at| self.roles[at] == role)
    }

    pub fn voter(&self) -> usize {
        self.find(Role::Voter).unwrap()
    }

    pub async fn client(&self, at: usize) -> Client {
        let options = ConnectOptions::new().with_timeout(Duration::from_secs(3));
        retry("connect", async || Client::connect([&self.cluster.nodes[at].endpoint], Some(options.clone())).await)
            .await
    }

    fn program(&self, name: &str) -> PathBuf {
        self.releases[&self.minor].join(name)
    }

    fn choose_initial_members(&mut self) {
        self.roles = (0..self.random.random_range(1..MACHINES)).map(|at| (at, Role::Voter)).collect();
        self.set_initial_cluster("new");
    }

    fn set_initial_cluster(&mut self, state: &str) {
        let mut members = Vec::new();
        self.each(|node| members.push(format!("{}={}", node.name, node.peer)));
        self.each(|node| {
            node.add(&format!("--initial-cluster={}", members.join(",")));
            node.add(&format!("--initial-cluster-state={state}"));
        });
    }

    /// Starts all members with the current version of etcd.
    pub async fn start_etcd(&mut self) {
        let etcd = self.program("etcd");
        self.cluster.nodes.iter_mut().for_each(|node| node.program.clone_from(&etcd));
        self.each(Node::start);
        self.settle().await;
        self.await_version(self.minor).await;
    }

    async fn await_version(&self, minor: u32) {
        for at in self.roles.keys() {
            until("the cluster version and the storage version are set", async || {
                let versions = page(&self.cluster.nodes[*at].endpoint, "/version");
                let has = |name| versions.contains(&format!(r#""{name}":"3.{minor}.0""#));
                has("etcdcluster") && (self.minor < 6 || has("storage"))
            })
            .await;
        }
    }

    /// Waits until all members have applied what is committed.
    pub async fn settle(&self) {
        let voter = self.client(self.voter()).await;
        retry("a read", async || voter.get("key", None).await).await;
        let index = retry("status", async || voter.status().await).await.raft_index();
        for at in self.roles.keys() {
            let client = self.client(*at).await;
            until("a member catches up", async || {
                client.status().await.is_ok_and(|it| index <= it.raft_applied_index())
            })
            .await;
        }
    }

    /// A member's ID, and whether it is listed as a learner.
    async fn listed(&self, at: usize) -> (u64, bool) {
        let client = self.client(self.voter()).await;
        let list = retry("member list", async || client.member_list().await).await;
        let member = list.members().iter().find(|it| it.peer_urls().contains(&self.cluster.nodes[at].peer)).unwrap();
        (member.id(), member.is_learner())
    }

    /// Saves a snapshot file.
    pub fn save(&self) -> PathBuf {
        let file = self.cluster.directory().join("backup.db");
        let endpoint = &self.cluster.nodes[self.voter()].endpoint;
        output(Command::new(self.program("etcdctl")).args(["--endpoints", endpoint, "snapshot", "save"]).arg(&file))
            .unwrap();
        file
    }

    pub async fn remove(&mut self, at: usize) {
        let (id, _) = self.listed(at).await;
        self.roles.remove(&at);
        let client = self.client(self.voter()).await;
        retry_unless("member remove", "not found", async || client.member_remove(id).await).await;
        self.cluster.nodes[at].kill();
        self.cluster.nodes[at].wipe();
    }

    pub async fn run(&mut self, steps: &[Step]) {
        for step in steps {
            println!("  {step:?} at 3.{} with {:?}", self.minor, self.roles);
            Box::pin(self.step(*step)).await;
            self.settle().await;
        }
    }

    async fn step(&mut self, step: Step) {
        let client = self.client(self.voter()).await;
        let number = self.random.random_range(0..1_000_usize);
        let any = *self.roles.keys().nth(number % self.roles.len()).unwrap();
        let learner = self.find(Role::Learner).or(self.find(Role::Mislisted));
        match step {
            Step::Write => write(&client, number).await,
            Step::Compact => {
                let now = retry("a read", async || client.get("key", None).await).await.header().unwrap().revision();
                let revision = (now - number as i64 % 3).max(1);
                let options = || CompactionOptions::new().with_physical();
                retry_unless("compact", "compacted", async || client.compact(revision, Some(options())).await).await;
            }
            Step::AddRole => {
                let role = &format!("role-{number}");
                retry_unless("role add", "exists", async || client.role_add(role).await).await;
                retry("grant", async || client.role_grant_permission(role, Permission::read_write("key")).await).await;
            }
            Step::AddLearner if self.find(Role::Learner).is_none() => {
                let Some(at) = (0..MACHINES).find(|at| !self.roles.contains_key(at)) else { return };
                // etcd derives the ID from the URL and the current second, and never reuses one.
                self.cluster.nodes[at].moves();
                let url = &self.cluster.nodes[at].peer;
                let options = || Some(MemberAddOptions::new().with_is_learner());
                retry_unless("member add", "exist", async || client.member_add([url], options()).await).await;
                self.settle().await;
                self.roles.insert(at, Role::Learner);
                self.set_initial_cluster("existing");
                self.cluster.nodes[at].start();
            }
            Step::Update => {
                let at = learner.unwrap_or(any);
                let ((id, _), url) = (self.listed(at).await, &self.cluster.nodes[at].peer);
                retry("member update", async || client.member_update(id, [url.clone()]).await).await;
                if learner.is_some() && !self.listed(at).await.1 {
                    self.roles.insert(at, Role::Mislisted);
                }
            }
            Step::Promote => {
                let Some(at) = learner else { return };
                let (id, is_learner) = self.listed(at).await;
                let promote = async || match client.member_promote(id).await {
                    Err(error) if error.message().ends_with("can only promote a learner member") => Ok(()),
                    outcome => outcome.map(drop),
                };
                retry("member promote", promote).await;
                self.roles.extend(is_learner.then_some((at, Role::Voter)));
            }
            Step::Remove if any != self.voter() => self.remove(any).await,
            Step::Restore | Step::RestoreWithBump => {
                self.restore(step == Step::RestoreWithBump && 4 < self.minor).await
            }
            Step::ForceNewCluster => self.force_new_cluster(&client).await,
            Step::Alarm => {
                let (id, _) = self.listed(any).await;
                let options = || Some(AlarmOptions::new().with_member(id));
                retry("alarm", async || client.alarm(AlarmAction::Activate, AlarmType::Nospace, options()).await).await;
            }
            Step::Defragment => _ = retry("defragment", async || client.defragment().await).await,
            Step::Restart => self.restart(self.minor).await,
            Step::Upgrade if self.releases.contains_key(&(self.minor + 1)) => self.upgrade(&client).await,
            Step::Downgrade | Step::CancelDowngrade if 5 < self.minor => {
                let lower = self.minor - 1;
                let downgrade = async |action| client.downgrade(action, format!("3.{lower}.0")).await;
                retry_unless("downgrade", "in progress", async || downgrade(DowngradeAction::Enable).await).await;
                self.await_version(lower).await;
                if step == Step::Downgrade && self.releases.contains_key(&lower) {
                    self.restart(lower).await;
                    let peer = &self.cluster.nodes[self.voter()].peer;
                    until("the downgrade ends", async || page(peer, "/downgrade/enabled").ends_with("false")).await;
                } else {
                    retry_unless("cancel", "no inflight", async || downgrade(DowngradeAction::Cancel).await).await;
                    self.await_version(self.minor).await;
                }
            }
            Step::AddLearner | Step::Remove | Step::Upgrade | Step::Downgrade | Step::CancelDowngrade => {}
        }
    }

    async fn upgrade(&mut self, client: &Client) {
        // etcd 3.7 panics at the v2 requests that 3.5 has written, so a snapshot must follow them.
        if self.minor == 6 {
            let usual = format!("--snapshot-count={}", self.snapshot_count);
            self.each(|node| node.add("--snapshot-count=5"));
            self.restart(self.minor).await;
            write(client, 0).await;
            self.settle().await;
            self.each(|node| node.add(&usual));
        }
        self.restart(self.minor + 1).await;
    }

    async fn restart(&mut self, minor: u32) {
        let is_crash = minor == self.minor;
        // etcd stores its commit index only with the next entry. Without one, it would wait for the vote of a removed member.
        let client = self.client(self.voter()).await;
        retry("an entry", async || client.delete("absent", None).await).await;
        self.each(|node| if is_crash { node.kill() } else { drop(node.terminate()) });
        self.minor = minor;
        // etcd 3.7 takes the roles from the member list.
        self.roles
            .values_mut()
            .filter(|role| **role == Role::Mislisted && 7 <= minor)
            .for_each(|role| *role = Role::Voter);
        self.start_etcd().await;
    }

    async fn restore(&mut self, with_bump: bool) {
        let file = self.save();
        let tool = self.program(if self.minor == 4 { "etcdctl" } else { "etcdutl" });
        self.each(Node::kill);
        self.each(|node| node.wipe());
        self.choose_initial_members();
        self.each(|node| {
            let shared = ["--name", "--data-dir", "--initial-cluster=", "--initial-advertise"];
            let flags = node.arguments().iter().filter(|flag| shared.iter().any(|name| flag.starts_with(name)));
            let bump = ["--bump-revision=1000000", "--mark-compacted"].into_iter().filter(|_| with_bump);
            output(Command::new(&tool).args(["snapshot", "restore"]).arg(&file).args(flags).args(bump)).unwrap();
        });
        self.start_etcd().await;
    }

    async fn force_new_cluster(&mut self, client: &Client) {
        // Older releases discard the last entry, which must not be a membership change.
        write(client, 0).await;
        let survivor = self.voter();
        self.each(Node::kill);
        self.roles.keys().filter(|at| **at != survivor).for_each(|at| self.cluster.nodes[*at].wipe());
        self.roles.retain(|at, _| *at == survivor);
        self.each(|node| node.add("--force-new-cluster=true"));
        self.start_etcd().await;
        self.each(|node| node.add("--force-new-cluster=false"));
        // Older releases also keep the learners.
        let ((own, _), list) = (self.listed(survivor).await, retry("list", async || client.member_list().await).await);
        for member in list.members().iter().filter(|member| member.id() != own) {
            retry_unless("member remove", "not found", async || client.member_remove(member.id()).await).await;
        }
    }
}

/// Disarms the alarms, and then grants a lease, writes keys and deletes one.
async fn write(client: &Client, number: usize) {
    retry("writes", async || {
        for alarm in client.alarm(AlarmAction::Get, AlarmType::None, None).await?.alarms() {
            let member = AlarmOptions::new().with_member(alarm.member_id());
            client.alarm(AlarmAction::Deactivate, alarm.alarm(), Some(member)).await?;
        }
        let lease = client.lease_grant(3_600, None).await?.id();
        for key in number..number + 8 {
            let options = (key % 3 == 0).then(|| PutOptions::new().with_lease(lease));
            client.put(format!("key-{}", key % 20), number.to_string(), options).await?;
        }
        client.delete(format!("key-{}", number % 20), None).await
    })
    .await;
}
