//! The peer port. It receives the streams of other members, and serves `/version`, `/members` and `/downgrade/enabled`
//! over plain HTTP.
#![allow(clippy::disallowed_methods, reason = "this is where the real clocks are read")]

use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use evenkeel_http2::Headers;
use evenkeel_proto::peer::peer_server::{Peer, PeerServer};
use evenkeel_proto::peer::{Frame, StreamEnd};
use evenkeel_raft::NodeId;
use futures_core::Stream;
use futures_core::future::BoxFuture;
use futures_util::{StreamExt, stream};
use hyper::{Request, Response};
use prost::Message as _;
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tonic::{Status, Streaming};

use crate::env::Inbound;
use crate::env::queue::Sender;
use crate::env::real::clock::RealClock;
use crate::metrics::{PeerIn, PeerMetrics};
use crate::ports::http::{Surface, plain};
use crate::service::inspect::Inspect;
use crate::transport::call::{Encoded, Piece, Route};
use crate::transport::connection::{ClientInfo, HttpHandler, ListenerConfig, Router};
use crate::transport::generated;
use crate::transport::listen::UnidentifiedPeer;
use crate::util::poll_on_wake::PollOnWake;

/// The maximum message size. It is well above a batch of entries or one record of the maximum size.
const FRAME_BYTES_MAX: usize = 512 << 20;
/// The maximum number of concurrent streams on a peer connection. A member needs only one long-lived stream.
const STREAMS_MAX: u32 = 64;
/// Silent peers are pinged at this interval, so that dead connections are closed.
const PING_INTERVAL: Duration = Duration::from_secs(10);
/// The flow-control window of a peer stream.
const WINDOW_BYTES: u32 = 4 << 20;
/// At most one rejected stream is logged per interval.
const REFUSAL_LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The first fields of an envelope. Decoding them skips the rest.
#[derive(Clone, PartialEq, prost::Message)]
struct Address {
    #[prost(uint64, tag = "1")]
    cluster: u64,
    #[prost(uint64, tag = "2")]
    from: u64,
    #[prost(uint64, tag = "3")]
    to: u64,
}

/// The identity and inbox of the local member, which are available once it has started.
#[derive(Clone, Debug)]
pub(super) struct Own {
    pub(super) me: NodeId,
    pub(super) cluster: u64,
    pub(super) inbox: Sender<Inbound>,
    /// Notified when a member opens a stream. It may have just started, so the links stop waiting to reconnect.
    pub(super) arrivals: Arc<Notify>,
}

/// Receives the streams of other members. It responds with `Unavailable` until the member has started. The port must
/// respond that early because a bootstrapping member queries its peers, which may be bootstrapping too.
pub(super) struct Receiver {
    own: Arc<OnceLock<Own>>,
    metrics: PeerMetrics,
    stop: watch::Receiver<bool>,
    refusal_logged: Mutex<Option<Instant>>,
}

impl Receiver {
    pub(super) fn new(own: Arc<OnceLock<Own>>, metrics: PeerMetrics, stop: watch::Receiver<bool>) -> Receiver {
        Receiver { own, metrics, stop, refusal_logged: Mutex::default() }
    }

    fn own(&self) -> Result<&Own, Status> {
        self.own.get().ok_or_else(|| Status::unavailable("the member has not started yet"))
    }

    /// Checks that the envelope is addressed to this cluster and member, and returns its sender.
    fn check(own: &Own, envelope: &Bytes) -> Result<NodeId, Status> {
        let Own { me, cluster, .. } = own;
        let address = Address::decode(&envelope[..]).map_err(|e| Status::invalid_argument(e.to_string()))?;
        if address.cluster != *cluster {
            return Err(Status::failed_precondition(format!(
                "cluster ID mismatch: this member belongs to cluster {:x}, the message to {:x}",
                cluster, address.cluster
            )));
        }
        if address.to != me.0 || address.from == me.0 || address.from == 0 {
            return Err(Status::failed_precondition(format!(
                "member ID mismatch: this is member {:x}, the message goes from {:x} to {:x}. This is expected for a short \
                 time after a member was replaced",
                me.0, address.from, address.to
            )));
        }
        Ok(NodeId(address.from))
    }

    fn log_refusal(&self, status: &Status) {
        let mut logged = self.refusal_logged.lock().expect("not poisoned");
        if logged.is_none_or(|at| at.elapsed() >= REFUSAL_LOG_INTERVAL) {
            *logged = Some(Instant::now());
            tracing::warn!(reason = status.message(), "rejected connection on peer endpoint");
        }
    }

    async fn receive(&self, mut frames: impl Stream<Item = Result<Frame, Status>> + Unpin) -> Result<(), Status> {
        let own = self.own()?;
        let mut counters: Option<(NodeId, PeerIn)> = None;
        while let Some(Frame { envelope }) = frames.next().await.transpose()? {
            let from = Self::check(own, &envelope).inspect_err(|status| self.log_refusal(status))?;
            let (_, counters) = match &mut counters {
                Some(counters) if counters.0 == from => counters,
                other => {
                    // Deployment scripts wait for this line to learn that the cluster still accepts the member.
                    tracing::info!(remote_peer_id = %from, "established TCP streaming connection with remote peer");
                    own.arrivals.notify_waiters();
                    other.insert((from, self.metrics.inbound(from.0)))
                }
            };
            counters.received_bytes.inc_by(envelope.len() as u64);
            match own.inbox.try_send(Inbound::Message { from, bytes: envelope }) {
                Ok(()) => {}
                Err(mpsc::error::TrySendError::Full(_)) => counters.failures.inc(),
                Err(mpsc::error::TrySendError::Closed(_)) => return Err(Status::unavailable("the member has stopped")),
            }
        }
        Ok(())
    }

    async fn receive_until_stop(
        &self,
        frames: impl Stream<Item = Result<Frame, Status>> + Unpin,
    ) -> Result<(), Status> {
        let mut stop = self.stop.clone();
        tokio::select! {
            biased;
            () = PollOnWake::new(async move { _ = stop.wait_for(|stop| *stop).await }) => Ok(()),
            received = self.receive(frames) => received,
        }
    }

    /// Handles a stream without the generated service, which would make two more copies of every message.
    fn stream_route(self: Arc<Self>) -> Route {
        Route::Stream(Box::new(|requests| {
            let decoded = |bytes| Frame::decode(bytes).map_err(|error| Status::internal(error.to_string()));
            let frames = requests.map(move |bytes| bytes.and_then(decoded));
            Box::pin(stream::once(async move {
                let received = self.receive_until_stop(frames).await;
                received.map_or_else(Piece::Failed, |()| Piece::Last(Encoded::of(&StreamEnd {})))
            }))
        }))
    }
}

#[tonic::async_trait]
impl Peer for Receiver {
    async fn ask(&self, request: tonic::Request<Frame>) -> Result<tonic::Response<Frame>, Status> {
        let stopped = || Status::unavailable("the member has stopped");
        let (reply, answer) = oneshot::channel();
        let question = Inbound::Query { bytes: request.into_inner().envelope, reply };
        self.own()?
            .inbox
            .try_send(question)
            .map_err(|_| Status::unavailable("the member is too busy or has stopped"))?;
        let mut stop = self.stop.clone();
        let envelope = tokio::select! {
            biased;
            _ = stop.wait_for(|stop| *stop) => return Err(stopped()),
            answer = answer => answer.map_err(|_| stopped())?,
        };
        Ok(tonic::Response::new(Frame { envelope }))
    }

    /// The router uses [`Receiver::stream_route`] instead of this method.
    async fn stream(&self, request: tonic::Request<Streaming<Frame>>) -> Result<tonic::Response<StreamEnd>, Status> {
        self.receive_until_stop(request.into_inner()).await?;
        Ok(tonic::Response::new(StreamEnd {}))
    }
}

/// Builds the routes, HTTP endpoints and limits of the peer port.
pub(super) fn listener_config(receiver: Receiver, inspect: Arc<OnceLock<Arc<dyn Inspect>>>) -> ListenerConfig {
    let mut listener_config = ListenerConfig::new(Arc::new(RealClock::new()), Some(Arc::new(PeerHttpHandler(inspect))));
    listener_config.router = Some(Box::new(Arc::new(receiver)));
    listener_config.message_bytes_max = FRAME_BYTES_MAX;
    listener_config.limits.streams = STREAMS_MAX;
    listener_config.limits.stream_window = WINDOW_BYTES;
    listener_config.limits.ping_interval = Some(PING_INTERVAL);
    listener_config
}

struct PeerHttpHandler(Arc<OnceLock<Arc<dyn Inspect>>>);

impl HttpHandler for PeerHttpHandler {
    fn page(&self, request: Request<()>) -> BoxFuture<'static, Response<String>> {
        let inspect = Arc::clone(&self.0);
        // etcd keeps trying to open its streams, and names itself in each attempt.
        let id = |name| u64::from_str_radix(request.headers().get(name)?.to_str().ok()?, 16).ok();
        if let Some((cluster, member)) = id("x-etcd-cluster-id").zip(id("x-server-from"))
            && let Some(peers) = inspect.get().and_then(|inspect| inspect.etcd_peers())
        {
            peers.note(cluster, member);
        }
        Box::pin(async move { plain(request, inspect.get().map(|inspect| &**inspect), Surface::Peer).await })
    }
}

impl Router for Arc<Receiver> {
    fn route(&self, path: &[u8], headers: &Headers, client_info: &ClientInfo) -> Route {
        match path.strip_prefix(b"/evenkeel.peer.Peer/") {
            Some(b"Stream") => {
                client_info.known.get().into_iter().for_each(UnidentifiedPeer::mark_as_member);
                self.clone().stream_route()
            }
            Some(_) => generated::unary(
                PeerServer::from_arc(self.clone()).max_decoding_message_size(FRAME_BYTES_MAX),
                headers,
                client_info,
            ),
            // Give a hint to a client that was configured with the wrong port.
            None => {
                Route::Refused(Status::unimplemented("this port is for members of the cluster: use the client URL"))
            }
        }
    }
}
