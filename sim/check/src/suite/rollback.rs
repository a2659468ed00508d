//! Continues the checks after the whole cluster was rolled back, by restoring a backup or copies of its disks.
//!
//! A rollback loses acknowledged writes and reuses revisions, terms and log indexes. All checkers therefore start over
//! from the restored state. An operation that was in flight may still take effect, so it stays open and its outcome
//! becomes unknown. A watch that was open is no longer checked, but one that resumes it is.

use std::collections::{BTreeMap, BTreeSet};

use super::Checkers;
use crate::configurations::Configuration;
use crate::history::*;
use crate::ids::*;
use crate::lease::LeaseCall;
use crate::linearizable;
use crate::observation::Observation;
use crate::violation::Violation;

/// The state to which a cluster is rolled back.
#[derive(Clone, Debug)]
pub enum Rollback {
    /// A backup is restored into a new cluster with the initial members.
    Backup {
        /// The applied index of the member that made the backup.
        index: Index,
        /// The backup's revision.
        revision: Revision,
        /// The restored store's revision. If it is higher than the backup's, all history is compacted.
        head: Revision,
        /// The restored store's compact revision.
        compacted: Revision,
        /// The backup's leases, with their TTLs in seconds.
        leases: Vec<(LeaseId, i64)>,
    },
    /// Every member restarts from an earlier copy of its disk. Later entries in the copies may or may not be committed.
    Disks {
        /// An entry that was committed before the first copy was made.
        index: Index,
        /// The revision at that entry.
        revision: Revision,
        /// The membership.
        configuration: Configuration,
    },
}

/// What must be remembered about the time before a rollback.
#[derive(Clone, Debug, Default)]
pub(super) struct Earlier {
    /// All requests of the run, if it may have a rollback.
    requests: Option<BTreeMap<OpId, (ClientId, MemberId, Request)>>,
    /// The operations that were in flight at a rollback.
    open: BTreeSet<OpId>,
    /// The stream of each watch, if the run may have a rollback.
    watches: BTreeMap<WatchKey, StreamId>,
    /// The streams up to this one were opened before the last rollback.
    last_stream: Option<StreamId>,
}

impl Earlier {
    /// Returns the observation as the checkers must see it, or `None` if it belongs to a watch from before a rollback.
    pub fn filter(&mut self, observation: Observation) -> Option<Observation> {
        use Observation::*;
        let Some(requests) = &mut self.requests else { return Some(observation) };
        let stream = match &observation {
            Call { op, client, member, request } => {
                requests.insert(*op, (*client, *member, request.clone()));
                None
            }
            Return { op, .. } if self.open.remove(op) => {
                return Some(Return { op: *op, outcome: Outcome::Unknown(UnknownReason::Cancelled) });
            }
            WatchOpen { watch, stream, .. } => Some(*self.watches.entry(*watch).or_insert(*stream)),
            WatchProgress { stream, .. } | WatchStray { stream, .. } => Some(*stream),
            WatchCreated { watch, .. }
            | WatchEvents { watch, .. }
            | WatchCancel { watch }
            | WatchCanceled { watch, .. }
            | WatchClosed { watch } => self.watches.get(watch).copied(),
            _ => None,
        };
        stream.is_none_or(|stream| self.last_stream < Some(stream)).then_some(observation)
    }
}

impl Checkers {
    /// Keeps the requests and watches from now on, which [`Checkers::roll_back`] needs. Memory use then grows with the
    /// length of the run.
    pub fn expect_rollback(&mut self) {
        self.earlier.requests.get_or_insert_default();
    }

    /// Starts the checks over from `rollback`. No member may be running.
    ///
    /// # Panics
    /// If [`Checkers::expect_rollback`] was not called.
    pub fn roll_back(&mut self, at: Moment, rollback: &Rollback) {
        let (index, revision, head, compacted) = match *rollback {
            Rollback::Backup { index, revision, head, compacted, .. } => (index, revision, head, Some(compacted)),
            Rollback::Disks { index, revision, .. } => (index, revision, revision, None),
        };
        self.settle_lists(at);
        let Some(linearizable) = self.linearizable.rolled_back(at, revision, head, compacted) else {
            let message = format!("the cluster is rolled back to {revision}, which the reference model does not have");
            return self
                .ask(linearizable::NAME, |_| Err(Violation::new(linearizable::NAME, at, message).inconclusive()));
        };
        let fresh =
            Checkers { linearizable, settled: head, ..Checkers::new(&self.config).expect("it was valid before") };
        let old = std::mem::replace(self, fresh);
        (self.failed, self.violations, self.access, self.earlier) =
            (old.failed, old.violations, old.access, old.earlier);
        (self.rejections, self.locks, self.excuses) = (old.rejections, old.locks, old.excuses);
        (self.watches.excuses, self.leases.excuses) = (old.watches.excuses, old.leases.excuses);
        self.watches.has_users = old.watches.has_users;
        self.leases.tracks_revocations = old.leases.tracks_revocations;
        self.ledger.start_at(head);
        self.access.roll_back(at, index, compacted.is_some());
        self.rejections.iter_mut().for_each(|rejections| rejections.roll_back(at));
        self.dispatch(at, if old.healed_at.is_some() { Observation::Calm } else { Observation::Disturbed });
        match rollback {
            Rollback::Backup { leases, .. } => leases.iter().for_each(|(lease, ttl)| self.restored(at, *lease, *ttl)),
            Rollback::Disks { configuration, .. } => {
                self.raft.roll_back();
                let configuration = configuration.clone();
                self.dispatch(at, Observation::Configured { index: Index(1), term: Term(0), configuration });
            }
        }
        let requests = self.earlier.requests.clone().expect("a rollback is announced in advance");
        for (op, (client, member, request)) in requests {
            let is_open = old.calls.contains_key(&op);
            if is_open || compacted.is_none() {
                self.call(at, op, client, member, request);
            }
            if is_open {
                self.earlier.open.insert(op);
            } else if compacted.is_none() {
                self.returned(at, op, Outcome::Unknown(UnknownReason::Cancelled));
            }
        }
        for call in self.locks.roll_back() {
            self.leases.call(&call);
        }
        self.earlier.last_stream = self.earlier.watches.values().max().copied();
    }

    /// Records a restored lease, which starts again with its full TTL.
    fn restored(&mut self, at: Moment, lease: LeaseId, ttl: i64) {
        let header = Header { revision: self.linearizable.model().head(), ..Header::default() };
        let call = LeaseCall::Grant(lease, ttl);
        let outcome = Outcome::Ok(header, Body::LeaseGrant { lease, ttl });
        self.leases.call(&call);
        self.ask(crate::lease::NAME, |all| all.leases.returned(at, at, &call, &outcome, &all.linearizable));
    }
}
