//! Applies the request in a Raft entry to the state, and returns its effect.
//!
//! Every member must compute the same result, whichever release it runs. New behavior must therefore be gated on the
//! cluster version (see [`feature_gates`]).

use evenkeel_mvcc::{Command, Outcome};
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_raft::{Index, Mutants, Term, mutant};

use super::lookup::{Absent, Memory};
use super::{State, auth, feature_gates, imported, quota};
use crate::error::RequestError;
use crate::release::Release;

/// The effect of applying a request.
pub enum Effect<'a> {
    /// The request was rejected by an alarm, by authorization, or by the rules for users and roles.
    Refused(RequestError),
    /// The request was this command on keys or leases, with this outcome.
    Store(&'a Command, Outcome),
    /// The request changed users or roles.
    Users,
    /// The request concerned the cluster metadata, or has no effect at the current cluster version.
    Cluster,
}

/// Member-local inputs that only mutants use. In the correct program, nothing local affects how an entry is applied.
#[derive(Clone, Copy)]
pub struct MutantInputs {
    /// The enabled mutants.
    pub mutants: Mutants,
    /// The release that this member runs.
    pub release: Release,
}

/// Applies one entry's request. `command` is the request translated for the store. If a required value is not in
/// memory, this returns an error and leaves the state unchanged.
pub fn apply<'a>(
    state: &mut State,
    position: (Index, Term),
    request: &pb::InternalRaftRequest,
    command: Option<&'a Command>,
    memory: &Memory<'_>,
    inputs: MutantInputs,
) -> Result<Effect<'a>, Absent> {
    let effect = apply_request(state, position, request, command, memory, inputs)?;
    state.bump.0 = state.bump.0.max(request.revision_bump);
    imported::applied(state, request, matches!(effect, Effect::Users));
    Ok(effect)
}

fn apply_request<'a>(
    state: &mut State,
    (index, term): (Index, Term),
    request: &pb::InternalRaftRequest,
    command: Option<&'a Command>,
    memory: &Memory<'_>,
    inputs: MutantInputs,
) -> Result<Effect<'a>, Absent> {
    let level = |state: &State| {
        mutant!(inputs.mutants, GateByRelease => return inputs.release);
        state.cluster().level()
    };
    if let Some(refusal) = forbidden(state, request, inputs.mutants).or_else(|| alarmed(state, request, inputs.mutants))
    {
        state.store.note_applied(index.0, term.0);
        return Ok(Effect::Refused(refusal));
    }
    let takes_effect = feature_gates::takes_effect(request, level(state));
    let Some(command) = command.filter(|_| takes_effect) else {
        apply_cluster(state, request);
        state.store.note_applied(index.0, term.0);
        return Ok(apply_auth(state, request));
    };
    let outcome = state.store.apply(index.0, term.0, command, memory)?;
    if matches!(command, Command::Compact { .. }) && outcome.result.is_ok() {
        feature_gates::compacted(state, level(state));
        mutant!(inputs.mutants, CompactDropsTombstone, differs 0 < state.store.drop_tombstones_of_floor() => {});
    }
    Ok(Effect::Store(command, outcome))
}

/// Whether the request can touch an unbounded number of keys.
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

/// Authorizes an entry against the users and roles at its position in the Raft log, regardless of any check by the
/// proposing member.
fn forbidden(state: &State, request: &pb::InternalRaftRequest, mutants: Mutants) -> Option<RequestError> {
    state.auth()?;
    let caller = if imported::is_imported(request) { imported::caller(state, request) } else { auth::caller(request) };
    let refusal = state.authorise(&caller, request).err()?;
    mutant!(mutants, AuthNotAtApply => return None);
    Some(refusal)
}

/// Applies requests that change users and roles. They have no effect until the data format supports users.
fn apply_auth(state: &mut State, request: &pb::InternalRaftRequest) -> Effect<'static> {
    if state.auth().is_none() && state.format() < request.data_format {
        state.set_auth(Default::default());
        tracing::info!(
            data_format = state.format(),
            "raised the data format; builds that do not support it can no longer be members"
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

/// Returns the error if an active alarm rejects the request. NOSPACE rejects requests that would grow the store, and
/// CORRUPT rejects requests on keys and leases. All members decide this identically.
fn alarmed(state: &State, request: &pb::InternalRaftRequest, mutants: Mutants) -> Option<RequestError> {
    let grows = quota::cost(request).is_some();
    let touches = grows
        || request.txn.is_some()
        || request.delete_range.is_some()
        || request.compaction.is_some()
        || request.lease_revoke.is_some();
    if touches && state.cluster().alarmed(pb::AlarmType::Corrupt) {
        return Some(RequestError::Corrupt);
    }
    mutant!(mutants, AlarmAllowsGrants, when request.lease_grant.is_some() => return None);
    (grows && state.cluster().alarmed(pb::AlarmType::Nospace)).then_some(RequestError::NoSpace)
}

/// Applies requests that change the cluster metadata.
fn apply_cluster(state: &mut State, request: &pb::InternalRaftRequest) {
    if let Some(set) = &request.cluster_version_set {
        feature_gates::set_cluster_version(state, &set.ver);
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
