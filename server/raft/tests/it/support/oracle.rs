//! Checks the safety properties of a cluster under any schedule, and records the first violation.
//!
//! | Property | Checked |
//! |---|---|
//! | Election safety: a term has at most one leader. | when a member leads |
//! | Leader completeness: a leader's log has all entries delivered in earlier terms. | when a member leads |
//! | State machine safety: only one entry is ever delivered for an index. | when entries are delivered |
//! | Log matching | on request |
//! | A read index covers all entries delivered anywhere before the read began. | when a read is confirmed |
//! | No member finds that its leader contradicts its committed entries. | after every input |
//! | Durability: a vote or an acknowledgement is on disk before it is sent. | when a message is sent |

use std::collections::BTreeMap;

use evenkeel_raft::*;

use super::{Disk, show_entry};

#[derive(Default)]
pub struct Oracle {
    pub violation: Option<String>,
    /// Leaves out the ledger, so that only consequences count.
    pub consequences_only: bool,
    leaders: BTreeMap<Term, NodeId>,
    /// Each delivered entry, and the term of the member that delivered it first.
    commit_index: BTreeMap<Index, (Entry, Term)>,
    /// The newest entry delivered anywhere when the read began.
    reads: BTreeMap<(NodeId, ReadContext), Index>,
    pub reads_confirmed: usize,
}

impl Oracle {
    fn require(&mut self, holds: bool, otherwise: impl FnOnce() -> String) {
        if !holds && self.violation.is_none() {
            self.violation = Some(otherwise());
        }
    }

    pub fn commit_index(&self) -> Index {
        self.commit_index.keys().next_back().copied().unwrap_or_default()
    }

    /// Configurations decided.
    pub fn configurations(&self) -> usize {
        self.commit_index.values().filter(|(entry, _)| matches!(entry.payload, Payload::Config(_))).count()
    }

    pub fn terms_led(&self) -> usize {
        self.leaders.len()
    }

    pub fn soft_state_changed(&mut self, id: NodeId, standing: SoftState, raft: &Raft) {
        let SoftState { term, leader, .. } = standing;
        if leader != Some(id) {
            return;
        }
        let first = *self.leaders.entry(term).or_insert(id);
        self.require(first == id, || format!("two leaders in term {term}: n{first} and n{id}"));
        let lost = self.commit_index.iter().find(|(index, (entry, at))| {
            *at < term && raft.first_index() <= **index && raft.term_at(**index) != Some(entry.term)
        });
        let lost = lost.map(|(_, (entry, _))| show_entry(entry));
        self.require(lost.is_none(), || format!("leader n{id} of term {term} lacks {}", lost.unwrap()));
    }

    /// No disk is rolled back in these runs, so a contradiction is a false alarm or the result of a mutant.
    pub fn stepped(&mut self, id: NodeId, raft: &Raft) {
        let leader = raft.contradicting_leader();
        self.require(leader.is_none(), || format!("contradiction: n{id} stops because of leader n{}", leader.unwrap()));
    }

    pub fn delivers(&mut self, id: NodeId, term: Term, entries: &[Entry]) {
        for entry in entries {
            let (commit_index, _) = self.commit_index.entry(entry.index).or_insert_with(|| (entry.clone(), term));
            let (commit_index, shown) = (commit_index == entry, show_entry(commit_index));
            self.require(commit_index, || format!("n{id} applies {}, but {shown} was decided", show_entry(entry)));
        }
    }

    pub fn sends(&mut self, from: NodeId, to: NodeId, message: &Message, disk: &Disk) {
        if self.consequences_only {
            return;
        }
        let HardState { term, vote } = disk.hard_state;
        match message.body {
            Body::AppendAccepted { matched } if message.term == term => {
                let last = disk.last();
                self.require(matched <= last, || format!("ledger: n{from} accepts {matched}, its disk ends at {last}"));
            }
            Body::VoteResponse { pre_vote: false, granted: true } => {
                let durable = message.term < term || (message.term == term && vote == Some(to));
                self.require(durable, || {
                    format!("ledger: n{from} votes for n{to} in term {}, not durably", message.term)
                });
            }
            _ => {}
        }
    }

    pub fn read_began(&mut self, id: NodeId, context: ReadContext) {
        self.reads.insert((id, context), self.commit_index());
    }

    pub fn read_confirmed(&mut self, id: NodeId, context: ReadContext, index: Index) {
        self.reads_confirmed += 1;
        let floor = self.reads.remove(&(id, context));
        self.require(floor.is_some(), || format!("n{id} confirms read {} that nobody waits for", context.0));
        let floor = floor.unwrap_or_default();
        self.require(floor <= index, || {
            format!("stale read {} at n{id}: index {index}, but {floor} was applied before it began", context.0)
        });
    }

    pub fn reads_end(&mut self, id: NodeId) {
        self.reads.retain(|(reader, _), _| *reader != id);
    }

    /// Two logs that agree at an index agree everywhere before it.
    pub fn logs_match<'a>(&mut self, rafts: impl Iterator<Item = &'a Raft> + Clone) {
        for (at, a) in rafts.clone().enumerate() {
            for b in rafts.clone().skip(at + 1) {
                let first = a.first_index().max(b.first_index());
                let last = a.last_index().min(b.last_index());
                let same = |index: &u64| a.term_at(Index(*index)) == b.term_at(Index(*index));
                let Some(agree) = (first.0..=last.0).rev().find(same) else { continue };
                for index in first.0..=agree {
                    let ours = a.entry(Index(index));
                    let theirs = b.entry(Index(index));
                    self.require(ours == theirs, || {
                        format!("logs agree at {agree}, but not at {index}: {ours:?} {theirs:?}")
                    });
                }
            }
        }
    }
}
