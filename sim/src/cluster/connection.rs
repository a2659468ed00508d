//! A client's connection to one member, or to the member that the client library chooses. Every workload request has a
//! deadline and ends with an outcome.
//!
//! All clients of one member share a connection, like the tasks of one program. Clients that log in as users share a
//! second connection, which has no certificate.

use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use evenkeel_check::history::*;
use evenkeel_check::{LeaseId, MemberId};
use evenkeel_client::raw::{Call, Channel, Receiver, Sender};
use evenkeel_client::{ConnectOptions, Error};
use evenkeel_proto::etcdserverpb as pb;
use prost::Message;
use tonic::Status;

use super::convert;
use crate::env::timer::Time;

/// [`Connection::open`] gives up at this time. If a member starts serving later, the first request connects to it.
const OPEN_UNTIL: Duration = Duration::from_secs(3);
const OPEN_AGAIN: Duration = Duration::from_millis(25);

macro_rules! path {
    ($method:literal) => {
        concat!("/etcdserverpb.", $method)
    };
}

/// Defines the administrative RPCs, with the method names of generated gRPC clients.
macro_rules! calls {
    ($($name:ident, $method:literal: $request:ident -> $answer:ident;)*) => {
        impl Connection {$(
            #[doc = concat!("Calls `", $method, "`, once.")]
            pub async fn $name(&self, request: pb::$request) -> Result<pb::$answer, Status> {
                Ok(Box::pin(self.unary(Call::write(path!($method)), request)).await?)
            }
        )*}
    };
}

calls! {
    status, "Maintenance/Status": StatusRequest -> StatusResponse;
    alarm, "Maintenance/Alarm": AlarmRequest -> AlarmResponse;
    defragment, "Maintenance/Defragment": DefragmentRequest -> DefragmentResponse;
    downgrade, "Maintenance/Downgrade": DowngradeRequest -> DowngradeResponse;
    move_leader, "Maintenance/MoveLeader": MoveLeaderRequest -> MoveLeaderResponse;
    member_add, "Cluster/MemberAdd": MemberAddRequest -> MemberAddResponse;
    member_list, "Cluster/MemberList": MemberListRequest -> MemberListResponse;
    member_promote, "Cluster/MemberPromote": MemberPromoteRequest -> MemberPromoteResponse;
    member_remove, "Cluster/MemberRemove": MemberRemoveRequest -> MemberRemoveResponse;
    member_update, "Cluster/MemberUpdate": MemberUpdateRequest -> MemberUpdateResponse;
    authenticate, "Auth/Authenticate": AuthenticateRequest -> AuthenticateResponse;
    auth_enable, "Auth/AuthEnable": AuthEnableRequest -> AuthEnableResponse;
    auth_disable, "Auth/AuthDisable": AuthDisableRequest -> AuthDisableResponse;
    user_add, "Auth/UserAdd": AuthUserAddRequest -> AuthUserAddResponse;
    user_delete, "Auth/UserDelete": AuthUserDeleteRequest -> AuthUserDeleteResponse;
    user_change_password, "Auth/UserChangePassword": AuthUserChangePasswordRequest -> AuthUserChangePasswordResponse;
    user_grant_role, "Auth/UserGrantRole": AuthUserGrantRoleRequest -> AuthUserGrantRoleResponse;
    user_revoke_role, "Auth/UserRevokeRole": AuthUserRevokeRoleRequest -> AuthUserRevokeRoleResponse;
    role_add, "Auth/RoleAdd": AuthRoleAddRequest -> AuthRoleAddResponse;
    role_delete, "Auth/RoleDelete": AuthRoleDeleteRequest -> AuthRoleDeleteResponse;
    role_grant_permission, "Auth/RoleGrantPermission": AuthRoleGrantPermissionRequest -> AuthRoleGrantPermissionResponse;
    role_revoke_permission, "Auth/RoleRevokePermission": AuthRoleRevokePermissionRequest -> AuthRoleRevokePermissionResponse;
}

/// Describes an error that no member may return, or returns `None` for an expected error. The workload sends only valid
/// requests, and no fault justifies an arbitrary error.
fn unexpected_error(
    request: &impl std::fmt::Debug,
    status: &Status,
    by: &Credentials,
) -> Option<(tonic::Code, String)> {
    let odd = match convert::failed(status) {
        Outcome::DefinitelyNot(Rejection::Denied | Rejection::NotLoggedIn) => *by == Credentials::Root,
        outcome => {
            matches!(outcome, Outcome::Unknown(UnknownReason::Other) | Outcome::DefinitelyNot(Rejection::Invalid))
        }
    };
    let (code, text) = (status.code(), status.message());
    odd.then(|| (code, format!("to {request:?} no member may answer {code:?}: {text}")))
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
}

/// A connection through which requests are sent to a member.
#[derive(Clone)]
pub struct Connection {
    of_root: Channel,
    of_users: Channel,
    is_balanced: bool,
    time: Time,
    credentials: Credentials,
    odd: Arc<Mutex<Option<(tonic::Code, String)>>>,
}

impl Connection {
    /// Creates a connection to one member, which connects on first use and never retries. `options` returns the
    /// connection options for a certificate with the given name, or for no certificate.
    pub fn pinned(url: &str, options: impl Fn(Option<&str>) -> ConnectOptions, time: Time) -> Connection {
        let [of_root, of_users] =
            [Some(ROOT), None].map(|name| Channel::pinned(url, options(name).with_timeout(Duration::MAX)));
        Connection { of_root, of_users, is_balanced: false, time, credentials: Credentials::Root, odd: Arc::default() }
    }

    /// Returns a connection that sends root's requests through `balancer`. Its unexpected errors are recorded in this
    /// one.
    pub fn through(&self, balancer: Channel) -> Connection {
        Connection { of_root: balancer, is_balanced: true, ..self.with(Credentials::Root) }
    }

    /// Connects as soon as the member serves clients, so that connecting does not delay the first request.
    pub async fn open(self) {
        while self.time.now() < OPEN_UNTIL && self.of_root.ready().await.is_err() {
            self.time.sleep(OPEN_AGAIN).await;
        }
    }

    /// Returns the first error that no valid request may get, if there was one.
    pub fn odd(&self) -> Option<(tonic::Code, String)> {
        self.odd.lock().expect("one thread").clone()
    }

    fn shown<'a>(&self, call: Call<'a>) -> (&Channel, Call<'a>) {
        match &self.credentials {
            Credentials::Root => (&self.of_root, call),
            Credentials::Token(None) => (&self.of_users, call),
            Credentials::Token(Some(token)) => (&self.of_users, call.with_metadata("token", token)),
        }
    }

    async fn unary<A: Message + Default>(&self, call: Call<'_>, request: impl Message) -> Result<A, Error> {
        let (channel, call) = self.shown(call);
        channel.unary(&call, &request).await
    }

    /// Returns the same connection with other credentials.
    pub fn with(&self, credentials: Credentials) -> Connection {
        Connection { credentials, ..self.clone() }
    }

    /// Opens a watch stream.
    pub async fn watch(&self) -> Result<(Sender, Receiver), Error> {
        let (channel, call) = self.shown(Call::write(path!("Watch/Watch")));
        channel.stream(&call).await
    }

    /// Requests a snapshot file, and returns the stream of its chunks.
    pub async fn snapshot(&self) -> Result<Receiver, Error> {
        let (channel, call) = self.shown(Call::write(path!("Maintenance/Snapshot")));
        let (requests, pieces) = channel.stream(&call).await?;
        requests.send(&pb::SnapshotRequest {})?;
        requests.finish();
        Ok(pieces)
    }

    /// Requests the hash of the entire revision history.
    pub async fn hash_kv(&self, timeout: Duration) -> Result<pb::HashKvResponse, String> {
        let call = Call::read(path!("Maintenance/HashKV")).with_timeout(timeout);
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
        // Box the future. Inline, it would enlarge every enclosing future, some of them twice.
        let error = match Box::pin(self.send(request, timeout, member)).await {
            Ok((header, body)) => return Outcome::Ok(header, body),
            Err(error) => error,
        };
        self.refused(request, error.status());
        match convert::failed(error.status()) {
            // Trust the library's claim that the write had no effect, so that the checkers verify it.
            Outcome::Unknown(_) if self.is_balanced && request.may_write() && !error.may_have_happened() => {
                Outcome::DefinitelyNot(Rejection::NotTaken)
            }
            outcome => outcome,
        }
    }

    /// Records the error of a request if no member may return that error.
    pub fn refused(&self, request: &impl std::fmt::Debug, status: &Status) {
        let Some(odd) = unexpected_error(request, status, &self.credentials) else { return };
        // Any other error replaces `DataLoss`, because an injected disk fault may explain an unreadable value.
        let mut first = self.odd.lock().expect("one thread");
        if first.as_ref().is_none_or(|(known, _)| *known == tonic::Code::DataLoss) {
            *first = Some(odd);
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
        let needs_leader = self.is_balanced && !request.is_serializable();
        let read = |path| Call::read(path).with_timeout(timeout).with_leader(needs_leader);
        let write = |path| Call::write(path).with_timeout(timeout).with_leader(needs_leader);
        Ok(match request {
            Request::Put(put) => {
                let reply: pb::PutResponse = self.unary(write(path!("KV/Put")), convert::put(put)).await?;
                (convert::header(reply.header.as_ref(), member), Body::Put(convert::put_reply(reply)))
            }
            Request::Range(range) => {
                let reply: pb::RangeResponse = self.unary(read(path!("KV/Range")), convert::range(range)).await?;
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
                let request = pb::CompactionRequest { revision: revision.0, physical: false };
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
