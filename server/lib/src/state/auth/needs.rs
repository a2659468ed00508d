//! Maps each request type to the permissions that it requires.
//!
//! Every RPC must have an implementation here, or the services' entry point (`service/middleware/rpc.rs`) does not compile. Key
//! ranges are used exactly as they appear in the request.

use evenkeel_auth::{Keys, Operation};
use evenkeel_proto::changes;
use evenkeel_proto::store::membership_change::Change;
use evenkeel_proto::{etcdserverpb as pb, health, top, v3electionpb, v3lockpb};
use pb::request_op::Request as Op;

/// A client request that can be authorized.
pub trait Needs {
    /// The operation for which the caller needs permission.
    fn needs(&self) -> Operation<'_>;
}

macro_rules! always {
    ($operation:ident: $($request:ty),* $(,)?) => {
        $(impl Needs for $request {
            fn needs(&self) -> Operation<'_> {
                Operation::$operation
            }
        })*
    };
}

always!(Open: pb::AuthenticateRequest, pb::AuthStatusRequest, health::HealthCheckRequest, health::HealthListRequest);
always!(Named: pb::StatusRequest, pb::MemberListRequest, pb::LeaseGrantRequest, changes::IdentityRequest);
always!(ShowLeases: pb::LeaseLeasesRequest);
always!(Admin:
    pb::CompactionRequest, pb::DefragmentRequest, pb::HashRequest, pb::HashKvRequest, pb::SnapshotRequest,
    pb::MoveLeaderRequest, pb::DowngradeRequest, top::SampleRequest, changes::Cursor,
    pb::MemberAddRequest, pb::MemberRemoveRequest, pb::MemberUpdateRequest, pb::MemberPromoteRequest, Change,
    pb::AuthEnableRequest, pb::AuthDisableRequest,
    pb::AuthUserAddRequest, pb::AuthUserListRequest, pb::AuthUserDeleteRequest, pb::AuthUserChangePasswordRequest,
    pb::AuthUserGrantRoleRequest, pb::AuthUserRevokeRoleRequest,
    pb::AuthRoleAddRequest, pb::AuthRoleListRequest, pb::AuthRoleDeleteRequest,
    pb::AuthRoleGrantPermissionRequest, pb::AuthRoleRevokePermissionRequest,
);

impl Needs for pb::RangeRequest {
    fn needs(&self) -> Operation<'_> {
        Operation::Read(Keys { key: &self.key, range_end: &self.range_end })
    }
}

impl Needs for pb::WatchCreateRequest {
    fn needs(&self) -> Operation<'_> {
        // An empty key means the smallest key.
        Operation::Read(Keys { key: if self.key.is_empty() { &[0] } else { &self.key }, range_end: &self.range_end })
    }
}

impl Needs for pb::PutRequest {
    fn needs(&self) -> Operation<'_> {
        let write = write(Keys::one(&self.key), self.prev_kv);
        if self.lease == 0 { write } else { Operation::All(vec![write, Operation::UseLease(self.lease)]) }
    }
}

impl Needs for pb::DeleteRangeRequest {
    fn needs(&self) -> Operation<'_> {
        write(Keys { key: &self.key, range_end: &self.range_end }, self.prev_kv)
    }
}

fn write(keys: Keys<'_>, shows_previous: bool) -> Operation<'_> {
    if shows_previous {
        Operation::All(vec![Operation::Write(keys), Operation::Read(keys)])
    } else {
        Operation::Write(keys)
    }
}

impl Needs for pb::TxnRequest {
    fn needs(&self) -> Operation<'_> {
        let compares = self.compare.iter().map(|it| Operation::Read(Keys { key: &it.key, range_end: &it.range_end }));
        let branches = self.success.iter().chain(&self.failure).flat_map(|op| &op.request).map(|op| match op {
            Op::RequestRange(range) => range.needs(),
            Op::RequestPut(put) => put.needs(),
            Op::RequestDeleteRange(delete) => delete.needs(),
            Op::RequestTxn(txn) => txn.needs(),
        });
        Operation::All(compares.chain(branches).collect())
    }
}

impl Needs for pb::LeaseRevokeRequest {
    fn needs(&self) -> Operation<'_> {
        Operation::UseLease(self.id)
    }
}

impl Needs for pb::LeaseKeepAliveRequest {
    fn needs(&self) -> Operation<'_> {
        Operation::UseLease(self.id)
    }
}

impl Needs for pb::LeaseTimeToLiveRequest {
    fn needs(&self) -> Operation<'_> {
        if self.keys { Operation::ShowLease(self.id) } else { Operation::Named }
    }
}

impl Needs for pb::AlarmRequest {
    fn needs(&self) -> Operation<'_> {
        if self.action == pb::alarm_request::AlarmAction::Get as i32 { Operation::Named } else { Operation::Admin }
    }
}

impl Needs for pb::AuthUserGetRequest {
    fn needs(&self) -> Operation<'_> {
        Operation::ShowUser(&self.name)
    }
}

impl Needs for pb::AuthRoleGetRequest {
    fn needs(&self) -> Operation<'_> {
        Operation::ShowRole(&self.role)
    }
}

// The Lock and Election services act as the caller, so each of their reads and writes is authorized separately.
always!(Open:
    v3lockpb::LockRequest, v3lockpb::UnlockRequest, v3electionpb::CampaignRequest, v3electionpb::ProclaimRequest,
    v3electionpb::LeaderRequest, v3electionpb::ResignRequest,
);

// Opening a stream needs no permission. Each watch and each keep-alive on it is authorized separately.
always!(Open: StreamOfRequests);

/// Stands for the opening of a stream whose requests are authorized individually.
#[derive(prost::Message)]
pub struct StreamOfRequests {}

/// Authorizes a Raft entry. Request types that are not listed here are allowed only for root and for members.
impl Needs for pb::InternalRaftRequest {
    fn needs(&self) -> Operation<'_> {
        (self.put.as_ref().map(Needs::needs))
            .or_else(|| self.delete_range.as_ref().map(Needs::needs))
            .or_else(|| self.txn.as_ref().map(Needs::needs))
            .or_else(|| self.lease_grant.as_ref().map(Needs::needs))
            .or_else(|| self.lease_revoke.as_ref().map(Needs::needs))
            .or_else(|| self.login.as_ref().map(|_| Operation::Named))
            .unwrap_or(Operation::Admin)
    }
}
