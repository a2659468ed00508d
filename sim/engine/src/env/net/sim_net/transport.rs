//! Runs the server's peer transport over simulated connections, and checks that it neither repeats nor alters a message.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use evenkeel::config::Config;
use evenkeel::env::queue::{Limits, Receiver, Sender, queue};
use evenkeel::env::{Accepted, Clock, Inbound, MessageKind, Network, Peer};
use evenkeel::ports::accept_peer;
use evenkeel::ports::peers::PeerTransport;
use evenkeel_client::{Connector, Duplex};
use evenkeel_raft::NodeId;
use futures_util::future::BoxFuture;
use madsim::runtime::NodeHandle;
use tokio::sync::mpsc;

use super::sidecar::Sidecar;
use super::{Delivery, NetEvent, Shared, SimNet, Socket};

/// The timeout that the server has for real sockets.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The queue in front of a member's inbox, at which arrivals are observed.
const ARRIVALS: Limits = Limits { items: 4_096, bytes: 128 << 20 };

/// The IDs and kinds of messages, by their sender, their receiver and their checksum.
pub(super) type Undelivered = BTreeMap<(NodeId, NodeId, u32), Vec<(u64, MessageKind)>>;

impl SimNet {
    /// Works like [`SimNet::plug`], but with the server's peer transport. Its tasks run on `node`.
    pub fn plug_transport(
        &self,
        id: NodeId,
        config: &Config,
        clock: Arc<dyn Clock>,
        node: &NodeHandle,
        has_proxy: bool,
    ) -> Arc<dyn Network> {
        self.0.with(|state, _| _ = state.undelivered.get_or_insert_default());
        let socket = self.socket(id);
        let connector: Arc<dyn Connector> = match has_proxy {
            true => Arc::new(Sidecar { network: socket.clone(), clock: clock.clone() }),
            false => socket.clone(),
        };
        let transport = PeerTransport::new(config, connector, clock);
        let mut port = self.0.streams.listen(id, &config.listen_peer_urls[0]);
        let accept = accept_peer(&transport);
        node.spawn(async move {
            while let Some(connection) = port.recv().await {
                tokio::spawn(accept(connection));
            }
        });
        Arc::new(Observed { socket, transport })
    }
}

impl Connector for Socket {
    fn connect(&self, url: &str) -> BoxFuture<'static, io::Result<Box<dyn Duplex>>> {
        let net = self.net.clone();
        let id = self.id;
        let life = self.life;
        let attempt = net.streams.peer_connector(id).connect(url);
        Box::pin(async move {
            let result = tokio::select! {
                biased;
                result = attempt => result,
                () = net.time.sleep(CONNECT_TIMEOUT) => Err(io::ErrorKind::TimedOut.into()),
            };
            // The tasks of a process that has exited remain until its machine is reset.
            if net.with(|state, _| state.board.lives(id, life)) { result } else { std::future::pending().await }
        })
    }
}

struct Observed {
    socket: Arc<Socket>,
    transport: PeerTransport,
}

impl Network for Observed {
    fn start(&self, me: NodeId, cluster: u64, inbox: Sender<Inbound>) {
        *self.socket.member.lock().expect("one thread") = me;
        self.socket.net.with(|state, _| state.board.moves(me, self.socket.id));
        let (sender, arrivals) = queue(ARRIVALS);
        self.transport.start(me, cluster, sender);
        tokio::spawn(observe(self.socket.net.clone(), me, arrivals, inbox));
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
        let (Socket { net, id, life, .. }, from) = (&*self.socket, *self.socket.member.lock().expect("one thread"));
        let filtered =
            net.with(|state, now| state.board.lives(*id, *life).then(|| state.board.filter(now, from, to, kind)));
        let Some((id, delivery)) = filtered else { return };
        (net.tap)(&NetEvent::Sent { at: net.time.now(), id, from, to, kind, bytes: &bytes, delivery });
        if matches!(delivery, Delivery::Arrives(_)) {
            let key = (from, to, crc32c::crc32c(&bytes));
            net.with(|state, _| state.undelivered.get_or_insert_default().entry(key).or_default().push((id, kind)));
            self.transport.send(to, kind, bytes);
        }
    }

    fn query(&self, url: String, bytes: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        self.transport.query(url, bytes)
    }

    fn listen(&self, url: &str) -> Option<mpsc::Receiver<Accepted>> {
        self.socket.listen(url)
    }

    fn connector(&self) -> Option<Arc<dyn Connector>> {
        self.socket.connector()
    }
}

/// Passes everything that arrives for the member `to` on to its inbox.
async fn observe(net: Arc<Shared>, to: NodeId, mut arrivals: Receiver<Inbound>, inbox: Sender<Inbound>) {
    while let Some(inbound) = arrivals.recv().await {
        let at = net.time.now();
        match inbound {
            Inbound::Message { from, ref bytes } => {
                let (bytes, key) = (bytes.clone(), (from, to, crc32c::crc32c(bytes)));
                let sent = net.with(|state, _| state.undelivered.as_mut()?.get_mut(&key)?.pop());
                let (id, kind) = sent.expect("the peer transport has repeated or altered a message");
                let taken = inbox.try_send(inbound).is_ok();
                (net.tap)(&NetEvent::Arrived { at, id, from, to, kind, bytes: &bytes, taken });
            }
            Inbound::Reset { peer } => {
                let taken = inbox.send(inbound).await.is_ok();
                (net.tap)(&NetEvent::Reset { at, member: to, peer, taken });
            }
            Inbound::Down { .. } => _ = inbox.send(inbound).await,
            Inbound::Query { .. } => _ = inbox.try_send(inbound),
        }
    }
}
