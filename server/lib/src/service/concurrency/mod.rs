//! The Lock and Election services. They run the client library's queue algorithm
//! ([`evenkeel_client::raw::queue`]) on this member, with the caller's permissions, so they need no log entry of their own.
//!
//! Every call is served as a stream, even if it is unary on the wire. A waiter therefore counts neither as a call in
//! flight, where it could block the `Unlock` that it waits for, nor as a request that a shutdown must complete.

mod store;

use std::sync::Arc;

use bytes::Bytes;
use evenkeel_client::raw::queue::{self, Queues};
use evenkeel_client::{Error, Result};
use evenkeel_proto::etcdserverpb::ResponseHeader;
use evenkeel_proto::{v3electionpb as election, v3lockpb as lock};
use futures_core::stream::BoxStream;
use futures_util::{FutureExt, StreamExt, TryFutureExt};
use prost::Message;
use tokio::sync::Semaphore;
use tonic::{Code, Status};

use super::Services;
use super::middleware::fast_path::{decoded, streamed};
use super::middleware::rpc::{self, Ending, Method, Source};
use super::middleware::tracked::Tracked;
use crate::member::Context;
use crate::transport::CallInfo;
use crate::transport::call::{Encoded, Route};
use store::CallerStore;

const LOCK: &str = "v3lockpb.Lock";
const ELECTION: &str = "v3electionpb.Election";
/// The maximum number of calls on one member, including canceled ones whose key is still being deleted.
const CALLS_MAX: usize = 1 << 17;

/// The state that the calls of both services share.
#[derive(Clone)]
pub(super) struct Concurrency {
    permits: Arc<Semaphore>,
}

impl Concurrency {
    pub(super) fn new(context: &Context) -> Concurrency {
        Concurrency { permits: context.resources.semaphore("lock_calls", CALLS_MAX) }
    }
}

/// The encoded responses of one call.
type Responses = BoxStream<'static, Result<Encoded>>;

/// Returns the route for `path`, or `None` if it is not a method of these services.
pub(super) fn route(services: Arc<Services>, path: &[u8], call_info: CallInfo) -> Option<Route> {
    let call = (services, call_info);
    Some(match path {
        b"/v3lockpb.Lock/Lock" => serve(call, Method::unary(LOCK, "Lock").may_wait(), |store, request| {
            let lock::LockRequest { name, lease } = request;
            let acquired = acquire(store, name, None, lease);
            once(acquired.map_ok(|(place, header)| lock::LockResponse { header, key: place.key }))
        }),
        b"/v3lockpb.Lock/Unlock" => serve(call, Method::unary(LOCK, "Unlock"), |store, lock::UnlockRequest { key }| {
            once(async move { Ok(lock::UnlockResponse { header: release(store, key, None).await? }) })
        }),
        b"/v3electionpb.Election/Campaign" => {
            serve(call, Method::unary(ELECTION, "Campaign").may_wait(), |store, request| {
                let election::CampaignRequest { name, lease, value } = request;
                let acquired = acquire(store, name, Some(value), lease);
                once(acquired.map_ok(|(place, header)| election::CampaignResponse { header, leader: Some(place) }))
            })
        }
        b"/v3electionpb.Election/Proclaim" => serve(call, Method::unary(ELECTION, "Proclaim"), |store, request| {
            let election::ProclaimRequest { leader, value } = request;
            once(async move {
                Ok(election::ProclaimResponse { header: Queues::new(store).proclaim(&required(leader)?, value).await? })
            })
        }),
        b"/v3electionpb.Election/Resign" => serve(call, Method::unary(ELECTION, "Resign"), |store, request| {
            let election::ResignRequest { leader } = request;
            once(async move {
                let election::LeaderKey { key, rev, .. } = required(leader)?;
                Ok(election::ResignResponse { header: release(store, key, Some(rev)).await? })
            })
        }),
        b"/v3electionpb.Election/Leader" => serve(call, Method::unary(ELECTION, "Leader"), |store, request| {
            let election::LeaderRequest { name } = request;
            once(async move { Queues::new(store).leader(&name).await })
        }),
        b"/v3electionpb.Election/Observe" => {
            serve(call, Method::server_stream(ELECTION, "Observe"), |store, request| {
                let election::LeaderRequest { name } = request;
                let leaders = async move { Queues::new(store.authorized_for(&name).await?).observe(name).await };
                leaders.try_flatten_stream().map(|leader| Ok(Encoded::of(&leader?))).boxed()
            })
        }
        _ => return None,
    })
}

async fn acquire(
    store: CallerStore,
    name: Bytes,
    value: Option<Bytes>,
    lease: i64,
) -> Result<(election::LeaderKey, Option<ResponseHeader>)> {
    let store = store.authorized_for(&name).await?;
    let lease = if lease == 0 { store.grant(queue::DEFAULT_TTL_SECONDS).await? } else { lease };
    Queues::new(store).acquire_with(name, value, lease).await
}

async fn release(store: CallerStore, key: Bytes, created: Option<i64>) -> Result<Option<ResponseHeader>> {
    Queues::new(store.authorized_to_delete(&key).await?).release(&key, created).await
}

fn required(leader: Option<election::LeaderKey>) -> Result<election::LeaderKey> {
    leader.ok_or_else(|| Error::Refused(Status::unknown("\"leader\" field must be provided")))
}

fn once<A: Message>(response: impl Future<Output = Result<A>> + Send + 'static) -> Responses {
    response.map(|response| Ok(Encoded::of(&response?))).into_stream().boxed()
}

fn serve<Q: Tracked + Default>(
    (services, call_info): (Arc<Services>, CallInfo),
    method: Method,
    handle: fn(CallerStore, Q) -> Responses,
) -> Route {
    Route::Stream(Box::new(move |requests| {
        let opened = async move {
            let request: Q = decoded(requests).next().await.ok_or_else(|| Status::unknown("EOF"))??;
            let services = &services;
            let call_info = &call_info;
            let open = |request: Q, client, ending| async move {
                let store = CallerStore::new(services, call_info, client, request.encoded_len())?;
                // Copy the request, because its fields would keep the connection's read buffer alive during the wait.
                let request = Q::decode(&request.encode_to_vec()[..]).expect("our own encoding");
                Ok(CallSource { responses: handle(store, request), ending })
            };
            rpc::streaming_for(&services.gate, method, call_info, request, open).await
        };
        streamed(opened, false, |response| response)
    }))
}

struct CallSource {
    responses: Responses,
    ending: Ending,
}

impl Source for CallSource {
    type Answer = Encoded;

    fn size(response: &Encoded) -> usize {
        response.size()
    }

    async fn next(&mut self) -> Result<Option<Encoded>, Status> {
        tokio::select! {
            biased;
            response = self.responses.next() => response.transpose().map_err(status_of),
            ended = self.ending.reached() => Err(ended.into()),
        }
    }
}

/// Converts an error to etcd's status for it. etcd's services return every error with the code `Unknown`. An unavailable
/// member keeps its own code here, so that clients try another one.
fn status_of(error: Error) -> Status {
    match (error.code(), error.message()) {
        (Code::Unavailable, _) => error.into(),
        (_, queue::KEY_LOST) => Status::unknown("mutex: session is expired"),
        (_, message) => Status::unknown(message),
    }
}
