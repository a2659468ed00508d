//! The operations that the nemesis and the run need from a cluster, whether it is simulated or consists of real
//! processes. The provided methods implement everything that does not depend on how a member runs.

use std::sync::Arc;
use std::time::Duration;

use evenkeel_check::rejections;
use evenkeel_check::suite::Config as OracleConfig;
use evenkeel_client::ConnectOptions;
use evenkeel_disk_model::Crash;
use evenkeel_raft::ready::Role;
use evenkeel_scenario::client::GatewayProtocol;
use evenkeel_scenario::cluster::Cluster as Settings;
use evenkeel_sim_base::record::inspection::Request;
use evenkeel_types::release::Release;
use tokio::task::JoinHandle;

use super::machine::{Host, Machine};
use crate::env::rng::Draws;
use crate::observe::names::Names;
use crate::observe::run_log::RunLog;

/// A member is killed if its graceful shutdown takes longer than this.
pub(super) const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// Where a client is located.
pub struct Location {
    /// The member whose links it shares.
    pub machine: u64,
    /// The members that it reaches without those links, because it is located at their site.
    pub site: Vec<u64>,
}

/// The members of one run. Every member that the run will ever have gets a machine in advance, and [`Names`] tracks the
/// current membership. A `number` identifies a machine, and is 1 for n1.
#[allow(async_fn_in_trait, reason = "callers use a concrete type, so they can tell that the futures are `Send`")]
pub trait Cluster {
    /// Whether the members are real processes, which can be observed only through their client API.
    const IS_REAL: bool;
    /// The external resources that the cluster needs.
    type Env;
    /// The part of a machine that is specific to this kind of cluster.
    type Host: Host;

    /// Creates a machine without data for each initial member and for each of the `joiners`. None is started yet.
    fn new(settings: &Settings, joiners: u64, run_log: &RunLog, draws: &Draws, env: &Self::Env) -> Self;

    /// Adapts the checkers' configuration to what can be observed of this cluster.
    fn checker_config(config: OracleConfig) -> OracleConfig {
        config
    }

    /// Returns all machines, starting with n1.
    fn machines(&self) -> &[Machine<Self::Host>];

    /// Returns the member IDs and the current membership.
    fn names(&self) -> &Names;

    /// Returns a member's peer URL.
    fn peer_url(&self, number: u64) -> String;

    /// Returns a second peer URL of the same machine, on which nothing listens.
    fn spare_peer_url(&self, number: u64) -> String;

    /// Returns a member's client URL.
    fn client_url(&self, number: u64) -> String;

    /// Returns the connection options for a client with a certificate for `name`, or without a certificate.
    fn client_options(&self, name: Option<&str>) -> ConnectOptions;

    /// Returns the options for a client that is located at a machine. All real processes have the same location.
    fn client_options_at(&self, _: &Location, name: Option<&str>) -> ConnectOptions {
        self.client_options(name)
    }

    /// Returns the options for a client of the JSON gateway, which may be located at a machine. Real clients use only gRPC.
    fn gateway_options(&self, _: GatewayProtocol, _: Option<&Location>, name: Option<&str>) -> ConnectOptions {
        self.client_options(name)
    }

    /// Spawns a task where the clients run.
    fn spawn<F>(&self, task: F) -> JoinHandle<F::Output>
    where
        F: Future<Output: Send + 'static> + Send + 'static;

    /// Spawns a task of the client group with this index, in a process that can be paused separately.
    fn spawn_in<F>(&self, _group: usize, task: F) -> JoinHandle<F::Output>
    where
        F: Future<Output: Send + 'static> + Send + 'static,
    {
        self.spawn(task)
    }

    /// Returns the limits that justify errors, if the members report enough for that check.
    fn limits(&self) -> Option<rejections::Limits> {
        None
    }

    /// Returns the sum of the counters with which a running member reports problems, if they can be read.
    fn problems(&self, _number: u64) -> Option<u64> {
        None
    }

    /// Arranges for a call of [`Cluster::inspect`] at the requested time.
    fn schedule_inspection(self: &Arc<Self>, _request: &Request) {}

    /// Reads the members' state for `sim inspect`, unless that has been done. Real processes cannot be inspected.
    fn inspect(&self, _request: &Request) {}

    /// Starts a member. Panics if it is already running.
    fn start(&self, number: u64);

    /// Shuts a member down gracefully, and waits until it has exited.
    async fn stop(&self, number: u64);

    /// Kills a member's process. A simulated machine can also lose power.
    fn kill(&self, number: u64, crash: Crash);

    /// Pauses a member's process.
    fn pause(&self, number: u64);

    /// Resumes a member's process.
    fn resume(&self, number: u64);

    /// Erases the data of a machine whose member is not running.
    fn wipe(&self, number: u64);

    /// Returns whether all members are running, are in the same term and have applied what was recently committed.
    fn converged(&self) -> bool;

    /// Returns the name and the message of a violation that the cluster detects itself, outside the checkers.
    fn broken(&self) -> Option<(&'static str, String)>;

    /// Sends a `MemberAdd` request. A cluster that can tell whether a rejection is justified also checks that.
    async fn watch_add<T>(&self, call: impl Future<Output = Result<T, tonic::Status>>) -> Result<T, tonic::Status> {
        call.await
    }

    /// Updates the members' counts of fsyncs and WAL segments, unless their observers do that on their own.
    fn sample_disk(&self) {}

    /// Returns whether a step is still checking a separate cluster.
    fn has_side_cluster(&self) -> bool {
        false
    }

    /// Releases what would outlive the run, such as processes.
    async fn end(&self) {}

    /// Returns the machine with this number.
    fn machine(&self, number: u64) -> &Machine<Self::Host> {
        &self.machines()[number as usize - 1]
    }

    /// Returns the numbers of all members, in order.
    fn numbers(&self) -> std::vec::IntoIter<u64> {
        self.names().present().into_iter()
    }

    /// Returns the machines of all members.
    fn members(&self) -> impl Iterator<Item = &Machine<Self::Host>> {
        self.numbers().map(|number| self.machine(number))
    }

    /// Returns an unused machine for a new member.
    fn spare(&self) -> Option<u64> {
        self.machines().iter().map(|machine| machine.number).find(|number| self.names().id(*number) == 0)
    }

    /// Returns the running member that considers itself the leader, or the one with the highest term if several do.
    fn leader(&self) -> Option<u64> {
        let leaders = self.members().filter(|m| m.observer.standing().role == Role::Leader && m.is_up());
        leaders.max_by_key(|m| m.observer.standing().term).map(|m| m.number)
    }

    /// Configures the machine's next process to join the cluster with its current membership.
    fn will_join(&self, number: u64) {
        self.machine(number).start_options().joins = true;
        self.rejoin(number, None);
    }

    /// Updates the member list of a machine that is configured to join, because the membership may have changed.
    /// `joining` is the machine that is currently being added, if any. Returns whether the list has changed.
    fn rejoin(&self, number: u64, joining: Option<u64>) -> bool {
        let mut options = self.machine(number).start_options();
        let before = options.members.clone();
        if options.joins {
            // Include a member whose `MemberAdd` request may still be in flight, as `etcdctl member list` would.
            let joining = joining.filter(|joining| self.names().id(*joining) != 0);
            options.members = self.numbers().chain([number]).chain(joining).collect();
        }
        options.members != before
    }

    /// Erases the machine's data, and configures its next process to replace the previous member.
    fn will_replace(&self, number: u64) {
        self.wipe(number);
        self.will_join(number);
        self.machine(number).start_options().replaces = true;
    }

    /// Corrupts the data of a member that is down, so that its next process must rejoin the cluster automatically. Returns
    /// false if that is not possible.
    fn will_rejoin(&self, _number: u64) -> bool {
        false
    }

    /// If the machine's automatic rejoin is waiting for a leader, makes its next process replace the member instead, and returns true.
    fn abandon_rejoin(&self, _number: u64) -> bool {
        false
    }

    /// Sets the release of the machine's next process.
    fn set_release(&self, number: u64, release: Release) {
        self.machine(number).start_options().release = release;
    }
}
