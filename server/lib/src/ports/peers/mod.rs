//! The peer transport. Members exchange messages over long-lived gRPC streams: one outgoing `Link` per peer, and the
//! peer port for incoming streams. It runs on any byte streams and any clock, and `RealNetwork` gives it real ones.

mod connection;
mod exchange;
mod inbound;
mod lane;
mod link;
#[cfg(not(madsim))]
mod real;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};

use bytes::Bytes;
use evenkeel_client::Connector;
use evenkeel_raft::{Mutants, NodeId};
use futures_core::future::BoxFuture;
use futures_util::StreamExt;
use tokio::sync::{Notify, watch};

use crate::config::Config;
use crate::env::queue::Sender;
use crate::env::{Clock, Inbound, MessageKind, Network, Peer, QUERY_TIMEOUT};
use crate::metrics::PeerMetrics;
use crate::service::inspect::Inspect;
use crate::transport::connection::ListenerConfig;

use inbound::{Own, Receiver, RefusalLog};
use link::Link;
#[cfg(not(madsim))]
pub use real::RealNetwork;

/// The peer transport of one member. Its owner accepts the connections of the peer port.
#[doc(hidden)]
pub struct PeerTransport {
    state: Arc<Mutex<State>>,
    connector: Arc<dyn Connector>,
    clock: Arc<dyn Clock>,
    mutants: Mutants,
    is_two_way: bool,
    metrics: PeerMetrics,
    inspect: Arc<OnceLock<Arc<dyn Inspect>>>,
    own: Arc<OnceLock<Own>>,
    /// Notified when a member of either program opens a stream.
    contacted: Arc<Notify>,
    stop: watch::Sender<bool>,
}

#[derive(Default)]
struct State {
    own: Option<NodeId>,
    links: BTreeMap<NodeId, Link>,
}

impl PeerTransport {
    /// `connector` must limit the duration of its attempts.
    pub fn new(config: &Config, connector: Arc<dyn Connector>, clock: Arc<dyn Clock>) -> PeerTransport {
        PeerTransport {
            state: Arc::default(),
            connector,
            clock,
            mutants: config.mutants,
            is_two_way: config.peer_indirect_paths,
            metrics: PeerMetrics::new(),
            inspect: Arc::default(),
            own: Arc::default(),
            contacted: Arc::default(),
            stop: watch::Sender::new(false),
        }
    }

    /// Closes all incoming and outgoing streams.
    pub fn stop(&self) {
        self.stop.send_replace(true);
        let mut state = self.state();
        state.own = None;
        state.links.clear();
    }

    /// Returns what a peer port serves, and the signal that ends it.
    pub(super) fn listener(&self) -> (Arc<ListenerConfig>, watch::Receiver<bool>) {
        let state = Arc::downgrade(&self.state);
        let reverse_streams = Box::new(move |peer, is_bulk| {
            Some(state.upgrade()?.lock().expect("not poisoned").links.get(&peer)?.reverse(is_bulk).boxed())
        });
        let receiver =
            Receiver::new(Arc::clone(&self.own), reverse_streams, self.contacted.clone(), self.stop.subscribe());
        (Arc::new(inbound::listener_config(receiver, self.inspect.clone(), self.clock.clone())), self.stop.subscribe())
    }

    fn with_query_timeout(
        &self,
        query: impl Future<Output = Result<Bytes, String>> + Send + 'static,
    ) -> BoxFuture<'static, Result<Bytes, String>> {
        let clock = self.clock.clone();
        Box::pin(async move {
            tokio::select! {
                biased;
                response = query => response,
                () = clock.sleep(QUERY_TIMEOUT) => Err(format!("no response within {QUERY_TIMEOUT:?}")),
            }
        })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("not poisoned")
    }
}

impl Network for PeerTransport {
    fn start(&self, me: NodeId, cluster: u64, inbox: Sender<Inbound>) {
        let is_two_way = self.is_two_way;
        let metrics = self.metrics.clone();
        let arrivals = Arc::default();
        let refusals = Arc::new(RefusalLog::new(self.clock.clone()));
        let clock = self.clock.clone();
        let mutants = self.mutants;
        let own = Own { me, cluster, inbox, arrivals, is_two_way, metrics, refusals, clock, mutants };
        assert!(self.own.set(own).is_ok(), "one network serves one member");
        self.state().own = Some(me);
    }

    fn set_peers(&self, peers: Vec<Peer>) {
        let mut state = self.state();
        let State { own: Some(me), links } = &mut *state else { return };
        links.retain(|_, link| peers.contains(&link.peer));
        for peer in peers {
            if peer.id != *me && !links.contains_key(&peer.id) {
                let counters = self.metrics.out(me.0, peer.id.0);
                let own = self.own.get().expect("the network has started");
                links.insert(peer.id, Link::open(peer, &self.connector, own, counters));
            }
        }
    }

    fn active_peers(&self) -> usize {
        self.state().links.values().filter(|link| link.is_up()).count()
    }

    fn is_connected(&self, peer: NodeId) -> bool {
        self.state().links.get(&peer).is_some_and(Link::is_up)
    }

    fn send(&self, to: NodeId, kind: MessageKind, bytes: Bytes) {
        if let Some(link) = self.state().links.get(&to) {
            link.send(kind, bytes);
        }
    }

    fn query(&self, url: String, bytes: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let connector = self.connector.clone();
        let clock = self.clock.clone();
        self.with_query_timeout(async move {
            link::ask(&*connector, clock, &url, bytes).await.map_err(|error| error.to_string())
        })
    }
}

#[cfg(all(test, not(madsim)))]
mod tests;
