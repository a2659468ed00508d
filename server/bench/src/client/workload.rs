//! The workloads, and the requests that their clients send.

use bytes::Bytes;
use evenkeel_proto::etcdserverpb as pb;
use pb::request_op::Request;
use pb::response_op::Response;

use crate::client::connection::{Connection, PUT, RANGE, TXN};
use crate::error::Error;

/// The size of a value. Keys are 8 bytes long.
pub const VALUE_BYTES: usize = 256;
/// The number of keys in one page of a paginated range request.
pub const PAGE_KEYS: u64 = 500;
/// The number of keys of one Kubernetes resource type.
const KIND_KEYS: u64 = 5_000;
/// The number of keys in a large range request.
pub const RANGE_KEYS: u64 = 10_000;

static VALUE: [u8; VALUE_BYTES] = [b'v'; VALUE_BYTES];

/// A value of `--operations`.
#[derive(Clone, Copy, clap::ValueEnum)]
pub enum Workload {
    /// Puts
    Put,
    /// Linearizable gets
    Get,
    /// Ranges of 500 keys
    List,
    /// The first 500 keys of a range of 5,000 keys
    Page,
    /// Ranges of 10,000 keys
    Range,
    /// A Kubernetes-like mix of transactions, gets, ranges and puts
    #[value(name = "k8s")]
    Kubernetes,
    /// 1,000 watchers with one stream each
    Streams,
    /// 10,000 watchers on 16 streams
    Watchers,
    /// 100,000 watchers on 160 streams
    Watchers10x,
}

/// What a workload measures.
pub enum Load {
    Requests(Operation),
    Events { watchers: usize, streams: usize },
}

impl Workload {
    pub fn load(self) -> Load {
        match self {
            Workload::Put => Load::Requests(Operation::Put),
            Workload::Get => Load::Requests(Operation::Get),
            Workload::List => Load::Requests(Operation::List),
            Workload::Page => Load::Requests(Operation::Page),
            Workload::Range => Load::Requests(Operation::Range),
            Workload::Kubernetes => Load::Requests(Operation::Kubernetes),
            Workload::Streams => Load::Events { watchers: 1_000, streams: 1_000 },
            Workload::Watchers => Load::Events { watchers: 10_000, streams: 16 },
            Workload::Watchers10x => Load::Events { watchers: 100_000, streams: 160 },
        }
    }
}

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

impl Operation {
    pub fn label(self) -> &'static str {
        match self {
            Operation::Put => "Put",
            Operation::Get => "Linearizable get",
            Operation::List => "Range of 500 keys",
            Operation::Page => "First 500 of 5,000 keys",
            Operation::Range => "Range of 10,000 keys",
            Operation::Kubernetes => "Kubernetes-like mix",
        }
    }
}

/// Maps consecutive numbers to distant key numbers, by multiplying with a prime.
pub fn scatter(number: u64, keys: u64) -> u64 {
    number % keys * 2_654_435_761 % keys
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

/// Returns a transaction that consists of these puts.
pub fn batch(puts: impl Iterator<Item = pb::PutRequest>) -> pb::TxnRequest {
    pb::TxnRequest { success: puts.map(|put| op(Request::RequestPut(put))).collect(), ..Default::default() }
}

fn get(number: u64) -> pb::RangeRequest {
    pb::RangeRequest { key: key(number), ..Default::default() }
}

/// A range response that is decoded without the contents of its key-value pairs, to save CPU time.
#[derive(prost::Message)]
struct CountedRange {
    #[prost(message, repeated, tag = "2")]
    rows: Vec<()>,
    #[prost(int64, tag = "4")]
    count: i64,
}

/// Reads `keys` keys from `first` on, or the first `limit` of them.
pub async fn range(connection: &Connection, first: u64, keys: u64, limit: u64) -> Result<(), Error> {
    let request = pb::RangeRequest { range_end: key(first + keys), limit: limit as i64, ..get(first) };
    read(connection, request, if limit == 0 { keys } else { limit }, keys).await
}

async fn read(connection: &Connection, request: pb::RangeRequest, rows: u64, count: u64) -> Result<(), Error> {
    let response: CountedRange = connection.call(RANGE, request).await?;
    match (response.rows.len() as u64, response.count as u64) {
        found if found == (rows, count) => Ok(()),
        found => {
            Err(format!("a range response has {found:?} as its (keys, count), expected {:?}", (rows, count)).into())
        }
    }
}

/// A SplitMix64 generator. Consecutive seeds give unrelated sequences.
pub struct Random(u64);

impl Random {
    pub fn new(seed: u64) -> Random {
        Random(seed)
    }

    pub fn below(&mut self, end: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let bits = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (bits ^ (bits >> 31)) % end
    }
}

/// One of the `clients` concurrent clients.
pub struct Client {
    connection: Connection,
    number: u64,
    clients: u64,
    keys: u64,
    random: Random,
    /// The last known mod revisions of the objects that only this client updates.
    revisions: Vec<i64>,
}

impl Client {
    pub fn new(connection: Connection, number: usize, clients: usize, keys: u64) -> Client {
        let number = number as u64;
        let clients = clients as u64;
        let revisions = vec![0; (KIND_KEYS.min(keys) / clients).max(1) as usize];
        Client { connection, number, clients, keys, random: Random::new(number), revisions }
    }

    pub async fn send(&mut self, operation: Operation) -> Result<(), Error> {
        let number = self.random.below(self.keys);
        let kind = KIND_KEYS.min(self.keys);
        match operation {
            Operation::Put => self.connection.call(PUT, put(number)).await,
            Operation::Get => read(&self.connection, get(number), 1, 1).await,
            Operation::List => self.range(PAGE_KEYS, 0).await,
            Operation::Page => self.range(KIND_KEYS, PAGE_KEYS).await,
            Operation::Range => self.range(RANGE_KEYS, 0).await,
            Operation::Kubernetes => match self.random.below(100) {
                0..45 => self.update().await,
                45..80 => read(&self.connection, get(number % kind), 1, 1).await,
                80..85 => {
                    read(&self.connection, pb::RangeRequest { serializable: true, ..get(number % kind) }, 1, 1).await
                }
                85..90 => range(&self.connection, 0, kind, PAGE_KEYS).await,
                _ => self.connection.call(PUT, put((kind + number % kind) % self.keys)).await,
            },
        }
    }

    async fn range(&mut self, keys: u64, limit: u64) -> Result<(), Error> {
        let keys = keys.min(self.keys);
        let first = self.random.below(self.keys - keys + 1);
        range(&self.connection, first, keys, limit).await
    }

    /// Updates an object as Kubernetes does: puts it if its mod revision is unchanged, and otherwise reads it.
    async fn update(&mut self) -> Result<(), Error> {
        let index = self.random.below(self.revisions.len() as u64);
        let number = (index * self.clients + self.number) % self.keys;
        let revision = &mut self.revisions[index as usize];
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
        let response: pb::TxnResponse = self.connection.call(TXN, request).await?;
        *revision = match response.responses.first().and_then(|op| op.response.as_ref()) {
            Some(Response::ResponseRange(found)) => {
                found.kvs.first().ok_or("the key to update does not exist")?.mod_revision
            }
            _ => response.header.unwrap_or_default().revision,
        };
        Ok(())
    }
}
