//! A path with limited bandwidth, which several TCP connections share. The caller passes in the time.
//!
//! Each connection transmits its bytes in order. The connections that have bytes waiting get equal shares of the
//! bandwidth, so a small message on one connection does not wait for a large message on another. Slow start and the
//! queues of routers are not modeled.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

const NANOS_PER_SECOND: u128 = 1_000_000_000;

/// One direction of a TCP connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Flow {
    /// The peer stream for votes, heartbeats, read index requests and peer RPCs.
    Urgent,
    /// The peer stream for entries, forwarded proposals and Raft snapshots.
    Bulk,
    /// The connection to a client port that has this ID.
    Client(u64),
}

/// The items that one flow has yet to transmit. It is never empty.
struct Queue<T> {
    /// Each item with its size in bytes.
    items: VecDeque<(usize, T)>,
    bytes: usize,
    /// The transmitted part of the first item, in billionths of a byte.
    sent: u128,
}

impl<T> Queue<T> {
    /// Returns the rest of the first item, in billionths of a byte.
    fn left(&self) -> u128 {
        (self.items[0].0 as u128 * NANOS_PER_SECOND).saturating_sub(self.sent)
    }
}

pub(super) struct Bottleneck<T> {
    /// The bandwidth in bytes per second, or `None` if the limit was lifted. Call [`Bottleneck::pop`] until it returns
    /// `None` before you change it or the queues.
    pub bandwidth: Option<u64>,
    /// The time up to which the transmission has been computed.
    at: Duration,
    flows: BTreeMap<Flow, Queue<T>>,
}

impl<T> Bottleneck<T> {
    pub fn new(now: Duration, bandwidth: Option<u64>) -> Bottleneck<T> {
        Bottleneck { bandwidth, at: now, flows: BTreeMap::new() }
    }

    pub fn is_idle(&self) -> bool {
        self.flows.is_empty()
    }

    /// Returns the number of items and of bytes that `flow` has queued.
    pub fn queued(&self, flow: Flow) -> (usize, usize) {
        self.flows.get(&flow).map_or((0, 0), |queue| (queue.items.len(), queue.bytes))
    }

    pub fn push(&mut self, flow: Flow, bytes: usize, item: T) {
        let queue = self.flows.entry(flow).or_insert_with(|| Queue { items: VecDeque::new(), bytes: 0, sent: 0 });
        queue.items.push_back((bytes, item));
        queue.bytes += bytes;
    }

    /// Discards the newest items of `flow` for as long as `too_much` holds for the number of its items and bytes.
    pub fn truncate(&mut self, flow: Flow, too_much: impl Fn(usize, usize) -> bool) {
        let Some(queue) = self.flows.get_mut(&flow) else { return };
        while too_much(queue.items.len(), queue.bytes)
            && let Some((bytes, _)) = queue.items.pop_back()
        {
            queue.bytes -= bytes;
        }
        self.flows.retain(|_, queue| !queue.items.is_empty());
    }

    /// Returns the time at which the next item is completely transmitted, unless another flow starts before then.
    pub fn next_done(&self) -> Option<Duration> {
        let work = self.flows.values().map(Queue::left).min()? * self.flows.len() as u128;
        let nanos = self.bandwidth.map_or(0, |bandwidth| work.div_ceil(bandwidth.into()));
        Some(self.at + Duration::from_nanos(nanos as u64))
    }

    /// Removes the next item that is completely transmitted by `now`, and returns it with its time of completion.
    pub fn pop(&mut self, now: Duration) -> Option<(Duration, T)> {
        let done = self.next_done()?;
        let until = done.min(now).max(self.at);
        let capacity = (until - self.at).as_nanos() * u128::from(self.bandwidth.unwrap_or(0));
        let share = capacity / self.flows.len() as u128;
        self.flows.values_mut().for_each(|queue| queue.sent += share);
        self.at = until;
        if now < done {
            return None;
        }
        let queue = self.flows.values_mut().min_by_key(|queue| queue.left())?;
        let (bytes, item) = queue.items.pop_front()?;
        (queue.bytes, queue.sent) = (queue.bytes - bytes, 0);
        self.flows.retain(|_, queue| !queue.items.is_empty());
        Some((done, item))
    }
}
