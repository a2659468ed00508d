//! What a request in the log does to the state: entry and state in, effects out.
//!
//! Every member must decide alike here, whatever its build: what is new goes behind a [`level`].

use evenkeel_mvcc::{Command, Outcome};
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_raft::{Index, Mutant, Mutants, Term};

use super::lookup::{Absent, Memory};
use super::{State, auth, level, quota};
use crate::error::RequestError;
use crate::release::Release;

/// What came of a request.
pub enum Effect<'a> {
    /// An alarm stands against it, or users and roles do.
    Refused(RequestError),
    /// It was this command about keys or leases.
    Store(&'a Command, Outcome),
    /// It was about users or roles.
    Users,
    /// It was about the cluster itself, or means nothing at the cluster's level.
    Cluster,
}

/// What only planted bugs look at: nothing of a member's own decides what an entry does.
#[derive(Clone, Copy)]
pub struct Planted {
    /// Which are switched on.
    pub mutants: Mutants,
    /// What this member runs.
    pub release: Release,
}

/// Applies the request of one entry; `command` is what it means to the store. When a value is absent, nothing has changed.
pub fn apply<'a>(
    state: &mut State,
    (index, term): (Index, Term),
    request: &pb::InternalRaftRequest,
    command: Option<&'a Command>,
    memory: &Memory<'_>,
    Planted { mutants, release }: Planted,
) -> Result<Effect<'a>, Absent> {
    let level = |state: &State| if mutants.on(Mutant::GateByRelease) { release } else { state.cluster().level() };
    if let Some(refusal) = forbidden(state, request, mutants).or_else(|| alarmed(state, request)) {
        state.store.note_applied(index.0, term.0);
        return Ok(Effect::Refused(refusal));
    }
    let takes_effect = level::takes_effect(request, level(state));
    let Some(command) = command.filter(|_| takes_effect) else {
        apply_cluster(state, request);
        state.store.note_applied(index.0, term.0);
        return Ok(apply_auth(state, request));
    };
    let outcome = state.store.apply(index.0, term.0, command, memory)?;
    if matches!(command, Command::Compact { .. }) && outcome.result.is_ok() {
        level::compacted(state, level(state));
        mutants.bites(Mutant::CompactDropsTombstone, || 0 < state.store.drop_tombstones_of_floor());
    }
    Ok(Effect::Store(command, outcome))
}

/// Whether what it touches has no bound but the number of keys.
pub fn may_take_long(request: &pb::InternalRaftRequest) -> bool {
    fn deletes_many(delete: &pb::DeleteRangeRequest) -> bool {
        !delete.range_end.is_empty()
    }
    fn has_long(txn: &pb::TxnRequest) -> bool {
        let mut operations = txn.success.iter().chain(&txn.failure);
        txn.compare.iter().any(|compare| !compare.range_end.is_empty())
            || operations.any(|op| match &op.request {
                Some(pb::request_op::Request::RequestRange(range)) => !range.range_end.is_empty(),
                Some(pb::request_op::Request::RequestDeleteRange(delete)) => deletes_many(delete),
                Some(pb::request_op::Request::RequestTxn(txn)) => has_long(txn),
                _ => false,
            })
    }
    request.lease_revoke.is_some()
        || request.delete_range.as_ref().is_some_and(deletes_many)
        || request.txn.as_ref().is_some_and(has_long)
}

/// Whatever the member thought that proposed it, an entry is judged by the users and roles at its place in the log.
fn forbidden(state: &State, request: &pb::InternalRaftRequest, mutants: Mutants) -> Option<RequestError> {
    state.auth()?;
    state.authorise(&auth::caller(request), request).err().filter(|_| !mutants.on(Mutant::AuthNotAtApply))
}

/// Requests about users and roles. Below their data format they mean nothing.
fn apply_auth(state: &mut State, request: &pb::InternalRaftRequest) -> Effect<'static> {
    if state.format() < request.data_format {
        state.set_auth(Default::default());
        tracing::info!(
            data_format = state.format(),
            "raised the data format; builds that lack it can no longer be members"
        );
    }
    match state.auth().and_then(|users| auth::after(users, request)) {
        None => Effect::Cluster,
        Some(Err(refusal)) => Effect::Refused(refusal),
        Some(Ok(users)) => {
            state.set_auth(users);
            Effect::Users
        }
    }
}

/// With an alarm raised, some requests are refused, on every member alike: with the space alarm what would make the
/// store grow, with the corruption alarm everything about keys and leases.
fn alarmed(state: &State, request: &pb::InternalRaftRequest) -> Option<RequestError> {
    let grows = quota::cost(request).is_some();
    let touches = grows
        || request.txn.is_some()
        || request.delete_range.is_some()
        || request.compaction.is_some()
        || request.lease_revoke.is_some();
    if touches && state.cluster().alarmed(pb::AlarmType::Corrupt) {
        return Some(RequestError::Corrupt);
    }
    (grows && state.cluster().alarmed(pb::AlarmType::Nospace)).then_some(RequestError::NoSpace)
}

/// Requests about the cluster itself.
fn apply_cluster(state: &mut State, request: &pb::InternalRaftRequest) {
    if let Some(set) = &request.cluster_version_set {
        level::set_cluster_version(state, &set.ver);
    }
    if let Some(set) = &request.downgrade_info_set {
        state.change_cluster(|c| c.downgrade = set.ver.parse().ok().filter(|_| set.enabled));
    }
    if let Some(set) = &request.cluster_member_attr_set
        && let Some(attributes) = &set.member_attributes
    {
        state.change_cluster(|c| {
            if let Some(info) = c.members.get_mut(&set.member_id) {
                info.name.clone_from(&attributes.name);
                info.client_urls.clone_from(&attributes.client_urls);
            }
        });
    }
    if let Some(alarm) = &request.alarm {
        let change = (alarm.member_id, alarm.alarm);
        match alarm.action() {
            pb::alarm_request::AlarmAction::Activate => state.change_cluster(|c| {
                c.alarms.insert(change);
            }),
            pb::alarm_request::AlarmAction::Deactivate => state.change_cluster(|c| {
                c.alarms.remove(&change);
            }),
            pb::alarm_request::AlarmAction::Get => {}
        }
    }
}
