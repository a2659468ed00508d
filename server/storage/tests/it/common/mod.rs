//! Helpers shared by the tests.
#![allow(dead_code, reason = "the fuzz targets use only a part of it")]

use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};

use bytes::Bytes;
use evenkeel_raft::{Entry, Index, Payload, Term};
use evenkeel_storage::wal::Identity;
use evenkeel_storage::{Options, Purpose, ValueError, ValueLocation, ValueLog, ValueRequest, value_crc};

mod disk;

#[allow(unused_imports, reason = "the fuzz targets use only a part of it")]
pub use disk::{Keep, TestDisk};

pub const IDENTITY: Identity = Identity { cluster_id: 0xc1, member_id: 0x3e };

pub fn options(segment_bytes: u32) -> Options {
    Options { cache_bytes: 64 << 10, segment_bytes, ..Options::new(IDENTITY) }
}

/// Runs a future to its end on this thread.
pub fn run<T>(future: impl Future<Output = T>) -> T {
    struct Unpark(std::thread::Thread);
    impl Wake for Unpark {
        fn wake(self: Arc<Self>) {
            self.0.unpark();
        }
    }
    let waker = Waker::from(Arc::new(Unpark(std::thread::current())));
    let mut future = pin!(future);
    loop {
        match future.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(value) => return value,
            Poll::Pending => std::thread::park(),
        }
    }
}

/// A stream of choices.
pub struct Chance(u64);

impl Chance {
    pub fn new(seed: u64) -> Chance {
        Chance(seed ^ 0x9e37_79b9_7f4a_7c15)
    }
    pub fn below(&mut self, n: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut x = self.0;
        x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (x ^ (x >> 31)) % n
    }
    pub fn one_in(&mut self, n: u64) -> bool {
        self.below(n) == 0
    }
}

/// An entry with bytes that occur nowhere else.
pub fn entry(term: u64, index: u64, len: usize, salt: u64) -> Entry {
    let payload = if len == 0 { Payload::Empty } else { Payload::Data(noise(len, index << 32 | salt).to_vec().into()) };
    Entry { term: Term(term), index: Index(index), payload }
}

pub fn noise(len: usize, seed: u64) -> Bytes {
    let mut chance = Chance::new(seed);
    let mut bytes: Vec<u8> = (0..len.div_ceil(8)).flat_map(|_| chance.below(u64::MAX).to_le_bytes()).collect();
    bytes.truncate(len);
    bytes.into()
}

pub fn payload(entry: &Entry) -> &[u8] {
    match &entry.payload {
        Payload::Empty => &[],
        Payload::Data(data) => data,
        Payload::Config(config) => &config.data,
    }
}

/// Reads one value that should be `bytes`.
pub fn read(values: &ValueLog, place: ValueLocation, bytes: &[u8]) -> Result<Bytes, ValueError> {
    let wanted = ValueRequest { place, crc: value_crc(bytes) };
    run(values.read(&[wanted], Purpose::Serve)).pop().unwrap()
}
