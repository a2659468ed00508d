//! The Lease service. Grants and revocations go through the Raft log. Keep-alives (renewals) go to the leader, which
//! tracks expiry.

use std::collections::{BTreeMap, VecDeque};
use std::future::Future;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use evenkeel_auth::{Caller, Keys, NoLeases, Operation};
use evenkeel_mvcc::LeaseId;
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_proto::etcdserverpb::lease_server::Lease;
use evenkeel_raft::NodeId;
use futures_core::Stream;
use futures_core::future::BoxFuture;
use futures_core::stream::BoxStream;
use futures_util::stream::FuturesOrdered;
use futures_util::{FutureExt, StreamExt};
use rand::RngExt;
use tonic::{Request, Response, Status, Streaming};

use super::Dependencies;
use super::middleware::access::{AuthConsistency, Client};
use super::middleware::relay::{Relay, forward_to_leader};
use super::middleware::rpc;
use super::middleware::rpc::{Ending, Gate, Method, ResponseStream, Source};
use crate::cluster::space_alarm::SpaceAlarm;
use crate::consensus::Consensus;
use crate::error::RequestError;
use crate::leader::lease::Leases;
use crate::member::Context;
use crate::peers::rpcs::{LeaseTtl, PeerRpcs};
use crate::state::auth::needs::StreamOfRequests;
use crate::state::shared::Shared;
use crate::state::to_wire;
use crate::transport::CallInfo;
use crate::util::random::{Generator, RandomPurpose};

const SERVICE: &str = "etcdserverpb.Lease";
pub(super) const GRANT: Method = Method::unary(SERVICE, "LeaseGrant");
const KEEP_ALIVE: Method = Method::bidi_stream(SERVICE, "LeaseKeepAlive");
pub(super) const REVOKE: Method = Method::unary(SERVICE, "LeaseRevoke");

/// The maximum number of leases with a queued renewal on one stream. Further requests stay in the transport.
const STREAM_LEASES_MAX: usize = 65_536;
/// The encoded length of one lease in the response to `LeaseLeases`.
const LISTED_LEASE_BYTES: usize = 12;
/// The maximum TTL, which is the same as etcd's.
pub const LEASE_TTL_MAX_SECONDS: i64 = 9_000_000_000;

/// Returns the minimum TTL, which is long enough for a lease to survive an election.
pub fn lease_ttl_min_seconds(election_timeout: Duration) -> i64 {
    let nanos = election_timeout.as_nanos() * 3 / 2;
    i64::try_from(nanos.div_ceil(1_000_000_000)).unwrap_or(LEASE_TTL_MAX_SECONDS)
}

/// `etcdserverpb.Lease`.
#[derive(Clone)]
pub struct LeaseService {
    context: Arc<Context>,
    shared: Arc<Shared>,
    consensus: Arc<Consensus>,
    peer_rpcs: Arc<PeerRpcs>,
    space_alarm: Arc<SpaceAlarm>,
    leases: Arc<Leases>,
    gate: Arc<Gate>,
    relay: Arc<Relay>,
    ids: Arc<Mutex<Generator>>,
}

impl LeaseService {
    pub(super) fn new(parts: &Dependencies<'_>, gate: &Arc<Gate>, relay: &Arc<Relay>) -> LeaseService {
        LeaseService {
            context: parts.context.clone(),
            shared: parts.shared.clone(),
            consensus: parts.consensus.clone(),
            peer_rpcs: parts.peer_rpcs.clone(),
            space_alarm: parts.space_alarm.clone(),
            leases: parts.leases.clone(),
            gate: gate.clone(),
            relay: relay.clone(),
            ids: Arc::new(Mutex::new(RandomPurpose::Leases.generator(parts.context.env.seed))),
        }
    }

    fn header(&self) -> Option<pb::ResponseHeader> {
        Some(self.consensus.header(self.shared.published().revision()))
    }

    pub(super) async fn grant(
        &self,
        request: pb::LeaseGrantRequest,
        caller: Caller,
        call_info: &CallInfo,
    ) -> Result<pb::LeaseGrantResponse, Status> {
        // The store rejects this TTL too, but an active alarm takes precedence there.
        if request.ttl > LEASE_TTL_MAX_SECONDS && self.shared.alarms().is_empty() {
            return Err(RequestError::LeaseTtlTooLarge.into());
        }
        if self.context.config.capacity.leases as u64 <= self.shared.published().leases() {
            self.context.metrics.limits.leases.reached.inc();
            return Err(RequestError::TooManyLeases.into());
        }
        // Chosen before the request enters the log: applying must not depend on a member's configuration.
        let ttl = request.ttl.max(lease_ttl_min_seconds(self.context.config.election_timeout));
        let id = if request.id == 0 { self.next_lease_id() } else { request.id };
        let granted = pb::LeaseGrantRequest { ttl, id };
        let request = self.consensus.prepare_change(
            &caller,
            || call_info.requester(&caller),
            pb::InternalRaftRequest { lease_grant: Some(granted), ..Default::default() },
        );
        self.space_alarm.admit(request.cost).await?;
        let reply = self.consensus.submit_with_retries(&request).await?;
        reply.result.map_err(RequestError::from)?;
        Ok(pb::LeaseGrantResponse {
            header: Some(self.consensus.header(reply.revision)),
            id,
            ttl,
            error: String::new(),
        })
    }

    pub(super) async fn revoke(
        &self,
        request: pb::LeaseRevokeRequest,
        caller: Caller,
        call_info: &CallInfo,
    ) -> Result<pb::LeaseRevokeResponse, Status> {
        let request = self.consensus.prepare_change(
            &caller,
            || call_info.requester(&caller),
            pb::InternalRaftRequest { lease_revoke: Some(request), ..Default::default() },
        );
        let reply = self.consensus.submit_with_retries(&request).await?;
        reply.result.map_err(RequestError::from)?;
        Ok(pb::LeaseRevokeResponse { header: Some(self.consensus.header(reply.revision)) })
    }

    pub(super) async fn keep_alive(
        &self,
        call_info: &CallInfo,
        requests: impl Stream<Item = Result<pb::LeaseKeepAliveRequest, Status>> + Send + Unpin + 'static,
    ) -> Result<ResponseStream<pb::LeaseKeepAliveResponse>, Status> {
        rpc::streaming_for(&self.gate, KEEP_ALIVE, call_info, StreamOfRequests {}, |_, client, ending| async move {
            let client = self.gate.access.for_keep_alive(client);
            Ok(KeepAlive::new(self.clone(), rpc::counted(&self.gate, KEEP_ALIVE, requests), client, ending))
        })
        .await
    }

    async fn renew(self: Arc<Self>, id: i64, mut client: Client) -> Result<pb::LeaseKeepAliveResponse, Status> {
        self.gate.admit_on_stream(KEEP_ALIVE, &mut client, &pb::LeaseKeepAliveRequest { id }).await?;
        // Filled before renewing: a lease revoked at revision 3 must not seem alive at revision 4.
        let header = self.header();
        let ttl = self.renew_at_leader(&client.caller, id).await?;
        Ok(pb::LeaseKeepAliveResponse { header, id, ttl })
    }

    async fn time_to_live(
        &self,
        request: pb::LeaseTimeToLiveRequest,
        caller: Caller,
    ) -> Result<pb::LeaseTimeToLiveResponse, Status> {
        let lease = self.time_to_live_at_leader(&caller, request.id, request.keys).await?;
        if self.shared.published().has_users() && !lease.keys.is_empty() {
            // A leader of an older build does not check the keys, and more may have been attached since the check.
            self.consensus.read_barrier().await?;
            let shown = Operation::All(lease.keys.iter().map(|key| Operation::Read(Keys::one(key))).collect());
            let users = self.shared.published().auth().unwrap_or_default();
            users.authorise(&caller, &shown, &NoLeases).map_err(RequestError::from)?;
        }
        Ok(pb::LeaseTimeToLiveResponse {
            header: self.header(),
            id: request.id,
            ttl: lease.ttl,
            granted_ttl: lease.granted_ttl,
            keys: lease.keys,
        })
    }

    /// The number and the total length of the keys that the response will list, according to this member's store.
    fn size_of_keys(&self, request: &pb::LeaseTimeToLiveRequest) -> (usize, usize) {
        let Some(store) = request.keys.then(|| self.shared.view()) else { return (0, 0) };
        let Some(lease) = store.lease(LeaseId(request.id)) else { return (0, 0) };
        (lease.key_count(), lease.keys().map(|key| 1 + prost::length_delimiter_len(key.len()) + key.len()).sum())
    }

    /// Lists the leases. As in etcd, the leader sorts them by expiry. Other members do not know the expiry times.
    async fn list(&self) -> Result<pb::LeaseLeasesResponse, Status> {
        let store = self.shared.view();
        let leases = to_wire::block_in_place(&self.shared, store.lease_count(), || {
            let mut ending = Vec::from_iter(store.leases().map(|(id, _)| (self.leases.deadlines().of(id), id.0)));
            ending.sort_unstable();
            ending.into_iter().map(|(_, id)| pb::LeaseStatus { id }).collect()
        });
        Ok(pb::LeaseLeasesResponse { header: Some(self.consensus.header(store.revision().0)), leases })
    }

    /// Generates a positive 63-bit ID for a lease whose client did not choose one.
    fn next_lease_id(&self) -> i64 {
        let drawn: u64 = self.ids.lock().expect("not poisoned").random();
        ((drawn >> 1) as i64).max(1)
    }

    /// Renews a lease on the leader, which may be this member. Returns the TTL, or 0 if the lease does not exist.
    async fn renew_at_leader(&self, caller: &Caller, lease: i64) -> Result<i64, RequestError> {
        self.of_the_leader(|leader| async move {
            match leader {
                None => self.leases.renew(caller, lease).await,
                Some(leader) => self.peer_rpcs.lease_renew(&self.context, leader, caller, lease).await,
            }
        })
        .await
    }

    /// Gets the remaining TTL of a lease from the leader. A `ttl` of -1 means that the lease does not exist.
    async fn time_to_live_at_leader(&self, caller: &Caller, lease: i64, keys: bool) -> Result<LeaseTtl, RequestError> {
        self.of_the_leader(|leader| async move {
            match leader {
                None => self.leases.time_to_live(caller, lease, keys).await,
                Some(leader) => self.peer_rpcs.lease_time_to_live(&self.context, leader, caller, lease, keys).await,
            }
        })
        .await
    }

    /// Calls `ask` with the leader's ID, or with `None` if this member is the leader, and retries until there is a
    /// result or the request times out. No member can respond during a leader change; if that lasts too long, the
    /// client gets a retryable error.
    async fn of_the_leader<T, F>(&self, ask: impl Fn(Option<NodeId>) -> F) -> Result<T, RequestError>
    where
        F: Future<Output = Result<T, RequestError>>,
    {
        let deadline = self.context.now() + self.context.request_timeout();
        loop {
            let outcome = match self.consensus.standing().leader {
                Some(leader) if leader.0 == self.context.ids.member => ask(None).await,
                Some(leader) => ask(Some(leader)).await,
                None => Err(RequestError::NoLeader),
            };
            match outcome {
                Err(RequestError::NotLeader | RequestError::NoLeader | RequestError::LeaderChanged) => {}
                Err(RequestError::TooManyRequests) => {} // A full queue: see `consensus/queue_retry.rs`.
                outcome => return outcome,
            }
            if deadline <= self.context.now() {
                return Err(RequestError::Timeout);
            }
            self.context.sleep(self.context.config.heartbeat_interval).await?;
        }
    }
}

#[tonic::async_trait]
impl Lease for LeaseService {
    async fn lease_grant(
        &self,
        request: Request<pb::LeaseGrantRequest>,
    ) -> Result<Response<pb::LeaseGrantResponse>, Status> {
        forward_to_leader!(self, GRANT, request);
        let call_info = &CallInfo::of(&request);
        rpc::unary_for(&self.gate, GRANT, request, |request, caller| self.grant(request, caller, call_info)).await
    }

    async fn lease_revoke(
        &self,
        request: Request<pb::LeaseRevokeRequest>,
    ) -> Result<Response<pb::LeaseRevokeResponse>, Status> {
        forward_to_leader!(self, REVOKE, request);
        let call_info = &CallInfo::of(&request);
        rpc::unary_for(&self.gate, REVOKE, request, |request, caller| self.revoke(request, caller, call_info)).await
    }

    type LeaseKeepAliveStream = ResponseStream<pb::LeaseKeepAliveResponse>;

    async fn lease_keep_alive(
        &self,
        request: Request<Streaming<pb::LeaseKeepAliveRequest>>,
    ) -> Result<Response<Self::LeaseKeepAliveStream>, Status> {
        self.keep_alive(&CallInfo::of(&request), request.into_inner()).await.map(Response::new)
    }

    async fn lease_time_to_live(
        &self,
        request: Request<pb::LeaseTimeToLiveRequest>,
    ) -> Result<Response<pb::LeaseTimeToLiveResponse>, Status> {
        let method = Method::unary(SERVICE, "LeaseTimeToLive");
        let size = |request: &_| self.size_of_keys(request);
        rpc::unary_sized(&self.gate, method, request, size, |request, caller| self.time_to_live(request, caller)).await
    }

    async fn lease_leases(
        &self,
        request: Request<pb::LeaseLeasesRequest>,
    ) -> Result<Response<pb::LeaseLeasesResponse>, Status> {
        let method = Method::unary(SERVICE, "LeaseLeases").judged(AuthConsistency::Locally);
        let leases = self.shared.published().leases() as usize;
        rpc::unary_sized(&self.gate, method, request, |_| (leases, leases * LISTED_LEASE_BYTES), |_, _| self.list())
            .await
    }
}

/// Renewals that a client has requested and that have not started. Each lease appears once, with its number of
/// requests.
///
/// Clients repeat a keep-alive every half second until they get a response. Without a leader, there would soon be too
/// many requests to store individually. One renewal that starts after all of them satisfies them all.
#[derive(Default)]
struct Asked {
    order: VecDeque<i64>,
    times: BTreeMap<i64, usize>,
}

impl Asked {
    fn put(&mut self, request: pb::LeaseKeepAliveRequest) {
        let times = self.times.entry(request.id).or_default();
        if *times == 0 {
            self.order.push_back(request.id);
        }
        *times += 1;
    }

    fn take(&mut self) -> Option<(i64, usize)> {
        let id = self.order.pop_front()?;
        Some((id, self.times.remove(&id).expect("every queued lease has a count")))
    }

    fn is_full(&self) -> bool {
        STREAM_LEASES_MAX <= self.order.len()
    }
}

type Requests = BoxStream<'static, Result<pb::LeaseKeepAliveRequest, Status>>;

/// Renews the leases of one keep-alive stream, and responds to every request. The renewals run concurrently, so they
/// can share one confirmation of leadership.
struct KeepAlive {
    service: Arc<LeaseService>,
    client: Client,
    /// `None` once the client has closed its side of the stream.
    requests: Option<Requests>,
    asked: Asked,
    renewals: FuturesOrdered<BoxFuture<'static, Result<(pb::LeaseKeepAliveResponse, usize), Status>>>,
    /// A response, and the number of times that it must still be sent.
    owed: Option<(pb::LeaseKeepAliveResponse, usize)>,
    ending: Ending,
}

impl KeepAlive {
    fn new<R>(service: LeaseService, requests: R, client: Client, ending: Ending) -> KeepAlive
    where
        R: Stream<Item = Result<pb::LeaseKeepAliveRequest, Status>> + Send + Unpin + 'static,
    {
        let requests = Some(requests.boxed());
        let asked = Asked::default();
        KeepAlive {
            service: Arc::new(service),
            client,
            requests,
            asked,
            renewals: FuturesOrdered::new(),
            owed: None,
            ending,
        }
    }
}

impl Source for KeepAlive {
    type Answer = pb::LeaseKeepAliveResponse;

    fn size(response: &pb::LeaseKeepAliveResponse) -> usize {
        prost::Message::encoded_len(response)
    }

    async fn next(&mut self) -> Result<Option<pb::LeaseKeepAliveResponse>, Status> {
        loop {
            let KeepAlive { service, client, requests, asked, renewals, owed, ending } = self;
            if let Some((answer, times)) = owed.take() {
                *owed = (1 < times).then_some((answer, times.saturating_sub(1)));
                return Ok(Some(answer));
            }
            if requests.is_none() && asked.order.is_empty() && renewals.is_empty() {
                return Ok(None);
            }
            let begins = !asked.order.is_empty() && renewals.len() < service.context.config.limits.stream_renewals;
            tokio::select! {
                biased;
                ended = ending.reached() => return Err(ended.into()),
                Some(renewed) = renewals.next() => match renewed {
                    Ok(answer) => *owed = Some(answer),
                    Err(status) => {
                        // The other renewals arrived in time and may still succeed. Their leases must not expire
                        // because the stream ends.
                        tokio::spawn(std::mem::take(renewals).for_each(|_| std::future::ready(())));
                        return Err(status);
                    }
                },
                request = next_request(requests), if requests.is_some() && !asked.is_full() => match request {
                    Some(request) => asked.put(request?),
                    None => *requests = None,
                },
                () = std::future::ready(()), if begins => {
                    let (id, times) = asked.take().expect("not empty");
                    let renewal = service.clone().renew(id, client.clone());
                    renewals.push_back(async move { renewal.await.map(|answer| (answer, times)) }.boxed());
                }
            }
        }
    }
}

async fn next_request(requests: &mut Option<Requests>) -> Option<Result<pb::LeaseKeepAliveRequest, Status>> {
    requests.as_mut()?.next().await
}

#[cfg(all(test, not(madsim)))]
mod tests;
