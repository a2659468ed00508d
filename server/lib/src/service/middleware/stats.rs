//! etcd's log lines for slow calls: `request stats` and, for reads, `apply request took too long`. They contain keys
//! but never values.
//!
//! A call keeps its encoded request, which is decoded for the log line only if the call was slow or debug logging is
//! enabled.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use evenkeel_proto::etcdserverpb as pb;
use pb::compare::TargetUnion;
use pb::request_op::Request as Op;
use pb::response_op::Response as Done;
use prost::Message;

use crate::member::Context;
use crate::service::kv::response::{Built, Responded};

/// Logged when a count or size is not available.
const NONE: i64 = -1;
/// Keys are truncated to this length in the logs.
const KEY_BYTES_MAX: usize = 1 << 10;
/// The maximum number of comparisons, and of operations per branch, that are logged.
const OPS_MAX: usize = 128;

/// The statistics of one call.
#[derive(Default)]
pub(in crate::service) struct Stats {
    pub(in crate::service) remote: Option<SocketAddr>,
    request: Option<(Bytes, Describe)>,
    is_read: bool,
    count: i64,
    rows: usize,
    size: usize,
    succeeded: bool,
}

type Describe = fn(Bytes, bool) -> Option<Description>;

/// The description of a request in the logs.
pub(in crate::service) struct Description {
    count: usize,
    size: usize,
    content: String,
}

impl Description {
    fn of(request: &impl Message, count: usize, content: String) -> Description {
        Description { count, size: request.encoded_len(), content }
    }
}

/// A request that can be described in the logs.
pub(in crate::service) trait Described {
    fn is_read(&self) -> bool {
        false
    }

    fn describe(&self, _succeeded: bool) -> Option<Description> {
        None
    }
}

/// A response whose statistics can be logged.
pub(in crate::service) trait Counted {
    /// Keys that were found or deleted.
    fn count(&self) -> i64 {
        0
    }

    /// The number of key-value pairs in the response.
    fn rows(&self) -> usize {
        0
    }

    fn succeeded(&self) -> bool {
        true
    }
}

impl Stats {
    pub(in crate::service) fn asked<Q: Described + Message + Default>(&mut self, request: &Q, bytes: Bytes) {
        self.is_read = request.is_read();
        self.request = Some((bytes, |bytes, succeeded| Q::decode(bytes).ok()?.describe(succeeded)));
    }

    pub(in crate::service) fn answered(&mut self, answer: &impl Counted, size: usize) {
        (self.count, self.rows, self.succeeded, self.size) = (answer.count(), answer.rows(), answer.succeeded(), size);
    }

    /// Logs a unary call that lasted `took`, if it was slow or debug logging is enabled.
    pub(in crate::service) fn log_call(&mut self, context: &Context, service: &str, name: &str, took: Duration) {
        let expected = context.config.warning_apply_duration;
        let is_slow = context.config.warning_unary_request_duration < took;
        let is_slow_read = self.is_read && expected < took;
        if !is_slow && !is_slow_read && !tracing::enabled!(tracing::Level::DEBUG) {
            return;
        }
        let asked = self.request.take().and_then(|(bytes, describe)| describe(bytes, self.succeeded));
        if let Some(Description { content, .. }) = asked.as_ref().filter(|_| is_slow_read) {
            context.metrics.slow_apply.inc();
            let response = format!("range_response_count:{} size:{}", self.rows, self.size);
            tracing::warn!(?took, expected_duration = ?expected, prefix = "read-only range ", request = content, response, "apply request took too long");
        }
        let began = i128::try_from(context.env.clock.wall().saturating_sub(took).as_nanos()).unwrap_or_default();
        macro_rules! line {
            ($level:ident) => {
                tracing::$level!(
                    "start time" = began,
                    "time spent" = ?took,
                    remote = self.remote.map_or("No remote client info.".to_owned(), |remote| remote.to_string()),
                    "response type" = format!("/{service}/{name}"),
                    "request count" = asked.as_ref().map_or(NONE, |asked| asked.count as i64),
                    "request size" = asked.as_ref().map_or(NONE, |asked| asked.size as i64),
                    "response count" = asked.as_ref().map_or(NONE, |_| self.count),
                    "response size" = asked.as_ref().map_or(NONE, |_| self.size as i64),
                    "request content" = asked.as_ref().map_or("", |asked| &asked.content),
                    "request stats"
                )
            };
        }
        if is_slow { line!(warn) } else { line!(debug) }
    }
}

impl Described for pb::LeaseGrantRequest {}
impl Described for pb::LeaseRevokeRequest {}

impl Described for pb::RangeRequest {
    fn is_read(&self) -> bool {
        true
    }

    fn describe(&self, _: bool) -> Option<Description> {
        Some(Description::of(self, 0, range(self)))
    }
}

impl Described for pb::PutRequest {
    fn describe(&self, _: bool) -> Option<Description> {
        Some(Description::of(self, 1, put(self)))
    }
}

impl Described for pb::DeleteRangeRequest {
    fn describe(&self, _: bool) -> Option<Description> {
        Some(Description::of(self, 0, delete(self)))
    }
}

impl Described for pb::TxnRequest {
    fn is_read(&self) -> bool {
        self.success.iter().chain(&self.failure).all(|op| matches!(op.request, Some(Op::RequestRange(_))))
    }

    fn describe(&self, succeeded: bool) -> Option<Description> {
        let done = if succeeded { &self.success } else { &self.failure };
        Some(Description { count: done.len(), size: done.iter().map(Message::encoded_len).sum(), content: txn(self) })
    }
}

impl Counted for pb::PutResponse {}
impl Counted for pb::LeaseGrantResponse {}
impl Counted for pb::LeaseRevokeResponse {}

impl Counted for Built {
    fn count(&self) -> i64 {
        self.count
    }

    fn rows(&self) -> usize {
        self.rows
    }

    fn succeeded(&self) -> bool {
        self.succeeded
    }
}

impl<A: Counted> Responded<A> {
    fn counted(&self) -> &dyn Counted {
        match self {
            Responded::Message(message) => message,
            Responded::Built(built) => built,
        }
    }
}

impl<A: Counted> Counted for Responded<A> {
    fn count(&self) -> i64 {
        self.counted().count()
    }

    fn rows(&self) -> usize {
        self.counted().rows()
    }

    fn succeeded(&self) -> bool {
        self.counted().succeeded()
    }
}

impl Counted for pb::DeleteRangeResponse {
    fn count(&self) -> i64 {
        self.deleted
    }

    fn rows(&self) -> usize {
        self.prev_kvs.len()
    }
}

impl Counted for pb::TxnResponse {
    fn rows(&self) -> usize {
        let rows = self.responses.iter().map(|op| match &op.response {
            Some(Done::ResponseRange(answer)) => answer.kvs.len(),
            Some(Done::ResponseDeleteRange(answer)) => answer.rows(),
            Some(Done::ResponseTxn(answer)) => answer.rows(),
            Some(Done::ResponsePut(_)) | None => 0,
        });
        rows.sum()
    }

    fn succeeded(&self) -> bool {
        self.succeeded
    }
}

/// Formats fields like the protobuf text format, which omits default values.
fn fields(keys: [&[u8]; 2], numbers: &[(&str, i64)], flags: &[(&str, bool)]) -> String {
    let keys = ["key", "range_end"].into_iter().zip(keys).filter(|(_, key)| !key.is_empty());
    let keys = keys.map(|(name, key)| format!("{name}:\"{}\"", key[..key.len().min(KEY_BYTES_MAX)].escape_ascii()));
    let numbers = numbers.iter().filter(|(_, number)| *number != 0).map(|(name, number)| format!("{name}:{number}"));
    let flags = flags.iter().filter(|(_, is_set)| *is_set).map(|(name, _)| format!("{name}:true"));
    Vec::from_iter(keys.chain(numbers).chain(flags)).join(" ")
}

fn range(asked: &pb::RangeRequest) -> String {
    let flags =
        [("serializable", asked.serializable), ("keys_only", asked.keys_only), ("count_only", asked.count_only)];
    fields([&asked.key, &asked.range_end], &[("limit", asked.limit), ("revision", asked.revision)], &flags)
}

fn put(asked: &pb::PutRequest) -> String {
    let numbers = [("value_size", asked.value.len() as i64), ("lease", asked.lease)];
    fields([&asked.key, &[]], &numbers, &[("prev_kv", asked.prev_kv)])
}

fn delete(asked: &pb::DeleteRangeRequest) -> String {
    fields([&asked.key, &asked.range_end], &[], &[("prev_kv", asked.prev_kv)])
}

fn txn(asked: &pb::TxnRequest) -> String {
    let compared = asked.compare.iter().take(OPS_MAX).map(|compare| {
        let with = compare.target_union.as_ref().map(|target| match target {
            TargetUnion::Version(version) => ("version", *version),
            TargetUnion::CreateRevision(revision) => ("create_revision", *revision),
            TargetUnion::ModRevision(revision) => ("mod_revision", *revision),
            TargetUnion::Value(value) => ("value_size", value.len() as i64),
            TargetUnion::Lease(lease) => ("lease", *lease),
        });
        format!(
            "target:{} {}",
            compare.target().as_str_name(),
            fields([&compare.key, &compare.range_end], with.as_slice(), &[])
        )
    });
    let branch = |ops: &[pb::RequestOp]| {
        let ops = ops.iter().take(OPS_MAX).flat_map(|op| &op.request).map(|op| match op {
            Op::RequestRange(asked) => format!("request_range:<{}>", range(asked)),
            Op::RequestPut(asked) => format!("request_put:<{}>", put(asked)),
            Op::RequestDeleteRange(asked) => format!("request_delete_range:<{}>", delete(asked)),
            Op::RequestTxn(asked) => format!("request_txn:<{}>", txn(asked)),
        });
        Vec::from_iter(ops).join(" ")
    };
    let compared = Vec::from_iter(compared).join(" ");
    format!("compare:<{compared}> success:<{}> failure:<{}>", branch(&asked.success), branch(&asked.failure))
}
