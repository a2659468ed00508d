//! Translates single entries between etcd's Raft log and Evenkeel's. An entry keeps its index and its term.
//!
//! An entry that etcd wrote is translated without regard to any state, so all members get the same bytes. It is marked
//! as imported, and etcd's rules for permissions then apply to it (`state/imported.rs`).
//!
//! An entry that Evenkeel wrote is exported as its outcome: a rejected request does nothing, and an accepted one is
//! root's. The original travels along in a field that etcd ignores, and a later import uses it.

use bytes::Bytes;
use evenkeel_proto::etcdserverpb::request_op::Request as Op;
use evenkeel_proto::etcdserverpb::{self as pb, alarm_request::AlarmAction};
use evenkeel_proto::membershippb::{Attributes, ClusterMemberAttrSetRequest, ClusterVersionSetRequest};
use evenkeel_raft::Payload;
use prost::Message;

use super::members;
use super::messages::{ConfChange, Entry, Envelope, V2Request};
use crate::error::RequestError;
use crate::state::{State, auth, format, from_wire, imported};

type Request = pb::InternalRaftRequest;

/// An entry of etcd's log.
pub enum Translated {
    /// The first entry of a leader.
    Empty,
    /// A membership change.
    Members(ConfChange),
    /// A request, and the original entry if Evenkeel wrote it.
    Request(Box<Request>, Option<Bytes>),
    /// An entry whose effect Evenkeel cannot reproduce, and the reason.
    Unsupported(&'static str),
}

/// The reason why a write to the v2 store is unsupported.
pub(super) const V2_DATA: &str = "writes to the v2 API, which Evenkeel lacks, like etcd 3.6";

/// Translates an entry. `ttl_min` is the TTL to which etcd raises that of a new lease.
pub fn to_evenkeel(entry: &Entry, ttl_min: i64) -> Translated {
    const UNKNOWN: Translated = Translated::Unsupported("is of a kind that Evenkeel does not know");
    match entry.kind {
        Entry::NORMAL if entry.data.is_empty() => return Translated::Empty,
        Entry::NORMAL => {}
        Entry::CONF_CHANGE => return ConfChange::decode(entry.data.clone()).map_or(UNKNOWN, Translated::Members),
        _ => return UNKNOWN,
    }
    let Ok(Envelope { v2, original }) = Envelope::decode(entry.data.clone()) else { return UNKNOWN };
    let request = if v2.is_empty() {
        let Ok(request) = Request::decode(entry.data.clone()) else { return UNKNOWN };
        effect_of(request, ttl_min)
    } else {
        let bare =
            V2Request::decode(entry.data.clone()).ok().filter(|it| it.method.bytes().all(|it| it.is_ascii_uppercase()));
        let Some(request) = bare.or_else(|| V2Request::decode(v2).ok()) else { return UNKNOWN };
        effect_of_v2(&request)
    };
    let original = Some(original).filter(|original| !original.is_empty());
    request.map_or_else(Translated::Unsupported, |request| Translated::Request(Box::new(request), original))
}

/// The payload of an imported request.
pub fn payload(request: &Request) -> Payload {
    Payload::Data(format::imported(request.clone()).encode_to_vec().into())
}

/// Keeps only the parts of a request that change the state. A login, in particular, contains a token.
pub fn effect_of(request: Request, ttl_min: i64) -> Result<Request, &'static str> {
    let changes_alarm = |alarm: &pb::AlarmRequest| alarm.action() != AlarmAction::Get && alarm.alarm != 0;
    let header = request.header.map(|header| pb::RequestHeader { by_member: false, ..header });
    let mut effect = Request {
        header,
        put: request.put,
        delete_range: request.delete_range,
        txn: request.txn,
        compaction: request.compaction,
        lease_grant: request.lease_grant.map(|grant| pb::LeaseGrantRequest { ttl: grant.ttl.max(ttl_min), ..grant }),
        lease_revoke: request.lease_revoke,
        alarm: request.alarm.filter(changes_alarm),
        auth_enable: request.auth_enable,
        auth_disable: request.auth_disable,
        auth_user_add: request.auth_user_add,
        auth_user_delete: request.auth_user_delete,
        auth_user_change_password: request.auth_user_change_password,
        auth_user_grant_role: request.auth_user_grant_role,
        auth_user_revoke_role: request.auth_user_revoke_role,
        auth_role_add: request.auth_role_add,
        auth_role_delete: request.auth_role_delete,
        auth_role_grant_permission: request.auth_role_grant_permission,
        auth_role_revoke_permission: request.auth_role_revoke_permission,
        cluster_version_set: request.cluster_version_set,
        cluster_member_attr_set: request.cluster_member_attr_set,
        downgrade_info_set: request.downgrade_info_set,
        ..Request::default()
    };
    let added = effect.auth_user_add.as_mut().map(|it| (&mut it.password, &it.hashed_password));
    let changed = effect.auth_user_change_password.as_mut().map(|it| (&mut it.password, &it.hashed_password));
    for (password, hash) in added.into_iter().chain(changed) {
        if !std::mem::take(password).is_empty() && hash.is_empty() {
            return Err("contains a password in plain text, as etcd 3.4 writes it");
        }
    }
    if effect.txn.as_mut().is_some_and(|txn| from_wire::validate_txn(txn, usize::MAX).is_err()) {
        return Err("is a transaction that Evenkeel rejects, for example because it is nested more than 8 levels deep");
    }
    Ok(effect)
}

fn effect_of_v2(request: &V2Request) -> Result<Request, &'static str> {
    let member = request.path.strip_prefix("/0/members/").and_then(|rest| rest.strip_suffix("/attributes"));
    let mut effect = Request::default();
    match (request.method.as_str(), member.and_then(|id| u64::from_str_radix(id, 16).ok())) {
        ("SYNC" | "QGET", _) => {}
        ("PUT", Some(member_id)) => {
            let info = members::from_json(&serde_json::from_slice(&request.value).unwrap_or_default());
            let member_attributes = Some(Attributes { name: info.name, client_urls: info.client_urls });
            effect.cluster_member_attr_set = Some(ClusterMemberAttrSetRequest { member_id, member_attributes });
        }
        ("PUT", None) if request.path == "/0/version" => {
            let ver = String::from_utf8_lossy(&request.value).into();
            effect.cluster_version_set = Some(ClusterVersionSetRequest { ver });
        }
        _ => return Err(V2_DATA),
    }
    Ok(effect)
}

/// Returns whether some release of etcd accepts a request of this shape in a state in which Evenkeel rejects it.
///
/// Older releases check neither nested transactions nor the lease and `prev_kv` of a put in a transaction, skip the
/// ranges of a transaction on members without a waiting client, and accept permissions that are invalid today.
pub(super) fn depends_on_release(request: &Request) -> bool {
    let has_user = request.header.as_ref().is_some_and(|header| !header.username.is_empty());
    let mut operations = request.txn.iter().flat_map(|txn| txn.success.iter().chain(&txn.failure));
    let is_checked_differently = |op: &pb::RequestOp| match &op.request {
        Some(Op::RequestTxn(_)) => true,
        Some(Op::RequestRange(range)) => range.revision != 0,
        Some(Op::RequestPut(put)) => has_user && (put.lease != 0 || put.prev_kv),
        Some(Op::RequestDeleteRange(_)) | None => false,
    };
    operations.any(is_checked_differently)
        || has_user && request.lease_revoke.is_some()
        || request.auth_role_grant_permission.is_some()
        || request.auth_role_revoke_permission.is_some()
}

/// Returns whether etcd may have accepted `request` although Evenkeel rejects it with `error`.
pub(super) fn may_be_accepted(state: &State, request: &Request, error: RequestError) -> bool {
    use RequestError::{Corrupt, KeyNotFound, LeaseNotFound, RoleNotFound, UserEmpty};
    let is_denied_by_all = |txn: &pb::TxnRequest| {
        let checked = checked_by_all(txn);
        checked != pb::TxnRequest::default() && state.authorise(&imported::caller(state, request), &checked).is_err()
    };
    depends_on_release(request)
        && ![Corrupt, KeyNotFound, LeaseNotFound, RoleNotFound, UserEmpty].contains(&error)
        // Older releases only deny more revocations than newer ones.
        && request.lease_revoke.is_none()
        && !request.txn.as_ref().is_some_and(is_denied_by_all)
}

/// Returns the parts of a transaction whose permissions every release of etcd checks.
fn checked_by_all(txn: &pb::TxnRequest) -> pb::TxnRequest {
    let checked = |op: &pb::RequestOp| match op.request.clone()? {
        Op::RequestTxn(_) => None,
        Op::RequestPut(put) => Some(Op::RequestPut(pb::PutRequest { lease: 0, prev_kv: false, ..put })),
        // Members without a waiting client drop the ranges before they check the permissions.
        Op::RequestRange(_) => None,
        delete @ Op::RequestDeleteRange(_) => Some(delete),
    };
    let all =
        |ops: &[pb::RequestOp]| ops.iter().filter_map(checked).map(|op| pb::RequestOp { request: Some(op) }).collect();
    pb::TxnRequest { compare: txn.compare.clone(), success: all(&txn.success), failure: all(&txn.failure) }
}

/// Returns whether the request replaces a permission that etcd may keep, because another one has the same first key.
pub(super) fn is_second_grant(state: &State, request: &Request) -> bool {
    let Some((auth, grant)) = state.auth().zip(request.auth_role_grant_permission.as_ref()) else { return false };
    let Some((role, new)) = auth.role(&grant.name).ok().zip(grant.perm.as_ref()) else { return false };
    let same_key = || role.permissions().iter().filter(|old| old.key == new.key);
    1 < same_key().count() && same_key().any(|old| old.range_end == new.range_end)
}

/// Returns the payload for etcd of an entry of Evenkeel's log, given its decoded request and whether that was accepted.
pub(super) fn to_etcd(original: &[u8], request: Request, is_accepted: bool) -> Result<Bytes, &'static str> {
    let is_imported = imported::is_imported(&request);
    let mut effect = if is_imported || is_accepted { effect_of(request, 1)? } else { Request::default() };
    let header = effect.header.take();
    if effect == Request::default() {
        // etcd panics at a request without content. Listing the alarms changes nothing, and needs no permission.
        effect.alarm = Some(pb::AlarmRequest::default());
    }
    if is_imported {
        // etcd requires a header unless the request has an ID of its own.
        let id = u64::from(header.is_none());
        return Ok(Request { header, id, ..effect }.encode_to_vec().into());
    }
    let root = evenkeel_auth::Caller::User(evenkeel_auth::ROOT.into(), evenkeel_auth::Proof::Certificate);
    // The auth revision of this header is the highest possible, so etcd never finds it outdated.
    let mut payload = Request { header: Some(auth::header(&root)), ..effect }.encode_to_vec();
    payload.extend(Envelope { original: Bytes::copy_from_slice(original), ..Envelope::default() }.encode_to_vec());
    Ok(payload.into())
}
