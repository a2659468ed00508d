//! A network that finds peers by URL, as the real one does. The simulated network finds them by member ID, which is not
//! unique once directories are copied.

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use evenkeel::env::queue::{Limits, Sender, queue};
use evenkeel::env::{Accepted, Inbound, MessageKind, Network, Peer};
use evenkeel_client::Connector;
use evenkeel_raft::NodeId;
use futures_util::future::BoxFuture;
use prost::Message;
use tokio::sync::mpsc;

use super::site::{machine_at, station};

const INBOX: Limits = Limits { items: 4_096, bytes: 64 << 20 };

/// The field of an envelope that names its sender.
#[derive(Clone, PartialEq, Message)]
struct Source {
    #[prost(uint64, tag = "2")]
    from: u64,
}

pub struct ByUrl {
    machine: usize,
    inner: Arc<dyn Network>,
    /// Whether a member was sending to this machine when the process began.
    is_contacted: bool,
    /// The ID and the station of each peer.
    peers: Arc<Mutex<Vec<(NodeId, NodeId)>>>,
}

impl ByUrl {
    pub fn new(machine: usize, inner: Arc<dyn Network>, is_contacted: bool) -> ByUrl {
        ByUrl { machine, inner, is_contacted, peers: Arc::default() }
    }

    fn station_of(&self, peer: NodeId) -> Option<NodeId> {
        self.peers.lock().expect("one thread").iter().find(|(id, _)| *id == peer).map(|(_, station)| *station)
    }
}

impl Network for ByUrl {
    fn start(&self, _: NodeId, cluster: u64, inbox: Sender<Inbound>) {
        let (sender, mut arrivals) = queue(INBOX);
        let peers = self.peers.clone();
        self.inner.start(station(self.machine), cluster, sender);
        tokio::spawn(async move {
            while let Some(arrival) = arrivals.recv().await {
                let peers = peers.lock().expect("one thread");
                let at = |station| peers.iter().filter(move |(_, at)| *at == station).map(|(id, _)| *id);
                let deliver = |inbound| _ = inbox.try_send(inbound);
                match arrival {
                    Inbound::Message { bytes, .. } => {
                        let from = NodeId(Source::decode(&bytes[..]).expect("members send envelopes").from);
                        deliver(Inbound::Message { from, bytes });
                    }
                    Inbound::Down { peer } => at(peer).for_each(|peer| deliver(Inbound::Down { peer })),
                    Inbound::Reset { peer } => at(peer).for_each(|peer| deliver(Inbound::Reset { peer })),
                    query @ Inbound::Query { .. } => deliver(query),
                }
            }
        });
    }

    fn set_peers(&self, peers: Vec<Peer>) {
        let machines = peers.iter().filter_map(|peer| Some((peer.id, machine_at(&peer.urls)?)));
        let peers = Vec::from_iter(machines.filter(|(_, at)| *at != self.machine).map(|(id, at)| (id, station(at))));
        self.inner.set_peers(peers.iter().map(|&(_, id)| Peer { id, urls: Vec::new() }).collect());
        *self.peers.lock().expect("one thread") = peers;
    }

    fn active_peers(&self) -> usize {
        self.inner.active_peers()
    }

    fn is_connected(&self, peer: NodeId) -> bool {
        self.station_of(peer).is_some_and(|station| self.inner.is_connected(station))
    }

    fn send(&self, to: NodeId, kind: MessageKind, bytes: Bytes) {
        if let Some(station) = self.station_of(to) {
            self.inner.send(station, kind, bytes);
        }
    }

    fn query(&self, url: String, bytes: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        self.inner.query(url, bytes)
    }

    fn is_contacted(&self) -> BoxFuture<'static, bool> {
        Box::pin(std::future::ready(self.is_contacted))
    }

    fn listen(&self, url: &str) -> Option<mpsc::Receiver<Accepted>> {
        self.inner.listen(url)
    }

    fn connector(&self) -> Option<Arc<dyn Connector>> {
        self.inner.connector()
    }
}
