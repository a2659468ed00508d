//! The clients of a drill's cluster, and limits on how long their calls may take.

use std::fmt::Display;
use std::time::Duration;

use evenkeel_client::raw::Channel;
use evenkeel_client::{Client, ConnectOptions};
use evenkeel_sim_engine::cluster::mutant_config;
use evenkeel_sim_engine::nemesis::misbehave::frames::Peer;
use evenkeel_sim_engine::nemesis::side_cluster::{MACHINES, client_url};

use super::{DrillCluster, TIMEOUT};
use crate::MustSucceed;

/// An action that ends within this time has waited for neither an election nor a periodic task.
pub const PROMPT: Duration = Duration::from_millis(300);

impl DrillCluster<'_> {
    /// Returns a client that sends each call once, to this member.
    pub fn client(&self, member: usize) -> Client {
        self.client_with(member, |options| options)
    }

    pub fn client_with(&self, member: usize, options: impl FnOnce(ConnectOptions) -> ConnectOptions) -> Client {
        Channel::pinned(&client_url(MACHINES[member]), options(self.client_options())).into()
    }

    /// Returns a client that chooses among all members and retries, as an application's does.
    pub fn balanced_client(&self, options: impl FnOnce(ConnectOptions) -> ConnectOptions) -> Client {
        let urls = Vec::from_iter(MACHINES[..self.members.len()].iter().copied().map(client_url));
        Channel::balanced(&urls, options(self.client_options())).into()
    }

    fn client_options(&self) -> ConnectOptions {
        let options = self.side.client_options(None).with_timeout(TIMEOUT / 4);
        mutant_config::in_library(self.members[0].config.mutants, options)
    }

    /// Opens a connection whose HTTP/2 frames the drill writes itself.
    pub async fn connect(&self, member: usize) -> Result<Peer, String> {
        let connected = self.side.net.streams().connector(None, None).connect(&client_url(MACHINES[member])).await;
        connected.map(Peer::new).must_succeed("a connection")
    }

    /// Returns `None` if `work` has not ended after `timeout`.
    pub async fn within<T>(&self, timeout: Duration, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            result = work => Some(result),
            () = self.sleep(timeout) => None,
        }
    }

    /// Requires that an action succeeds within [`PROMPT`].
    pub async fn promptly<T, E: Display>(
        &self,
        action: &str,
        work: impl Future<Output = Result<T, E>>,
    ) -> Result<T, String> {
        let outcome = self.within(PROMPT, work).await;
        outcome.ok_or_else(|| format!("{action} has not ended after {PROMPT:?}"))?.must_succeed(action)
    }

    /// Requires that an action is still waiting after `duration`.
    pub async fn require_waiting(&self, action: &str, duration: Duration, work: impl Future) -> Result<(), String> {
        self.within(duration, work).await.map_or(Ok(()), |_| Err(format!("{action} must wait, but it ends")))
    }
}
