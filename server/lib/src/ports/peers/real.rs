//! The peer transport on real sockets, with TLS and the limit on file descriptors.

use std::future::Future;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use evenkeel_raft::NodeId;

use super::PeerTransport;
use crate::config::Config;
use crate::env::queue::Sender;
use crate::env::real::clock::RealClock;
use crate::env::real::files::{self, ConnectionClass};
use crate::env::{Inbound, MessageKind, Network, Peer};
use crate::member::address;
use crate::service::inspect::Inspect;
use crate::transport::dial::PeerConnector;
use crate::transport::socket::{BindError, Port};
use crate::transport::tls::Tls;
use crate::transport::{http_client, listen};

/// How long [`Network::is_contacted`] listens. Members retry at least once a second, and may need a TLS handshake.
const CONTACT_TIMEOUT: Duration = Duration::from_secs(2);
/// If they connect directly to a loopback address without TLS, they are refused, and retry three times within this time.
const LOCAL_CONTACT_TIMEOUT: Duration = Duration::from_millis(350);

/// The real peer network of a process that runs one member. Its ports are bound on creation, and served from the first
/// call of [`Network::start`], [`Network::query`] or [`Network::is_contacted`].
pub struct RealNetwork {
    transport: PeerTransport,
    listeners: Mutex<Vec<Port>>,
    tls: Option<Tls>,
    /// Whether the advertised URLs are the default one or those that it listens on, so that no proxy is in between.
    is_direct: bool,
}

impl RealNetwork {
    /// Binds all peer ports. If one fails, none stays bound. Must be called inside the runtime that will serve them.
    pub fn bind(config: &Config) -> Result<RealNetwork, BindError> {
        let urls = &config.listen_peer_urls;
        let tls = config.peer_tls.as_ref().map(|tls| Tls::open(tls, urls)).transpose().map_err(BindError::Tls)?;
        let listeners = Port::bind_all(urls, "listen-peer-urls", tls.as_ref(), config.socket_reuse_port)?;
        let transport = PeerTransport::new(config, Arc::new(PeerConnector(tls.clone())), Arc::new(RealClock::new()));
        let advertised = &config.initial_advertise_peer_urls;
        let is_direct = address::same(advertised, urls) || *advertised == Config::default().initial_advertise_peer_urls;
        Ok(RealNetwork { transport, listeners: Mutex::new(listeners), tls, is_direct })
    }

    /// Returns the listening addresses. The list is empty once the ports are being served.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.listeners.lock().expect("not poisoned").iter().filter_map(Port::address).collect()
    }

    /// Serves the HTTP endpoints of `member` on the peer port, and registers the network's metrics with the member's.
    pub fn show(&self, member: Arc<dyn Inspect>) {
        self.transport.metrics.register_metrics(member.metrics());
        self.tls.iter().for_each(|tls| tls.register_metrics(member.metrics(), "peer"));
        assert!(self.transport.inspect.set(member).is_ok(), "one network serves one member");
    }

    /// Closes all incoming and outgoing streams.
    pub fn stop(&self) {
        self.transport.stop();
    }

    /// Starts serving the ports, unless they are already served.
    fn open(&self) {
        for port in self.listeners.lock().expect("not poisoned").drain(..) {
            let (listener, stop) = self.transport.listener();
            tokio::spawn(listen::serve(port, listener, ConnectionClass::Members, None, stop));
        }
    }
}

impl Network for RealNetwork {
    fn start(&self, me: NodeId, cluster: u64, inbox: Sender<Inbound>) {
        self.transport.start(me, cluster, inbox);
        self.open();
    }

    fn set_peers(&self, peers: Vec<Peer>) {
        self.transport.set_peers(peers);
    }

    fn active_peers(&self) -> usize {
        self.transport.active_peers()
    }

    fn is_connected(&self, peer: NodeId) -> bool {
        self.transport.is_connected(peer)
    }

    fn send(&self, to: NodeId, kind: MessageKind, bytes: Bytes) {
        self.transport.send(to, kind, bytes);
    }

    fn query(&self, url: String, bytes: Bytes) -> Pin<Box<dyn Future<Output = Result<Bytes, String>> + Send>> {
        self.open();
        let query = self.transport.query(url, bytes);
        self.transport.with_query_timeout(async move {
            let files = files::of_this_process();
            let _turn = files.question().await;
            query.await
        })
    }

    fn members_page(&self, url: String) -> Pin<Box<dyn Future<Output = Option<String>> + Send>> {
        let tls = self.tls.clone().map(Tls::for_http1);
        Box::pin(async move { http_client::get(&url, "/members", tls.as_ref()).await.ok() })
    }

    fn is_contacted(&self) -> Pin<Box<dyn Future<Output = bool> + Send>> {
        let is_local =
            self.is_direct && self.tls.is_none() && self.addresses().iter().all(|address| address.ip().is_loopback());
        let timeout = if is_local { LOCAL_CONTACT_TIMEOUT } else { CONTACT_TIMEOUT };
        let contacted = self.transport.contacted.clone();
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
