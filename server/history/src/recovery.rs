//! Keeps a recovery from beginning beside a working cluster.

use std::collections::BTreeSet;

use evenkeel_proto::peer::QueryAnswer;
use evenkeel_proto::store::Member;
use evenkeel_raft::{Configuration, Mutants, NodeId, Position, mutant, quorum};

use crate::refusal::ForceObjection;
use crate::responses::{incarnation_of, is_majority, member_at};
use crate::{Record, Refusal, Verdict};

/// While a quorum responds without this member, it gets this many rounds to report a leader or to stop.
const ELECTION_ROUNDS: usize = 12;
/// Members that are forced at the same moment do not respond to each other yet. Each therefore asks for this many more rounds
/// than the one with the next lower ID.
const STAGGER_ROUNDS: usize = 2;
/// Once a quorum of the old members has responded, a restored member waits for so many rounds without one, because an old member
/// may only be restarting.
const QUIET_ROUNDS: u32 = 10;

/// A response of Evenkeel, or else the member list of etcd. That list is empty if nobody has responded.
pub type EitherProgram = Result<QueryAnswer, Vec<Member>>;

/// A member that starts with `--force-new-cluster` at its own peer URLs. A copy at other URLs asks nobody.
pub struct Force<'a> {
    /// Its ID.
    pub member: u64,
    /// Its incarnation.
    pub record: &'a Record,
    /// The end of its log.
    pub last: Position,
    /// The configuration there.
    pub configuration: &'a Configuration,
    /// Whether its member list has other URLs than its own.
    pub has_peers: bool,
    /// `--force-new-cluster-unchecked`.
    pub is_unchecked: bool,
    /// The enabled mutants.
    pub mutants: Mutants,
}

impl Force<'_> {
    /// Whether the member must ask the others. Fails if the directory alone rules the recovery out.
    pub fn must_ask(&self) -> Result<bool, Refusal> {
        if self.is_unchecked {
            return Ok(false);
        }
        // Otherwise a supervisor that restarts the member with the flag would undo the stop.
        if self.record.is_superseded() {
            return Err(Refusal::Superseded);
        }
        mutant!(self.mutants, ForceIgnoresLeader => return Ok(false));
        if self.last.index.0 == 0 && self.has_peers { Err(Refusal::NoEntryToForce) } else { Ok(true) }
    }

    /// Judges the responses of the round with this number, each with its URL.
    pub fn judge(&self, round: usize, responses: &[(&String, EitherProgram)]) -> Result<Verdict, Refusal> {
        let refuse = |objection| Err(Refusal::Force(objection));
        let mut running = BTreeSet::new();
        let mut with_etcd = BTreeSet::new();
        let mut newer = None;
        for &(url, ref response) in responses {
            let answer = match response {
                Ok(answer) => answer,
                Err(listed) => {
                    with_etcd.extend(listed.iter().filter(|it| it.peer_urls.contains(url)).map(|it| it.id));
                    continue;
                }
            };
            let theirs = incarnation_of(answer);
            if answer.is_in_use && theirs.as_ref().is_some_and(|theirs| theirs.supersedes(self.record)) {
                return refuse(ForceObjection::RecoveredAt(url.clone()));
            }
            let is_ours = theirs.map_or(self.has_peers, |theirs| self.concerns(&theirs));
            if !answer.error.is_empty() || !is_ours {
                continue;
            }
            if answer.confirmed {
                return refuse(ForceObjection::LeaderAt(url.clone()));
            }
            running.insert(answer.from);
            if (self.last.term.0, self.last.index.0) < (answer.last_term, answer.last_index) {
                newer.get_or_insert(url);
            }
        }
        if self.is_quorum(&with_etcd) {
            return refuse(ForceObjection::QuorumRunsEtcd);
        }
        let lower_ids = self.configuration.members().range(..NodeId(self.member)).count();
        if round < STAGGER_ROUNDS * lower_ids || round < ELECTION_ROUNDS && self.is_quorum(&running) {
            return Ok(Verdict::Wait);
        }
        if self.is_quorum(&running) {
            mutant!(self.mutants, ForceOutlastsElection => return Ok(Verdict::Start));
            return refuse(ForceObjection::QuorumResponds);
        }
        running.insert(self.member);
        match newer.filter(|_| self.is_quorum(&running)) {
            Some(url) => refuse(ForceObjection::NewerDataAt(url.clone())),
            None => Ok(Verdict::Start),
        }
    }

    /// Whether a peer with this incarnation may belong to the cluster that the member leaves.
    fn concerns(&self, theirs: &Record) -> bool {
        if self.record.is_unknown() || self.record.agrees_with(theirs) {
            return true;
        }
        let shares_history = self.record.shares_history_with(theirs);
        mutant!(self.mutants, ForceIgnoresRefusingPeers, when shares_history => return false);
        shares_history
    }

    fn is_quorum(&self, members: &BTreeSet<u64>) -> bool {
        !members.is_empty() && quorum::is_quorum(self.configuration, |id| members.contains(&id.0))
    }
}

/// The responses of the cluster that `own` was recovered from.
pub fn old_members<'a>(own: &Record, answers: &'a [QueryAnswer]) -> impl Iterator<Item = &'a QueryAnswer> {
    answers.iter().filter(|answer| incarnation_of(answer).is_some_and(|theirs| own.supersedes(&theirs)))
}

/// What a restored member finds of the cluster that its snapshot file comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// A quorum responds, and has a member at this one's URL. This one waits, even if they have no leader at the moment.
    Works,
    /// No member that the file lists responds, but one that joined later calls. This one cannot ask it, and waits.
    Calls,
    /// A quorum responds, and has no member there. This one starts as a separate cluster.
    HasMovedOn,
    /// No quorum responds. This one starts, and takes over.
    IsLost,
}

/// The wait of a restored member for the end of its source.
#[derive(Default)]
pub struct Wait {
    quiet_rounds_left: u32,
}

impl Wait {
    /// Judges one round. `has_more_urls` says whether its responses have listed members that were not asked yet.
    pub fn judge(&mut self, source: Source, has_more_urls: bool) -> Verdict {
        match source {
            Source::HasMovedOn => return Verdict::Start,
            Source::Works | Source::Calls => self.quiet_rounds_left = QUIET_ROUNDS,
            Source::IsLost if has_more_urls => {}
            Source::IsLost if self.quiet_rounds_left == 0 => return Verdict::Start,
            Source::IsLost => self.quiet_rounds_left -= 1,
        }
        Verdict::Wait
    }
}

/// Whether a restored member listens for callers. One that has peers of its own cannot, because those call too.
pub fn must_listen(own: &Record, is_alone: bool, answers: &[QueryAnswer]) -> bool {
    is_alone && old_members(own, answers).next().is_none()
}

/// Judges the responses to a restored member that runs at `place`, where a member of its source has served. `is_called` says
/// whether it had to listen, and has heard a caller.
pub fn source(own: &Record, place: &[String], answers: &[QueryAnswer], is_called: bool, mutants: Mutants) -> Source {
    mutant!(mutants, RestoreIgnoresCallers, when is_called => let is_called = false);
    if is_called {
        return Source::Calls;
    }
    let old = || old_members(own, answers);
    let quorums = Vec::from_iter(old().filter(|judge| is_majority(judge, old())));
    mutant!(mutants, RestoreIgnoresQuorum, when !quorums.is_empty() => return Source::IsLost);
    match quorums.iter().any(|judge| member_at(judge, place).is_some()) {
        true => Source::Works,
        false if quorums.is_empty() => Source::IsLost,
        false => Source::HasMovedOn,
    }
}

/// The recovery for which a forced member stops before it serves: a former peer was recovered at the same time.
pub fn rival(own: &Record, answers: impl IntoIterator<Item = QueryAnswer>) -> Option<Record> {
    let in_use = answers.into_iter().filter(|answer| answer.is_in_use);
    in_use.filter_map(|answer| answer.incarnation).map(Record::from).find(|theirs| theirs.is_rival_of(own))
}

/// Whether a response from the listed URL of `member` shows that a process at other URLs runs on a copy of its directory.
pub fn is_original(member: u64, record: &Record, answer: &QueryAnswer) -> bool {
    answer.from == member && answer.incarnation.clone().is_none_or(|theirs| record.agrees_with(&theirs.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restored_member_outwaits_a_restart_of_its_source() {
        let mut wait = Wait::default();
        assert_eq!(wait.judge(Source::IsLost, true), Verdict::Wait);
        assert_eq!(wait.judge(Source::IsLost, false), Verdict::Start);
        for source in [Source::Works, Source::Calls] {
            assert_eq!(wait.judge(source, false), Verdict::Wait);
            (0..QUIET_ROUNDS).for_each(|_| assert_eq!(wait.judge(Source::IsLost, false), Verdict::Wait));
            assert_eq!(wait.judge(Source::IsLost, false), Verdict::Start);
        }
        assert_eq!(wait.judge(Source::Works, false), Verdict::Wait);
        assert_eq!(wait.judge(Source::HasMovedOn, false), Verdict::Start);
    }
}
