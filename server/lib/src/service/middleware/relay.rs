//! Forwards calls to the leader when this member cannot serve them, because its disk is full or its data is corrupt.
//!
//! A member cannot apply entries that it cannot store, so it would never learn the result of a write, and its reads
//! would fall behind. The rest of the cluster still works, so the member forwards calls to the leader's advertised
//! client URL, like an ordinary client. Forwarding starts while the WAL still has free space, so that earlier local
//! requests finish before the space runs out. It continues until this member has caught up.
//!
//! If the leader cannot be reached in this way (for example with TLS, where a member has no client certificate), the
//! call is served locally as far as possible. A call is forwarded at most once, and has the same timeout as a local
//! call.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use evenkeel_client::ConnectOptions;
use evenkeel_client::raw::{Call, Channel};
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_raft::NodeId;
use tonic::{Request, Response, Status};

use super::rpc::{Gate, Method};
use super::tracked::{Outcome, Tracked};
use crate::consensus::Consensus;
use crate::error::RequestError;
use crate::member::Context;
use crate::member::space::FreeSpace;
use crate::service::Dependencies;
use crate::state::shared::Shared;
use crate::transport::Origin;

/// The metadata key that marks a forwarded call.
const FORWARDED: &str = "evenkeel-handed-on";
/// The timeout for connecting to the leader.
const CONNECT_MAX: Duration = Duration::from_secs(1);
/// An idle connection is pinged at this interval, and is closed if the ping times out.
const PING_INTERVAL: Duration = Duration::from_secs(2);
const PING_TIMEOUT: Duration = Duration::from_secs(3);
/// The metadata keys that are forwarded, which describe the caller and its requirements. All others concern the
/// connection.
const KEPT: [&str; 4] = ["token", "authorization", "hasleader", "client-api-version"];
/// The delay before reconnecting to a leader that was unreachable.
const RETRY: Duration = Duration::from_secs(10);
/// The interval between checks whether the channel to the leader is still needed.
const CLOSE_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// A request that can be forwarded.
pub(in crate::service) trait Relayed: Tracked {
    const PATH: &'static str;
    type Answer: prost::Message + Default;

    fn header(answer: &mut Self::Answer) -> &mut Option<pb::ResponseHeader>;
}

macro_rules! relayed {
    ($($path:literal: $request:ident -> $answer:ident,)*) => {
        $(impl Relayed for pb::$request {
            const PATH: &'static str = concat!("/etcdserverpb.", $path);
            type Answer = pb::$answer;

            fn header(answer: &mut pb::$answer) -> &mut Option<pb::ResponseHeader> {
                &mut answer.header
            }
        })*
    };
}

relayed! {
    "KV/Range": RangeRequest -> RangeResponse,
    "KV/Put": PutRequest -> PutResponse,
    "KV/DeleteRange": DeleteRangeRequest -> DeleteRangeResponse,
    "KV/Txn": TxnRequest -> TxnResponse,
    "KV/Compact": CompactionRequest -> CompactionResponse,
    "Lease/LeaseGrant": LeaseGrantRequest -> LeaseGrantResponse,
    "Lease/LeaseRevoke": LeaseRevokeRequest -> LeaseRevokeResponse,
    "Auth/Authenticate": AuthenticateRequest -> AuthenticateResponse,
}

/// The connection to the leader's client port.
pub(in crate::service) struct Relay {
    context: Arc<Context>,
    shared: Arc<Shared>,
    consensus: Arc<Consensus>,
    known: tokio::sync::Mutex<Known>,
    /// Whether a task is already checking if this member has caught up.
    is_checking: AtomicBool,
}

#[derive(Default)]
struct Known {
    leader: Option<NodeId>,
    channel: Option<Channel>,
    retry_at: Duration,
    /// Whether a task will close the channel when forwarding ends.
    has_closer: bool,
}

impl Relay {
    pub(in crate::service) fn new(parts: &Dependencies<'_>) -> Relay {
        Relay {
            context: parts.context.clone(),
            shared: parts.shared.clone(),
            consensus: parts.consensus.clone(),
            known: Default::default(),
            is_checking: AtomicBool::new(false),
        }
    }
}

/// Whether this member has enough disk space and accepts writes. After rejecting writes, it may not accept them again
/// as soon as space is free.
fn has_room(relay: &Relay) -> bool {
    relay.context.space.room() == FreeSpace::Enough && !relay.context.space.refuses_writes()
}

/// Whether calls may currently have to be forwarded.
pub(in crate::service) fn is_needed(relay: &Relay) -> bool {
    !has_room(relay) || relay.context.space.is_behind() || relay.context.damage.withholds()
}

/// Starts a task that finds out whether a member that has space again has applied the entries that it missed.
fn check_if_caught_up(relay: &Arc<Relay>) {
    if has_room(relay) && relay.context.space.is_behind() && !relay.is_checking.swap(true, Ordering::Relaxed) {
        let relay = relay.clone();
        tokio::spawn(async move {
            if relay.consensus.read_barrier().await.is_ok() {
                relay.context.space.has_caught_up();
            }
            relay.is_checking.store(false, Ordering::Relaxed);
        });
    }
}

/// Returns a channel to the leader if the call should be forwarded and the leader is reachable.
pub(in crate::service) async fn to_leader<T>(relay: &Arc<Relay>, request: &Request<T>) -> Option<Channel> {
    if !is_needed(relay) || request.metadata().contains_key(FORWARDED) {
        return None;
    }
    // This member's clients must not see such a leader's data.
    if relay.context.damage.distrusts_leader() {
        return None;
    }
    check_if_caught_up(relay);
    // This member cannot present the client's certificate to the leader.
    if request.extensions().get::<Origin>().is_some_and(|origin| origin.name.is_some()) {
        return None;
    }
    let leader = relay.consensus.standing().leader.filter(|leader| leader.0 != relay.context.ids.member)?;
    let mut known = relay.known.lock().await;
    if known.leader != Some(leader) || known.channel.is_none() && known.retry_at <= relay.context.now() {
        let channel = tokio::select! {
            biased;
            channel = Box::pin(connect(relay, leader)) => channel,
            () = relay.context.timer(CONNECT_MAX) => None,
        };
        if !known.has_closer {
            tokio::spawn(close_when_unneeded(relay.clone()));
        }
        *known = Known { leader: Some(leader), channel, retry_at: relay.context.now() + RETRY, has_closer: true };
    }
    known.channel.clone()
}

/// Drops the channel once this member serves its calls itself again. Calls in flight keep it open until they end.
async fn close_when_unneeded(relay: Arc<Relay>) {
    while relay.context.sleep(CLOSE_CHECK_INTERVAL).await.is_ok() {
        check_if_caught_up(&relay);
        if !is_needed(&relay) {
            *relay.known.lock().await = Known::default();
            return;
        }
    }
}

async fn connect(relay: &Relay, leader: NodeId) -> Option<Channel> {
    let urls = relay.shared.members().into_iter().find(|info| info.id == leader.0)?.client_urls;
    // The channel's timeout is longer than the request timeout, so that this member's own timer and error text apply.
    let mut options = ConnectOptions::new()
        .with_keep_alive(PING_INTERVAL, PING_TIMEOUT)
        .with_timeout(relay.context.request_timeout() * 2);
    if let Some(connector) = relay.context.env.network.connector() {
        options = options.with_connector(connector);
    }
    // Forward only in plaintext, and never a call that may have arrived over TLS.
    for url in urls.into_iter().filter(|url| url.starts_with("http://") && relay.context.config.client_tls.is_none()) {
        let channel = Channel::pinned(&url, options.clone());
        if channel.ready().await.is_ok() {
            return Some(channel);
        }
    }
    None
}

/// Admits the call, and returns the leader's response as this member's.
pub(in crate::service) async fn forward<T: Relayed>(
    (relay, gate): (&Relay, &Gate),
    leader: Channel,
    method: Method,
    request: Request<T>,
) -> Result<Response<T::Answer>, Status> {
    let mut call = gate.admit_forwarded(method, &request).await?;
    let mut answer = answered(relay, leader, request).await;
    let mut revision = None;
    if let Ok(answer) = &mut answer {
        call.sent(prost::Message::encoded_len(answer.get_ref()));
        // A client that sees another member's ID concludes that it has the wrong address.
        if let Some(header) = T::header(answer.get_mut()) {
            header.member_id = relay.context.ids.member;
            header.raft_term = relay.consensus.standing().term.0;
            revision = Some(header.revision);
        }
    }
    call.end_at(Outcome::of(&answer), revision);
    answer
}

/// Forwards the request and waits for the leader's response, for at most the request timeout.
async fn answered<T: Relayed>(
    relay: &Relay,
    leader: Channel,
    request: Request<T>,
) -> Result<Response<T::Answer>, Status> {
    let kept = KEPT.into_iter().filter_map(|name| Some((name, request.metadata().get(name)?.as_bytes())));
    let marked = Call::write(T::PATH).with_metadata(FORWARDED, "1");
    let call = kept.fold(marked, |call, (name, value)| call.with_metadata(name, value));
    let _in_flight = relay.context.lifecycle.request();
    tokio::select! {
        biased;
        answer = Box::pin(leader.unary(&call, request.get_ref())) => Ok(Response::new(answer?)),
        () = relay.context.timer(relay.context.request_timeout()) => Err(RequestError::Timeout.into()),
    }
}

/// Forwards `$request` to the leader and returns the response, if this member cannot serve it and the leader is
/// reachable.
macro_rules! forward_to_leader {
    ($service:expr, $method:expr, $request:ident) => {
        if let Some(leader) = $crate::service::middleware::relay::to_leader(&$service.relay, &$request).await {
            let member = (&*$service.relay, &*$service.gate);
            return $crate::service::middleware::relay::forward(member, leader, $method, $request).await;
        }
    };
}

pub(in crate::service) use forward_to_leader;
