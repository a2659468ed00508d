//! The safety properties that the model checker verifies, and the history that they need about a state's past.
//!
//! | Property | Checked |
//! |---|---|
//! | A term has at most one leader. | in every state |
//! | A member votes for at most one candidate per term, even across crashes. | when a vote is sent |
//! | A committed entry is the same on all members and never changes. | in every state |
//! | A leader has every entry committed in an earlier term. | in every state |
//! | Logs that match at an index match at all earlier indexes. | in every state |
//! | A read index covers all entries committed anywhere before the read began. | when a read is confirmed |
//! | The active configuration is the newest one in the log. | in every state |
//! | `uncommitted_bytes` is the size of a leader's uncommitted entries, and otherwise 0. | in every state |
//! | Durability: a vote or an acknowledgement is on disk before it is sent. | when it is sent |
//! | Durability: what a member considers persisted is on its disk. | in every state |
//! | Durability: a match index is on the follower's disk, until the follower enters a later term. | in every state |

use std::collections::BTreeMap;
use std::sync::Arc;

use evenkeel_raft::*;

use crate::member::{Disk, Member};
use crate::show;

/// The facts about a state's past that the properties depend on.
#[derive(Clone, Debug, Default, PartialEq, Hash)]
pub struct History {
    leaders: BTreeMap<Term, NodeId>,
    votes: BTreeMap<(NodeId, Term), NodeId>,
    /// Each committed entry, with the term in which it was first seen as committed.
    decided: Vec<(Entry, Term)>,
    /// For each pending read, the highest committed index when it began.
    reads: BTreeMap<(NodeId, ReadContext), Index>,
}

type CheckResult = Result<(), String>;

fn require(holds: bool, otherwise: impl FnOnce() -> String) -> CheckResult {
    if holds { Ok(()) } else { Err(otherwise()) }
}

impl History {
    /// The newest entry committed anywhere.
    pub fn decided(&self) -> Index {
        Index(self.decided.len() as u64)
    }

    /// Checks a message that is being sent.
    pub fn sends(
        &mut self,
        from: NodeId,
        to: NodeId,
        message: &Message,
        disk: &Disk,
        consequences_only: bool,
    ) -> CheckResult {
        let term = message.term;
        let vote = match message.body {
            Body::VoteRequest { pre_vote: false, .. } => Some(from),
            Body::VoteResponse { pre_vote: false, granted: true } => Some(to),
            _ => None,
        };
        if let Some(vote) = vote {
            let first = *self.votes.entry((from, term)).or_insert(vote);
            require(first == vote, || format!("n{from} votes for n{first} and for n{vote} in term {term}"))?;
        }
        if consequences_only {
            return Ok(());
        }
        let HardState { term: durable_term, vote: durable_vote } = disk.hard_state;
        let is_durable = term < durable_term || (term == durable_term && durable_vote == vote);
        require(vote.is_none() || is_durable, || format!("n{from}'s vote in term {term} is not on its disk"))?;
        match message.body {
            Body::AppendAccepted { matched } if term == durable_term => require(matched <= disk.last(), || {
                format!("n{from} accepts {matched}, its disk ends at {}", disk.last())
            }),
            _ => Ok(()),
        }
    }

    /// Records the start of a batch of reads.
    pub fn read_began(&mut self, id: NodeId, context: ReadContext) {
        self.reads.insert((id, context), self.decided());
    }

    /// Checks the result of a batch of reads.
    pub fn read_ended(&mut self, id: NodeId, read: ReadState) -> CheckResult {
        match read {
            ReadState::Dropped { context } => {
                self.reads.remove(&(id, context));
                Ok(())
            }
            ReadState::Confirmed { context, index } => match self.reads.remove(&(id, context)) {
                None => Err(format!("n{id} confirms read {} that is not pending", context.0)),
                Some(floor) => require(floor <= index, || {
                    format!("stale read {} at n{id}: index {index}, but {floor} was committed before", context.0)
                }),
            },
        }
    }

    /// Discards the pending reads of a member that crashed.
    pub fn crashed(&mut self, id: NodeId) {
        self.reads.retain(|(reader, _), _| *reader != id);
    }

    /// Checks the properties after a step has changed `members[at]`.
    pub fn changed(&mut self, members: &[Arc<Member>], at: usize, consequences_only: bool) -> CheckResult {
        let id = NodeId(at as u64 + 1);
        let member = &members[at];
        self.commits(id, &member.raft)?;
        if member.role() == Role::Leader {
            let first = *self.leaders.entry(member.term()).or_insert(id);
            require(first == id, || format!("two leaders in term {}: n{first} and n{id}", member.term()))?;
        }
        for (leader, member) in (1..).map(NodeId).zip(members).filter(|(_, member)| member.role() == Role::Leader) {
            self.is_complete(leader, &member.raft)?;
        }
        if !consequences_only {
            check_persisted_index(id, member)?;
            members.iter().try_for_each(|leader| check_match_indexes(leader, members))?;
        }
        check_uncommitted_bytes(id, &member.raft)?;
        check_configuration(id, member)?;
        for (other, peer) in (1..).map(NodeId).zip(members).filter(|(other, _)| *other != id) {
            logs_match((id, &member.raft), (other, &peer.raft))?;
        }
        self.forget(members);
        Ok(())
    }

    fn commits(&mut self, id: NodeId, raft: &Raft) -> CheckResult {
        for index in raft.first_index().0..=raft.committed().0 {
            let entry = raft.entry(Index(index)).expect("first_index is in memory");
            match self.decided.get(index as usize - 1) {
                Some((decided, _)) => require(decided == entry, || {
                    format!("n{id} commits {}, but {} was committed", show::entry(entry), show::entry(decided))
                })?,
                None => self.decided.push((entry.clone(), raft.hard_state().term)),
            }
        }
        require(raft.committed() <= self.decided(), || {
            format!("n{id} commits {}, which no member had", raft.committed())
        })
    }

    fn is_complete(&self, id: NodeId, raft: &Raft) -> CheckResult {
        let term = raft.hard_state().term;
        let must = self.decided.iter().filter(|(entry, since)| *since < term && raft.first_index() <= entry.index);
        for (decided, _) in must {
            require(raft.entry(decided.index) == Some(decided), || {
                format!("leader n{id} of term {term} lacks {}, which is committed", show::entry(decided))
            })?;
        }
        Ok(())
    }

    /// Discards the history of terms that members have durably left, because no later step can conflict with it.
    fn forget(&mut self, members: &[Arc<Member>]) {
        let term_of = |id: NodeId| members[id.0 as usize - 1].disk.hard_state.term;
        self.votes.retain(|(voter, term), _| term_of(*voter) <= *term);
        let oldest = members.iter().map(|member| member.disk.hard_state.term).min().unwrap_or_default();
        self.leaders.retain(|term, _| oldest <= *term);
    }
}

fn check_persisted_index(id: NodeId, member: &Member) -> CheckResult {
    let persisted = member.raft.persisted();
    let Some(entry) = member.raft.entry(persisted) else { return Ok(()) };
    require(member.disk.holds(entry), || {
        format!("n{id} considers {} durable, but it is not on its disk", show::entry(entry))
    })
}

fn check_match_indexes(leader: &Member, members: &[Arc<Member>]) -> CheckResult {
    for (peer, view) in leader.raft.progress() {
        let follower = &members[peer.0 as usize - 1];
        if leader.term() < follower.disk.hard_state.term {
            continue;
        }
        let Some(entry) = leader.raft.entry(view.matched) else { continue };
        let holds = follower.disk.holds(entry);
        require(holds, || format!("a leader counts {} at n{peer}, but it is not on that disk", show::entry(entry)))?;
    }
    Ok(())
}

fn check_uncommitted_bytes(id: NodeId, raft: &Raft) -> CheckResult {
    let is_leader = raft.soft_state().role == Role::Leader;
    let entries = (raft.committed().0 + 1..=raft.last_index().0).filter_map(|index| raft.entry(Index(index)));
    let expected = if is_leader { entries.map(|entry| entry.payload.size_bytes()).sum() } else { 0 };
    let counted = raft.uncommitted_bytes();
    require(counted == expected, || format!("n{id} counts {counted} uncommitted bytes, there are {expected}"))
}

fn check_configuration(id: NodeId, member: &Member) -> CheckResult {
    let raft = &member.raft;
    let entries = (raft.first_index().0..=raft.last_index().0).filter_map(|index| raft.entry(Index(index)));
    let mut configs = entries.filter_map(|entry| match &entry.payload {
        Payload::Config(config) => Some(&config.configuration),
        Payload::Empty | Payload::Data(_) => None,
    });
    // Only the member itself knows of a snapshot that it has not returned in a write yet.
    let older = member.writes.iter().filter_map(|write| write.snapshot.as_ref()).next_back();
    let older = &older.unwrap_or(&member.disk.snapshot).configuration;
    let newest = configs.next_back().unwrap_or(older);
    require(raft.configuration() == newest, || {
        let ours = show::configuration(raft.configuration());
        let newest = show::configuration(newest);
        format!("n{id} uses configuration {ours}, but the newest in its log is {newest}")
    })
}

fn logs_match((a_id, a): (NodeId, &Raft), (b_id, b): (NodeId, &Raft)) -> CheckResult {
    let first = a.first_index().max(b.first_index());
    let last = a.last_index().min(b.last_index());
    let mut agree = None;
    for index in (first.0..=last.0).rev().map(Index) {
        if a.term_at(index) == b.term_at(index) {
            agree = agree.or(Some(index));
        }
        require(agree.is_none() || a.entry(index) == b.entry(index), || {
            format!("the logs of n{a_id} and n{b_id} agree at {}, but not at {index}", agree.expect("some"))
        })?;
    }
    Ok(())
}
