//! Checks durability: a member sends a message only after the state that the message depends on is on disk.
//!
//! The simulated disk reports what has become durable, and the network reports what a member sends. The checker flags
//! the first message that is sent too early, so it finds the bug without a crash.
//!
//! - To acknowledge entries up to index `i`, a member needs the term and every entry up to `i` on its disk. The entries
//!   may be those now in its log, those that it had in that term, or those with which a newer leader replaced them.
//! - To grant a vote, it needs the term and the vote on its disk.
//! - To send any other Raft message, it needs the message's term on its disk.
//! - To respond to a client at revision `r`, the entry that created `r` must be durable on a quorum. This also applies
//!   to reads, which must not expose data that could still be lost.
//! - To commit a configuration change, its entry must be durable on a quorum of the new configuration (both halves of a
//!   joint one) or of the previous configuration.
//!
//! After a restart, a member must recover everything that was durable, unless it has reported that its disk corrupted
//! the newest entries.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::configurations::{Configuration, Configurations};
use crate::ids::*;
use crate::observation::{Applied, Booted, DurableMessage, Stored};
use crate::tail::{POSITIONS_KEPT, Tail};
use crate::violation::{OrNone, Related, Verdict, Violation};

/// The checker's name.
pub const NAME: &str = "ledger";

/// One member's Raft log, in memory and on disk.
#[derive(Clone, Debug, Default)]
struct MemberLog {
    /// The log in memory.
    placed: Tail<Term>,
    /// The entries whose writes were pending when a Raft snapshot replaced the log in memory.
    pending: BTreeSet<(u64, Term)>,
    /// The log on the disk.
    durable: Tail<Term>,
    /// The term of the last entry that was discarded from the start of `durable`.
    forgotten: Term,
    /// A durable Raft snapshot or checkpoint covers all entries up to this index.
    snapshot: u64,
    /// The logs in memory and on disk match up to this index.
    agreed: u64,
    /// For each index, the lowest term of any entry that was durable there.
    lowest: BTreeMap<u64, Term>,
    term: Term,
    /// Durable votes by term.
    votes: BTreeMap<Term, Option<MemberId>>,
    /// Whether the newest entries may be missing after the next start, because the disk corrupted them.
    may_lose_tail: bool,
    /// Durable entries that were lost to such corruption. A leader may still count the member's acknowledgement of
    /// them.
    lost: BTreeSet<(u64, Term)>,
}

impl MemberLog {
    fn agree(&mut self) {
        self.agreed = self.agreed.max(self.snapshot.min(self.placed.last()));
        while let (Some(placed), Some(durable)) = (self.placed.get(self.agreed + 1), self.durable.get(self.agreed + 1))
            && placed == durable
        {
            self.agreed += 1;
        }
    }

    /// Returns whether the member may acknowledge all entries up to `matched` in `term`.
    ///
    /// While the acknowledgement waited for the disk, a newer leader may have replaced entries in memory, or a snapshot
    /// may have replaced the whole log. The acknowledgement then refers to the entries that the member had in the older
    /// term.
    fn vouches(&self, term: Term, matched: u64) -> bool {
        let overtaken = self.placed.get(self.placed.last()).is_some_and(|newest| term < newest);
        let swallowed = matched <= self.placed.base();
        let had = |index| self.lowest.get(&index).is_some_and(|lowest| *lowest <= term);
        // A newer term and an entry from a newer leader are on disk. The disk would look the same now if the
        // acknowledged entries had been written first.
        let replaced = term < self.term && self.placed.get(self.agreed).is_some_and(|durable| term < durable);
        matched <= self.agreed || replaced || ((overtaken || swallowed) && (self.agreed + 1..=matched).all(had))
    }

    /// Returns whether a write at a discarded index comes from a newer leader than all discarded entries. Such a write
    /// replaces the entry at that index and all later ones.
    fn replaces_forgotten(&self, index: u64, term: Term) -> bool {
        index <= self.durable.base() && self.forgotten < term
    }

    /// Resets the durable log to end with this entry. The entries before it are unknown.
    fn restart_durable(&mut self, index: u64, term: Term) {
        self.durable.restart(index);
        self.forgotten = term;
    }

    fn holds(&self, index: u64, term: Term) -> bool {
        index <= self.snapshot.max(self.durable.base())
            || self.durable.get(index) == Some(term)
            || self.lost.contains(&(index, term))
    }
}

/// The durability checker.
#[derive(Clone, Debug)]
pub struct Durability {
    configurations: Configurations,
    logs: BTreeMap<MemberId, MemberLog>,
    /// The entry that created each revision, starting at revision `2 + shown`.
    makers: VecDeque<Option<(Index, Term)>>,
    /// The number of revisions that were dropped from the front of `makers` because they are known to be durable.
    shown: usize,
    /// The log is known to have been durable on a quorum up to this index.
    safe: Index,
    /// The highest commit index that any member has reported.
    committed: Index,
}

#[doc(hidden)]
pub use self::Durability as Ledger;

fn fail(at: Moment, member: MemberId, message: String) -> Box<Violation> {
    Violation::new(NAME, at, format!("{member} {message}")).with([Related::Member(member)])
}

impl Durability {
    /// Creates the checker for a cluster with this many initial voters.
    pub fn new(voters: usize) -> Self {
        let configurations = Configurations::new(Configuration::bootstrap(voters));
        let safe = Index(0);
        let committed = Index(0);
        Durability { configurations, logs: BTreeMap::new(), makers: VecDeque::new(), shown: 0, safe, committed }
    }

    /// Declares that the store starts at `revision`, which is durable.
    pub fn start_at(&mut self, revision: Revision) {
        self.shown = usize::try_from(revision.0 - 1).expect("revisions start at 1");
    }

    fn log(&mut self, member: MemberId) -> &mut MemberLog {
        self.logs.entry(member).or_default()
    }

    /// Records that a member appended a configuration entry to its log.
    pub fn configured(&mut self, index: Index, term: Term, configuration: Configuration) {
        self.configurations.appended(index, term, configuration);
    }

    /// Records that the member lost its disk and returns with a new identity, which has no entries and no votes.
    /// Entries that were durable on a quorum until now remain committed, and may be returned to clients with one
    /// replica fewer.
    pub fn replaced(&mut self, member: MemberId, gone: MemberId) {
        // An entry can be durable on a quorum before any member has applied it.
        let last = self.logs.values().map(|log| log.durable.last()).max().unwrap_or(0);
        let terms = |index| self.logs.values().filter_map(move |log| log.durable.get(index));
        let held = |index: &u64| terms(*index).any(|term| self.is_held(Index(*index), term));
        if let Some(index) = (self.safe.0 + 1..=last).rev().find(held) {
            self.safe = Index(index);
        }
        // Acknowledgements from the old identity count as long as a configuration includes it.
        if let Some(log) = self.logs.remove(&member) {
            self.logs.insert(gone, log);
        }
        self.configurations.replaced(member, gone);
    }

    /// Records that the member has detected corruption at the end of its WAL.
    pub fn tail_lost(&mut self, member: MemberId) {
        self.log(member).may_lose_tail = true;
    }

    /// Forgets the machine's stored data, which belonged to an ID that never became a member.
    pub fn discarded(&mut self, member: MemberId) {
        self.logs.remove(&member);
    }

    /// Checks that every configuration change up to the member's new commit index is durable on the required quorum.
    pub fn committed(&mut self, at: Moment, member: MemberId, index: Index) -> Verdict {
        let from = self.committed.0 + 1;
        self.committed = self.committed.max(index);
        let Some(placed) = self.logs.get(&member).map(|log| &log.placed) else { return Ok(()) };
        for index in (from..=index.0).map(Index) {
            let Some(term) = placed.get(index.0) else { continue };
            let decided_by = self.configurations.decided_by(index, term, |place| placed.get(place.0));
            let Some((own, before)) = decided_by else { continue };
            let holds = |member| self.holds(member, index, term);
            if !own.is_decided(before, holds) {
                let message = format!(
                    "commits the configuration change at {index}, \
                     but the entry is not durable on a quorum of the new or the old configuration"
                );
                return Err(fail(at, member, message).with([Related::Index(index)]));
            }
        }
        Ok(())
    }

    /// Records that the member appended an entry to its log in memory.
    pub fn placed(&mut self, member: MemberId, index: Index, term: Term) {
        let log = self.log(member);
        if index.0 <= log.placed.base() {
            log.placed.restart(index.0 - 1); // The entry replaces one that was recovered at the last start.
        }
        if !log.placed.put(index.0, term) {
            return; // The entry would leave a gap, which the Raft checker reports.
        }
        log.agreed = log.agreed.min(index.0 - 1);
        log.agree();
        log.placed.forget();
    }

    /// Records that a Raft snapshot replaced the member's log in memory.
    pub fn snapshot_installed(&mut self, member: MemberId, index: Index) {
        let log = self.log(member);
        log.pending = log.pending.split_off(&(log.snapshot + 1, Term(0)));
        log.pending
            .extend((log.agreed + 1..=log.placed.last()).filter_map(|index| Some((index, log.placed.get(index)?))));
        log.placed.restart(index.0);
        log.agreed = log.agreed.min(index.0);
        log.agree();
    }

    /// Checks and records a write that became durable on the member's disk.
    pub fn durable(&mut self, at: Moment, member: MemberId, stored: Stored) -> Verdict {
        let log = self.log(member);
        match stored {
            Stored::HardState { term, vote } => {
                if term < log.term {
                    return Err(fail(
                        at,
                        member,
                        format!("overwrites its durable term {} with the older term {term}", log.term),
                    ));
                }
                if let Some(Some(known)) = log.votes.get(&term)
                    && vote != Some(*known)
                {
                    return Err(fail(
                        at,
                        member,
                        format!("overwrites its durable vote for {known} in {term} with {}", OrNone(vote)),
                    ));
                }
                log.term = term;
                log.votes.insert(term, vote);
            }
            Stored::Entry { index, term } => {
                let lowest = log.lowest.entry(index.0).or_insert(term);
                *lowest = term.min(*lowest);
                if POSITIONS_KEPT < log.lowest.len() {
                    log.lowest.pop_first();
                }
                if log.durable.get(index.0) == Some(term) {
                    return Ok(()); // The same entry was written again.
                }
                if log.replaces_forgotten(index.0, term) {
                    log.durable.restart(index.0 - 1);
                }
                if !log.durable.put(index.0, term) && log.durable.base() < index.0 {
                    let message = format!(
                        "writes entry {index} to disk, but its durable log ends at index {}",
                        log.durable.last()
                    );
                    return Err(fail(at, member, message).with([Related::Index(index)]));
                }
                log.agreed = log.agreed.min(index.0.saturating_sub(1)).max(log.durable.base());
                log.agree();
                if let Some(term) = log.durable.forget() {
                    log.forgotten = term;
                }
            }
            Stored::Snapshot { index, term } => {
                let contradicts = log.durable.get(index.0).is_some_and(|known| known != term);
                if log.durable.last() < index.0 || contradicts || log.replaces_forgotten(index.0, term) {
                    log.restart_durable(index.0, term);
                }
                log.snapshot = log.snapshot.max(index.0);
                log.agree();
            }
        }
        Ok(())
    }

    /// Records which entry created a revision, when a member applies that entry.
    pub fn applied(&mut self, applied: &Applied) {
        self.configurations.applied(applied.index, applied.term);
        let Some(place) = self.place(applied.revision) else { return };
        if self.makers.len() <= place {
            self.makers.resize(place + 1, None);
            self.makers[place] = Some((applied.index, applied.term));
        }
    }

    /// Checks that the state behind an outgoing message or response is durable.
    pub fn outgoing(&mut self, at: Moment, member: MemberId, promise: DurableMessage) -> Verdict {
        let log = self.logs.entry(member).or_default();
        match promise {
            DurableMessage::AppendAccepted { matched, term } => {
                if !log.vouches(term, matched.0) {
                    let message = format!(
                        "acknowledges entries up to {matched}, but its log is durable only up to {}",
                        Index(log.agreed)
                    );
                    return Err(fail(at, member, message).with([Related::Index(matched)]));
                }
                durable_term(log, at, member, term)
            }
            DurableMessage::VoteGranted { term, to } => match log.votes.get(&term) {
                Some(Some(vote)) if *vote == to => Ok(()),
                // With a newer term on disk it can never vote in this one again.
                _ if term < log.term => Ok(()),
                durable => {
                    let durable = OrNone(durable.copied().flatten());
                    let message = format!("votes for {to} in {term}, but its durable vote for that term is {durable}");
                    Err(fail(at, member, message).with([Related::Member(to)]))
                }
            },
            DurableMessage::Message { term } => durable_term(log, at, member, term),
            DurableMessage::Answer { revision } => self.answer(at, member, revision),
        }
    }

    fn answer(&mut self, at: Moment, member: MemberId, revision: Revision) -> Verdict {
        let Some(place) = self.place(revision) else { return Ok(()) };
        let Some(Some((index, term))) = self.makers.get(place).copied() else { return Ok(()) };
        if index <= self.safe {
            return Ok(());
        }
        if self.is_held(index, term) {
            self.safe = index;
            // Older revisions come from older entries, so they are durable too and need no further checks.
            self.makers.drain(..place);
            self.shown += place;
            return Ok(());
        }
        let voters = &self.configurations.settled().voters;
        let holders = voters.iter().filter(|member| self.holds(**member, index, term)).count();
        let message = format!(
            "returns {revision} to a client, \
             but the entry that created it ({index} of {term}) is durable on only {holders} of {} voters",
            voters.len()
        );
        Err(fail(at, member, message).with([Related::Revision(revision), Related::Index(index)]))
    }

    /// Returns the revision's position in `makers`, or `None` if it is already known to be durable.
    fn place(&self, revision: Revision) -> Option<usize> {
        usize::try_from(revision.0 - 2).ok()?.checked_sub(self.shown)
    }

    fn holds(&self, member: MemberId, index: Index, term: Term) -> bool {
        self.logs.get(&member).is_some_and(|log| log.holds(index.0, term))
    }

    /// Returns whether the entry is durable on a quorum.
    fn is_held(&self, index: Index, term: Term) -> bool {
        let holds = |member| self.holds(member, index, term);
        self.configurations.of(index).any(|configuration| configuration.is_quorum(holds))
    }

    /// Checks that a starting member has recovered everything that was durable.
    pub fn booted(&mut self, at: Moment, member: MemberId, found: Booted) -> Verdict {
        let log = self.log(member);
        if found.term < log.term {
            return Err(fail(
                at,
                member,
                format!("restarts in term {}, but term {} was durable", found.term, log.term),
            ));
        }
        if found.term == log.term
            && let Some(Some(vote)) = log.votes.get(&log.term)
            && found.vote != Some(*vote)
        {
            let message = format!(
                "restarts with the vote {} in {}, but its vote for {vote} was durable",
                OrNone(found.vote),
                found.term
            );
            return Err(fail(at, member, message));
        }
        let end = found.last_index.0;
        let end_term = found.last_term;
        if std::mem::take(&mut log.may_lose_tail) {
            log.lost.extend((end + 1..=log.durable.last()).filter_map(|index| Some((index, log.durable.get(index)?))));
            log.placed.restart(end);
            log.restart_durable(end, end_term);
            log.agreed = end;
        }
        let was_pending =
            std::mem::take(&mut log.pending).contains(&(end, end_term)) && log.durable.get(end) < Some(end_term);
        let was_written = was_pending || log.placed.get(end) == Some(end_term);
        if log.durable.get(end).is_some_and(|durable| durable != end_term) && was_written {
            // A write that replaced durable entries survived the crash, although it was never reported as synced.
            let _ = log.durable.put(end, end_term);
        }
        if log.placed.base() == end && log.durable.get(end).is_some_and(|durable| durable != end_term) {
            // The snapshot's checkpoint was stored, but power was lost before the WAL recorded the snapshot. The old
            // log is obsolete.
            log.restart_durable(end, end_term);
        }
        let was_received = log.snapshot < end && (log.placed.get(end) == Some(end_term) || log.placed.base() == end);
        let is_newest = log.durable.get(log.durable.last()).is_none_or(|durable| durable < end_term);
        if was_received && is_newest && log.replaces_forgotten(end, end_term) {
            // An unsynced write or snapshot from a newer leader replaced entries that the checker no longer tracks.
            log.restart_durable(end, end_term);
        }
        let last = found.last_index.0;
        let durable = Index(log.durable.last());
        if last < durable.0 {
            let message =
                format!("restarts with a log that ends at {}, but entry {durable} was durable", found.last_index);
            return Err(fail(at, member, message).with([Related::Index(durable)]));
        }
        if let Some(durable) = log.durable.get(found.last_index.0)
            && durable != found.last_term
        {
            let message = format!(
                "restarts with entry {} of {} at the end of its log, \
                 but an entry of {durable} was durable at that index",
                found.last_index, found.last_term
            );
            return Err(fail(at, member, message).with([Related::Index(found.last_index)]));
        }
        // The log in memory is now the recovered log. If it ends with a known entry, that entry determines all earlier
        // ones. Otherwise the last entry survived by chance: it was being written or overwritten when power was lost.
        let known = log.placed.base() == last || log.placed.get(last) == Some(found.last_term);
        if known {
            log.placed.truncate(last);
            log.agreed = log.agreed.min(last);
        } else {
            log.placed.restart(last);
            log.restart_durable(last, found.last_term);
            log.agreed = last;
        }
        Ok(())
    }
}

fn durable_term(log: &MemberLog, at: Moment, member: MemberId, term: Term) -> Verdict {
    if term <= log.term {
        return Ok(());
    }
    Err(fail(at, member, format!("sends a message in {term}, but its durable term is {}", log.term)))
}
