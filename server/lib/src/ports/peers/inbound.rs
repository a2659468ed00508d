//! The peer port. It receives the streams of other members, and serves `/version`, `/members` and `/downgrade/enabled`
//! over plain HTTP.

use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use evenkeel_http2::Headers;
use evenkeel_proto::peer::peer_server::{Peer, PeerServer};
use evenkeel_proto::peer::{Frame, StreamEnd, Subscription};
use evenkeel_raft::{Mutants, NodeId};
use evenkeel_types::thresholds;
use futures_core::Stream;
use futures_core::future::BoxFuture;
use futures_core::stream::BoxStream;
use futures_util::stream::PollNext;
use futures_util::{StreamExt, stream};
use prost::Message as _;
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tonic::codegen::http::{Request, Response, StatusCode};
use tonic::{Status, Streaming};

use crate::env::queue::Sender;
use crate::env::{Clock, Inbound};
use crate::metrics::{PeerIn, PeerMetrics};
use crate::ports::http::{Surface, plain};
use crate::service::inspect::Inspect;
use crate::transport::call::{Encoded, Piece, Route, Work};
use crate::transport::connection::{ClientInfo, HttpHandler, ListenerConfig, Router};
use crate::transport::{UnidentifiedPeer, generated};
use crate::util::poll_on_wake::PollOnWake;

/// The maximum message size. It is well above a batch of entries or one record of the maximum size.
pub(super) const FRAME_BYTES_MAX: usize = 512 << 20;
/// The maximum number of concurrent streams on a peer connection. A member needs only two long-lived streams.
const STREAMS_MAX: u32 = 64;
/// The peer port pings an idle connection, and closes it if the ping times out.
const PING_INTERVAL: Duration = Duration::from_secs(2);
const PING_TIMEOUT: Duration = Duration::from_secs(3);
pub(super) const RECEIVE_PATH: &str = "/evenkeel.peer.Reverse/Receive";
/// With this header, a member asks for acknowledgments of its stream. Earlier releases would take one for the stream's end.
pub(super) const ACKS_HEADER: &str = "evenkeel-acks";
pub(super) const ACK_INTERVAL: Duration = Duration::from_secs(1);
/// A peer port that sends acknowledgments responds to this path with `Ok`. Earlier releases respond with `Unimplemented`.
pub(super) const PROBE_PATH: &str = "/evenkeel.peer.Link/Probe";
pub(super) const NEEDS_HTTP2: &str = "members need HTTP/2 between their peer URLs, but a proxy speaks HTTP/1; let it pass TCP or \
    gRPC through";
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

/// Logs at most one rejected stream per interval.
pub(super) struct RefusalLog {
    clock: Arc<dyn Clock>,
    logged: Mutex<Option<Duration>>,
}

impl RefusalLog {
    pub(super) fn new(clock: Arc<dyn Clock>) -> RefusalLog {
        RefusalLog { clock, logged: Mutex::default() }
    }

    fn log(&self, reason: &str) {
        let mut logged = self.logged.lock().expect("not poisoned");
        let now = self.clock.monotonic();
        if logged.is_none_or(|at| at + REFUSAL_LOG_INTERVAL <= now) {
            *logged = Some(now);
            tracing::warn!(reason, "rejected connection on peer endpoint");
        }
    }
}

/// The identity and inbox of the local member, which are available once it has started.
#[derive(Clone)]
pub(super) struct Own {
    pub(super) me: NodeId,
    pub(super) cluster: u64,
    pub(super) inbox: Sender<Inbound>,
    /// Notified when a member opens a stream. It may have just started, so the links stop waiting to reconnect.
    pub(super) arrivals: Arc<Notify>,
    /// Whether a connection may carry messages in both directions.
    pub(super) is_two_way: bool,
    pub(super) metrics: PeerMetrics,
    pub(super) refusals: Arc<RefusalLog>,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) mutants: Mutants,
}

impl Own {
    /// Checks that the envelope is addressed to this cluster and member, and returns its sender.
    fn check(&self, envelope: &Bytes) -> Result<NodeId, Status> {
        let Own { me, cluster, .. } = self;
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

    /// Never ends.
    fn acknowledgments(&self) -> impl Stream<Item = Piece> + use<> {
        let ticks = stream::unfold(self.clock.clone(), async |clock| {
            clock.sleep(ACK_INTERVAL).await;
            Some(((), clock))
        });
        let acks = stream::iter([()]).chain(ticks).map(|()| Piece::Message(Encoded::of(&StreamEnd {})));
        stream::iter([Piece::Opened { is_bulk: false }]).chain(acks)
    }

    /// Passes the messages of a stream to the member.
    async fn receive(&self, mut frames: impl Stream<Item = Result<Frame, Status>> + Unpin) -> Result<(), Status> {
        let mut sender = None;
        while let Some(frame) = frames.next().await.transpose()? {
            self.deliver(frame, &mut sender)?;
        }
        Ok(())
    }

    /// Passes a message to the member. `sender` is that of the stream's previous message, with its counters.
    pub(super) fn deliver(
        &self,
        Frame { envelope }: Frame,
        sender: &mut Option<(NodeId, PeerIn)>,
    ) -> Result<(), Status> {
        let from = self.check(&envelope).inspect_err(|status| self.refusals.log(status.message()))?;
        let (_, counters) = match sender {
            Some(counters) if counters.0 == from => counters,
            other => {
                // Deployment scripts wait for this line to learn that the cluster still accepts the member.
                tracing::info!(remote_peer_id = %from, "established TCP streaming connection with remote peer");
                self.arrivals.notify_waiters();
                other.insert((from, self.metrics.inbound(from.0)))
            }
        };
        counters.received_bytes.inc_by(envelope.len() as u64);
        match self.inbox.try_send(Inbound::Message { from, bytes: envelope }) {
            Ok(()) => {}
            Err(mpsc::error::TrySendError::Full(_)) => counters.failures.inc(),
            Err(mpsc::error::TrySendError::Closed(_)) => return Err(Status::unavailable("the member has stopped")),
        }
        Ok(())
    }
}

/// Returns the reverse stream of a member's lane, or `None` if there is no link to that member.
pub(super) type ReverseStreams = Box<dyn Fn(NodeId, bool) -> Option<BoxStream<'static, Frame>> + Send + Sync>;

/// Receives the streams of other members. It responds with `Unavailable` until the member has started. The port must
/// respond that early because a bootstrapping member queries its peers, which may be bootstrapping too.
pub(super) struct Receiver {
    own: Arc<OnceLock<Own>>,
    reverse_streams: ReverseStreams,
    contacted: Arc<Notify>,
    stop: watch::Receiver<bool>,
}

impl Receiver {
    pub(super) fn new(
        own: Arc<OnceLock<Own>>,
        reverse_streams: ReverseStreams,
        contacted: Arc<Notify>,
        stop: watch::Receiver<bool>,
    ) -> Receiver {
        Receiver { own, reverse_streams, contacted, stop }
    }

    fn own(&self) -> Result<&Own, Status> {
        self.own.get().ok_or_else(|| Status::unavailable("the member has not started yet"))
    }

    async fn receive_until_stop(
        &self,
        frames: impl Stream<Item = Result<Frame, Status>> + Unpin,
    ) -> Result<(), Status> {
        self.contacted.notify_one();
        let own = self.own()?;
        let mut stop = self.stop.clone();
        tokio::select! {
            biased;
            () = PollOnWake::new(async move { _ = stop.wait_for(|stop| *stop).await }) => Ok(()),
            received = own.receive(frames) => received,
        }
    }

    /// Handles a stream without the generated service, which would make two more copies of every message.
    fn stream_route(self: Arc<Self>, wants_acks: bool) -> Route {
        Route::Stream(Box::new(move |requests| {
            let decoded = |bytes| Frame::decode(bytes).map_err(|error| Status::internal(error.to_string()));
            let frames = requests.map(move |bytes| bytes.and_then(decoded));
            let acks = stream::iter(self.own.get().filter(|_| wants_acks).map(Own::acknowledgments)).flatten();
            let end = stream::once(async move {
                let received = self.receive_until_stop(frames).await;
                received.map_or_else(Piece::Failed, |()| Piece::Last(Encoded::of(&StreamEnd {})))
            });
            // A stream that is rejected for its first message gets no acknowledgment.
            Box::pin(stream::select_with_strategy(end, acks, |()| PollNext::Left))
        }))
    }

    /// Handles `Reverse.Receive`.
    fn reverse(&self, request: &Bytes) -> Result<Work, Status> {
        let own = self.own()?;
        if !own.is_two_way {
            return Err(Status::unimplemented("this member runs with --peer-indirect-paths=false"));
        }
        let from = own.check(request)?;
        let subscription = Subscription::decode(&request[..]).map_err(|it| Status::invalid_argument(it.to_string()))?;
        let frames = (self.reverse_streams)(from, subscription.is_bulk);
        let frames = frames.ok_or_else(|| Status::not_found(format!("{from} is not a member of this cluster")))?;
        let messages = frames.map(|frame| Piece::Message(Encoded::of(&frame)));
        Ok(Box::pin(stream::iter([Piece::Opened { is_bulk: false }]).chain(messages)))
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
pub(super) fn listener_config(
    receiver: Receiver,
    inspect: Arc<OnceLock<Arc<dyn Inspect>>>,
    clock: Arc<dyn Clock>,
) -> ListenerConfig {
    let contacted = receiver.contacted.clone();
    let refusals = RefusalLog::new(clock.clone());
    let handler = PeerHttpHandler { inspect, contacted, refusals };
    let mut listener_config = ListenerConfig::new(clock, Some(Arc::new(handler)));
    listener_config.router = Some(Box::new(Arc::new(receiver)));
    listener_config.message_bytes_max = FRAME_BYTES_MAX;
    listener_config.limits.streams = STREAMS_MAX;
    listener_config.limits.stream_window = thresholds::PEER_WINDOW_BYTES.get() as u32;
    listener_config.limits.ping_interval = Some(PING_INTERVAL);
    listener_config.limits.ping_timeout = PING_TIMEOUT;
    listener_config
}

struct PeerHttpHandler {
    inspect: Arc<OnceLock<Arc<dyn Inspect>>>,
    contacted: Arc<Notify>,
    refusals: RefusalLog,
}

impl HttpHandler for PeerHttpHandler {
    fn page(&self, request: Request<()>) -> BoxFuture<'static, Response<String>> {
        if request.uri().path().starts_with("/evenkeel.peer.") {
            self.contacted.notify_one();
            self.refusals.log(NEEDS_HTTP2);
            let response =
                Response::builder().status(StatusCode::HTTP_VERSION_NOT_SUPPORTED).body(format!("{NEEDS_HTTP2}\n"));
            return Box::pin(std::future::ready(response.expect("a valid status")));
        }
        let inspect = Arc::clone(&self.inspect);
        // etcd keeps trying to open its streams, and names itself in each attempt.
        let id = |name| u64::from_str_radix(request.headers().get(name)?.to_str().ok()?, 16).ok();
        if let Some((cluster, member)) = id("x-etcd-cluster-id").zip(id("x-server-from")) {
            self.contacted.notify_one();
            if let Some(peers) = inspect.get().and_then(|inspect| inspect.etcd_peers()) {
                peers.note(cluster, member);
            }
        }
        Box::pin(async move { plain(request, inspect.get().map(|inspect| &**inspect), Surface::Peer).await })
    }
}

impl Router for Arc<Receiver> {
    fn route(&self, path: &[u8], headers: &Headers, client_info: &ClientInfo) -> Route {
        if path == RECEIVE_PATH.as_bytes() {
            let receiver = self.clone();
            // As a streaming call, it may send its headers before the first message.
            return Route::Stream(Box::new(|requests| {
                Box::pin(requests.take(1).map(move |request| match request.and_then(|it| receiver.reverse(&it)) {
                    Ok(work) => Piece::Then(work),
                    Err(status) => Piece::Failed(status),
                }))
            }));
        }
        if path == PROBE_PATH.as_bytes() {
            return Route::Refused(Status::ok(""));
        }
        match path.strip_prefix(b"/evenkeel.peer.Peer/") {
            Some(b"Stream") => {
                client_info.known.get().into_iter().for_each(UnidentifiedPeer::mark_as_member);
                self.clone().stream_route(headers.get(ACKS_HEADER).is_some())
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
