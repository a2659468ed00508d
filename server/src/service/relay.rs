//! Calls that this member would not get done, handed to the leader: its own disk is full, or its data are damaged.
//!
//! What a member cannot store it cannot apply, so it would never learn what came of a write, and fall behind with reads. The
//! cluster goes on, and this member's clients can, too: their calls go to the leader as a client's would, at the address that
//! it gives to clients. This begins while the log still has room, so that what was asked here before is done when it ends, and
//! goes on until this member has caught up.
//!
//! Where the leader cannot be reached like that (as with TLS, where a member has no certificate that makes it a client), the
//! call is answered here, as well as may be. A call is handed on once, and
//! takes no longer than one that is done here may.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use evenkeel_client::ConnectOptions;
use evenkeel_client::raw::{Call, Channel};
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_raft::NodeId;
use tonic::{Request, Response, Status};

use super::{Origin, Parts};
use crate::consensus::Consensus;
use crate::env::Context;
use crate::env::space::Room;
use crate::error::RequestError;
use crate::state::shared::Shared;

/// Marks a call that was handed on.
const HANDED_ON: &str = "evenkeel-handed-on";
/// A connection takes no longer, or there is none.
const CONNECT_MAX: Duration = Duration::from_secs(1);
/// A silent connection is asked whether it lives, and given up when it does not answer.
const PING_INTERVAL: Duration = Duration::from_secs(2);
const PING_TIMEOUT: Duration = Duration::from_secs(3);
/// The metadata that say who calls, and for what. The rest is about the connection.
const KEPT: [&str; 4] = ["token", "authorization", "hasleader", "client-api-version"];
/// A leader that could not be reached is tried again after this.
const RETRY: Duration = Duration::from_secs(10);

/// A request that can be handed on.
pub(super) trait Relayed: prost::Message {
    const PATH: &'static str;
    type Answer: prost::Message + Default;
}

macro_rules! relayed {
    ($($path:literal: $request:ident -> $answer:ident,)*) => {
        $(impl Relayed for pb::$request {
            const PATH: &'static str = concat!("/etcdserverpb.", $path);
            type Answer = pb::$answer;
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

/// The connection to the leader's clients' port.
pub(super) struct Relay {
    context: Arc<Context>,
    shared: Arc<Shared>,
    consensus: Arc<Consensus>,
    known: tokio::sync::Mutex<Known>,
    /// Somebody asks whether this member has caught up.
    asks: AtomicBool,
}

#[derive(Default)]
struct Known {
    leader: Option<NodeId>,
    channel: Option<Channel>,
    retry_at: Duration,
}

impl Relay {
    pub(super) fn new(parts: &Parts<'_>) -> Relay {
        Relay {
            context: parts.context.clone(),
            shared: parts.shared.clone(),
            consensus: parts.consensus.clone(),
            known: Default::default(),
            asks: AtomicBool::new(false),
        }
    }
}

/// Refused here may mean not yet taken again here.
fn has_room(relay: &Relay) -> bool {
    relay.context.space.room() == Room::Enough && !relay.context.space.refuses_writes()
}

/// Whether calls may have to be handed on at present.
pub(super) fn is_needed(relay: &Relay) -> bool {
    !has_room(relay) || relay.context.space.is_behind() || relay.context.damage.withholds()
}

/// Where a call goes, if this member has no room and the leader can be reached.
pub(super) async fn to_leader<T>(relay: &Arc<Relay>, request: &Request<T>) -> Option<Channel> {
    if !is_needed(relay) || request.metadata().contains_key(HANDED_ON) {
        return None;
    }
    if has_room(relay) && relay.context.space.is_behind() && !relay.asks.swap(true, Ordering::Relaxed) {
        let relay = relay.clone();
        tokio::spawn(async move {
            if relay.consensus.read_barrier().await.is_ok() {
                relay.context.space.has_caught_up();
            }
            relay.asks.store(false, Ordering::Relaxed);
        });
    }
    // A certificate cannot be shown by somebody else.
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
        *known = Known { leader: Some(leader), channel, retry_at: relay.context.now() + RETRY };
    }
    known.channel.clone()
}

async fn connect(relay: &Relay, leader: NodeId) -> Option<Channel> {
    let urls = relay.shared.members().into_iter().find(|info| info.id == leader.0)?.client_urls;
    // The wait for an answer ends by this member's clock, with its words.
    let mut options = ConnectOptions::new()
        .with_keep_alive(PING_INTERVAL, PING_TIMEOUT)
        .with_timeout(relay.context.request_timeout() * 2);
    if let Some(connector) = relay.context.env.network.connector() {
        options = options.with_connector(connector);
    }
    // In the clear only, and never what may have come through TLS.
    for url in urls.into_iter().filter(|url| url.starts_with("http://") && relay.context.config.client_tls.is_none()) {
        let channel = Channel::pinned(&url, options.clone());
        if channel.ready().await.is_ok() {
            return Some(channel);
        }
    }
    None
}

/// The leader's answer, for as long as a caller may wait.
pub(super) async fn answered<T: Relayed>(
    relay: &Relay,
    leader: Channel,
    request: Request<T>,
) -> Result<Response<T::Answer>, Status> {
    let kept = KEPT.into_iter().filter_map(|name| Some((name, request.metadata().get(name)?.as_bytes())));
    let marked = Call::write(T::PATH).with_metadata(HANDED_ON, "1");
    let call = kept.fold(marked, |call, (name, value)| call.with_metadata(name, value));
    let _in_flight = relay.context.life.request();
    tokio::select! {
        biased;
        answer = Box::pin(leader.unary(&call, request.get_ref())) => Ok(Response::new(answer?)),
        () = relay.context.timer(relay.context.request_timeout()) => Err(RequestError::Timeout.into()),
    }
}

/// Who was asked answers: a client that finds another member's name takes its address for a wrong one.
pub(super) fn sign(relay: &Relay, header: &mut Option<pb::ResponseHeader>) {
    if let Some(header) = header {
        header.member_id = relay.context.ids.member;
        header.raft_term = relay.consensus.standing().term.0;
    }
}

/// Has the leader answer `$request`, when this member has no room.
macro_rules! hand_on {
    ($relay:expr, $request:ident) => {
        if let Some(channel) = $crate::service::relay::to_leader($relay, &$request).await {
            let mut answer = $crate::service::relay::answered($relay, channel, $request).await?;
            $crate::service::relay::sign($relay, &mut answer.get_mut().header);
            return Ok(answer);
        }
    };
}

pub(super) use hand_on;
