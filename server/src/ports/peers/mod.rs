//! The peer transport. Members exchange messages over long-lived gRPC streams: one outgoing `Link` per peer, and the
//! peer port for incoming streams.

mod inbound;
mod lane;
mod link;

use std::collections::BTreeMap;
use std::future::Future;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use evenkeel_raft::NodeId;
use futures_util::StreamExt;
use tokio::sync::{Notify, watch};

use crate::config::Config;
use crate::env::queue::Sender;
use crate::env::real::files::{self, ConnectionClass};
use crate::env::{Inbound, MessageKind, Network, Peer, QUERY_TIMEOUT};
use crate::metrics::PeerMetrics;
use crate::service::inspect::Inspect;
use crate::transport::socket::{BindError, Port};
use crate::transport::tls::Tls;
use crate::transport::{http_client, listen};

use inbound::{Own, Receiver};
use link::Link;

/// How long [`Network::is_contacted`] listens. Members retry at least once a second, and may need a TLS handshake.
const CONTACT_TIMEOUT: Duration = Duration::from_secs(2);
/// On a loopback address without TLS, they retry three times within this time.
const LOCAL_CONTACT_TIMEOUT: Duration = Duration::from_millis(350);

/// The real peer network of a process that runs one member. Its ports are bound on creation, and served from the first
/// call of [`Network::start`], [`Network::query`] or [`Network::is_contacted`].
pub struct RealNetwork {
    state: Arc<Mutex<State>>,
    tls: Option<Tls>,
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
    listeners: Vec<Port>,
    own: Option<NodeId>,
    links: BTreeMap<NodeId, Link>,
}

impl RealNetwork {
    /// Binds all peer ports. If one fails, none stays bound. Must be called inside the runtime that will serve them.
    pub fn bind(config: &Config) -> Result<RealNetwork, BindError> {
        let urls = &config.listen_peer_urls;
        let tls = config.peer_tls.as_ref().map(|tls| Tls::open(tls, urls)).transpose().map_err(BindError::Tls)?;
        let listeners = Port::bind_all(urls, "listen-peer-urls", tls.as_ref(), config.socket_reuse_port)?;
        Ok(RealNetwork {
            state: Arc::new(Mutex::new(State { listeners, ..State::default() })),
            tls,
            is_two_way: config.peer_indirect_paths,
            metrics: PeerMetrics::new(),
            inspect: Arc::default(),
            own: Arc::default(),
            contacted: Arc::default(),
            stop: watch::Sender::new(false),
        })
    }

    /// Returns the listening addresses. The list is empty once the ports are being served.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.state().listeners.iter().filter_map(Port::address).collect()
    }

    /// Serves the HTTP endpoints of `member` on the peer port, and registers the network's metrics with the member's.
    pub fn show(&self, member: Arc<dyn Inspect>) {
        self.metrics.register_metrics(member.metrics());
        self.tls.iter().for_each(|tls| tls.register_metrics(member.metrics(), "peer"));
        assert!(self.inspect.set(member).is_ok(), "one network serves one member");
    }

    /// Closes all incoming and outgoing streams.
    pub fn stop(&self) {
        self.stop.send_replace(true);
        let mut state = self.state();
        state.own = None;
        state.links.clear();
    }

    /// Starts serving the ports, unless they are already served.
    fn open(&self) {
        let listeners = std::mem::take(&mut self.state().listeners);
        if listeners.is_empty() {
            return;
        }
        let state = Arc::downgrade(&self.state);
        let reverse_streams = Box::new(move |peer, is_bulk| {
            Some(state.upgrade()?.lock().expect("not poisoned").links.get(&peer)?.reverse(is_bulk).boxed())
        });
        let receiver =
            Receiver::new(Arc::clone(&self.own), reverse_streams, self.contacted.clone(), self.stop.subscribe());
        let listener_config = Arc::new(inbound::listener_config(receiver, Arc::clone(&self.inspect)));
        for listener in listeners {
            tokio::spawn(listen::serve(
                listener,
                listener_config.clone(),
                ConnectionClass::Members,
                None,
                self.stop.subscribe(),
            ));
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("not poisoned")
    }
}

impl Network for RealNetwork {
    fn start(&self, me: NodeId, cluster: u64, inbox: Sender<Inbound>) {
        let (is_two_way, metrics, (arrivals, refusal_logged)) =
            (self.is_two_way, self.metrics.clone(), Default::default());
        let own = Own { me, cluster, inbox, arrivals, is_two_way, metrics, refusal_logged };
        assert!(self.own.set(own).is_ok(), "one network serves one member");
        self.open();
        self.state().own = Some(me);
    }

    fn set_peers(&self, peers: Vec<Peer>) {
        let mut state = self.state();
        let State { own: Some(me), links, .. } = &mut *state else { return };
        links.retain(|_, link| peers.contains(&link.peer));
        for peer in peers {
            if peer.id != *me && !links.contains_key(&peer.id) {
                let counters = self.metrics.out(me.0, peer.id.0);
                let own = self.own.get().expect("the network has started");
                links.insert(peer.id, Link::open(peer, self.tls.as_ref(), own, counters));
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

    fn query(&self, url: String, bytes: Bytes) -> Pin<Box<dyn Future<Output = Result<Bytes, String>> + Send>> {
        self.open();
        let tls = self.tls.clone();
        Box::pin(async move {
            let ask = async {
                let files = files::of_this_process();
                let _turn = files.question().await;
                link::ask(&url, tls.as_ref(), bytes).await
            };
            let asked = tokio::time::timeout(QUERY_TIMEOUT, ask);
            asked.await.unwrap_or_else(|_| Err(format!("no response within {QUERY_TIMEOUT:?}")))
        })
    }

    fn members_page(&self, url: String) -> Pin<Box<dyn Future<Output = Option<String>> + Send>> {
        let tls = self.tls.clone().map(Tls::for_http1);
        Box::pin(async move { http_client::get(&url, "/members", tls.as_ref()).await.ok() })
    }

    fn is_contacted(&self) -> Pin<Box<dyn Future<Output = bool> + Send>> {
        let is_local = self.tls.is_none() && self.addresses().iter().all(|address| address.ip().is_loopback());
        let (timeout, contacted) =
            (if is_local { LOCAL_CONTACT_TIMEOUT } else { CONTACT_TIMEOUT }, self.contacted.clone());
        self.open();
        Box::pin(async move { tokio::time::timeout(timeout, contacted.notified()).await.is_ok() })
    }

    fn resolve(&self, host: String) -> Pin<Box<dyn Future<Output = Vec<IpAddr>> + Send>> {
        Box::pin(async move {
            let found = tokio::net::lookup_host((host, 0)).await;
            found.map(|found| found.map(|address| address.ip()).collect()).unwrap_or_default()
        })
    }
}

#[cfg(test)]
mod tests;
