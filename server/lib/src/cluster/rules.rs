//! The preconditions of membership changes. They are etcd's checks, in the same order.
//!
//! There are two kinds. Checks that depend only on the state ([`validate`]) run on the leader and again at apply time,
//! with the same result on every member. Checks that depend on the current health, such as connectivity or a learner's
//! progress, run only on the leader ([`check`]).

use std::collections::BTreeSet;
use std::time::Duration;

use evenkeel_proto::store as pb;
use evenkeel_raft::{Index, MemberChange, NodeId, mutant};

use super::Change;
use crate::consensus::input::Health;
use crate::error::RequestError;
use crate::member::address;
use crate::member::links::connects_quorum;
use crate::state::Cluster;

/// A learner is ready when its match index reaches this percentage of the leader's last durable index.
const READY_PERCENT: u128 = 90;

/// The leader's own limits.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// `--strict-reconfig-check`
    pub strict: bool,
    /// `--max-learners`
    pub max_learners: usize,
    /// A member counts as connected when the leader hears it and has been in contact with it for this long.
    pub healthy_for: Duration,
}

/// Whether the leader may propose `change` now.
pub fn check(cluster: &Cluster, health: &Health, limits: Limits, change: &Change) -> Result<(), RequestError> {
    if let Change::Promote(id) = change {
        learner_is_ready(health, *id)?;
    }
    if limits.strict {
        match change {
            Change::Add(member) => may_add(cluster, (health, limits), member)?,
            Change::Remove(id) | Change::Replace(pb::Replacement { old: id, .. }) => {
                may_remove(cluster, (health, limits), *id)?
            }
            // A promotion replaces a voter or adds one.
            Change::Promote(id) => may_promote(cluster, *id)?,
            Change::Update(_) | Change::ForceNew(_) => {}
        }
    }
    validate(cluster, change)?;
    addresses_are_free(cluster, change)?;
    if matches!(change, Change::Replace(replacement) if !has_quorum_without(cluster, replacement.old)) {
        return Err(RequestError::NotEnoughStartedMembers);
    }
    // The request was made from an outdated view of the member, or by an older build that promotes every successor.
    let changes_role = matches!(change, Change::Replace(pb::Replacement { old, new: Some(new) })
        if new.promote_when_ready != cluster.members[old].is_meant_to_vote());
    mutant!(health.mutants, ReplacedLearnerVotes, when changes_role => let changes_role = false);
    if changes_role {
        return Err(RequestError::MemberNotLearner);
    }
    // Successors are exempt from the limit, so that an existing learner cannot block the replacement of a lost voter.
    // There is at most one successor per member.
    let one_more = matches!(change, Change::Add(member) if member.is_learner);
    let learners = cluster.members.values().filter(|info| info.is_learner).count();
    if one_more && limits.max_learners <= learners { Err(RequestError::TooManyLearners) } else { Ok(()) }
}

/// Whether the state allows `change`. The result is the same on every member.
pub fn validate(cluster: &Cluster, change: &Change) -> Result<(), RequestError> {
    let known = |id: &u64| cluster.members.get(id).ok_or(RequestError::MemberNotFound);
    match change {
        Change::Add(member) => is_new(cluster, member, None),
        Change::Remove(id) => known(id).map(|_| ()),
        Change::ForceNew(_) => Ok(()),
        Change::Update(member) => {
            known(&member.id)?;
            urls_are_free(cluster, &member.peer_urls, member.id)
        }
        Change::Promote(id) if known(id)?.is_learner => Ok(()),
        Change::Promote(_) => Err(RequestError::MemberNotLearner),
        Change::Replace(pb::Replacement { old, new }) => {
            known(old)?;
            if cluster.has_successor(*old) {
                return Err(RequestError::MemberExists);
            }
            is_new(cluster, new.as_ref().ok_or(RequestError::MemberBadUrls)?, Some(*old))
        }
    }
}

fn is_new(cluster: &Cluster, member: &pb::Member, instead_of: Option<u64>) -> Result<(), RequestError> {
    if cluster.removed.contains(&member.id) {
        return Err(RequestError::MemberNotFound);
    }
    if member.id == 0 || cluster.members.contains_key(&member.id) {
        return Err(RequestError::MemberExists);
    }
    urls_are_free(cluster, &member.peer_urls, instead_of.unwrap_or(member.id))
}

fn urls_are_free(cluster: &Cluster, urls: &[String], but_for: u64) -> Result<(), RequestError> {
    let mut others = urls_of_others(cluster, but_for).flatten();
    if others.any(|taken| urls.contains(taken)) { Err(RequestError::PeerUrlExists) } else { Ok(()) }
}

fn urls_of_others(cluster: &Cluster, but_for: u64) -> impl Iterator<Item = &Vec<String>> {
    // A member and its successor share their URLs.
    let replaces = |id: &u64| cluster.predecessor(*id);
    let shares = move |id: &u64| *id == but_for || replaces(id) == Some(but_for) || replaces(&but_for) == Some(*id);
    cluster.members.iter().filter(move |(id, _)| !shares(id)).map(|(_, info)| &info.peer_urls)
}

/// Checks on the leader that no other member has these addresses in any spelling. The check at apply time compares URLs
/// as text, because all members must reach the same result.
fn addresses_are_free(cluster: &Cluster, change: &Change) -> Result<(), RequestError> {
    let (urls, but_for) = match change {
        Change::Add(member) | Change::Update(member) => (&member.peer_urls, member.id),
        Change::Replace(pb::Replacement { old, new: Some(new) }) => (&new.peer_urls, *old),
        _ => return Ok(()),
    };
    let is_taken = urls_of_others(cluster, but_for).any(|taken| address::overlap(taken, urls));
    if is_taken { Err(RequestError::PeerUrlExists) } else { Ok(()) }
}

/// Checks that the voters that have started are a quorum of `voters`.
fn enough_started(voters: usize, started: usize) -> Result<(), RequestError> {
    if voters / 2 < started { Ok(()) } else { Err(RequestError::NotEnoughStartedMembers) }
}

fn connected(cluster: &Cluster, (health, limits): (&Health, Limits)) -> usize {
    let heard = |id: u64| health.heard_for.get(&NodeId(id)).is_some_and(|time| limits.healthy_for <= *time);
    cluster.voters().filter(|(id, _)| *id == health.own || heard(*id)).count()
}

fn may_add(cluster: &Cluster, seen: (&Health, Limits), member: &pb::Member) -> Result<(), RequestError> {
    let all = cluster.voters().count();
    let started = cluster.voters().filter(|(_, info)| info.has_started()).count();
    // Growing from one member to two is exempt, because it could never pass this check.
    if !member.is_learner && (all, started) != (1, 1) {
        enough_started(all + 1, started)?;
    }
    // The connected voters must be a quorum even if the new member votes and is down. etcd asks the same for a learner.
    let voters_after = all + 1;
    let needed = voters_after / 2 + 1;
    mutant!(seen.0.mutants, AddNeedsAllVoters => let needed = all);
    if all == 1 || needed <= connected(cluster, seen) { Ok(()) } else { Err(RequestError::Unhealthy) }
}

/// Returns a voter that appears to be running but whose name is not committed yet, if `changes` must wait for it.
///
/// A member with an empty data directory may take an ID if enough of the voters that it knows have no record of that ID
/// ([`super::join`]). The voters must therefore not change before the name is committed. This normally takes
/// milliseconds. The change does not wait for the members that it affects, so a member that dies before publishing its
/// name cannot block its own removal.
pub fn unpublished_voter(cluster: &Cluster, health: &Health, changes: &[MemberChange]) -> Option<u64> {
    let mut touched = BTreeSet::new();
    let mut voters_move = false;
    for change in changes {
        let (MemberChange::AddVoter(id) | MemberChange::AddLearner(id) | MemberChange::Remove(id)) = change;
        touched.insert(id.0);
        let votes = cluster.is_voter(id.0);
        voters_move |= votes || matches!(change, MemberChange::AddVoter(_));
    }
    let runs = |id: u64| {
        let holds_something = health.matched.get(&NodeId(id)).is_some_and(|matched| Index(0) < *matched);
        id == health.own || holds_something || health.heard_for.contains_key(&NodeId(id))
    };
    let mut unnamed = cluster.voters().filter(|(id, info)| !info.has_started() && !touched.contains(id) && runs(*id));
    unnamed.next().filter(|_| voters_move).map(|(id, _)| id)
}

/// Whether the other voters form a quorum without this member. They have to commit its replacement.
pub fn has_quorum_without(cluster: &Cluster, id: u64) -> bool {
    let others = cluster.voters().filter(|(voter, _)| *voter != id).count();
    cluster.voters().count() / 2 < others
}

fn may_remove(cluster: &Cluster, seen: (&Health, Limits), id: u64) -> Result<(), RequestError> {
    // In a partial partition, the remaining voters may reach each other only through this member.
    let voters = Vec::from_iter(cluster.voters().map(|(voter, _)| NodeId(voter)).filter(|voter| voter.0 != id));
    let links = &seen.0.links;
    let is_needed =
        connects_quorum(links, &voters, |_| true) && !connects_quorum(links, &voters, |relay| relay.0 != id);
    mutant!(seen.0.mutants, RelayIsRemoved, when is_needed => let is_needed = false);
    if is_needed {
        return Err(RequestError::Unhealthy);
    }
    if cluster.is_learner(id) {
        return Ok(());
    }
    let mut left = 0;
    let mut started = 0;
    for (_, info) in cluster.voters().filter(|(voter, _)| *voter != id) {
        left += 1;
        started += usize::from(info.has_started());
    }
    enough_started(left, started)?;
    // Removing an unreachable member does not reduce the active quorum. A removed member may still be heard briefly.
    let health = seen.0;
    let heard = cluster.members.contains_key(&id) && health.heard_for.contains_key(&NodeId(id));
    if id != health.own && !heard {
        return Ok(());
    }
    let needed = 1 + (cluster.voters().count() - 1) / 2;
    if connected(cluster, seen) <= needed { Err(RequestError::Unhealthy) } else { Ok(()) }
}

fn may_promote(cluster: &Cluster, id: u64) -> Result<(), RequestError> {
    let replaced = cluster.predecessor(id);
    let others = || cluster.voters().filter(|(voter, _)| *voter != id && Some(*voter) != replaced);
    enough_started(others().count() + 1, others().filter(|(_, info)| info.has_started()).count() + 1)
}

/// Checks that the leader replicates to member `id` and that the member has nearly all entries.
pub fn learner_is_ready(health: &Health, id: u64) -> Result<(), RequestError> {
    if id == health.own {
        return Ok(());
    }
    let matched = health.matched.get(&NodeId(id)).ok_or(RequestError::MemberNotFound)?;
    let ready = u128::from(health.persisted.0) * READY_PERCENT <= u128::from(matched.0) * 100;
    if ready { Ok(()) } else { Err(RequestError::LearnerNotReady) }
}

/// Whether to promote a learner automatically. It must also be in contact, because a dead learner can still appear to
/// be caught up.
pub fn may_auto_promote(health: &Health, id: u64) -> bool {
    health.heard_for.contains_key(&NodeId(id)) && learner_is_ready(health, id).is_ok()
}
