//! The network interface for messages between members, and for client connections where there are no real sockets.

use std::future::Future;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use evenkeel_client::{Connector, Duplex};
use evenkeel_raft::NodeId;
pub use evenkeel_types::env::MessageKind;
use tokio::sync::{mpsc, oneshot};

use super::queue::{Sender, Weigh};

/// A member to talk to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    /// Its member ID.
    pub id: NodeId,
    /// Its peer URLs.
    pub urls: Vec<String>,
}

/// What the network delivers to the member.
#[derive(Debug)]
pub enum Inbound {
    /// An encoded message. The connection claims the sender's ID, which is checked against the message.
    Message {
        /// The member it came from.
        from: NodeId,
        /// The encoded envelope.
        bytes: Bytes,
    },
    /// A peer RPC from a caller that may not be a member.
    Query {
        /// The encoded request.
        bytes: Bytes,
        /// Receives the encoded response. It is dropped if there is none.
        reply: oneshot::Sender<Bytes>,
    },
    /// Messages to this member cannot be delivered at present.
    Down {
        /// The member.
        peer: NodeId,
    },
    /// A connection to this member was refused after it had been up, which means that its process is gone. This is
    /// never reported for a member that is merely silent, or for a broken connection that was re-established.
    Reset {
        /// The member.
        peer: NodeId,
    },
}

/// Smaller messages (heartbeats, votes, acknowledgements) do not count toward the inbox's byte limit, so that large
/// messages cannot crowd them out. A queue full of them takes at most 16 MiB.
const SMALL_BYTES: usize = 4 << 10;

impl Weigh for Inbound {
    fn weight_bytes(&self) -> usize {
        match self {
            Inbound::Message { bytes, .. } | Inbound::Query { bytes, .. } if SMALL_BYTES <= bytes.len() => bytes.len(),
            Inbound::Message { .. } | Inbound::Query { .. } | Inbound::Down { .. } | Inbound::Reset { .. } => 0,
        }
    }
}

/// Fire-and-forget messages between members. The network may lose, delay and reorder any message, and may duplicate any
/// except [`MessageKind::Propose`]. A forwarded proposal that arrived twice would be applied twice, and the second copy
/// could overwrite a newer value long after the first was acknowledged.
pub trait Network: Send + Sync {
    /// Starts receiving as `me`. Everything that arrives goes to `inbox`, or is dropped if that is full.
    fn start(&self, me: NodeId, cluster: u64, inbox: Sender<Inbound>);
    /// Sets the peers that [`Network::send`] can reach.
    fn set_peers(&self, peers: Vec<Peer>);
    /// The number of peers that are currently connected.
    fn active_peers(&self) -> usize;
    /// Whether this peer is currently connected. An implementation that cannot tell returns false.
    fn is_connected(&self, _peer: NodeId) -> bool {
        false
    }
    /// Queues one encoded message. Never blocks; drops it when the queue to `to` is full.
    fn send(&self, to: NodeId, kind: MessageKind, bytes: Bytes);
    /// Sends a request to `url`, whether or not a member listens there. It works before [`Network::start`], and
    /// completes within [`QUERY_TIMEOUT`] with the response or the reason for the failure. A failed request may still
    /// have been delivered, but no request is delivered twice.
    fn query(&self, url: String, bytes: Bytes) -> Pin<Box<dyn Future<Output = Result<Bytes, String>> + Send>>;
    /// Fetches the page `/members` from the peer port at `url`, which etcd serves too. Returns `None` if that fails.
    fn members_page(&self, _url: String) -> Pin<Box<dyn Future<Output = Option<String>> + Send>> {
        Box::pin(std::future::ready(None))
    }
    /// Listens briefly before [`Network::start`], and returns whether a member tries to send messages to this address.
    fn is_contacted(&self) -> Pin<Box<dyn Future<Output = bool> + Send>> {
        Box::pin(std::future::ready(false))
    }
    /// Resolves a host name to IP addresses. The result is empty if resolution fails.
    fn resolve(&self, _host: String) -> Pin<Box<dyn Future<Output = Vec<IpAddr>> + Send>> {
        Box::pin(std::future::ready(Vec::new()))
    }
    /// Accepts client connections to `url` until the receiver is dropped. Returns `None` if the ports are real sockets.
    fn listen(&self, _url: &str) -> Option<mpsc::Receiver<Accepted>> {
        None
    }
    /// The connector for reaching another member's client port. Returns `None` if real sockets are used.
    fn connector(&self) -> Option<Arc<dyn Connector>> {
        None
    }
}

/// A client's connection.
pub struct Accepted {
    /// The byte stream.
    pub io: Box<dyn Duplex>,
    /// The client's name as authenticated by the network, like the common name of a certificate.
    pub name: Option<Arc<str>>,
}

/// The timeout for [`Network::query`]. It is longer than a membership change may take.
pub const QUERY_TIMEOUT: Duration = Duration::from_secs(8);
