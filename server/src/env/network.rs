//! The seam for messages between members, and for the connections of clients where there are no sockets.

use std::future::Future;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use evenkeel_client::{Connector, Duplex};
use evenkeel_raft::NodeId;
use tokio::sync::{mpsc, oneshot};

use super::queue::{Sender, Weigh};

/// What a message between members is about. Lets the network keep heartbeats out of the queue behind bulk
/// data, and lets a scenario act on one kind only.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum MessageKind {
    /// Votes, pre-votes and their answers.
    Vote,
    /// Heartbeats and their answers.
    Heartbeat,
    /// Entries and their answers.
    Append,
    /// Read index requests and answers.
    Read,
    /// Proposals forwarded to the leader.
    Propose,
    /// Pieces of a snapshot and their answers.
    Snapshot,
    /// Questions between members outside Raft, such as lease renewals.
    Ask,
}

impl MessageKind {
    /// The name used in scenarios, logs and metrics.
    pub const fn name(self) -> &'static str {
        match self {
            MessageKind::Vote => "raft.vote",
            MessageKind::Heartbeat => "raft.heartbeat",
            MessageKind::Append => "raft.append",
            MessageKind::Read => "raft.read",
            MessageKind::Propose => "raft.propose",
            MessageKind::Snapshot => "raft.snapshot",
            MessageKind::Ask => "peer.ask",
        }
    }
}

/// A member to talk to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    /// Its id.
    pub id: NodeId,
    /// Where it listens for members.
    pub urls: Vec<String>,
}

/// What the network hands in.
#[derive(Debug)]
pub enum Inbound {
    /// A message, still encoded. The sender's id is claimed by the connection and checked against the message.
    Message {
        /// The member it came from.
        from: NodeId,
        /// The encoded envelope.
        bytes: Bytes,
    },
    /// A question of somebody who may not be a member.
    Query {
        /// The encoded question.
        bytes: Bytes,
        /// Takes the encoded answer; dropped when there is none.
        reply: oneshot::Sender<Bytes>,
    },
    /// Messages to this member cannot be delivered at present.
    Down {
        /// The member.
        peer: NodeId,
    },
    /// The connection to this member was refused after it had been up: its process is gone. Never said of a member
    /// that is only silent, nor after a break that a new connection has mended.
    Reset {
        /// The member.
        peer: NodeId,
    },
}

/// Smaller messages (heartbeats, votes, acknowledgements) weigh nothing in the inbox, so that large ones do not crowd
/// them out; a full queue of them is 16 MiB.
const SMALL_BYTES: usize = 4 << 10;

impl Weigh for Inbound {
    fn weight_bytes(&self) -> usize {
        match self {
            Inbound::Message { bytes, .. } | Inbound::Query { bytes, .. } if SMALL_BYTES <= bytes.len() => bytes.len(),
            Inbound::Message { .. } | Inbound::Query { .. } | Inbound::Down { .. } | Inbound::Reset { .. } => 0,
        }
    }
}

/// Fire-and-forget messages between members. May lose, delay and reorder any message, and repeat any but
/// [`MessageKind::Propose`]: a forwarded proposal that arrived twice would be two proposals, and the second could
/// overwrite a newer value long after the first was answered.
pub trait Network: Send + Sync {
    /// Begins to receive as `me`; everything that arrives goes to `inbox` (dropped when that is full).
    fn start(&self, me: NodeId, cluster: u64, inbox: Sender<Inbound>);
    /// Sets whom [`Network::send`] can reach.
    fn set_peers(&self, peers: Vec<Peer>);
    /// How many other members a connection is up to at present.
    fn active_peers(&self) -> usize;
    /// Whether a connection to this member is up at present. A network that cannot tell says no.
    fn is_connected(&self, _peer: NodeId) -> bool {
        false
    }
    /// Queues one encoded message. Never blocks; drops it when the queue to `to` is full.
    fn send(&self, to: NodeId, kind: MessageKind, bytes: Bytes);
    /// Asks whoever listens at `url`, member or not. Works before [`Network::start`]. Ends within [`QUERY_TIMEOUT`];
    /// the error says why there is no answer. The question may arrive although it failed, but never twice.
    fn query(&self, url: String, bytes: Bytes) -> Pin<Box<dyn Future<Output = Result<Bytes, String>> + Send>>;
    /// The numbers that the name of a host stands for; none when nobody knows.
    fn resolve(&self, _host: String) -> Pin<Box<dyn Future<Output = Vec<IpAddr>> + Send>> {
        Box::pin(std::future::ready(Vec::new()))
    }
    /// The connections of clients to `url`, until the receiver is dropped. None where ports are sockets.
    fn listen(&self, _url: &str) -> Option<mpsc::Receiver<Accepted>> {
        None
    }
    /// How this member reaches another one's port for clients. None where that is by sockets.
    fn connector(&self) -> Option<Arc<dyn Connector>> {
        None
    }
}

/// A client's connection.
pub struct Accepted {
    /// Its bytes.
    pub io: Box<dyn Duplex>,
    /// Who the network vouches that it is, as a certificate would.
    pub name: Option<Arc<str>>,
}

/// A question without an answer for this long has failed. Longer than a change of membership may take.
pub const QUERY_TIMEOUT: Duration = Duration::from_secs(8);
