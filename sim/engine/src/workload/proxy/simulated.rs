//! Runs the server's proxy code in the clients' process, as a sidecar would.

use std::io;
use std::sync::Arc;

use evenkeel::proxy::{Proxy, ProxyConfig};
use evenkeel::transport::Origin;
use evenkeel::transport::connection::{self, ListenerConfig};
use evenkeel_client::raw::Channel;
use evenkeel_client::{ConnectOptions, Connector, Duplex};
use evenkeel_raft::Mutants;
use evenkeel_scenario::Resolved;
use futures_util::future::BoxFuture;
use tokio::sync::watch;

use crate::cluster::{ActiveCluster, mutant_config, settings};
use crate::env::clock::RunClock;
use crate::env::timer::Time;
use crate::workload::client::Shared;

/// The bytes that a connection between a client and its proxy buffers in each direction.
const CONNECTION_BYTES: usize = 16 << 10;

/// What a client process needs to start proxies.
pub(crate) struct Launcher(Mutants);

impl Launcher {
    pub(crate) fn new(resolved: &Resolved, _: &ActiveCluster) -> Launcher {
        Launcher(mutant_config::of(&resolved.cluster, 0))
    }

    pub(crate) fn start(&self, urls: &[String], options: ConnectOptions, shared: &Shared) -> Arc<Sidecar> {
        let below = |label: &str, limit| shared.draws.below(shared.draws.label(&format!("proxy/{label}")), limit);
        let config = ProxyConfig { mutants: self.0, ..settings::of_proxy(&below) };
        Sidecar::new(config, Channel::balanced(urls, options), shared.run_log.time())
    }
}

/// A running proxy.
pub struct Sidecar {
    /// The proxy's channel to the members.
    pub members: Channel,
    /// Its state and metrics.
    pub proxy: Arc<Proxy>,
    listener: Arc<ListenerConfig>,
    /// Never set, because the proxy ends with its process.
    stop: watch::Sender<bool>,
}

impl Sidecar {
    pub(crate) fn set_endpoints(&self, urls: &[String]) {
        self.members.set_endpoints(urls);
    }

    /// Starts a proxy that forwards to `members`.
    pub fn new(config: ProxyConfig, members: Channel, time: &Time) -> Arc<Sidecar> {
        let proxy = Proxy::new(config, members.clone(), Arc::new(RunClock(time.clone())));
        Arc::new(Sidecar { members, listener: Arc::new(proxy.listener()), proxy, stop: watch::Sender::new(false) })
    }

    /// Returns a channel from one client to this proxy.
    pub fn channel(self: &Arc<Self>, options: ConnectOptions) -> Channel {
        Channel::balanced(&["http://proxy:23790".to_owned()], options.with_connector(self.clone()))
    }
}

impl Connector for Sidecar {
    fn connect(&self, _: &str) -> BoxFuture<'static, io::Result<Box<dyn Duplex>>> {
        let (client, server) = tokio::io::duplex(CONNECTION_BYTES);
        tokio::spawn(connection::serve(server, Origin::default(), self.listener.clone(), self.stop.subscribe()));
        Box::pin(async move { Ok(Box::new(client) as Box<dyn Duplex>) })
    }
}
