//! A client's connection to one member, or to the member that the client library chooses. Every workload request has a
//! deadline and ends with an outcome.
//!
//! All clients of one member share a connection, like the tasks of one program. Clients that log in as users share a
//! second connection, which has no certificate. A group that is paused is a program of its own, with its own connections.
//!
//! Every request is recorded as a use of the API, and every error is passed to the check of errors.

use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use evenkeel_check::excuses::{Cause, Scope};
use evenkeel_check::history::*;
use evenkeel_check::rejections::ClientError;
use evenkeel_check::{LeaseId, MemberId, Observation};
use evenkeel_client::raw::{Call, Channel, Receiver, Sender};
use evenkeel_client::{Client, ConnectOptions, Error, SnapshotStreaming};
use evenkeel_proto::{etcdserverpb as pb, health};
use evenkeel_types::error::RequestError;
use prost::Message;
use tonic::Status;

mod admin;
pub mod typed;

use super::convert;
use crate::env::timer::Time;
use crate::observe::run_log::RunLog;

/// [`Connection::open`] gives up at this time. If a member starts serving later, the first request connects to it.
const OPEN_UNTIL: Duration = Duration::from_secs(3);
const OPEN_AGAIN: Duration = Duration::from_millis(25);
/// The longest time for which an error can be on its way to a client.
const CALL_MAX: Duration = Duration::from_secs(15);
/// A failure quotes at most this much of a request.
const QUOTED_CHARS_MAX: usize = 1_000;

macro_rules! path {
    ($method:literal) => {
        concat!("/etcdserverpb.", $method)
    };
}

/// The path of the `Watch` RPC.
pub const WATCH: &str = path!("Watch/Watch");

/// Describes an error that no member may return, or returns `None` for an expected error. The workload sends only valid
/// requests, and no fault justifies an arbitrary error.
fn unexpected_error(request: &impl std::fmt::Debug, status: &Status, by: &Credentials) -> Option<String> {
    let odd = match convert::failed(status) {
        Outcome::DefinitelyNot(Rejection::Denied | Rejection::NotLoggedIn) => *by == Credentials::Root,
        outcome => {
            matches!(outcome, Outcome::Unknown(UnknownReason::Other) | Outcome::DefinitelyNot(Rejection::Invalid))
        }
    };
    let code = status.code();
    let text = status.message();
    odd.then(|| format!("to {:.QUOTED_CHARS_MAX$} no member may answer {code:?}: {text}", format!("{request:?}")))
}

/// The name of the root user, who has all permissions.
pub const ROOT: &str = "root";

/// The credentials that a client presents.
#[derive(Clone, PartialEq, Eq)]
pub enum Credentials {
    /// A certificate for root. TLS is not simulated: in a run with users, the simulated network passes the name to the
    /// server.
    Root,
    /// A token, if the client has logged in.
    Token(Option<String>),
    /// A user name and a password, with which the client library logs in.
    Password,
}

/// A connection through which requests are sent to a member.
#[derive(Clone)]
pub struct Connection {
    of_root: Channel,
    of_users: Channel,
    is_balanced: bool,
    time: Time,
    credentials: Credentials,
    /// Whether requests use `RangeStream` and `physical` where they can, or the typed API on a balanced channel.
    uses_rare_options: bool,
    /// The run, and the member that the connection leads to, unless the member belongs to another cluster.
    run: Option<(RunLog, MemberId)>,
    odd: Arc<Mutex<Option<String>>>,
}

impl Connection {
    /// Creates a connection to one member, which connects on first use and never retries. `options` returns the
    /// connection options for a certificate with the given name, or for no certificate.
    pub fn pinned(url: &str, options: impl Fn(Option<&str>) -> ConnectOptions, time: Time) -> Connection {
        let [of_root, of_users] = [Some(ROOT), None]
            .map(|name| Channel::pinned(url, options(name).with_timeout(Duration::MAX).with_require_leader(false)));
        let credentials = Credentials::Root;
        let odd = Arc::default();
        Connection {
            of_root,
            of_users,
            is_balanced: false,
            time,
            credentials,
            uses_rare_options: false,
            run: None,
            odd,
        }
    }

    /// Reports the requests and errors of this connection, which leads to `member`, to the run.
    #[must_use]
    pub fn observed_by(self, run_log: &RunLog, member: MemberId) -> Connection {
        Connection { run: Some((run_log.clone(), member)), ..self }
    }

    /// Returns a connection that sends its requests as `other` does. Its unexpected errors are recorded in this one.
    pub fn over(&self, other: Connection) -> Connection {
        Connection { of_root: other.of_root, of_users: other.of_users, ..self.clone() }
    }

    /// Returns a connection that sends requests through `balancer`, which logs in with a password if `is_user` is set.
    /// Its unexpected errors are recorded in this one.
    pub fn through(&self, balancer: Channel, is_user: bool) -> Connection {
        let credentials = if is_user { Credentials::Password } else { Credentials::Root };
        let run = self.run.clone().map(|(run_log, _)| (run_log, MemberId::ANY));
        Connection { of_root: balancer, is_balanced: true, run, ..self.with(credentials) }
    }

    /// Sets whether requests use `RangeStream`, `physical` and the typed API where they can.
    #[must_use]
    pub fn with_rare_options(self, uses_rare_options: bool) -> Connection {
        Connection { uses_rare_options, ..self }
    }

    /// Connects as soon as the member serves clients, so that connecting does not delay the first request.
    pub async fn open(self) {
        while self.time.now() < OPEN_UNTIL && self.of_root.ready().await.is_err() {
            self.time.sleep(OPEN_AGAIN).await;
        }
    }

    /// Returns the first error that no valid request may get, if there was one.
    pub fn odd(&self) -> Option<String> {
        self.odd.lock().expect("one thread").clone()
    }

    fn shown<'a>(&self, call: Call<'a>) -> (&Channel, Call<'a>) {
        match &self.credentials {
            Credentials::Root | Credentials::Password => (&self.of_root, call),
            Credentials::Token(None) => (&self.of_users, call),
            Credentials::Token(Some(token)) => (&self.of_users, call.with_metadata("token", token)),
        }
    }

    fn record(&self, path: &'static str, request: &[u8]) {
        self.run.iter().for_each(|(run_log, _)| run_log.api().record(path, request));
    }

    async fn unary<A: Message + Default>(
        &self,
        (path, call): (&'static str, Call<'_>),
        request: impl Message,
    ) -> Result<A, Error> {
        let (channel, call) = self.shown(call);
        self.record(path, &request.encode_to_vec());
        channel.unary(&call, &request).await
    }

    /// Sends the only request of a server stream, and returns the stream of responses.
    async fn server_stream(
        &self,
        (path, call): (&'static str, Call<'_>),
        request: impl Message,
    ) -> Result<Receiver, Error> {
        let (channel, call) = self.shown(call);
        self.record(path, &request.encode_to_vec());
        let (requests, responses) = channel.stream(&call).await?;
        requests.send(&request)?;
        requests.finish();
        Ok(responses)
    }

    /// Returns the first response of the health service's `Watch`, or `None` if the stream ends without one.
    pub async fn health_watch(&self) -> Result<Option<health::HealthCheckResponse>, Status> {
        let path = "/grpc.health.v1.Health/Watch";
        let mut responses =
            self.server_stream((path, Call::write(path)), health::HealthCheckRequest::default()).await?;
        Ok(responses.message().await?)
    }

    /// Requests a snapshot file with this connection's credentials, and cancels the call after the first chunk.
    pub async fn first_snapshot_chunk(&self) -> Result<(), Status> {
        let path = path!("Maintenance/Snapshot");
        let mut chunks = self.server_stream((path, Call::write(path)), pb::SnapshotRequest {}).await?;
        Ok(chunks.message::<pb::SnapshotResponse>().await.map(drop)?)
    }

    /// Calls one of the RPCs for the backup agent with an empty cursor, and cancels the call after the first response.
    pub async fn first_backup_response(&self, rpc: &str) -> Result<(), Status> {
        let path = format!("/evenkeel.changes.{rpc}");
        let (channel, call) = self.shown(Call::write(&path));
        let (requests, mut responses) = channel.stream(&call).await?;
        requests.send(&())?;
        requests.finish();
        Ok(responses.message::<()>().await.map(drop)?)
    }

    /// Reads a range with `RangeStream`, and joins the chunks.
    async fn range_stream(&self, request: pb::RangeRequest, timeout: Duration) -> Result<pb::RangeResponse, Error> {
        let path = path!("KV/RangeStream");
        let mut chunks = self.server_stream((path, Call::read(path).with_timeout(timeout)), request).await?;
        let mut whole = pb::RangeResponse::default();
        loop {
            match chunks.message::<pb::RangeStreamResponse>().await {
                Ok(Some(chunk)) => whole
                    .merge(&chunk.range_response.unwrap_or_default().encode_to_vec()[..])
                    .expect("it was just encoded"),
                Ok(None) => return Ok(whole),
                // A compaction ends a stream that has begun, even if the request names no revision.
                Err(error) if !whole.kvs.is_empty() && error.message() == RequestError::Compacted.text() => {
                    return Err(Error::InDoubt(Status::cancelled("the revision of the stream was compacted")));
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Returns the same connection with other credentials.
    pub fn with(&self, credentials: Credentials) -> Connection {
        Connection { credentials, ..self.clone() }
    }

    /// Opens a watch stream.
    pub async fn watch(&self) -> Result<(Sender, Receiver), Error> {
        let (channel, call) = self.shown(Call::write(WATCH));
        channel.stream(&call).await
    }

    /// Requests a snapshot file, and returns the stream of its chunks.
    pub async fn snapshot(&self) -> Result<SnapshotStreaming, Error> {
        self.record(path!("Maintenance/Snapshot"), &[]);
        Client::from(self.of_root.clone()).snapshot().await
    }

    /// Requests the hash of the entire revision history.
    pub async fn hash_kv(&self, timeout: Duration) -> Result<pb::HashKvResponse, String> {
        let path = path!("Maintenance/HashKV");
        let call = (path, Call::read(path).with_timeout(timeout));
        self.unary(call, pb::HashKvRequest { revision: 0 }).await.map_err(|error| error.to_string())
    }

    /// Sends one request and returns its outcome. The request times out after `timeout`, because a cut link produces
    /// no error.
    pub async fn call(
        &self,
        request: &Request,
        timeout: Duration,
        member: &(impl Fn(&pb::ResponseHeader) -> MemberId + Sync),
    ) -> Outcome {
        self.try_call(request, timeout, member).await.0
    }

    /// Like [`Connection::call`], and also returns whether the member rejected the client library's password.
    pub async fn try_call(
        &self,
        request: &Request,
        timeout: Duration,
        member: &(impl Fn(&pb::ResponseHeader) -> MemberId + Sync),
    ) -> (Outcome, bool) {
        let sent = self.time.now();
        // Box the future. Inline, it would enlarge every enclosing future, some of them twice.
        let outcome = Box::pin(self.send(request, timeout, member)).await;
        if !self.judges_response(request, sent) {
            return (Outcome::Unknown(UnknownReason::Cancelled), false);
        }
        match outcome {
            Ok((header, body)) => (Outcome::Ok(header, body), false),
            Err(error)
                if self.credentials == Credentials::Password && error.message() == RequestError::AuthFailed.text() =>
            {
                let unknown = Outcome::Unknown(UnknownReason::Cancelled);
                (if error.may_have_happened() { unknown } else { Outcome::DefinitelyNot(Rejection::NotLoggedIn) }, true)
            }
            Err(error) => (self.outcome_of(request, sent, &error), false),
        }
    }

    /// Returns false if the response may come from a state that has diverged.
    fn judges_response(&self, request: &Request, sent: Duration) -> bool {
        let Some((run_log, member)) = &self.run else { return true };
        let asks_leader = matches!(request, Request::LeaseKeepAlive { .. } | Request::LeaseTimeToLive { .. });
        let is_excused = match asks_leader || *member == MemberId::ANY {
            true => run_log.divergence().excuses(sent),
            false => run_log.divergence().excuses_member(member.0, sent),
        };
        run_log.judges("responses", is_excused.then_some(Cause::Divergence))
    }

    /// Returns whether no member that may have served a request has had corrupt data.
    fn judges_data_loss(&self) -> bool {
        let Some((run_log, member)) = &self.run else { return true };
        let may_forward = run_log.recent_excuse(Cause::FullDisk, Scope::Cluster, CALL_MAX).is_some()
            || run_log.recent_excuse(Cause::Forwarding, (*member).into(), CALL_MAX).is_some();
        let scope = if may_forward { Scope::Cluster } else { (*member).into() };
        run_log.judges("answers: data loss", run_log.recent_excuse(Cause::Corruption, scope, CALL_MAX))
    }

    fn outcome_of(&self, request: &Request, sent: Duration, error: &Error) -> Outcome {
        self.refused(request, error.status());
        self.failed("the request", sent, Some(request), error);
        match convert::failed(error.status()) {
            // Trust the library's claim that the write had no effect, so that the checkers verify it.
            Outcome::Unknown(_) if self.is_balanced && request.may_write() && !error.may_have_happened() => {
                Outcome::DefinitelyNot(Rejection::NotTaken)
            }
            // The library has retried, and an earlier attempt may have been applied.
            Outcome::DefinitelyNot(rejection)
                if self.is_balanced
                    && error.may_have_happened()
                    && request.may_write()
                    && rejection != Rejection::NoSpace =>
            {
                Outcome::Unknown(UnknownReason::Cancelled)
            }
            outcome => outcome,
        }
    }

    /// Passes an error to the check of errors. The request was sent at `sent`.
    pub fn failed(&self, rpc: &'static str, sent: Duration, request: Option<&Request>, error: &Error) {
        let Some((run_log, member)) = self.run.as_ref().filter(|(run_log, _)| run_log.is_checked(sent)) else { return };
        let is_about_token = RequestError::from_text(error.message())
            .is_some_and(|it| it.is_about_the_caller() && it != RequestError::PermissionDenied);
        if self.credentials == Credentials::Password && is_about_token && matches!(error, Error::Refused(_)) {
            let message = format!("the client library has a password, but it returned \"{}\"", error.message());
            run_log.report(evenkeel_check::access::NAME, message);
        }
        // The library's login may have been throttled, before the request itself was sent.
        let is_login =
            self.credentials == Credentials::Password && error.message() == RequestError::TooManyRequests.text();
        let request = request.filter(|_| !is_login);
        let sent = sent.as_nanos() as u64;
        let request = request.cloned();
        let message = error.message().to_owned();
        run_log.observe(Observation::Failed(Box::new(ClientError { member: *member, sent, rpc, request, message })));
    }

    /// Records the error of a request if no member may return that error.
    pub fn refused(&self, request: &impl std::fmt::Debug, status: &Status) {
        let Some(odd) = unexpected_error(request, status, &self.credentials) else { return };
        if status.code() != tonic::Code::DataLoss || self.judges_data_loss() {
            self.odd.lock().expect("one thread").get_or_insert(odd);
        }
    }

    /// Awaits `work`, or returns `None` if it takes longer than `timeout`.
    pub async fn bounded<T>(&self, mut work: Pin<Box<impl Future<Output = T>>>, timeout: Duration) -> Option<T> {
        tokio::select! {
            biased;
            done = &mut work => Some(done),
            () = self.time.sleep(timeout) => None,
        }
    }

    async fn send(
        &self,
        request: &Request,
        timeout: Duration,
        member: &(impl Fn(&pb::ResponseHeader) -> MemberId + Sync),
    ) -> Result<(Header, Body), Error> {
        let late = || Error::InDoubt(Status::deadline_exceeded("context deadline exceeded"));
        if self.is_balanced && self.uses_rare_options {
            let client = Client::from(self.of_root.clone());
            let (header, body) =
                self.bounded(Box::pin(typed::send(&client, request)), timeout).await.ok_or_else(late)??;
            return Ok((convert::header(Some(&header), member), body));
        }
        let needs_leader = self.is_balanced && !request.is_serializable();
        let read = |path| (path, Call::read(path).with_timeout(timeout).with_leader(needs_leader));
        let write = |path| (path, Call::write(path).with_timeout(timeout).with_leader(needs_leader));
        Ok(match request {
            Request::Put(put) => {
                let reply: pb::PutResponse = self.unary(write(path!("KV/Put")), convert::put(put)).await?;
                (convert::header(reply.header.as_ref(), member), Body::Put(convert::put_reply(reply)))
            }
            Request::Range(range) => {
                let is_plain = range.sort_order == SortOrder::None && range.sort_target == SortTarget::Key;
                let bounds = [range.min_modified, range.max_modified, range.min_created, range.max_created];
                let streams = self.uses_rare_options && is_plain && bounds.iter().all(|it| it.0 == 0);
                let reply: pb::RangeResponse = match streams {
                    true => {
                        let chunks = Box::pin(self.range_stream(convert::range(range), timeout));
                        self.bounded(chunks, timeout).await.ok_or_else(late)??
                    }
                    false => self.unary(read(path!("KV/Range")), convert::range(range)).await?,
                };
                (convert::header(reply.header.as_ref(), member), Body::Range(convert::range_reply(reply)))
            }
            Request::DeleteRange(delete) => {
                let reply: pb::DeleteRangeResponse =
                    self.unary(write(path!("KV/DeleteRange")), convert::delete(delete)).await?;
                (convert::header(reply.header.as_ref(), member), Body::DeleteRange(convert::delete_reply(reply)))
            }
            Request::Txn(txn) => {
                let reply: pb::TxnResponse = self.unary(write(path!("KV/Txn")), convert::txn(txn)).await?;
                let header = convert::header(reply.header.as_ref(), member);
                let reply = convert::txn_reply(reply)
                    .ok_or_else(|| Error::InDoubt(Status::internal("an incomplete answer")))?;
                (header, Body::Txn(reply))
            }
            Request::Compact { revision } => {
                let request = pb::CompactionRequest { revision: revision.0, physical: self.uses_rare_options };
                let reply: pb::CompactionResponse = self.unary(write(path!("KV/Compact")), request).await?;
                (convert::header(reply.header.as_ref(), member), Body::Compact)
            }
            Request::LeaseGrant { lease: id, ttl } => {
                let reply: pb::LeaseGrantResponse =
                    self.unary(write(path!("Lease/LeaseGrant")), pb::LeaseGrantRequest { id: id.0, ttl: *ttl }).await?;
                let body = Body::LeaseGrant { lease: LeaseId(reply.id), ttl: reply.ttl };
                (convert::header(reply.header.as_ref(), member), body)
            }
            Request::LeaseRevoke { lease: id } => {
                let reply: pb::LeaseRevokeResponse =
                    self.unary(write(path!("Lease/LeaseRevoke")), pb::LeaseRevokeRequest { id: id.0 }).await?;
                (convert::header(reply.header.as_ref(), member), Body::LeaseRevoke)
            }
            Request::LeaseKeepAlive { lease: id } => {
                let reply: pb::LeaseKeepAliveResponse =
                    self.unary(read(path!("Lease/LeaseKeepAlive")), pb::LeaseKeepAliveRequest { id: id.0 }).await?;
                let body = Body::LeaseKeepAlive { ttl: reply.ttl };
                (convert::header(reply.header.as_ref(), member), body)
            }
            Request::LeaseTimeToLive { lease: id, keys } => {
                let request = pb::LeaseTimeToLiveRequest { id: id.0, keys: *keys };
                let reply: pb::LeaseTimeToLiveResponse =
                    self.unary(read(path!("Lease/LeaseTimeToLive")), request).await?;
                let header = convert::header(reply.header.as_ref(), member);
                let body = Body::LeaseTimeToLive { ttl: reply.ttl, granted: reply.granted_ttl, keys: reply.keys };
                (header, body)
            }
            Request::LeaseLeases => {
                let reply: pb::LeaseLeasesResponse =
                    self.unary(read(path!("Lease/LeaseLeases")), pb::LeaseLeasesRequest {}).await?;
                let leases = reply.leases.into_iter().map(|lease| LeaseId(lease.id)).collect();
                (convert::header(reply.header.as_ref(), member), Body::LeaseLeases { leases })
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tonic::Code;

    #[test]
    fn an_answer_that_no_member_may_give_is_caught() {
        for (code, text, odd) in [
            (Code::Internal, "etcdserver: something broke", true),
            (Code::Unknown, "context canceled", true),
            (Code::DataLoss, "a value cannot be read", true),
            (Code::InvalidArgument, "etcdserver: key is not provided", true),
            (Code::Unavailable, "etcdserver: no leader", false),
            (Code::DeadlineExceeded, "too late", false),
            (Code::OutOfRange, "etcdserver: mvcc: required revision has been compacted", false),
            (Code::NotFound, "etcdserver: requested lease not found", false),
        ] {
            let found = unexpected_error(&Request::LeaseLeases, &Status::new(code, text), &Credentials::Root);
            assert_eq!(found.is_some(), odd, "{code:?} {text}: {found:?}");
        }
    }
}
