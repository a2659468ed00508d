//! Counts the operations of clients, for the samples that are in progress and for the metrics by prefix.
//!
//! Without a sample in progress, an operation outside the prefixes of the metrics costs one atomic load and one
//! comparison. A sample counts its first operations exactly, and then a decreasing share of the small ones with a
//! correspondingly higher weight. Its cost therefore grows only with the logarithm of the load.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use evenkeel_auth::Caller;
use evenkeel_mvcc::Slots;
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_proto::top::Row;
use pb::request_op::Request as Op;

use super::calls::CallTable;
use super::metrics::PrefixMetrics;
use super::table::{Grouping, Table};
use crate::member::Context;
use crate::member::audit::Requester;
use crate::member::resources::Usage;
use crate::service::middleware::tracked::Outcome;
use crate::state::shared::Shared;
use crate::transport::{CallInfo, ClientName};

/// The maximum number of samples that a member takes at the same time.
pub(super) const SAMPLES_MAX: usize = 8;
/// So many operations are counted exactly after a sample has started.
const EXACT_OPERATIONS: u64 = 2_048;
/// An operation with so many bytes is always counted, because a few of them can make up most of the traffic.
const LARGE_BYTES: u64 = 32 << 10;

/// What has been counted for one request to the Top service.
pub(super) struct Sample {
    pub grouping: Grouping,
    pub prefixes: Table,
    pub clients: Table,
    pub keys: Table,
    pub calls: CallTable,
    pub is_estimate: bool,
}

impl Sample {
    /// Adds `row` to the prefix of `key` and to the client. Returns false if the sample does not cover the key.
    pub fn add(&mut self, key: &[u8], client: &str, row: &Row) -> bool {
        let Some(group) = self.grouping.group(key) else { return false };
        self.prefixes.add(group, row);
        self.clients.add(client.as_bytes(), row);
        true
    }
}

/// The counters of one member.
pub(in crate::service) struct Traffic {
    metrics: Arc<PrefixMetrics>,
    samples: Mutex<Slots<Sample>>,
    is_sampling: AtomicBool,
    /// The number of operations and of calls since the newest sample started.
    operations: AtomicU64,
    calls: AtomicU64,
}

/// A sample in progress. Dropping it ends the sample.
pub(super) struct Sampling<'a>(&'a Traffic, u64);

impl Sampling<'_> {
    pub fn finish(self) -> Sample {
        self.remove().expect("a sample is finished only once")
    }

    fn remove(&self) -> Option<Sample> {
        let mut samples = self.0.samples();
        let sample = samples.remove(self.1);
        self.0.is_sampling.store(!samples.is_empty(), Relaxed);
        sample
    }
}

impl Drop for Sampling<'_> {
    fn drop(&mut self) {
        self.remove();
    }
}

impl Traffic {
    fn new(metrics: Arc<PrefixMetrics>) -> Traffic {
        Traffic { metrics, samples: Mutex::default(), is_sampling: false.into(), operations: 0.into(), calls: 0.into() }
    }

    /// Creates the counters of a member, and registers their metrics.
    pub(in crate::service) fn register(context: &Arc<Context>, shared: &Arc<Shared>) -> Arc<Traffic> {
        let traffic = Arc::new(Traffic::new(PrefixMetrics::register(context, shared)));
        let usage = |traffic: &Traffic| [Usage::of("top_samples", traffic.sample_count()).at_most(SAMPLES_MAX)];
        context.resources.track(&traffic, usage);
        traffic
    }

    /// Counts a call that has ended. The samples themselves are left out.
    #[inline]
    pub(in crate::service) fn count_call(&self, requester: &Requester, call: &str, outcome: Outcome<'_>) {
        if self.is_sampling.load(Relaxed) && !(call == "Top" && matches!(outcome, Outcome::Ok)) {
            self.sample_call(requester, call, outcome);
        }
    }

    fn sample_call(&self, requester: &Requester, call: &str, outcome: Outcome<'_>) {
        let weight @ 1.. = next_weight(&self.calls) else { return };
        let client = ClientName::from(requester).to_string();
        let error = if let Outcome::Denied(_, error) | Outcome::Failed(_, error) = outcome { error } else { "" };
        for (_, sample) in self.samples().iter_mut() {
            sample.is_estimate |= 1 < weight;
            sample.calls.add([&client, call, outcome.code_name(), error], weight);
        }
    }

    fn samples(&self) -> MutexGuard<'_, Slots<Sample>> {
        self.samples.lock().expect("not poisoned")
    }

    /// Returns the number of samples in progress.
    pub(super) fn sample_count(&self) -> usize {
        self.samples().len()
    }

    /// Starts a sample, unless there are too many.
    pub(super) fn start(&self, grouping: Grouping) -> Option<Sampling<'_>> {
        let mut samples = self.samples();
        if SAMPLES_MAX <= samples.len() {
            return None;
        }
        self.operations.store(0, Relaxed);
        self.calls.store(0, Relaxed);
        self.is_sampling.store(true, Relaxed);
        let [prefixes, clients, keys] = Default::default();
        Some(Sampling(
            self,
            samples.insert(Sample {
                grouping,
                prefixes,
                clients,
                keys,
                calls: CallTable::default(),
                is_estimate: false,
            }),
        ))
    }

    /// Returns the counters for the operations of one call.
    pub(in crate::service) fn of<'a>(&'a self, caller: &'a Caller, call_info: &'a CallInfo) -> CallTraffic<'a> {
        CallTraffic { traffic: self, caller, call_info }
    }
}

/// Returns the number of operations that the next small one stands for, which is 0 if it is left out.
fn next_weight(operations: &AtomicU64) -> u64 {
    let number = operations.fetch_add(1, Relaxed);
    let weight = (number / EXACT_OPERATIONS + 1).next_power_of_two();
    // The number is hashed, so that the choice does not coincide with a client's pattern of requests.
    let spread = (number ^ number >> 7).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let hash = (spread ^ spread >> 32).wrapping_mul(0xd6e8_feb8_6659_fd93) >> 32;
    if hash & (weight - 1) == 0 { weight } else { 0 }
}

/// Counts the operations of one call.
#[derive(Clone, Copy)]
pub(in crate::service) struct CallTraffic<'a> {
    traffic: &'a Traffic,
    caller: &'a Caller,
    call_info: &'a CallInfo,
}

impl CallTraffic<'_> {
    pub(in crate::service) fn read(self, key: &[u8], response_bytes: usize) {
        self.count(key, [1, 0, key.len(), response_bytes]);
    }

    pub(in crate::service) fn write(self, key: &[u8], value: &[u8]) {
        self.count(key, [0, 1, key.len() + value.len(), 0]);
    }

    /// Counts more response bytes of an operation that has been counted.
    pub(in crate::service) fn sent(self, key: &[u8], bytes: usize) {
        self.count(key, [0, 0, 0, bytes]);
    }

    /// Counts the operations in the success branch of a transaction, or one read if it only compares. Returns the key
    /// to which the response is attributed, if anything would count it: that of the first read, or else the first key.
    pub(in crate::service) fn txn(self, txn: &pb::TxnRequest) -> Option<Bytes> {
        let mut first = [None; 2];
        self.count_branch(txn, &mut first);
        let [read, written] = first;
        // A slice of the request would keep the connection's read buffer alive.
        read.or(written).filter(|key| self.is_counted(key)).map(Bytes::copy_from_slice)
    }

    /// `first` receives the first key that is read, and the first that is written.
    fn count_branch<'a>(self, txn: &'a pb::TxnRequest, first: &mut [Option<&'a [u8]>; 2]) {
        if let Some(compare) = txn.compare.first().filter(|_| txn.success.is_empty()) {
            self.read(&compare.key, 0);
            first[0].get_or_insert(&compare.key);
        }
        for op in txn.success.iter().flat_map(|op| &op.request) {
            let (key, value) = match op {
                Op::RequestRange(range) => (&range.key, None),
                Op::RequestPut(put) => (&put.key, Some(&put.value[..])),
                Op::RequestDeleteRange(delete) => (&delete.key, Some(&[][..])),
                Op::RequestTxn(nested) => {
                    self.count_branch(nested, first);
                    continue;
                }
            };
            match value {
                Some(value) => self.write(key, value),
                None => self.read(key, 0),
            }
            first[usize::from(value.is_some())].get_or_insert(key);
        }
    }

    fn is_counted(self, key: &[u8]) -> bool {
        self.traffic.is_sampling.load(Relaxed) || self.traffic.metrics.covers(key)
    }

    /// The numbers are the reads, the writes, the received bytes and the sent bytes.
    #[inline]
    fn count(self, key: &[u8], numbers: [usize; 4]) {
        let numbers = numbers.map(|number| number as u64);
        if self.traffic.metrics.covers(key) {
            self.traffic.metrics.count(key, numbers);
        }
        if self.traffic.is_sampling.load(Relaxed) {
            self.sample(key, numbers);
        }
    }

    fn sample(self, key: &[u8], numbers: [u64; 4]) {
        let weight = if LARGE_BYTES <= numbers.iter().sum() { 1 } else { next_weight(&self.traffic.operations) };
        if weight == 0 {
            return;
        }
        let [reads, writes, received_bytes, sent_bytes] = numbers.map(|number| weight * number);
        let row = Row { reads, writes, received_bytes, sent_bytes, ..Row::default() };
        let client = ClientName::new(self.caller, self.call_info).to_string();
        for (_, sample) in self.traffic.samples().iter_mut() {
            sample.is_estimate |= 1 < weight;
            if sample.add(key, &client, &row) {
                sample.keys.add(key, &row);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all_keys() -> Grouping {
        Grouping { prefix: Bytes::new(), depth: 1 }
    }

    #[test]
    fn a_heavy_periodic_load_is_estimated_within_ten_percent() {
        let traffic = Traffic::new(Arc::new(PrefixMetrics::new(&[])));
        let call_info = CallInfo::default();
        let sampling = traffic.start(all_keys()).unwrap();
        let call = traffic.of(&Caller::Nobody, &call_info);
        for number in 0..1_000_000 {
            match number % 4 {
                0 => call.write(b"a/key", b"value"),
                _ => call.read(b"b/key", 100),
            }
        }
        call.read(b"c/", 1 << 20);
        let sample = sampling.finish();
        let rows = sample.prefixes.finish(3).rows;
        assert!(sample.is_estimate);
        assert!(rows[0].name == "b/" && rows[0].reads.abs_diff(750_000) < 75_000, "{rows:?}");
        assert!(rows[1].name == "a/" && rows[1].writes.abs_diff(250_000) < 25_000, "{rows:?}");
        assert_eq!((rows[2].reads, rows[2].sent_bytes), (1, 1 << 20));
    }

    #[test]
    fn the_response_of_a_transaction_belongs_to_its_first_read() {
        let traffic = Traffic::new(Arc::new(PrefixMetrics::new(&[])));
        let call_info = CallInfo::default();
        let put = Op::RequestPut(pb::PutRequest { key: "written".into(), ..Default::default() });
        let get = Op::RequestRange(pb::RangeRequest { key: "read".into(), ..Default::default() });
        let txn = |ops: &[&Op]| pb::TxnRequest {
            success: ops.iter().map(|op| pb::RequestOp { request: Some((*op).clone()) }).collect(),
            ..Default::default()
        };
        let call = traffic.of(&Caller::Nobody, &call_info);
        assert_eq!(call.txn(&txn(&[&put])), None);
        let _sampling = traffic.start(all_keys());
        assert_eq!(call.txn(&txn(&[&put])).unwrap(), "written");
        assert_eq!(call.txn(&txn(&[&put, &Op::RequestTxn(txn(&[&get]))])).unwrap(), "read");
    }

    #[test]
    fn samples_are_limited_and_a_canceled_one_frees_its_place() {
        let traffic = Traffic::new(Arc::new(PrefixMetrics::new(&[])));
        let mut all = Vec::from_iter(std::iter::from_fn(|| traffic.start(all_keys())).take(100));
        assert_eq!(all.len(), SAMPLES_MAX);
        all.pop();
        assert!(traffic.start(all_keys()).is_some());
        all.clear();
        assert!(traffic.sample_count() == 0 && !traffic.is_sampling.load(Relaxed));
    }
}
