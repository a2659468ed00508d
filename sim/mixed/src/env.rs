//! Implements the previous release's disk, network, clock and secrets with the simulated ones.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use evenkeel::env::secrets::{Password, Secrets};
use evenkeel::env::{Accepted, Clock, Env, Inbound, MessageKind, Network, Peer, queue};
use evenkeel_client::Connector;
use evenkeel_raft::NodeId;
use evenkeel_sim::cluster::simulated::builds::Start;
use evenkeel_storage::{Disk, File, OpenMode, Pending, ReadPriority, Reading};
use futures_util::future::BoxFuture;
use tokio::sync::mpsc::{self, error::TrySendError};

use crate::observer::OldObserver;

/// The queue in front of the member's inbox. It is emptied at once unless the member is paused.
const TRANSIT: queue::Limits = queue::Limits { items: 4_096, bytes: 128 << 20 };

pub fn adapt(start: Start) -> old::env::Env {
    let Env { disk, network, clock, seed, secrets, .. } = start.env;
    old::env::Env {
        disk: Arc::new(Old(disk)),
        network: Arc::new(Old(network)),
        clock: Arc::new(Old(clock)),
        seed,
        secrets: Arc::new(Old(secrets)),
        observer: Arc::new(OldObserver(start.observer)),
    }
}

/// Implements the previous release's version of the trait `T`.
struct Old<T: ?Sized>(Arc<T>);

/// Implements the methods whose types are the same in both releases.
macro_rules! forward {
    ($($name:ident($($argument:ident: $kind:ty),*) $(-> $result:ty)?;)*) => {
        $(fn $name(&self, $($argument: $kind),*) $(-> $result)? { self.0.$name($($argument),*) })*
    };
}

impl old_storage::Disk for Old<dyn Disk> {
    forward! {
        create_dir_all(dir: &str) -> Pending;
        list(dir: &str) -> Pending<Vec<String>>;
        rename(from: &str, to: &str) -> Pending;
        remove(path: &str) -> Pending;
        sync_dir(dir: &str) -> Pending;
        open_segments_max() -> usize;
    }

    fn open(&self, path: &str, mode: old_storage::OpenMode) -> Pending<Arc<dyn old_storage::File>> {
        let mode = match mode {
            old_storage::OpenMode::Read => OpenMode::Read,
            old_storage::OpenMode::Write => OpenMode::Write,
            old_storage::OpenMode::Create => OpenMode::Create,
        };
        let file = self.0.open(path, mode);
        Box::pin(async { Ok(Arc::new(Old(file.await?)) as _) })
    }
}

impl old_storage::File for Old<dyn File> {
    forward! {
        len() -> Pending<u64>;
        read_cached(offset: u64, buffer: &mut [u8]) -> bool;
        read_ahead(range: Range<u64>);
        write_at(offset: u64, data: Bytes) -> Pending;
        set_len(len: u64) -> Pending;
        sync() -> Pending;
        write_at_and_sync(offset: u64, data: Bytes) -> Pending;
    }
    #[cfg(feature = "since-0-4")]
    forward! {
        write_both_and_sync(first: (u64, Bytes), second: (u64, Bytes)) -> Pending;
        reserve_and_sync(offset: u64, zeros: Bytes) -> Pending;
    }

    fn read(&self, ranges: Vec<Range<u64>>, priority: old_storage::ReadPriority) -> Reading {
        self.0.read(
            ranges,
            if priority == old_storage::ReadPriority::All { ReadPriority::All } else { ReadPriority::One },
        )
    }
}

impl old::env::Clock for Old<dyn Clock> {
    forward! {
        monotonic() -> Duration;
        wall() -> Duration;
        sleep(duration: Duration) -> BoxFuture<'static, ()>;
    }
}

impl old::env::secrets::Secrets for Old<dyn Secrets> {
    forward! {
        random() -> u128;
        hash(password: Password) -> BoxFuture<'_, Vec<u8>>;
        matches(password: Password, hash: Vec<u8>) -> BoxFuture<'_, bool>;
        hashes_at_once() -> usize;
        sign(message: &[u8]) -> Option<Vec<u8>>;
        has_signed(message: &[u8], signature: &[u8]) -> bool;
    }
}

impl old_client::Connector for Old<dyn Connector> {
    fn connect(&self, url: &str) -> BoxFuture<'static, io::Result<Box<dyn old_client::Duplex>>> {
        let stream = self.0.connect(url);
        Box::pin(async { Ok(Box::new(stream.await?) as _) })
    }
}

impl old::env::Network for Old<dyn Network> {
    forward! {
        active_peers() -> usize;
        query(url: String, bytes: Bytes) -> BoxFuture<'static, Result<Bytes, String>>;
    }
    #[cfg(feature = "since-0-4")]
    forward! {
        members_page(url: String) -> BoxFuture<'static, Option<String>>;
        is_contacted() -> BoxFuture<'static, bool>;
    }

    fn start(&self, me: old_raft::NodeId, cluster: u64, inbox: old::env::queue::Sender<old::env::Inbound>) {
        let (sender, mut transit) = queue::queue(TRANSIT);
        self.0.start(NodeId(me.0), cluster, sender);
        tokio::spawn(async move {
            let id = |id: NodeId| old_raft::NodeId(id.0);
            while let Some(inbound) = transit.recv().await {
                let inbound = match inbound {
                    Inbound::Message { from, bytes } => old::env::Inbound::Message { from: id(from), bytes },
                    Inbound::Query { bytes, reply } => old::env::Inbound::Query { bytes, reply },
                    Inbound::Down { peer } => old::env::Inbound::Down { peer: id(peer) },
                    Inbound::Reset { peer } => old::env::Inbound::Reset { peer: id(peer) },
                };
                if let Err(TrySendError::Closed(_)) = inbox.try_send(inbound) {
                    return;
                }
            }
        });
    }

    fn set_peers(&self, peers: Vec<old::env::Peer>) {
        self.0.set_peers(peers.into_iter().map(|peer| Peer { id: NodeId(peer.id.0), urls: peer.urls }).collect());
    }

    fn is_connected(&self, peer: old_raft::NodeId) -> bool {
        self.0.is_connected(NodeId(peer.0))
    }

    fn send(&self, to: old_raft::NodeId, kind: old::env::MessageKind, bytes: Bytes) {
        let kind = match kind {
            old::env::MessageKind::Vote => MessageKind::Vote,
            old::env::MessageKind::Heartbeat => MessageKind::Heartbeat,
            old::env::MessageKind::Append => MessageKind::Append,
            old::env::MessageKind::Read => MessageKind::Read,
            old::env::MessageKind::Propose => MessageKind::Propose,
            old::env::MessageKind::Snapshot => MessageKind::Snapshot,
            old::env::MessageKind::Ask => MessageKind::Ask,
        };
        self.0.send(NodeId(to.0), kind, bytes);
    }

    fn listen(&self, url: &str) -> Option<mpsc::Receiver<old::env::Accepted>> {
        let mut port = self.0.listen(url)?;
        let (sender, accepted) = mpsc::channel(1);
        tokio::spawn(async move {
            let forward = async {
                while let Some(Accepted { io, name }) = port.recv().await {
                    _ = sender.send(old::env::Accepted { io: Box::new(io), name }).await;
                }
            };
            tokio::select! {
                biased;
                () = sender.closed() => {}
                () = forward => {}
            }
        });
        Some(accepted)
    }

    fn connector(&self) -> Option<Arc<dyn old_client::Connector>> {
        Some(Arc::new(Old(self.0.connector()?)))
    }
}
