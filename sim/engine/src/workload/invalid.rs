//! Requests that must be rejected, each with etcd's error. They are not part of the history. If one takes effect, the
//! linearizability checker finds a value that no operation has put.

use bytes::Bytes;
use evenkeel_check::rejections;
use evenkeel_proto::etcdserverpb as pb;
use pb::request_op::Request as Op;
use tonic::{Code, Status};

use super::client::Client;
use crate::cluster::connection::Connection;

/// The default of `--max-txn-ops`.
const TXN_OPS_MAX: usize = 128;
/// A request of this size exceeds the default of `--max-request-bytes`, but not gRPC's limit.
const TOO_LARGE_BYTES: usize = 1_600_000;
/// The probability of that request, which is expensive to simulate.
const TOO_LARGE: f64 = 0.01;
/// The share of the requests that are about members, versions, users or roles.
const ADMIN: f64 = 0.3;
/// A key that no valid request writes.
pub(super) const MISSING: Bytes = Bytes::from_static(b"missing");

fn txn(operations: impl IntoIterator<Item = Op>) -> pb::TxnRequest {
    let success = operations.into_iter().map(|op| pb::RequestOp { request: Some(op) }).collect();
    pb::TxnRequest { success, ..Default::default() }
}

/// Returns whether the error says that the member could not judge the request, whatever it contained.
fn is_unrelated(status: &Status) -> bool {
    use Code::*;
    [Unavailable, DeadlineExceeded, Cancelled, ResourceExhausted, DataLoss].contains(&status.code())
        || ["not supported for learner", "cluster version not found"].iter().any(|text| status.message().contains(text))
}

impl Client {
    /// Sends one invalid request as root, and checks the response.
    pub(super) async fn send_invalid(self) {
        let member = self.one_of(&self.group.knobs.on);
        let sent = self.shared.run_log.now();
        let connection = self.pinned(member);
        let call = Box::pin(async {
            if self.chance("invalid", ADMIN) {
                let (expected, outcome) = Box::pin(self.invalid_admin_request(connection)).await;
                return (expected.to_owned(), outcome);
            }
            let (expected, outcome) = self.invalid_request(connection).await;
            (format!("etcdserver: {expected}"), outcome)
        });
        let Some((expected, outcome)) = connection.bounded(call, self.group.knobs.timeout.to_std()).await else {
            return;
        };
        let got = match outcome {
            Err(status) if is_unrelated(&status) || status.message() == expected => return,
            Err(status) => format!("responded with \"{}\"", status.message()),
            Ok(()) => "accepted it".to_owned(),
        };
        if self.shared.run_log.is_checked(sent) {
            let message = format!("a request must be rejected with \"{expected}\", but {member} {got}");
            self.shared.run_log.report(rejections::NAME, message);
        }
    }

    /// Returns the expected error, and the outcome.
    async fn invalid_request(&self, connection: &Connection) -> (&'static str, Result<(), Status>) {
        let valid = pb::PutRequest { key: self.key(), value: self.value(), ..Default::default() };
        let missing = pb::PutRequest { key: MISSING, ..Default::default() };
        let read = pb::RangeRequest { key: valid.key.clone(), ..Default::default() };
        let (expected, put) = match self.below("invalid", 14) {
            // As in etcd, the quota is checked first, and a request that exceeds it raises the alarm.
            _ if self.chance("invalid", TOO_LARGE) && 8 * TOO_LARGE_BYTES as u64 <= self.shared.quota_bytes => {
                ("request is too large", pb::PutRequest { value: vec![b'.'; TOO_LARGE_BYTES].into(), ..valid })
            }
            0 => ("key is not provided", pb::PutRequest { key: Bytes::new(), ..valid }),
            1 => ("value is provided", pb::PutRequest { ignore_value: true, ..valid }),
            2 => ("lease is provided", pb::PutRequest { lease: 1, ignore_lease: true, ..valid }),
            3 => ("key not found", pb::PutRequest { ignore_value: true, ..missing }),
            4 => {
                // The first put must not take effect either.
                let both = [valid, pb::PutRequest { ignore_lease: true, ..missing }].map(Op::RequestPut);
                return ("key not found", connection.txn(txn(both)).await.map(drop));
            }
            5 => {
                let nested = Op::RequestTxn(txn([Op::RequestPut(valid.clone())]));
                return (
                    "duplicate key given in txn request",
                    connection.txn(txn([Op::RequestPut(valid), nested])).await.map(drop),
                );
            }
            6 => {
                let delete = pb::DeleteRangeRequest { key: valid.key.clone(), ..Default::default() };
                let both = [Op::RequestDeleteRange(delete), Op::RequestPut(valid)];
                return ("duplicate key given in txn request", connection.txn(txn(both)).await.map(drop));
            }
            7 => {
                let many = std::iter::repeat_n(Op::RequestRange(read), TXN_OPS_MAX).chain([Op::RequestPut(valid)]);
                return ("too many operations in txn request", connection.txn(txn(many)).await.map(drop));
            }
            8 => {
                return (
                    "invalid sort option",
                    connection.range(pb::RangeRequest { sort_order: 9, ..read }).await.map(drop),
                );
            }
            9 => {
                let mut request = txn([Op::RequestPut(valid)]);
                request.failure.push(pb::RequestOp { request: None });
                return ("key not found", connection.txn(request).await.map(drop));
            }
            10 => {
                // The first error in the order of the request counts.
                let delete = pb::DeleteRangeRequest::default();
                let sorted = pb::RangeRequest { sort_target: 9, ..read.clone() };
                let nested = txn([Op::RequestRange(read), Op::RequestDeleteRange(delete)]);
                let request = txn([Op::RequestPut(valid), Op::RequestTxn(nested), Op::RequestRange(sorted)]);
                return ("key is not provided", connection.txn(request).await.map(drop));
            }
            11 => return ("key is not provided", connection.range(Default::default()).await.map(drop)),
            12 => {
                let mut request = txn([Op::RequestPut(valid)]);
                request.compare.push(pb::Compare::default());
                // The malformed operation comes later in etcd's order, so it must not decide the error.
                request.failure.extend(self.chance("invalid", 0.5).then_some(pb::RequestOp { request: None }));
                return ("key is not provided", connection.txn(request).await.map(drop));
            }
            _ => {
                let grant = pb::LeaseGrantRequest { ttl: evenkeel_mvcc::LEASE_TTL_SECONDS_MAX + 1, id: 0 };
                return ("too large lease TTL", connection.lease_grant(grant).await.map(drop));
            }
        };
        (expected, connection.put(put).await.map(drop))
    }
}
