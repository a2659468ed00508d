//! The audit log: who has changed what through this member.
//!
//! A change is recorded when this member applies it, before its caller gets the response. It is therefore recorded with its
//! real effect, even if the caller has gone. Only the member that has proposed the change knows its [`Requester`], so no
//! other records it. Calls that fail or have no Raft entry are recorded when they end (`service/middleware/audited.rs`).

mod record;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use evenkeel_mvcc::{Response, RevisionEvents};
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_raft::{Mutants, mutant};
use pb::request_op::Request as Op;
use prometheus::IntCounter;

use crate::config::audit::AuditConfig;
use crate::env::Clock;
use crate::member::resources::Usage;
use crate::metrics::Metrics;
pub use record::Record;

/// The limits on the number of proposals whose requesters are remembered, and on their age. A lost one is never applied.
const PROPOSALS_MAX: usize = 1 << 18;
const PROPOSAL_LIFETIME: Duration = Duration::from_secs(60);

/// Who has sent a call.
#[derive(Clone, Debug, Default)]
pub struct Requester {
    /// The user, if the call is authenticated.
    pub user: Option<Arc<str>>,
    /// The common name in the connection's client certificate.
    pub certificate: Option<Arc<str>>,
    /// The remote end of the connection. A Unix socket has none, and neither has the member itself.
    pub address: Option<SocketAddr>,
}

/// The proposals of this process that it has not applied.
#[derive(Default)]
struct Proposals {
    /// The time and the requester, by request ID, which grows.
    pending: BTreeMap<u64, (Duration, Requester)>,
    /// Spans the IDs that were removed because of a limit. Other processes have other IDs.
    forgotten: Option<RangeInclusive<u64>>,
}

impl Proposals {
    fn forget_until(&mut self, time: Duration) {
        while let Some((&id, (proposed, _))) = self.pending.first_key_value()
            && (*proposed + PROPOSAL_LIFETIME <= time || PROPOSALS_MAX < self.pending.len())
        {
            self.pending.remove(&id);
            let (first, last) = self.forgotten.take().map_or((id, id), RangeInclusive::into_inner);
            self.forgotten = Some(first.min(id)..=last.max(id));
        }
    }

    /// Of a forgotten requester, only the user in the entry is known.
    fn take(&mut self, id: u64, user: &str) -> Option<Requester> {
        let was_forgotten = self.forgotten.as_ref().is_some_and(|ids| ids.contains(&id));
        let named = || was_forgotten.then(|| Requester { user: Some(user.into()), ..Requester::default() });
        self.pending.remove(&id).map(|(_, requester)| requester).or_else(named)
    }
}

/// The audit log of one member.
pub struct AuditLog {
    config: AuditConfig,
    clock: Arc<dyn Clock>,
    member: String,
    mutants: Mutants,
    proposals: Mutex<Proposals>,
    records: IntCounter,
}

impl AuditLog {
    /// Creates the log, and registers its metrics.
    pub fn new(
        config: AuditConfig,
        member: u64,
        clock: Arc<dyn Clock>,
        metrics: &Metrics,
        mutants: Mutants,
    ) -> AuditLog {
        let counter = |name, help| {
            let counter = IntCounter::new(name, help).expect("the name is a constant");
            metrics.register(Box::new(counter.clone()));
            counter
        };
        let records = counter("evenkeel_audit_records_total", "Records for the audit log, including lost ones.");
        let lost = counter("evenkeel_audit_records_lost_total", "Records that the audit log has not accepted in time.");
        let sink = config.sink.clone();
        metrics.before_each_scrape(move || lost.inc_by(sink.lost().saturating_sub(lost.get())));
        AuditLog { config, clock, member: format!("{member:x}"), mutants, proposals: Mutex::default(), records }
    }

    fn proposals(&self) -> MutexGuard<'_, Proposals> {
        self.proposals.lock().expect("not poisoned")
    }

    pub(crate) fn usage(&self) -> [Usage; 1] {
        [Usage::of("audited_proposals", self.proposals().pending.len()).at_most(PROPOSALS_MAX)]
    }

    /// Whether reads are recorded.
    pub fn has_reads(&self) -> bool {
        self.config.reads
    }

    /// Whether all keys are recorded, and also the leases that have none.
    pub fn has_all_keys(&self) -> bool {
        self.config.prefixes.is_empty()
    }

    /// Whether a key or a range overlaps the recorded prefixes.
    pub fn covers(&self, key: &[u8], range_end: &[u8]) -> bool {
        let reaches = |prefix: &[u8]| key < prefix && (range_end == [0] || prefix < range_end);
        self.has_all_keys() || self.config.prefixes.iter().any(|prefix| key.starts_with(prefix) || reaches(prefix))
    }

    /// Remembers who has caused the proposal with this request ID.
    pub fn proposing(&self, id: u64, requester: Requester, now: Duration) {
        let mut proposals = self.proposals();
        proposals.pending.insert(id, (now, requester));
        proposals.forget_until(now);
    }

    /// Forgets the requesters of old proposals.
    pub fn expire(&self, now: Duration) {
        self.proposals().forget_until(now);
    }

    /// Forgets a proposal, and returns its requester if this process has made it. `user` is the one in its entry.
    pub fn take(&self, id: u64, user: &str) -> Option<Requester> {
        self.proposals().take(id, user)
    }

    /// Writes a record, unless `fill` returns false.
    pub fn write(&self, requester: &Requester, operation: &str, fill: impl FnOnce(&mut Record) -> bool) {
        thread_local! {
            /// Only the memory of a record is reused.
            static RECORD: RefCell<Record> = RefCell::default();
        }
        RECORD.with_borrow_mut(|record| {
            record.begin(self.clock.wall(), &self.member, requester, operation);
            if fill(record) {
                self.records.inc();
                self.config.sink.write(record.finish());
            }
        });
    }

    /// Records a change of the store that has succeeded.
    pub fn applied(
        &self,
        requester: &Requester,
        request: &pb::InternalRaftRequest,
        (response, revision): (&Response, i64),
        events: Option<&RevisionEvents>,
    ) {
        let operation = match response {
            Response::Put { .. } => "Put",
            Response::DeleteRange { .. } => "DeleteRange",
            Response::Txn { .. } => "Txn",
            Response::LeaseGrant { .. } => "LeaseGrant",
            Response::LeaseRevoke { .. } if request.header.as_ref().is_some_and(|it| it.by_member) => "LeaseExpire",
            Response::LeaseRevoke { .. } => "LeaseRevoke",
            Response::Compact => "Compact",
            Response::Range(_) | Response::LeaseCheckpoint => return,
        };
        self.write(requester, operation, |record| {
            request.put.iter().for_each(|put| self.add_put(record, put));
            request.delete_range.iter().for_each(|delete| self.add_delete(record, delete, response));
            request.txn.iter().for_each(|txn| self.add_txn(record, txn, response));
            if let Some(revoke) = &request.lease_revoke {
                let keys = events.iter().flat_map(|events| &events.events).map(|event| &*event.row.key);
                keys.filter(|key| self.covers(key, &[])).for_each(|key| _ = record.key("delete", key, &[]));
                record.id("lease", revoke.id);
            }
            if let Some(grant) = &request.lease_grant {
                record.id("lease", grant.id).number("ttl", grant.ttl);
            }
            if let Some(compaction) = &request.compaction {
                record.number("compactRevision", compaction.revision);
            }
            record.text("result", "OK").number("revision", revision);
            record.has_keys() || self.has_all_keys() || request.compaction.is_some()
        });
    }

    fn add_put(&self, record: &mut Record, put: &pb::PutRequest) {
        if self.covers(&put.key, &[]) && record.key("put", &put.key, &[]) && put.lease != 0 {
            record.id_of_key("lease", put.lease);
        }
    }

    fn add_delete(&self, record: &mut Record, delete: &pb::DeleteRangeRequest, response: &Response) {
        if let Response::DeleteRange { deleted, .. } = response
            && self.covers(&delete.key, &delete.range_end)
            && record.key("delete", &delete.key, &delete.range_end)
        {
            record.number_of_key("deleted", *deleted);
        }
    }

    /// Adds the operations of the branch that has run.
    fn add_txn(&self, record: &mut Record, txn: &pb::TxnRequest, response: &Response) {
        let Response::Txn { succeeded, responses } = response else { return };
        let branch = if *succeeded { &txn.success } else { &txn.failure };
        mutant!(self.mutants, AuditOmitsElseBranch, when !*succeeded => let branch = &txn.success);
        for (op, (response, _)) in branch.iter().flat_map(|op| &op.request).zip(responses) {
            match op {
                Op::RequestPut(put) => self.add_put(record, put),
                Op::RequestDeleteRange(delete) => self.add_delete(record, delete, response),
                Op::RequestTxn(nested) => self.add_txn(record, nested, response),
                Op::RequestRange(range) if self.has_reads() && self.covers(&range.key, &range.range_end) => {
                    record.key("read", &range.key, &range.range_end);
                }
                Op::RequestRange(_) => {}
            }
        }
    }
}

#[test]
fn a_late_change_keeps_its_user_and_a_change_of_another_process_has_no_requester() {
    let mut proposals = Proposals::default();
    let requester = Requester { address: "10.0.0.1:1".parse().ok(), ..Requester::default() };
    proposals.pending.extend([5, 6, 7].map(|id| (id, (Duration::from_secs(id), requester.clone()))));
    proposals.forget_until(PROPOSAL_LIFETIME + Duration::from_secs(6));
    let taken = [4, 5, 6, 7, 8].map(|id| proposals.take(id, "ann").map(|it| (it.user.is_some(), it.address.is_some())));
    assert_eq!(taken, [None, Some((true, false)), Some((true, false)), Some((false, true)), None]);
}
