//! What the responses of several members prove about their cluster, and about the start of a member.

use std::collections::BTreeSet;

use evenkeel_proto::peer::QueryAnswer;
use evenkeel_proto::store as pb;

use crate::{Record, address};

/// The response with the most up-to-date log in Raft's sense. Equal logs list the same members. Among responses that do
/// not report a log position, this picks the one with the most members.
pub fn newest<'a>(answers: impl IntoIterator<Item = &'a QueryAnswer>) -> Option<&'a QueryAnswer> {
    answers.into_iter().max_by_key(|answer| (answer.last_term, answer.last_index, answer.members.len()))
}

/// The voter sets of the configuration that this member list implies. There are two during a joint configuration, when
/// both a replaced member and its successor are voters.
pub fn deciding(members: &[pb::Member]) -> Vec<BTreeSet<u64>> {
    let voters: BTreeSet<u64> = members.iter().filter(|member| !member.is_learner).map(|member| member.id).collect();
    let but = |left: u64| voters.iter().copied().filter(|id| *id != left).collect();
    match members.iter().find(|member| !member.is_learner && voters.contains(&member.replaces)) {
        Some(successor) => vec![but(successor.id), but(successor.replaces)],
        None => vec![voters],
    }
}

/// Whether every quorum of the judge's voters includes one of these members.
pub fn overlap_every_quorum(judge: &QueryAnswer, members: BTreeSet<u64>) -> bool {
    deciding(&judge.members).iter().all(|voters| {
        let majority = voters.len() / 2 + 1;
        voters.len().saturating_sub(majority) < voters.intersection(&members).count()
    })
}

/// Whether these responses come from a majority of the judge's voters.
pub fn is_majority<'a>(judge: &QueryAnswer, answers: impl IntoIterator<Item = &'a QueryAnswer>) -> bool {
    let members = BTreeSet::from_iter(answers.into_iter().map(|answer| answer.from));
    deciding(&judge.members).iter().all(|voters| voters.len() / 2 < voters.intersection(&members).count())
}

/// Whether so many voters have no record of a start of `own` that no quorum can have recorded one.
///
/// A voter that recorded the start may have been removed before it passed the record on. Only a majority is certain to include
/// another holder then. A new voter cannot insist on one, because it may be needed for the quorum, so it only waits for one.
pub fn never_started(judge: &QueryAnswer, answers: &[QueryAnswer], own: u64) -> bool {
    let is_witness = |it: &&QueryAnswer| is_same_cluster(judge, it) && !knows_start(it, own) && it.from != own;
    let witnesses = answers.iter().filter(is_witness);
    match judge.members.iter().any(|member| member.id == own && member.is_learner) {
        true => is_majority(judge, witnesses),
        false => overlap_every_quorum(judge, witnesses.map(|answer| answer.from).collect()),
    }
}

/// Whether the responses prove that the member `id`, which their newest log lists, has never taken part in Raft.
pub fn has_never_started(answers: &[QueryAnswer], id: u64) -> bool {
    !answers.iter().any(|answer| knows_start(answer, id))
        && newest(answers).is_some_and(|judge| lists(judge, id) && never_started(judge, answers, id))
}

/// Whether the responder has a record or a name for the member `id`.
pub fn knows_start(answer: &QueryAnswer, id: u64) -> bool {
    answer.started.contains(&id) || answer.members.iter().any(|member| member.id == id && !member.name.is_empty())
}

/// Whether the responder has the member `id`.
pub fn lists(answer: &QueryAnswer, id: u64) -> bool {
    answer.members.iter().any(|member| member.id == id)
}

/// The member that the responder has at one of these URLs.
pub fn member_at<'a>(answer: &'a QueryAnswer, urls: &[String]) -> Option<&'a pb::Member> {
    current(answer).find(|member| address::overlap(&member.peer_urls, urls))
}

/// The responder's incarnation, unless it is unknown.
pub fn incarnation_of(answer: &QueryAnswer) -> Option<Record> {
    answer.incarnation.clone().map(Record::from).filter(|record| !record.is_unknown())
}

/// Whether two responses come from one cluster and, as far as they show, from one incarnation.
pub fn is_same_cluster(one: &QueryAnswer, other: &QueryAnswer) -> bool {
    one.cluster_id == other.cluster_id
        && incarnation_of(one).zip(incarnation_of(other)).is_none_or(|(a, b)| a.agrees_with(&b))
}

/// The listed members without those that are being replaced: one for each machine.
pub fn current(answer: &QueryAnswer) -> impl Iterator<Item = &pb::Member> {
    answer.members.iter().filter(|member| answer.members.iter().all(|other| other.replaces != member.id))
}

/// Whether the members that have recorded the start of `own` are a quorum together with it, in the newest log that has
/// it.
pub fn is_recorded(own: u64, answers: &[QueryAnswer], recorded_by: &BTreeSet<u64>) -> bool {
    newest(answers.iter().filter(|answer| lists(answer, own))).is_some_and(|judge| {
        deciding(&judge.members).iter().all(|voters| {
            voters.len() / 2 < voters.iter().filter(|voter| **voter == own || recorded_by.contains(voter)).count()
        })
    })
}

/// Whether the logs show that the entry which added `own` is not committed, and that another ID has its URLs.
pub fn was_dropped(own: u64, urls: &[String], answers: &[QueryAnswer]) -> bool {
    let Some(judge) = newest(answers) else { return false };
    !answers.iter().any(|answer| lists(answer, own))
        && judge.members.iter().any(|member| address::overlap(&member.peer_urls, urls))
        && overlap_every_quorum(judge, answers.iter().map(|answer| answer.from).collect())
}
