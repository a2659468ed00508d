//! The metrics and the status of the members in a drill.

use std::time::Duration;

use evenkeel::metrics::Metrics;
use evenkeel::metrics::facts::Facts;
use evenkeel::service::Inspector;
use evenkeel::service::etcd_peers::EtcdPeers;
use evenkeel::service::inspect::Inspect;
use evenkeel_raft::Role;
use evenkeel_sim_engine::observe::scrape::Scrape;

use super::{DrillCluster, RETRY_INTERVAL, TIMEOUT, label};
use crate::require_equal;

/// A new cluster has agreed on its version and its data format after this time, and then writes no entries of its own.
const BOOTSTRAP: Duration = Duration::from_secs(5);

impl DrillCluster<'_> {
    fn inspector(&self, member: usize) -> &Inspector {
        self.members[member].server.as_ref().expect("the member was started").inspector()
    }

    /// Waits until a new cluster is idle. Returns the positions of the leader and of the members after it.
    pub async fn leader_first(&self) -> Result<[usize; 3], String> {
        self.sleep(BOOTSTRAP).await;
        let leader = (0..self.members.len()).find(|member| self.inspector(*member).standing().role == Role::Leader);
        let leader = leader.ok_or("a healthy cluster has no leader")?;
        Ok(std::array::from_fn(|offset| (leader + offset) % self.members.len()))
    }

    /// Returns the usage of a resource in the member's inventory.
    pub fn resource(&self, member: usize, name: &str) -> usize {
        self.inspector(member).resources().iter().find(|usage| usage.name == name).expect("the resource exists").value
    }

    /// Requires that the member holds nothing of these resources.
    pub fn require_released(&self, member: usize, names: &[&str]) -> Result<(), String> {
        let check =
            |name: &&str| require_equal(&format!("{name} of {}", label(member)), self.resource(member, name), 0);
        names.iter().try_for_each(check)
    }

    /// Returns the member's counters, which is much cheaper than a scrape.
    pub fn metrics(&self, member: usize) -> &Metrics {
        self.inspector(member).metrics()
    }

    /// Returns the two hashes of the member's state, without the effect of its applied index, which every entry changes.
    pub fn state_hashes(&self, member: usize) -> (u128, u128) {
        let mut state = self.inspector(member).shared().state().clone();
        state.store.note_applied(u64::MAX, u64::MAX);
        (state.hash(), state.content_hash())
    }

    /// Returns the record that the member's peer port updates for each request of etcd's peer protocol.
    pub fn etcd_peers(&self, member: usize) -> &EtcdPeers {
        self.inspector(member).etcd_peers().expect("a member keeps this record")
    }

    pub fn facts(&self, member: usize) -> Facts {
        self.inspector(member).facts()
    }

    pub fn scrape(&self, member: usize) -> Scrape {
        Scrape::of(self.inspector(member))
    }

    pub fn metric(&self, member: usize, name: &str) -> Result<u64, String> {
        self.scrape(member).sum(name).ok_or_else(|| format!("{} lacks the metric {name}", label(member)))
    }

    /// Returns how many Raft snapshots the member has sent. With a short Raft log, even the bootstrap can need some.
    pub fn snapshots_sent(&self, member: usize) -> u64 {
        self.scrape(member).sum("etcd_network_snapshot_send_success").unwrap_or(0)
    }

    pub fn require_metrics(&self, member: usize, expected: &[(&str, u64)]) -> Result<(), String> {
        let scrape = self.scrape(member);
        let check = |(name, value): &(&str, u64)| {
            let sum = scrape.sum(name).ok_or_else(|| format!("{} lacks the metric {name}", label(member)))?;
            require_equal(&format!("the metric {name} of {}", label(member)), sum, *value)
        };
        expected.iter().try_for_each(check)
    }

    /// Requires that the metrics reach these values. The pauses grow, because a scrape is expensive.
    pub async fn await_metrics(&self, member: usize, expected: &[(&str, u64)]) -> Result<(), String> {
        let mut pause = RETRY_INTERVAL;
        loop {
            self.sleep(pause).await;
            pause *= 2;
            match self.require_metrics(member, expected) {
                Err(_) if pause < TIMEOUT => {}
                outcome => return outcome,
            }
        }
    }
}
