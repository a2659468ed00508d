//! Code that all RPCs share: metadata checks, authorization, metrics and termination.
//!
//! There is one function for each kind of call: [`unary`] and [`streaming`]. Streams are pull-based: the next response
//! is produced when the transport polls for it. A slow client therefore delays only its own stream, and nothing is
//! queued for it.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_auth::Caller;
use evenkeel_raft::mutant;
use futures_core::Stream;
use futures_util::{StreamExt, stream};
use tonic::{Code, Request, Response, Status};

use super::access::{Access, AuthConsistency, Client};
use super::stats::Stats;
use super::tracked::{Outcome, Shape, Tracked, TrackedCall, Tracker};
use crate::consensus::Consensus;
use crate::error::RequestError;
use crate::member::Context;
use crate::member::budget::Reservation;
use crate::member::space::FreeSpace;
use crate::metrics::RpcGuard;
use crate::release::Release;
use crate::service::Dependencies;
use crate::service::auth::freshness::OUTDATED;
use crate::state::shared::Shared;
use crate::transport::CallInfo;
use crate::util::poll_on_wake::PollOnWake;

/// While a generated service responds, its message exists as fields, encoded, and framed.
pub(in crate::service) const MESSAGE_COPIES: usize = 3;
/// The memory of one item of a repeated field, apart from its contents.
const ITEM_BYTES: usize = 64;

/// Decides whether a call is admitted, and when a stream must end.
pub(in crate::service) struct Gate {
    context: Arc<Context>,
    shared: Arc<Shared>,
    consensus: Arc<Consensus>,
    pub(in crate::service) access: Access,
    pub(in crate::service) tracker: Arc<Tracker>,
}

impl Gate {
    pub(in crate::service) fn new(parts: &Dependencies<'_>) -> Gate {
        Gate {
            context: parts.context.clone(),
            shared: parts.shared.clone(),
            consensus: parts.consensus.clone(),
            access: Access::new(parts),
            tracker: Tracker::new(parts),
        }
    }

    /// Admits one request on a stream as a call of its own. A limit rejects it at once, because the stream's other requests would wait.
    pub(in crate::service) async fn admit_on_stream(
        &self,
        method: Method,
        client: &mut Client,
        request: &impl Tracked,
    ) -> Result<(), RequestError> {
        let mut call = TrackedCall::new(&self.tracker, (method.call(), Shape::Unary), client.requester.clone(), None);
        if !call.admit(&client.caller, request) {
            return Err(RequestError::TooManyRequests);
        }
        let allowed = self.access.admit(client, request, AuthConsistency::Usually).await;
        if !call.confirm(&client.caller, request) {
            return Err(RequestError::TooManyRequests);
        }
        call.end(Outcome::of(&allowed.map_err(Status::from)));
        allowed
    }

    /// Admits a call that the leader will authorize and serve.
    pub(in crate::service) async fn admit_forwarded(
        &self,
        method: Method,
        request: &Request<impl Tracked>,
    ) -> Result<TrackedCall, RequestError> {
        let call_info = CallInfo::of(request);
        let Client { caller, requester, .. } = self.access.client(&call_info);
        let mut call =
            TrackedCall::new(&self.tracker, (method.call(), Shape::Forwarded), requester, call_info.deadline);
        if call.admit(&caller, request.get_ref()) { Ok(call) } else { Err(call.reject().await) }
    }
}

/// An RPC method: its metric labels and its admission rules.
#[derive(Clone, Copy, Debug)]
pub(in crate::service) struct Method {
    service: &'static str,
    name: &'static str,
    kind: &'static str,
    learners: bool,
    judged: AuthConsistency,
    since: Option<(Release, &'static str)>,
    may_wait: bool,
    is_open_in_3_5: bool,
}

impl Method {
    pub(in crate::service) const fn unary(service: &'static str, name: &'static str) -> Method {
        let judged = AuthConsistency::Usually;
        Method {
            service,
            name,
            kind: "unary",
            learners: false,
            judged,
            since: None,
            may_wait: false,
            is_open_in_3_5: false,
        }
    }

    pub(in crate::service) const fn server_stream(service: &'static str, name: &'static str) -> Method {
        Method { kind: "server_stream", ..Method::unary(service, name) }
    }

    pub(in crate::service) const fn bidi_stream(service: &'static str, name: &'static str) -> Method {
        Method { kind: "bidi_stream", ..Method::unary(service, name) }
    }

    /// Exempts a unary call that waits for other clients from the log of slow requests.
    pub(in crate::service) const fn may_wait(mut self) -> Method {
        self.may_wait = true;
        self
    }

    /// Admits the call on learners too. The handler may still reject it.
    pub(in crate::service) const fn on_learners(mut self) -> Method {
        self.learners = true;
        self
    }

    /// Sets how recent the state must be against which the caller is authorized.
    pub(in crate::service) const fn judged(mut self, judged: AuthConsistency) -> Method {
        self.judged = judged;
        self
    }

    /// Makes members that run at a release level below `release` reject the method with the text `unknown`.
    pub(in crate::service) const fn since(mut self, release: Release, unknown: &'static str) -> Method {
        self.since = Some((release, unknown));
        self
    }

    /// Makes members that run at release level 3.5 admit the call without a login, because clients of etcd 3.5.21 make it
    /// before they log in. Such a call must change nothing, and reveal no key, lease or user.
    pub(in crate::service) const fn open_in_3_5(mut self) -> Method {
        self.is_open_in_3_5 = true;
        self
    }

    /// The name of the call in limits, in the audit log and in `top`.
    pub(super) fn call(self) -> &'static str {
        match self.service {
            "grpc.health.v1.Health" => "Health",
            "evenkeel.top.Top" => "Top",
            "evenkeel.changes.Changes" | "evenkeel.changes.Identity" => "Backup",
            _ if self.name == "RangeStream" => "Range",
            _ => self.name,
        }
    }

    /// Admits or rejects the call, and returns its client.
    async fn admit(
        self,
        gate: &Gate,
        (call, call_info): (&mut TrackedCall, &CallInfo),
        request: &impl Tracked,
    ) -> Result<Client, RequestError> {
        let mut client = gate.access.client(call_info);
        let is_admitted = call.admit(&client.caller, request);
        mutant!(gate.context.config.mutants, LimitedCallTakesEffect, when !is_admitted => let is_admitted = true);
        if !is_admitted {
            // Boxed, so that the delay does not enlarge the future of every call.
            return Err(Box::pin(call.reject()).await);
        }
        self.is_served(gate, call_info).await?;
        let is_open = self.is_open_in_3_5 && gate.context.config.release == Release::V3_5;
        mutant!(gate.context.config.mutants, OpenAtEveryRelease, when self.is_open_in_3_5 && !is_open => let is_open = true);
        if !is_open {
            let allowed = gate.access.admit(&mut client, request, self.judged).await;
            if !call.confirm(&client.caller, request) {
                return Err(Box::pin(call.reject()).await);
            }
            allowed?;
        }
        Ok(client)
    }

    /// Whether the call may expose stored data. The calls that operators need to inspect and remove a corrupt member do
    /// not.
    fn shows_data(self) -> bool {
        self.kind != "unary" || !matches!(self.service, "etcdserverpb.Maintenance" | "etcdserverpb.Cluster")
    }

    async fn is_served(self, gate: &Gate, call_info: &CallInfo) -> Result<(), RequestError> {
        if let Some((release, unknown)) = self.since
            && gate.context.config.release < release
        {
            return Err(RequestError::Unsupported(unknown));
        }
        let version = call_info.api_version().map(std::str::from_utf8);
        let version = version.transpose().map_err(|_| RequestError::InvalidClientApiVersion)?;
        gate.context.metrics.client_request(self.kind == "unary", version);
        if gate.context.damage.withholds() && self.shows_data() {
            return Err(RequestError::MemberDamaged);
        }
        if !self.learners && gate.shared.published().is_learner() {
            return Err(RequestError::NotSupportedForLearner);
        }
        if call_info.wants_leader() && !has_leader(gate).await {
            return Err(RequestError::NoLeader);
        }
        Ok(())
    }
}

/// Whether a leader is known now, or becomes known within an election timeout of the last leader's loss.
///
/// A killed leader is detected within milliseconds, and its clients reconnect here before the next leader is elected.
/// An etcd member would still report the dead leader for an election timeout. The wait matters because clients give up
/// a watch that is rejected for lack of a leader.
async fn has_leader(gate: &Gate) -> bool {
    if gate.context.space.room() == FreeSpace::None {
        return false; // A member with a full disk cannot follow a leader.
    }
    if gate.consensus.standing().leader.is_some() {
        return true;
    }
    let timeout =
        (gate.consensus.leaderless_since() + gate.context.config.election_timeout).saturating_sub(gate.context.now());
    // Boxed, so that the wait does not enlarge the future of every call.
    let soon = Box::pin(async {
        tokio::select! {
            biased;
            () = gate.consensus.leader_known() => true,
            () = gate.context.lifecycle.draining() => false,
            () = gate.context.timer(timeout) => false,
        }
    });
    soon.await
}

/// A call in progress. It is counted in the metrics however it ends.
pub(in crate::service) struct Call {
    pub(in crate::service) stats: Stats,
    pub(in crate::service) tracked: TrackedCall,
    method: Method,
    began: Duration,
    deadline: Option<Duration>,
    counted: RpcGuard,
}

impl Call {
    pub(in crate::service) fn begin(gate: &Gate, method: Method, call_info: &CallInfo) -> Call {
        gate.context.background.note_request();
        let counted = gate.context.metrics.rpc(method.service, method.name, method.kind);
        if method.kind != "bidi_stream" {
            counted.received().inc();
        }
        let mut stats = Stats::default();
        stats.remote = call_info.remote;
        let shape = match method.kind {
            "unary" => Shape::Unary,
            "bidi_stream" => Shape::Session,
            _ => Shape::ServerStream,
        };
        let requester = call_info.requester(&Caller::Nobody);
        Call {
            tracked: TrackedCall::new(&gate.tracker, (method.call(), shape), requester, call_info.deadline),
            method,
            began: gate.context.now(),
            deadline: call_info.deadline,
            counted,
            stats,
        }
    }

    /// Admits the call, and then runs the handler `answer`.
    pub(in crate::service) async fn unary<Q: Tracked, R, F>(
        &mut self,
        gate: &Gate,
        call_info: &CallInfo,
        request: Q,
        answer: impl FnOnce(Q, Caller) -> F,
    ) -> Result<R, Status>
    where
        F: Future<Output = Result<R, Status>>,
    {
        let _in_flight = gate.context.lifecycle.request();
        let admitted = self.method.admit(gate, (&mut self.tracked, call_info), &request).await;
        let result = match admitted {
            Ok(client) => answer(request, client.caller).await,
            Err(error) => Err(error.into()),
        };
        mutant!(gate.context.config.mutants, enabled LimitedCallTakesEffect, when self.tracked.has_ended() =>
            let result = result.and(Err(RequestError::TooManyRequests.into())));
        self.tracked.end(Outcome::of(&result));
        self.counted.done(result.as_ref().map_or_else(Status::code, |_| Code::Ok));
        result.inspect(|_| self.counted.sent())
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        let (context, Method { service, name, kind, .. }) = (self.tracked.context(), self.method);
        let took = context.since(self.began);
        self.counted.took(took);
        if self.deadline.is_some_and(|deadline| deadline <= self.began + took) {
            self.counted.done(Code::DeadlineExceeded);
        }
        match name {
            "Hash" => context.metrics.hash_duration.observe(took.as_secs_f64()),
            "Defragment" => context.metrics.defrag_duration.observe(took.as_secs_f64()),
            "HashKV" => context.metrics.hash_kv_duration.observe(took.as_secs_f64()),
            _ => {}
        }
        if kind == "unary" && !self.method.may_wait {
            self.stats.log_call(context, service, name, took);
        }
    }
}

/// Serves a unary call.
pub(in crate::service) fn unary<Q: Tracked, R, F>(
    gate: &Gate,
    method: Method,
    request: Request<Q>,
    answer: impl FnOnce(Q) -> F,
) -> impl Future<Output = Result<Response<R>, Status>>
where
    F: Future<Output = Result<R, Status>>,
{
    unary_for(gate, method, request, |request, _| answer(request))
}

/// Like [`unary`], for a handler that needs the caller's identity.
pub(in crate::service) async fn unary_for<Q: Tracked, R, F>(
    gate: &Gate,
    method: Method,
    request: Request<Q>,
    answer: impl FnOnce(Q, Caller) -> F,
) -> Result<Response<R>, Status>
where
    F: Future<Output = Result<R, Status>>,
{
    let call_info = CallInfo::of(&request);
    Call::begin(gate, method, &call_info).unary(gate, &call_info, request.into_inner(), answer).await.map(Response::new)
}

/// Like [`unary_for`], for a response that may be large. Memory is reserved before the response is built; `size`
/// estimates its number of items and its encoded length.
pub(in crate::service) async fn unary_sized<Q: Tracked, R, F>(
    gate: &Gate,
    method: Method,
    request: Request<Q>,
    size: impl FnOnce(&Q) -> (usize, usize),
    answer: impl FnOnce(Q, Caller) -> F,
) -> Result<Response<R>, Status>
where
    F: Future<Output = Result<R, Status>>,
{
    let allowance = CallInfo::of(&request).allowance;
    let reserved = unary_for(gate, method, request, |request, caller| async move {
        let (items, len) = size(&request);
        let memory = allowance.response(&gate.context, len, MESSAGE_COPIES * len + ITEM_BYTES * items).await?;
        Ok((answer(request, caller).await?, memory))
    });
    reserved.await.map(holding_memory)
}

/// Keeps the memory of a message reserved until it is sent.
pub(in crate::service) fn holding_memory<R>(reserved: Response<(R, Reservation)>) -> Response<R> {
    let (message, memory) = reserved.into_inner();
    let mut response = Response::new(message);
    response.extensions_mut().insert(Arc::new(memory));
    response
}

/// Produces the responses of one stream.
pub(in crate::service) trait Source: Send + 'static {
    /// The response type.
    type Answer: Send + 'static;

    /// Waits for the next response. Both `None` and an error end the stream.
    fn next(&mut self) -> impl Future<Output = Result<Option<Self::Answer>, Status>> + Send;

    /// The bytes of a response that count against a limit on its client.
    fn size(answer: &Self::Answer) -> usize;
}

/// A source whose responses are shown to a function before they are sent.
pub(in crate::service) struct Inspected<S, F>(pub S, pub F);

impl<S: Source, F: FnMut(&S::Answer) + Send + 'static> Source for Inspected<S, F> {
    type Answer = S::Answer;

    async fn next(&mut self) -> Result<Option<S::Answer>, Status> {
        Ok(self.0.next().await?.inspect(&mut self.1))
    }

    fn size(answer: &S::Answer) -> usize {
        S::size(answer)
    }
}

/// The response stream that is passed to the transport.
pub(in crate::service) type ResponseStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// Serves a streaming call. `open` validates the request and creates the source of the responses.
pub(in crate::service) async fn streaming<Q: Tracked, S, F>(
    gate: &Gate,
    method: Method,
    request: Request<Q>,
    open: impl FnOnce(Q, Client, Ending) -> F,
) -> Result<Response<ResponseStream<S::Answer>>, Status>
where
    S: Source,
    F: Future<Output = Result<S, Status>>,
{
    streaming_for(gate, method, &CallInfo::of(&request), request.into_inner(), open).await.map(Response::new)
}

/// Like [`streaming`], for a call that bypasses the generated service.
pub(in crate::service) async fn streaming_for<Q: Tracked, S, F>(
    gate: &Gate,
    method: Method,
    call_info: &CallInfo,
    request: Q,
    open: impl FnOnce(Q, Client, Ending) -> F,
) -> Result<ResponseStream<S::Answer>, Status>
where
    S: Source,
    F: Future<Output = Result<S, Status>>,
{
    let mut call = Box::new(Call::begin(gate, method, call_info));
    let damages = gate.context.damage.times();
    let admitted = method.admit(gate, (&mut call.tracked, call_info), &request).await;
    let opened = match admitted {
        Ok(client) => open(request, client, Ending::new(gate, call_info.wants_leader())).await,
        Err(error) => Err(error.into()),
    };
    if opened.is_err() || method.kind == "bidi_stream" {
        call.tracked.end(Outcome::of(&opened));
    }
    let source = match opened {
        Ok(source) => Box::new(source),
        Err(status) => {
            call.counted.done(status.code());
            return Err(status);
        }
    };
    let answers = stream::unfold(Some((source, call)), move |state| async move {
        let (mut source, mut call) = state?;
        let next = source.next().await;
        let is_intact = damages == call.tracked.context().damage.times();
        let next = if is_intact { next } else { Err(RequestError::MemberDamaged.into()) };
        // The connection may drop a unary call without asking for the end of its stream.
        if method.kind == "unary" || !matches!(next, Ok(Some(_))) {
            call.tracked.end(Outcome::of(&next));
        }
        match next {
            Ok(Some(answer)) => {
                call.counted.sent();
                call.tracked.sent(S::size(&answer));
                Some((Ok(answer), Some((source, call))))
            }
            Ok(None) => {
                call.counted.done(Code::Ok);
                None
            }
            Err(status) => {
                call.counted.done(status.code());
                Some((Err(status), None))
            }
        }
    });
    Ok(Box::pin(answers))
}

/// The requests of a stream, counted as they arrive.
pub(in crate::service) fn counted<R: Stream<Item = Result<Q, Status>>, Q>(
    gate: &Gate,
    method: Method,
    requests: R,
) -> impl Stream<Item = R::Item> + use<R, Q> {
    let received = gate.context.metrics.received(method.service, method.name, method.kind);
    requests.inspect(move |request| received.inc_by(u64::from(request.is_ok())))
}

/// Returns the counter for stream responses of `method` that bypass their [`Source`].
pub(in crate::service) fn responses(gate: &Gate, method: Method) -> prometheus::IntCounter {
    gate.context.metrics.sent(method.service, method.name, method.kind)
}

/// Signals that the server must end a long-lived stream, and gives the reason.
pub(in crate::service) struct Ending(PollOnWake<RequestError>);

impl Ending {
    pub(in crate::service) fn new(gate: &Gate, wants_leader: bool) -> Ending {
        let context = gate.context.clone();
        let consensus = gate.consensus.clone();
        let damages = context.damage.times();
        let mut outdated = gate.access.freshness.stream_endings();
        Ending(PollOnWake::new(async move {
            tokio::select! {
                biased;
                () = context.lifecycle.draining() => RequestError::Stopped,
                () = context.damage.found_since(damages) => RequestError::MemberDamaged,
                Ok(()) = outdated.changed() => OUTDATED,
                // Boxed, so that only streams that require a leader pay for it. There may be a million streams.
                () = async { Box::pin(consensus.leader_lost()).await }, if wants_leader => RequestError::NoLeader,
            }
        }))
    }

    /// Resolves once, when the stream must end. Safe to drop and call again before that.
    pub(in crate::service) fn reached(&mut self) -> impl Future<Output = RequestError> {
        &mut self.0
    }
}
