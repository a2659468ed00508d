//! Decides whether a member with an empty data directory may bootstrap a cluster from its flags, or which ID
//! it has in a running cluster.
//!
//! A member must never return under an ID whose votes and acknowledged entries were lost with its disk. It therefore
//! takes an ID only if the other members show that no process has taken part in Raft under that ID.
//!
//! Before a member takes part, its start is recorded by enough voters to form a quorum together with it
//! (the server's `first_start`). Each keeps that record until it has applied the member's name. A voter that responds with
//! neither the record nor the name is a *witness*. An ID is unused if the witnesses overlap every quorum.
//!
//! One response, the *judge*, determines which members exist and vote, and only its member list is compared with the
//! flags. The judge is a response that the leader has confirmed. If there is none, it is the response with the most
//! up-to-date log in Raft's sense, and its list includes uncommitted entries, because the cluster may need this
//! member's vote to commit them.
//!
//! The overlap is guaranteed only if the voters are the same when the start is recorded and when it is looked up. A
//! leader therefore does not change the voters while a running voter has no name
//! (`unpublished_voter`). A committed name reaches every later voter through
//! the Raft log, and the record of a member that died without a name is passed on to all members.
//!
//! A used ID can still be taken again in three cases:
//!
//! - With `--initial-cluster-state new`, no member that has the record responds, and those that respond have empty
//!   logs. This is indistinguishable from the bootstrap of a cluster whose other members start later. The
//!   member begins another incarnation then, so those that knew its previous directory refuse it. The same holds with
//!   `existing` if those that respond were restored, and have had no leader.
//! - The voters changed before the name was committed, and the members that have the record could neither pass it on
//!   nor respond.
//! - The lost member, or the voters that it reported to, ran a build that does not record starts, and the name was not
//!   committed.

use evenkeel_proto::peer::QueryAnswer;
use evenkeel_proto::store as pb;
use evenkeel_proto::store::incarnation::Kind;
use evenkeel_raft::{Mutants, mutant};

use crate::responses::{
    current, incarnation_of, is_majority, is_same_cluster, knows_start, lists, member_at, never_started, newest,
};
use crate::{Ids, Record, Refusal, Verdict, address};

/// The flags of a member with an empty directory.
pub struct Flags<'a> {
    /// `--name`.
    pub name: &'a str,
    /// `--initial-cluster`.
    pub initial_cluster: &'a [(String, Vec<String>)],
    /// The ID that a bootstrap derives from these flags.
    pub initial_id: u64,
    /// `--replace`.
    pub replace: bool,
    /// The enabled mutants.
    pub mutants: Mutants,
}

impl Flags<'_> {
    /// This member's URLs in `--initial-cluster`.
    pub fn own_urls(&self) -> &[String] {
        self.initial_cluster.iter().find(|(name, _)| name == self.name).map_or(&[], |(_, urls)| urls)
    }
}

/// Judges the responses of the members of the cluster `ids.cluster`. A member may bootstrap if nobody responds, if the peers'
/// logs are all empty, or if enough voters confirm that it has never started.
pub fn may_bootstrap(flags: &Flags, ids: Ids, answers: &[QueryAnswer]) -> Result<Verdict, Refusal> {
    let Some(judge) = answers.iter().find(|answer| answer.confirmed).or_else(|| newest(answers)) else {
        return Ok(Verdict::Start);
    };
    if answers.iter().any(|answer| answer.removed) {
        return Err(initial_member_removed(flags, judge, answers));
    }
    if answers.iter().any(|answer| knows_start(answer, ids.member)) {
        return Err(Refusal::AlreadyBootstrapped(ids.member));
    }
    answers.iter().try_for_each(|answer| check_place(flags, ids, answer))?;
    let runs_already = answers.iter().any(|answer| answer.confirmed || !answer.log_is_empty);
    // A member that the newest log has removed may have started before its removal.
    let is_new = lists(judge, ids.member) && never_started(judge, answers, ids.member);
    Ok(if is_new || !runs_already { Verdict::Start } else { Verdict::Wait })
}

/// Fails if the member list of any cluster, even of etcd, shows that this machine has served before. Also fails if it has this
/// machine in another history with entries, because a bootstrap would put an empty store beside that data.
pub fn check_place(flags: &Flags, ids: Ids, answer: &QueryAnswer) -> Result<(), Refusal> {
    let is_own =
        |member: &&pb::Member| member.id == ids.member || address::overlap(&member.peer_urls, flags.own_urls());
    let has_started = |member: &&pb::Member| !member.client_urls.is_empty() || answer.started.contains(&member.id);
    if let Some(own) = answer.members.iter().filter(is_own).find(has_started) {
        mutant!(flags.mutants, BootstrapIgnoresOtherCluster => return Ok(()));
        return Err(Refusal::ServedHere(own.id));
    }
    let is_other_history = incarnation_of(answer).is_some_and(|theirs| {
        theirs.cluster_id() != ids.cluster || matches!(theirs.kind(), Kind::Restored | Kind::Forced)
    });
    let expected = member_at(answer, flags.own_urls()).filter(|_| is_other_history && !answer.log_is_empty);
    mutant!(flags.mutants, BootstrapIgnoresData, when expected.is_some() => return Ok(()));
    expected.map_or(Ok(()), |member| Err(Refusal::Expected(member.id)))
}

/// Whether a running cluster has confirmed that `own` is new, so that a silent peer need not delay its start.
pub fn is_confirmed_as_new(answers: &[QueryAnswer], own: u64) -> bool {
    let judge = answers.iter().find(|answer| answer.confirmed);
    judge.is_some_and(|judge| lists(judge, own) && never_started(judge, answers, own) && is_majority(judge, answers))
}

/// The machine may still belong to the cluster under a later ID.
fn initial_member_removed(flags: &Flags, judge: &QueryAnswer, answers: &[QueryAnswer]) -> Refusal {
    match member_at(judge, flags.own_urls()).map(|member| member.id) {
        None => Refusal::Removed,
        Some(id) if answers.iter().any(|answer| knows_start(answer, id)) => Refusal::AlreadyBootstrapped(id),
        Some(id) => Refusal::Expected(id),
    }
}

/// The member that the cluster has at this machine's URLs.
#[derive(Debug)]
pub struct Found {
    /// Its IDs.
    pub ids: Ids,
    /// The response that lists it.
    pub judge: QueryAnswer,
    /// Whether a process has run under its ID.
    pub started: Started,
    /// The incarnation of the cluster.
    record: Record,
    /// The cluster was restored, and no responder has had a leader or has met this member.
    is_founder: bool,
}

/// Whether a process has run under an ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Started {
    /// The witnesses rule it out.
    Never,
    /// There are too few witnesses.
    InDoubt,
    /// A member knows of it.
    Known,
}

/// What a joining member does next.
#[derive(Debug, PartialEq, Eq)]
pub enum Step {
    /// It starts under the ID that it has found.
    Start,
    /// It asks the leader for a successor to that ID, and then looks again.
    Replace,
    /// It tells the others that the log of this member is gone, because they may be unable to elect a leader until then.
    AwaitLeader(Option<Ids>),
    /// It tries again a few times, and then exits.
    Refuse(Refusal),
}

/// The response that determines the members.
pub fn judge<'a>(flags: &Flags, answers: &'a [QueryAnswer]) -> Option<&'a QueryAnswer> {
    let confirmed = answers.iter().filter(|answer| answer.confirmed);
    confirmed.max_by_key(|answer| matched(flags, answer).is_ok()).or_else(|| newest(answers))
}

/// Determines this member's ID in a running cluster, and whether it has started before. `judge` is one of the responses.
pub fn identify(flags: &Flags, judge: &QueryAnswer, answers: &[QueryAnswer]) -> Result<Found, Refusal> {
    if let Some(other) = answers.iter().find(|answer| !judge.confirmed && !is_same_cluster(judge, answer)) {
        return Err(Refusal::SeveralClusters(judge.cluster_id, other.cluster_id));
    }
    let own = matched(flags, judge)?;
    let ours = || answers.iter().filter(|answer| is_same_cluster(judge, answer));
    let awaits_founder = |theirs: Record| theirs.kind() == Kind::Restored && !theirs.has_founder(own.id);
    let is_founder = ours().all(|answer| !answer.is_in_use && incarnation_of(answer).is_some_and(awaits_founder));
    mutant!(flags.mutants, RestoreNeedsWitnesses, when is_founder => let is_founder = false);
    let started = if ours().any(|answer| knows_start(answer, own.id)) {
        Started::Known
    } else if never_started(judge, answers, own.id) || is_founder && !flags.replace {
        Started::Never
    } else {
        Started::InDoubt
    };
    mutant!(flags.mutants, MinorityRulesOutStart,
        when started == Started::InDoubt
            && crate::responses::overlap_every_quorum(judge, answers.iter().map(|it| it.from).collect()) =>
        let started = Started::Never);
    mutant!(flags.mutants, UnnamedVoterNotReplaced, when flags.replace && own.name.is_empty() => let started = Started::Never);
    let record = [judge].into_iter().chain(ours().filter(|answer| answer.confirmed)).find_map(incarnation_of);
    let record = record.unwrap_or_else(|| Record::unknown(judge.cluster_id));
    Ok(Found {
        ids: Ids { cluster: judge.cluster_id, member: own.id },
        judge: judge.clone(),
        started,
        record,
        is_founder,
    })
}

/// Matches the members with the flags by their peer URLs, as etcd does, and returns this one.
fn matched<'a>(flags: &Flags, answer: &'a QueryAnswer) -> Result<&'a pb::Member, Refusal> {
    let wrong = |reason: &str| {
        let entries = flags.initial_cluster.iter().map(|(name, urls)| format!("{name}={}", urls.join(",")));
        Refusal::OtherMembers(Vec::from_iter(entries).join(" "), reason.into())
    };
    if current(answer).count() != flags.initial_cluster.len() {
        return Err(wrong("member count is unequal"));
    }
    let mut own = None;
    for member in current(answer) {
        let Some((name, _)) = flags.initial_cluster.iter().find(|(_, urls)| address::same(urls, &member.peer_urls))
        else {
            return Err(wrong(&format!(
                "unmatched member while checking PeerURLs: no entry in --initial-cluster has the URLs of member {:x} ({})",
                member.id,
                member.peer_urls.join(",")
            )));
        };
        if name == flags.name {
            own = Some(member);
        }
    }
    own.ok_or_else(|| wrong("unmatched member while checking PeerURLs: this one is not a member"))
}

impl Found {
    /// The record with which the member starts. If a bootstrap with its flags gives the same ID, it needs a nonce too. Otherwise
    /// its peers could not refuse a later directory that bootstraps while it reaches none of them.
    pub fn record(&self, flags: &Flags, random: u64) -> Record {
        let is_initial = self.record.kind() == Kind::Bootstrapped && self.ids.member == flags.initial_id;
        mutant!(flags.mutants, JoinerDrawsNoNonce, when is_initial => let is_initial = false);
        match self.is_founder || is_initial {
            true => self.record.clone().with_founder(self.ids.member, random),
            false => self.record.clone(),
        }
    }

    /// The next step. `wants_replacement` holds with `--replace`, until the cluster has added a successor.
    pub fn step(&self, flags: &Flags, wants_replacement: bool, has_leader: bool) -> Step {
        let id = self.ids.member;
        let started = self.started;
        let own = self.judge.members.iter().find(|member| member.id == id).expect("the judge lists it");
        // A learner that may not have started may be the successor that an earlier process asked for. The next process may
        // start under its ID, and a request that is still pending would remove it.
        let is_lost = started == Started::Known || !own.is_learner;
        if wants_replacement && has_leader && is_lost {
            return Step::Replace;
        }
        // Without a leader, a replacement can only start as an unused voter, whose vote the election may need. A learner may
        // be a successor whose addition is never committed. It would then exit, and have forgotten to replace its predecessor.
        if wants_replacement && !has_leader && (started != Started::Never || own.is_learner) {
            let lost = if is_lost { id } else { own.replaces };
            return Step::AwaitLeader((lost != 0).then_some(Ids { member: lost, ..self.ids }));
        }
        Step::Refuse(match started {
            Started::Never => return Step::Start,
            Started::InDoubt if flags.replace => Refusal::ReplacementInDoubt(id),
            Started::InDoubt => Refusal::InDoubt(id),
            Started::Known if flags.replace => Refusal::NotReplaced(
                id,
                "it has already been bootstrapped, and the cluster did not add a replacement".into(),
            ),
            Started::Known => Refusal::AlreadyBootstrapped(id),
        })
    }
}

#[cfg(test)]
mod tests;
