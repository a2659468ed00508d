//! Calls that this member would not get done, handed to the leader: its own disk is full.
//!
//! What a member cannot store it cannot apply, so it would never learn what came of a write, and fall behind with reads. The
//! cluster goes on, and this member's clients can, too: their calls go to the leader as a client's would, at the address that
//! it gives to clients. This begins while the log still has room, so that what was asked here before is done when it ends, and
//! goes on until this member has caught up.
//!
//! Where the leader cannot be reached like that, the call is answered here, as well as may be. A call is handed on once, and
//! takes no longer than one that is done here may.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use evenkeel_proto::etcdserverpb as pb;
use evenkeel_raft::NodeId;
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Response, Status};

use crate::env::space::Room;
use crate::error::RequestError;
use crate::member::Member;

/// Marks a call that was handed on.
const HANDED_ON: &str = "evenkeel-handed-on";
/// A connection takes no longer, or there is none.
const CONNECT_MAX: Duration = Duration::from_secs(1);
/// A silent connection is asked whether it lives, and given up when it does not answer.
const PING_INTERVAL: Duration = Duration::from_secs(2);
const PING_TIMEOUT: Duration = Duration::from_secs(3);
/// Each connection has its own way to pack messages.
const PACKING: [&str; 2] = ["grpc-encoding", "grpc-accept-encoding"];
/// A leader that could not be reached is tried again after this.
const RETRY: Duration = Duration::from_secs(10);

/// The connection to the leader's clients' port.
#[derive(Default)]
pub struct Way {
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

/// Where a call goes, if this member has no room and the leader can be reached.
pub(super) async fn to_leader(member: &Arc<Member>, metadata: &MetadataMap) -> Option<Channel> {
    let space = member.space();
    // Refused here may mean not yet taken again here.
    let has_room = space.room() == Room::Enough && !space.refuses_writes();
    if has_room && !space.is_behind() || metadata.contains_key(HANDED_ON) {
        return None;
    }
    if has_room && !space.way().asks.swap(true, Ordering::Relaxed) {
        let member = Arc::clone(member);
        tokio::spawn(async move {
            if member.read_barrier().await.is_ok() {
                member.space().has_caught_up();
            }
            member.space().way().asks.store(false, Ordering::Relaxed);
        });
    }
    let leader = member.standing().leader.filter(|leader| leader.0 != member.ids().member)?;
    let mut known = space.way().known.lock().await;
    if known.leader != Some(leader) || known.channel.is_none() && known.retry_at <= member.now() {
        let channel = tokio::select! {
            biased;
            channel = connect(member, leader) => channel,
            () = member.env().clock.sleep(CONNECT_MAX) => None,
        };
        *known = Known { leader: Some(leader), channel, retry_at: member.now() + RETRY };
    }
    known.channel.clone()
}

async fn connect(member: &Member, leader: NodeId) -> Option<Channel> {
    let urls = member.members().into_iter().find(|info| info.id == leader.0)?.client_urls;
    for url in urls {
        let Ok(endpoint) = Endpoint::from_shared(url) else { continue };
        let endpoint = endpoint.http2_keep_alive_interval(PING_INTERVAL).keep_alive_timeout(PING_TIMEOUT);
        if let Ok(channel) = endpoint.connect().await {
            return Some(channel);
        }
    }
    None
}

/// The call as the leader gets it.
fn marked<T>(mut request: Request<T>) -> Request<T> {
    let metadata = request.metadata_mut();
    PACKING.iter().for_each(|name| _ = metadata.remove(*name));
    metadata.insert(HANDED_ON, MetadataValue::from_static("1"));
    request
}

/// The leader's answer, for as long as a caller may wait.
pub(super) async fn answered<T, A>(
    member: &Member,
    request: Request<T>,
    ask: impl AsyncFnOnce(Request<T>) -> Result<Response<A>, Status>,
) -> Result<Response<A>, Status> {
    let _in_flight = member.leave_taking().request();
    tokio::select! {
        biased;
        answer = ask(marked(request)) => answer,
        () = member.env().clock.sleep(member.request_timeout()) => Err(RequestError::Timeout.into()),
    }
}

/// Who was asked answers: a client that finds another member's name takes its address for a wrong one.
pub(super) fn sign(member: &Member, header: &mut Option<pb::ResponseHeader>) {
    if let Some(header) = header {
        header.member_id = member.ids().member;
        header.raft_term = member.standing().term.0;
    }
}

/// Has the leader answer `$request`, when this member has no room.
macro_rules! hand_on {
    ($member:expr, $request:ident, $client:ident::$call:ident) => {
        if let Some(channel) = $crate::service::relay::to_leader($member, $request.metadata()).await {
            let mut client = $client::new(channel).max_decoding_message_size(usize::MAX);
            let ask = async |request| client.$call(request).await;
            let mut answer = $crate::service::relay::answered($member, $request, ask).await?;
            $crate::service::relay::sign($member, &mut answer.get_mut().header);
            return Ok(answer);
        }
    };
}

pub(super) use hand_on;
