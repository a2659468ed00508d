//! A client's way to one member, or to whichever its library chooses: a deadline on every call, and every end of a call counted.
//!
//! All who ask one member share a connection to it, as the tasks of one program do. Users share another, without a certificate.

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

/// A member that serves later in a run is connected to by the first call.
const OPEN_UNTIL: Duration = Duration::from_secs(3);
const OPEN_AGAIN: Duration = Duration::from_millis(25);

macro_rules! path {
    ($method:literal) => {
        concat!("/etcdserverpb.", $method)
    };
}

/// What operators ask for, by the names that generated clients have.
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

/// What is odd about an answer, if anything: our requests are all valid, and no fault makes a server answer just anything.
fn oddity(request: &impl std::fmt::Debug, status: &Status, by: &Credentials) -> Option<(tonic::Code, String)> {
    let odd = match convert::failed(status) {
        Outcome::DefinitelyNot(Refusal::Denied | Refusal::NotLoggedIn) => *by == Credentials::Root,
        outcome => matches!(outcome, Outcome::Unknown(Doubt::Other) | Outcome::DefinitelyNot(Refusal::Invalid)),
    };
    let (code, text) = (status.code(), status.message());
    odd.then(|| (code, format!("to {request:?} no member may answer {code:?}: {text}")))
}

/// The user who may do everything.
pub const ROOT: &str = "root";

/// What a client shows.
#[derive(Clone, PartialEq, Eq)]
pub enum Credentials {
    /// A certificate of root. There is no TLS here: in a run with users the simulated network vouches for the name.
    Root,
    /// A token, if it has one.
    Token(Option<String>),
}

/// Calls to a member.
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
    /// Connects when first used, and tries nothing twice. `options`: how to connect with a certificate of this name, or none.
    pub fn pinned(url: &str, options: impl Fn(Option<&str>) -> ConnectOptions, time: Time) -> Connection {
        let [of_root, of_users] =
            [Some(ROOT), None].map(|name| Channel::pinned(url, options(name).with_timeout(Duration::MAX)));
        Connection { of_root, of_users, is_balanced: false, time, credentials: Credentials::Root, odd: Arc::default() }
    }

    /// Root's calls through a balancer. What is odd about their answers is kept with this one's.
    pub fn through(&self, balancer: Channel) -> Connection {
        Connection { of_root: balancer, is_balanced: true, ..self.with(Credentials::Root) }
    }

    /// Connects as soon as the member serves, so that the first call is sent when it is made.
    pub async fn open(self) {
        while self.time.now() < OPEN_UNTIL && self.of_root.ready().await.is_err() {
            self.time.sleep(OPEN_AGAIN).await;
        }
    }

    /// The first answer that none of our requests, which are all valid, may get.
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

    /// The same way, for somebody else.
    pub fn with(&self, credentials: Credentials) -> Connection {
        Connection { credentials, ..self.clone() }
    }

    /// Opens a stream of watches.
    pub async fn watch(&self) -> Result<(Sender, Receiver), Error> {
        let (channel, call) = self.shown(Call::write(path!("Watch/Watch")));
        channel.stream(&call).await
    }

    /// Asks for a backup.
    pub async fn snapshot(&self) -> Result<Receiver, Error> {
        let (channel, call) = self.shown(Call::write(path!("Maintenance/Snapshot")));
        let (requests, pieces) = channel.stream(&call).await?;
        requests.send(&pb::SnapshotRequest {})?;
        requests.finish();
        Ok(pieces)
    }

    /// Asks for the hash of the whole history.
    pub async fn hash_kv(&self, patience: Duration) -> Result<pb::HashKvResponse, String> {
        let call = Call::read(path!("Maintenance/HashKV")).with_timeout(patience);
        self.unary(call, pb::HashKvRequest { revision: 0 }).await.map_err(|error| error.to_string())
    }

    /// Sends one request and tells how it ended. A call that takes longer than `patience` is given up: a cut link
    /// never gives an error, it is just silent.
    pub async fn call(
        &self,
        request: &Request,
        patience: Duration,
        member: &(impl Fn(&pb::ResponseHeader) -> MemberId + Sync),
    ) -> Outcome {
        // On the heap: by value it would lie in every future above it, twice in some.
        let error = match Box::pin(self.send(request, patience, member)).await {
            Ok((header, body)) => return Outcome::Ok(header, body),
            Err(error) => error,
        };
        self.refused(request, error.status());
        match convert::failed(error.status()) {
            // The library is taken at its word.
            Outcome::Unknown(_) if self.is_balanced && request.may_write() && !error.may_have_happened() => {
                Outcome::DefinitelyNot(Refusal::NotTaken)
            }
            outcome => outcome,
        }
    }

    /// Keeps in mind that a request ended so, if none may.
    pub fn refused(&self, request: &impl std::fmt::Debug, status: &Status) {
        let Some(odd) = oddity(request, status, &self.credentials) else { return };
        // A value that cannot be read may have its reason: anything else counts more.
        let mut first = self.odd.lock().expect("one thread");
        if first.as_ref().is_none_or(|(known, _)| *known == tonic::Code::DataLoss) {
            *first = Some(odd);
        }
    }

    /// None when `work` takes longer.
    pub async fn bounded<T>(&self, mut work: Pin<Box<impl Future<Output = T>>>, patience: Duration) -> Option<T> {
        tokio::select! {
            biased;
            done = &mut work => Some(done),
            () = self.time.sleep(patience) => None,
        }
    }

    async fn send(
        &self,
        request: &Request,
        patience: Duration,
        member: &(impl Fn(&pb::ResponseHeader) -> MemberId + Sync),
    ) -> Result<(Header, Body), Error> {
        let needs_leader = self.is_balanced && !request.is_serializable();
        let read = |path| Call::read(path).with_timeout(patience).with_leader(needs_leader);
        let write = |path| Call::write(path).with_timeout(patience).with_leader(needs_leader);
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
            let found = oddity(&Request::LeaseLeases, &Status::new(code, text), &Credentials::Root);
            assert_eq!(found.is_some(), odd, "{code:?} {text}: {found:?}");
        }
    }
}
