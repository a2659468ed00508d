//! The requests that kube-apiserver sends to its store, with checks of their responses.

use std::sync::LazyLock;

use bytes::{Buf, BufMut, Bytes};
use evenkeel_proto::etcdserverpb as pb;
use pb::request_op::Request;
use pb::response_op::Response;
use prost::encoding::{self, DecodeContext, WireType};

use crate::client::connection::{Connection, RANGE, TXN};
use crate::client::workload::{Random, op};
use crate::error::Error;

pub const PODS: Resource = Resource { prefix: "/registry/pods/", value_bytes: 4_096 };
const POOL_BYTES: usize = 8 << 20;

/// Random bytes, of which every value is a slice.
static POOL: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let mut random = Random::new(0);
    (0..POOL_BYTES).map(|_| random.below(256) as u8).collect()
});

/// Returns an incompressible value without allocating it. The same seed gives the same value.
pub fn value(seed: u64, bytes: usize) -> Bytes {
    let start = Random::new(seed).below((POOL_BYTES - bytes) as u64) as usize;
    Bytes::from_static(&POOL[start..start + bytes])
}

/// The objects under one key prefix. Their keys sort by number.
#[derive(Clone, Copy)]
pub struct Resource {
    pub prefix: &'static str,
    pub value_bytes: usize,
}

impl Resource {
    /// Returns a key with a namespace and a generated name. A namespace has 1,000 objects.
    pub fn key(self, number: u64) -> Bytes {
        let suffix = Random::new(number).below(1 << 20);
        format!("{}namespace-{:06}/object-{number:09}-{suffix:05x}", self.prefix, number / 1_000).into()
    }

    /// Returns the end of the range that contains all keys with the prefix.
    pub fn end(self) -> Bytes {
        format!("{}0", self.prefix.trim_end_matches('/')).into()
    }

    pub fn put(self, number: u64, seed: u64) -> pb::PutRequest {
        pb::PutRequest { key: self.key(number), value: value(seed, self.value_bytes), ..Default::default() }
    }

    /// Returns the request for a page of a list, which extends from one object to the end of the prefix.
    pub fn page(self, first: u64, limit: u64) -> pb::RangeRequest {
        pb::RangeRequest { key: self.key(first), range_end: self.end(), limit: limit as i64, ..Default::default() }
    }

    /// Reads `rows` objects, and returns the number of keys in the whole range.
    pub async fn read(self, connection: &Connection, request: pb::RangeRequest, rows: u64) -> Result<u64, Error> {
        let found: RangeSummary = connection.call(RANGE, request).await?;
        let expected = (rows, rows * self.value_bytes as u64);
        match (found.rows, found.value_bytes) {
            sizes if sizes == expected => Ok(found.count),
            sizes => Err(format!("a range response has {sizes:?} as its (keys, value bytes), expected {expected:?}"))?,
        }
    }

    /// Reads the objects `first..first + rows` with exact bounds, so that the server counts no further keys.
    pub async fn read_range(self, connection: &Connection, first: u64, rows: u64) -> Result<(), Error> {
        let request = pb::RangeRequest { range_end: self.key(first + rows), ..self.page(first, 0) };
        match self.read(connection, request, rows).await? {
            count if count == rows => Ok(()),
            count => Err(format!("a range response has the count {count}, expected {rows}").into()),
        }
    }

    pub async fn get(self, connection: &Connection, number: u64) -> Result<(), Error> {
        self.read(connection, pb::RangeRequest { key: self.key(number), ..Default::default() }, 1).await.map(drop)
    }
}

/// Applies `write` to `key` if its mod revision is `revision`, which is 0 for a new key. Returns whether it was
/// applied, and the revision of the write or else the key's current mod revision.
pub async fn write_if_unchanged(
    connection: &Connection,
    key: Bytes,
    revision: i64,
    write: Request,
) -> Result<(bool, i64), Error> {
    let compare = pb::Compare {
        key: key.clone(),
        target: pb::compare::CompareTarget::Mod.into(),
        target_union: Some(pb::compare::TargetUnion::ModRevision(revision)),
        ..Default::default()
    };
    let get = (revision != 0).then(|| op(Request::RequestRange(pb::RangeRequest { key, ..Default::default() })));
    let request = pb::TxnRequest { compare: vec![compare], success: vec![op(write)], failure: Vec::from_iter(get) };
    let response: pb::TxnResponse = connection.call(TXN, request).await?;
    if response.succeeded {
        return Ok((true, response.header.unwrap_or_default().revision));
    }
    match response.responses.first().and_then(|op| op.response.as_ref()) {
        Some(Response::ResponseRange(found)) if found.kvs.len() == 1 && found.kvs[0].mod_revision != revision => {
            Ok((false, found.kvs[0].mod_revision))
        }
        _ => Err(format!("a transaction that expected the mod revision {revision} failed without a conflict").into()),
    }
}

/// The totals of a range response, which are computed without copying its keys and values.
#[derive(Default, Debug)]
struct RangeSummary {
    rows: u64,
    value_bytes: u64,
    count: u64,
}

impl prost::Message for RangeSummary {
    fn merge_field(
        &mut self,
        tag: u32,
        wire_type: WireType,
        buffer: &mut impl Buf,
        context: DecodeContext,
    ) -> Result<(), prost::DecodeError> {
        const KVS: u32 = 2;
        const COUNT: u32 = 4;
        const VALUE: u32 = 5;
        match tag {
            KVS => {
                self.rows += 1;
                encoding::merge_loop(&mut self.value_bytes, buffer, context, |value_bytes, buffer, context| {
                    let (tag, wire_type) = encoding::decode_key(buffer)?;
                    if tag != VALUE {
                        return encoding::skip_field(wire_type, tag, buffer, context);
                    }
                    let length = (encoding::decode_varint(buffer)? as usize).min(buffer.remaining());
                    *value_bytes += length as u64;
                    buffer.advance(length);
                    Ok(())
                })
            }
            COUNT => encoding::uint64::merge(wire_type, &mut self.count, buffer, context),
            _ => encoding::skip_field(wire_type, tag, buffer, context),
        }
    }

    fn encode_raw(&self, _: &mut impl BufMut) {}

    fn encoded_len(&self) -> usize {
        0
    }

    fn clear(&mut self) {
        *self = RangeSummary::default();
    }
}

#[cfg(test)]
mod tests {
    use evenkeel_proto::mvccpb::KeyValue;
    use prost::Message;

    use super::*;

    #[test]
    fn keys_sort_by_number_within_their_prefix() {
        let pods = Resource { prefix: "/registry/pods/", value_bytes: 1 };
        let keys = [0, 9, 10, 999, 1_000, 123_456_789].map(|number| pods.key(number));
        assert!(keys.is_sorted() && keys[5] < pods.end() && pods.end() == "/registry/pods0");
    }

    #[test]
    fn a_summary_has_the_totals_of_the_response() {
        let row = |bytes| KeyValue { key: "k".into(), value: value(1, bytes), lease: 3, ..Default::default() };
        let response = pb::RangeResponse { kvs: vec![row(300), row(5)], count: 7, more: true, ..Default::default() };
        let summary = RangeSummary::decode(&*response.encode_to_vec()).unwrap();
        assert_eq!((summary.rows, summary.value_bytes, summary.count), (2, 305, 7));
    }
}
