//! The requests that the benchmark's clients send.

use bytes::Bytes;
use evenkeel_proto::etcdserverpb as pb;
use pb::request_op::Request;
use pb::response_op::Response;

use super::Failure;
use super::connection::{Link, PUT, RANGE, TXN};

/// The size of a value. Keys are 8 bytes long.
pub const VALUE_BYTES: usize = 256;
/// The number of keys in one page of a paginated range request.
pub const PAGE_KEYS: u64 = 500;
/// The number of keys of one Kubernetes resource type.
const KIND_KEYS: u64 = 5_000;
/// The number of keys in a large range request.
pub const RANGE_KEYS: u64 = 10_000;

static VALUE: [u8; VALUE_BYTES] = [b'v'; VALUE_BYTES];

#[derive(Clone, Copy)]
pub enum Operation {
    Put,
    Get,
    /// A range of [`PAGE_KEYS`] consecutive keys.
    List,
    /// The first [`PAGE_KEYS`] keys of a range of [`KIND_KEYS`] keys, with the total count.
    Page,
    /// A range of [`RANGE_KEYS`] consecutive keys.
    Range,
    /// 45 % updates by a transaction, 35 % linearizable gets, 5 % serializable ones, 5 % pages, 10 % puts.
    Kubernetes,
}

pub fn key(number: u64) -> Bytes {
    format!("{number:08}").into()
}

pub fn put(number: u64) -> pb::PutRequest {
    pb::PutRequest { key: key(number), value: Bytes::from_static(&VALUE), ..Default::default() }
}

pub fn op(request: Request) -> pb::RequestOp {
    pb::RequestOp { request: Some(request) }
}

fn get(number: u64) -> pb::RangeRequest {
    pb::RangeRequest { key: key(number), ..Default::default() }
}

/// A range response that is decoded without the contents of its key-value pairs, to save CPU time.
#[derive(prost::Message)]
struct Counted {
    #[prost(message, repeated, tag = "2")]
    rows: Vec<()>,
    #[prost(int64, tag = "4")]
    count: i64,
}

/// Reads `keys` keys from `first` on, or the first `limit` of them.
pub async fn list(link: &Link, first: u64, keys: u64, limit: u64) -> Result<(), Failure> {
    let request = pb::RangeRequest { range_end: key(first + keys), limit: limit as i64, ..get(first) };
    read(link, request, if limit == 0 { keys } else { limit }, keys).await
}

async fn read(link: &Link, request: pb::RangeRequest, rows: u64, count: u64) -> Result<(), Failure> {
    let answer: Counted = link.call(RANGE, request).await?;
    match (answer.rows.len() as u64, answer.count as u64) {
        found if found == (rows, count) => Ok(()),
        found => Err(format!("rows and count are {found:?}, not {:?}", (rows, count)).into()),
    }
}

/// One of the `clients` concurrent clients.
pub struct Client {
    link: Link,
    number: u64,
    clients: u64,
    keys: u64,
    random: u64,
    /// The last known mod revisions of the objects that only this client updates.
    revisions: Vec<i64>,
}

impl Client {
    pub fn new(link: Link, number: usize, clients: usize, keys: u64) -> Client {
        let (number, clients) = (number as u64, clients as u64);
        let revisions = vec![0; (KIND_KEYS.min(keys) / clients).max(1) as usize];
        Client { link, number, clients, keys, random: number, revisions }
    }

    /// A linear congruential generator (Knuth) is random enough to choose a key.
    fn below(&mut self, end: u64) -> u64 {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.random >> 33) % end
    }

    pub async fn ask(&mut self, operation: Operation) -> Result<(), Failure> {
        let (number, kind) = (self.below(self.keys), KIND_KEYS.min(self.keys));
        match operation {
            Operation::Put => self.link.call(PUT, put(number)).await,
            Operation::Get => read(&self.link, get(number), 1, 1).await,
            Operation::List => self.list(PAGE_KEYS, 0).await,
            Operation::Page => self.list(KIND_KEYS, PAGE_KEYS).await,
            Operation::Range => self.list(RANGE_KEYS, 0).await,
            Operation::Kubernetes => match self.below(100) {
                0..45 => self.update().await,
                45..80 => read(&self.link, get(number % kind), 1, 1).await,
                80..85 => read(&self.link, pb::RangeRequest { serializable: true, ..get(number % kind) }, 1, 1).await,
                85..90 => list(&self.link, 0, kind, PAGE_KEYS).await,
                _ => self.link.call(PUT, put((kind + number % kind) % self.keys)).await,
            },
        }
    }

    async fn list(&mut self, keys: u64, limit: u64) -> Result<(), Failure> {
        let keys = keys.min(self.keys);
        let first = self.below(self.keys - keys + 1);
        list(&self.link, first, keys, limit).await
    }

    /// Updates an object as Kubernetes does: puts it if its mod revision is unchanged, and otherwise reads it.
    async fn update(&mut self) -> Result<(), Failure> {
        let own = self.below(self.revisions.len() as u64);
        let (number, revision) = ((own * self.clients + self.number) % self.keys, &mut self.revisions[own as usize]);
        let compare = pb::Compare {
            key: key(number),
            target: pb::compare::CompareTarget::Mod.into(),
            target_union: Some(pb::compare::TargetUnion::ModRevision(*revision)),
            ..Default::default()
        };
        let request = pb::TxnRequest {
            compare: vec![compare],
            success: vec![op(Request::RequestPut(put(number)))],
            failure: vec![op(Request::RequestRange(get(number)))],
        };
        let answer: pb::TxnResponse = self.link.call(TXN, request).await?;
        *revision = match answer.responses.first().and_then(|op| op.response.as_ref()) {
            Some(Response::ResponseRange(found)) => {
                found.kvs.first().ok_or("the key to update does not exist")?.mod_revision
            }
            _ => answer.header.unwrap_or_default().revision,
        };
        Ok(())
    }
}
