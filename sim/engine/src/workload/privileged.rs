//! A user without the root role, or an anonymous client, calls an RPC that it may not use while authentication is enabled.
//!
//! Every request is harmless, because it must not change anything while authentication is disabled. Most of them name a member, a
//! user or a role that does not exist. The error that says so proves that the request was authorized, just as a response does.

use evenkeel_check::access::AuthEvent;
use evenkeel_check::history::{KeyRange, Range, Request};
use evenkeel_check::{MemberId, OpId};
use evenkeel_proto::{authpb, etcdserverpb as pb};
use evenkeel_types::release::Release;
use tonic::Status;

use super::client::Client;
use super::invalid_admin::{NOBODY, NON_MEMBER};
use crate::cluster::connection::{Connection, Credentials};

/// The access checker knows such a call by the time at which it was sent, plus this.
const OPS: u64 = 1 << 61;
/// The errors that a member may return only to an authorized caller.
const AFTER_AUTHORIZATION: [&str; 5] = [
    "member not found",
    "Peer URLs already exists",
    "bad leader transferee",
    "invalid downgrade target version",
    "role name not found",
];
/// The RPCs that any user may call, but an anonymous client only at release level 3.5. A member authorizes them with its own
/// copy of the users.
const FOR_USERS: [&str; 2] = ["Status", "MemberList"];
/// The RPCs that require the root role, and that a member authorizes with its own copy of the users.
const LOCAL: [&str; 4] = ["Defragment", "Hash", "HashKV", "Snapshot"];
/// The RPCs that require the root role according to the newest users.
const LINEARIZABLE: [&str; 21] = [
    "MemberAdd",
    "MemberRemove",
    "MemberUpdate",
    "MemberPromote",
    "MoveLeader",
    "Downgrade",
    "Alarm",
    "UserList",
    "UserGet",
    "UserDelete",
    "UserChangePassword",
    "UserGrantRole",
    "UserRevokeRole",
    "RoleList",
    "RoleGet",
    "RoleDelete",
    "RoleGrantPermission",
    "RoleRevokePermission",
    "Changes/Read",
    "Changes/Hash",
    "Changes/Snapshot",
];

impl Client {
    /// Calls one such RPC on `member`, and tells the access checker whether the member authorized it.
    pub(super) async fn call_privileged(&self, member: MemberId) {
        let mut all = [&FOR_USERS[..], &LOCAL, &LINEARIZABLE].concat();
        // It is harmless to add a member only if its URL is certainly in use.
        let peer_url = self.shared.permanent_peer_url.as_ref();
        all.retain(|rpc| *rpc != "MemberAdd" || peer_url.is_some());
        all.retain(|rpc| !rpc.starts_with("Changes/") || self.group.knobs.gateway.is_none());
        let rpc = all[self.below("privileged", all.len() as u64) as usize];
        let sent = self.shared.run_log.now();
        let (connection, login) = match FOR_USERS.contains(&rpc) || self.chance("privileged", 0.3) {
            true => (self.pinned_for_group(member).with(Credentials::Token(None)), None),
            false => self.credentials(member),
        };
        let op = OpId(OPS + sent.as_nanos() as u64);
        let read = Range { serializable: !LINEARIZABLE.contains(&rpc), ..Range::of(KeyRange::all()) };
        self.tell(AuthEvent::Calls(op, member, Request::Range(read), login));
        let observer = &self.shared.observers[member.0 as usize - 1];
        let is_open = || FOR_USERS.contains(&rpc) && observer.with(|seen| seen.release) == Some(Release::V3_5.minor());
        let was_open = is_open();
        let outcome =
            connection.bounded(Box::pin(send(&connection, rpc, peer_url)), self.group.knobs.timeout.to_std()).await;
        // The member may have restarted at another release level during the call.
        self.tell(match outcome.filter(|_| self.shared.run_log.is_checked(sent) && !was_open && !is_open()) {
            Some(Err(status)) if status.message().contains("user name not found") => AuthEvent::UserNotFound(op, rpc),
            Some(Err(status)) => {
                AuthEvent::Privileged(op, rpc, AFTER_AUTHORIZATION.iter().any(|text| status.message().contains(text)))
            }
            outcome => AuthEvent::Privileged(op, rpc, outcome.is_some()),
        });
    }
}

async fn send(connection: &Connection, rpc: &str, peer_url: Option<&String>) -> Result<(), Status> {
    let id = NON_MEMBER;
    let name = NOBODY.to_owned();
    let role = NOBODY.to_owned();
    match rpc {
        "Status" => connection.status(pb::StatusRequest {}).await.map(drop),
        "MemberList" => connection.member_list(pb::MemberListRequest::default()).await.map(drop),
        "Defragment" => connection.defragment(pb::DefragmentRequest {}).await.map(drop),
        "Hash" => connection.hash(pb::HashRequest {}).await.map(drop),
        "HashKV" => connection.hash_kv_at(pb::HashKvRequest::default()).await.map(drop),
        "Snapshot" => connection.first_snapshot_chunk().await,
        "Changes/Read" | "Changes/Hash" | "Changes/Snapshot" => connection.first_backup_response(rpc).await,
        "MemberAdd" => {
            let peer_urls = Vec::from_iter(peer_url.cloned());
            connection.member_add(pb::MemberAddRequest { peer_urls, is_learner: true }).await.map(drop)
        }
        "MemberRemove" => connection.member_remove(pb::MemberRemoveRequest { id }).await.map(drop),
        "MemberUpdate" => {
            let peer_urls = vec!["http://stranger.example:2380".to_owned()];
            connection.member_update(pb::MemberUpdateRequest { id, peer_urls }).await.map(drop)
        }
        "MemberPromote" => connection.member_promote(pb::MemberPromoteRequest { id }).await.map(drop),
        "MoveLeader" => connection.move_leader(pb::MoveLeaderRequest { target_id: id }).await.map(drop),
        "Downgrade" => {
            let action = pb::downgrade_request::DowngradeAction::Validate as i32;
            connection.downgrade(pb::DowngradeRequest { action, version: "3.1".into() }).await.map(drop)
        }
        "Alarm" => {
            let action = pb::alarm_request::AlarmAction::Deactivate as i32;
            let alarm = pb::AlarmType::Nospace as i32;
            connection.alarm(pb::AlarmRequest { action, alarm, member_id: id }).await.map(drop)
        }
        "UserList" => connection.user_list(pb::AuthUserListRequest {}).await.map(drop),
        "UserGet" => connection.user_get(pb::AuthUserGetRequest { name }).await.map(drop),
        "UserDelete" => connection.user_delete(pb::AuthUserDeleteRequest { name }).await.map(drop),
        "UserChangePassword" => {
            let request = pb::AuthUserChangePasswordRequest { name, password: role, ..Default::default() };
            connection.user_change_password(request).await.map(drop)
        }
        "UserGrantRole" => {
            connection.user_grant_role(pb::AuthUserGrantRoleRequest { user: name, role }).await.map(drop)
        }
        "UserRevokeRole" => connection.user_revoke_role(pb::AuthUserRevokeRoleRequest { name, role }).await.map(drop),
        "RoleList" => connection.role_list(pb::AuthRoleListRequest {}).await.map(drop),
        "RoleGet" => connection.role_get(pb::AuthRoleGetRequest { role }).await.map(drop),
        "RoleDelete" => connection.role_delete(pb::AuthRoleDeleteRequest { role }).await.map(drop),
        "RoleGrantPermission" => {
            let perm = Some(authpb::Permission { key: "a".into(), ..Default::default() });
            connection.role_grant_permission(pb::AuthRoleGrantPermissionRequest { name, perm }).await.map(drop)
        }
        "RoleRevokePermission" => {
            let request = pb::AuthRoleRevokePermissionRequest { role, key: "a".into(), ..Default::default() };
            connection.role_revoke_permission(request).await.map(drop)
        }
        other => unreachable!("{other} is not listed"),
    }
}
