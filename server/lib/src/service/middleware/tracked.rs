//! Follows each call from its admission to its end, for the limits on clients, the audit log and `evenkeel top`.
//!
//! Every protocol reaches a [`TrackedCall`]: through [`super::rpc`], for each request on a stream, or when it is forwarded.

use std::any::Any;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_auth::Caller;
use evenkeel_proto::etcdserverpb as pb;
use tonic::{Code, Status};

use super::audited::Subject;
use super::limiter::{Charge, Limiter};
use crate::error::RequestError;
use crate::member::Context;
use crate::member::audit::Requester;
use crate::service::Dependencies;
use crate::service::top::traffic::Traffic;
use crate::state::auth::needs::Needs;
use crate::state::shared::Shared;

/// A limited call fails only after this time. A client that retries at once would otherwise cost more CPU time than before.
const REJECTION_DELAY: Duration = Duration::from_millis(100);

/// A request that can be authorized, measured and described.
pub(in crate::service) trait Tracked: Needs + prost::Message + 'static {}

impl<Q: Needs + prost::Message + 'static> Tracked for Q {}

/// Whether this is one of the reads with which `etcdctl endpoint health` and client libraries check a member.
fn is_health_check(request: &dyn Any) -> bool {
    let is_probe = |range: &pb::RangeRequest| range.key[..] == *b"health" && range.range_end.is_empty();
    let is_list = |alarm: &pb::AlarmRequest| alarm.action() == pb::alarm_request::AlarmAction::Get;
    request.downcast_ref().is_some_and(is_probe) || request.downcast_ref().is_some_and(is_list)
}

/// How a call has ended.
#[derive(Clone, Copy)]
pub(in crate::service) enum Outcome<'a> {
    Ok,
    /// A limit on its client has rejected it.
    Limited,
    /// Its caller is not authenticated, or lacks a permission.
    Denied(Code, &'a str),
    Failed(Code, &'a str),
}

impl<'a> Outcome<'a> {
    pub(in crate::service) fn of<T>(result: &'a Result<T, Status>) -> Outcome<'a> {
        let Err(status) = result else { return Outcome::Ok };
        // A status is all that remains of the error, also if the leader has sent it.
        match RequestError::from_text(status.message()).is_some_and(RequestError::is_about_the_caller) {
            true => Outcome::Denied(status.code(), status.message()),
            false => Outcome::Failed(status.code(), status.message()),
        }
    }

    /// The name of the gRPC code, or `Limited`.
    pub(in crate::service) fn code_name(self) -> &'static str {
        match self {
            Outcome::Ok => "OK",
            Outcome::Limited => "Limited",
            Outcome::Denied(code, _) | Outcome::Failed(code, _) => crate::metrics::code_name(code),
        }
    }
}

/// What the calls of one member report to.
pub(in crate::service) struct Tracker {
    context: Arc<Context>,
    shared: Arc<Shared>,
    limiter: Option<Arc<Limiter>>,
    pub(in crate::service) traffic: Arc<Traffic>,
}

impl Tracker {
    pub(super) fn new(parts: &Dependencies<'_>) -> Arc<Tracker> {
        let context = parts.context.clone();
        let shared = parts.shared.clone();
        let limiter = context.config.client_limits.clone().map(|limits| Limiter::new(limits, &context));
        let traffic = Traffic::register(&context, &shared);
        Arc::new(Tracker { context, shared, limiter, traffic })
    }
}

/// What a [`TrackedCall`] stands for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::service) enum Shape {
    Unary,
    ServerStream,
    /// A stream of requests, each of which is tracked as a call of its own.
    Session,
    /// A unary call that the leader serves.
    Forwarded,
}

/// One call. If it is dropped before its [end](TrackedCall::end), it counts as canceled.
pub(in crate::service) struct TrackedCall {
    tracker: Arc<Tracker>,
    name: &'static str,
    /// The name in limits and in `top`.
    counted_as: &'static str,
    shape: Shape,
    requester: Requester,
    deadline: Option<Duration>,
    subject: Option<Box<Subject>>,
    charge: Option<Box<Charge>>,
    has_ended: bool,
}

impl TrackedCall {
    pub(in crate::service) fn new(
        tracker: &Arc<Tracker>,
        (name, shape): (&'static str, Shape),
        requester: Requester,
        deadline: Option<Duration>,
    ) -> TrackedCall {
        TrackedCall {
            tracker: tracker.clone(),
            name,
            counted_as: name,
            shape,
            requester,
            deadline,
            subject: None,
            charge: None,
            has_ended: false,
        }
    }

    pub(in crate::service) fn context(&self) -> &Arc<Context> {
        &self.tracker.context
    }

    /// Notes the request and its caller. Returns false if a limit rejects the call, which has then ended.
    pub(in crate::service) fn admit(&mut self, caller: &Caller, request: &impl Tracked) -> bool {
        if self.tracker.context.audit.is_some() && self.shape != Shape::Session {
            self.subject = Some(Box::new(Subject::of(self.name, self.shape == Shape::ServerStream, request)));
        }
        if is_health_check(request) {
            self.counted_as = "Health";
        }
        self.identify(caller);
        self.is_within_limits(request)
    }

    /// Like [`TrackedCall::admit`] after the authorization, in which a lagging member may have come to know the user.
    pub(in crate::service) fn confirm(&mut self, caller: &Caller, request: &impl Tracked) -> bool {
        !self.identify(caller) || self.is_within_limits(request)
    }

    /// Returns whether the user is new.
    fn identify(&mut self, caller: &Caller) -> bool {
        let (Caller::User(name, _), None) = (caller, &self.requester.user) else { return false };
        self.requester.user = Some(name.clone());
        true
    }

    fn is_within_limits(&mut self, request: &impl Tracked) -> bool {
        let Some(limiter) = &self.tracker.limiter else { return true };
        self.charge.iter_mut().for_each(|earlier| limiter.sent(earlier, 0));
        let cost = [usize::from(self.shape != Shape::Session), request.encoded_len()];
        self.charge = limiter.admit(&self.requester, self.counted_as, cost, self.tracker.context.now()).map(Box::new);
        if self.charge.is_none() {
            self.end(Outcome::Limited);
        }
        self.charge.is_some()
    }

    /// Returns the error for a limited call, after a delay that leaves the client time to receive it.
    pub(in crate::service) async fn reject(&self) -> RequestError {
        let context = &self.tracker.context;
        let left = self.deadline.map_or(Duration::MAX, |deadline| deadline.saturating_sub(context.now()));
        _ = context.sleep(REJECTION_DELAY.min(left / 2)).await;
        RequestError::TooManyRequests
    }

    #[cfg(feature = "mutants")]
    pub(super) fn has_ended(&self) -> bool {
        self.has_ended
    }

    /// Counts bytes of the response.
    pub(in crate::service) fn sent(&mut self, bytes: usize) {
        if let Some((limiter, charge)) = self.tracker.limiter.as_ref().zip(self.charge.as_mut()) {
            limiter.sent(charge, bytes);
        }
    }

    /// Reports the outcome, unless the call has one already.
    pub(in crate::service) fn end(&mut self, outcome: Outcome<'_>) {
        self.end_at(outcome, None);
    }

    /// Like [`TrackedCall::end`], with the revision in the response if this member may not have reached it.
    pub(in crate::service) fn end_at(&mut self, outcome: Outcome<'_>, revision: Option<i64>) {
        if std::mem::replace(&mut self.has_ended, true) {
            return;
        }
        let Tracker { context, shared, traffic, .. } = &*self.tracker;
        if self.shape != Shape::Session || !matches!(outcome, Outcome::Ok) {
            traffic.count_call(&self.requester, self.counted_as, outcome);
        }
        if let Some((log, subject)) = context.audit.as_ref().zip(self.subject.take()) {
            let revision = || revision.unwrap_or_else(|| shared.published().revision());
            subject.record(log, (&self.requester, self.name), (outcome, self.shape == Shape::Forwarded), revision);
        }
    }
}

impl Drop for TrackedCall {
    fn drop(&mut self) {
        if self.charge.as_ref().is_some_and(|charge| charge.is_unsettled()) {
            self.sent(0);
        }
        if !self.has_ended {
            let is_late = self.deadline.is_some_and(|deadline| deadline <= self.tracker.context.now());
            let code = if is_late { Code::DeadlineExceeded } else { Code::Cancelled };
            self.end(Outcome::Failed(code, "the caller has gone; a change may still take effect"));
        }
    }
}
