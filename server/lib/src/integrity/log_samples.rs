//! Detects a leader that lacks this member's committed entries, before it can overwrite them.
//!
//! That happens if other members were rolled back. The Raft core sees it only while it has the entries in memory and knows that
//! they are committed, and not if both histories have used the same term. A member therefore keeps samples of its committed
//! entries in a file: the first two and the last of each recent term. A leader sends its samples to each follower that has not
//! acknowledged anything in its term. If two leaders began a term at different indexes, the end of the previous term shows
//! that. Otherwise the second entries differ. An idle leader may not differ yet, so Raft also gets the newest sample at startup,
//! and refuses to replace that entry or an earlier one.
//!
//! A sample stays true, so the file is never synced. Losing it only weakens the check.
//!
//! The samples cover the last 16 terms, and are kept in `member/log-samples`.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use evenkeel_proto::etcdserverpb::InternalRaftRequest;
use evenkeel_proto::store as pb;
use evenkeel_proto::store::log_samples::Sample;
use evenkeel_raft::{Entry, Index, NodeId, Payload, Raft, Role, mutant};
use evenkeel_storage::{Disk, OpenMode};
use prost::Message;
use tokio::sync::watch;

use crate::member::{Context, small_file};
use crate::state::format;

/// The name of the file.
pub const FILE: &str = "log-samples";
/// The maximum number of samples, which covers a third as many terms.
const SAMPLES_MAX: usize = 32;
/// The minimum time between two writes of the file.
const WRITE_INTERVAL: Duration = Duration::from_millis(200);

/// The samples of one member's log.
#[derive(Default)]
pub struct LogSamples {
    /// The first entries of each term, and the last one of each term that has ended.
    kept: Vec<Sample>,
    newest: Sample,
    /// The end of the log when this member was last elected.
    elected: Sample,
    /// The followers that get the samples.
    unmatched: Vec<NodeId>,
    is_sent: bool,
    /// What the file should have.
    to_store: watch::Sender<pb::LogSamples>,
}

/// Whether no log can have both entries.
fn conflict(one: &Sample, other: &Sample) -> bool {
    let (first, second) = if one.index <= other.index { (one, other) } else { (other, one) };
    let is_other_request = one.request != 0 && other.request != 0 && one.request != other.request;
    second.term < first.term || one.index == other.index && (one.term != other.term || is_other_request)
}

/// Returns 0 for an entry from etcd, because members may have converted it differently.
fn request_id(entry: &Entry) -> u64 {
    let (Payload::Data(data), mut request) = (&entry.payload, InternalRaftRequest::default()) else { return 0 };
    let is_own = format::read(Bytes::from_owner(data.clone()), &mut request).is_ok() && request.data_format == 0;
    request.header.filter(|_| is_own).map_or(0, |header| header.id)
}

impl LogSamples {
    /// Reads the file, without the samples of entries that the member has lost since.
    pub async fn load(disk: &dyn Disk, raft: &Raft) -> LogSamples {
        let stored: Option<pb::LogSamples> = small_file::read(disk, FILE).await.unwrap_or_default();
        let mut kept = stored.unwrap_or_default().samples;
        kept.retain(|Sample { term, index, .. }| {
            *index <= raft.last_index().0 && raft.term_at(Index(*index)).is_none_or(|own| own.0 == *term)
        });
        let newest = kept.last().copied().unwrap_or_default();
        // The newest sample is not one of the first two of its term.
        if 2 < kept.iter().filter(|sample| sample.term == newest.term).count() {
            kept.pop();
        }
        LogSamples { kept, newest, ..LogSamples::default() }
    }

    /// The newest entry that is known to be committed.
    pub fn newest(&self) -> Index {
        Index(self.newest.index)
    }

    /// Returns the task that writes the file. It ends after the last change.
    pub fn writer(&self, context: Arc<Context>) -> impl Future<Output = ()> + use<> {
        let mut changes = self.to_store.subscribe();
        async move {
            let mut file = None;
            while changes.changed().await.is_ok() {
                if file.is_none() {
                    file = context.env.disk.open(FILE, OpenMode::Create).await.ok();
                }
                let bytes = small_file::encode(&changes.borrow_and_update().encode_to_vec());
                if let Some(file) = &file {
                    _ = file.write_at(0, bytes).await;
                }
                _ = context.sleep(WRITE_INTERVAL).await;
            }
            context.lifecycle.stopped().await;
        }
    }

    fn all(&self) -> impl Iterator<Item = &Sample> {
        self.kept
            .iter()
            .chain(Some(&self.newest).filter(|it| self.kept.last().is_some_and(|last| last.index < it.index)))
    }

    /// Notes entries that are committed and durable.
    pub fn committed(&mut self, entries: &[Entry]) {
        for entry in entries {
            if entry.index.0 <= self.newest.index {
                continue;
            }
            if self.newest.term != entry.term.0 {
                self.kept = self.all().copied().collect();
            }
            self.newest = Sample { term: entry.term.0, index: entry.index.0, request: 0 };
            if self.kept.iter().nth_back(1).is_none_or(|sample| sample.term != entry.term.0) {
                self.kept.push(Sample { request: request_id(entry), ..self.newest });
                self.kept.drain(..self.kept.len().saturating_sub(SAMPLES_MAX));
                self.is_sent = false;
            }
        }
    }

    /// Has the file updated. Called with every tick, and when the member stops.
    pub fn store(&self) {
        if self.to_store.borrow().samples.last().map_or(0, |last| last.index) != self.newest.index {
            self.to_store.send_replace(pb::LogSamples { samples: self.all().copied().collect() });
        }
    }

    /// Decides which messages carry the samples. Called before messages are sent.
    pub fn prepare_messages(&mut self, context: &Context, raft: &Raft) {
        let state = raft.soft_state();
        if state.role == Role::Leader && self.elected.term != state.term.0 {
            (self.elected, self.is_sent) =
                (Sample { term: state.term.0, index: raft.last_index().0, request: 0 }, false);
        }
        let unmatched = || raft.progress().filter(|(_, progress)| progress.matched == Index(0)).map(|(id, _)| id);
        if !self.is_sent || !unmatched().eq(self.unmatched.iter().copied()) {
            (self.unmatched, self.is_sent) = (unmatched().collect(), true);
            let samples = self.kept.iter().copied().chain([self.elected]).collect();
            context.incarnation.send_samples(self.unmatched.clone(), pb::LogSamples { samples });
        }
    }

    /// Whether a leader's samples show that it lacks a committed entry. The last sample has its term. A deposed leader may.
    pub fn are_contradicted_by(&self, context: &Context, raft: &Raft, leader: &pb::LogSamples) -> bool {
        let is_current = leader.samples.last().is_some_and(|last| raft.soft_state().term.0 <= last.term);
        let mut theirs = leader.samples.iter().take(SAMPLES_MAX + 1);
        let is_contradicted = is_current && theirs.any(|theirs| self.all().any(|own| conflict(own, theirs)));
        mutant!(context.config.mutants, LogSamplesIgnored, differs is_contradicted => return false);
        is_contradicted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The samples of a log whose entries have these terms.
    fn sampled(terms: &[u64]) -> LogSamples {
        let entry = |(index, term): (u64, &u64)| Entry {
            term: evenkeel_raft::Term(*term),
            index: Index(index),
            payload: Payload::Empty,
        };
        let mut samples = LogSamples::default();
        samples.committed(&Vec::from_iter((1..).zip(terms).map(entry)));
        samples
    }

    #[test]
    fn logs_that_begin_a_term_at_different_indexes_conflict() {
        let log = |first: usize, last: usize| sampled(&[vec![2; first - 1], vec![3; last + 1 - first]].concat());
        for first in 2..12 {
            let own = log(6, 20);
            let leader = log(first, 30);
            let conflicts = leader.kept.iter().any(|theirs| own.all().any(|own| conflict(own, theirs)));
            assert_eq!(conflicts, first != 6, "the leader's term begins at {first}");
        }
    }

    #[test]
    fn samples_conflict_only_if_no_log_has_both() {
        let own = Sample { term: 3, index: 10, request: 7 };
        let possible = [(3, 10, 7), (3, 10, 0), (3, 9, 8), (3, 11, 8), (2, 9, 0), (4, 11, 0)];
        let impossible = [(3, 10, 8), (4, 10, 0), (2, 10, 7), (4, 9, 0), (2, 11, 0)];
        for case @ (term, index, request) in possible.into_iter().chain(impossible) {
            let other = Sample { term, index, request };
            assert_eq!([conflict(&own, &other), conflict(&other, &own)], [impossible.contains(&case); 2], "{case:?}");
        }
    }
}
