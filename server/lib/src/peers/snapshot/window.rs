//! The sender's sliding window of snapshot chunks, with selective retransmission.
//!
//! A snapshot is a byte stream that is split into chunks, whose boundaries are fixed for the whole transfer. The
//! receiver acknowledges a prefix of the stream and lists the chunks that it has buffered after a gap, so only lost
//! chunks are retransmitted. The oldest chunk is retransmitted after a timeout, and others as soon as later ones are
//! known to have arrived. Acknowledged chunks are discarded, so the transfer ends if the receiver starts over.
//!
//! On a slow link, a chunk can take longer than the timeout without being lost. Retransmissions would then fill the
//! link, so the timeout adapts to the pace of the acknowledgments, and the acknowledgment of a retransmitted chunk does
//! not prove that a large window was lost.
//!
//! A chunk that overtakes others on a new route would make them look lost. After a route change, new chunks therefore
//! wait until the earlier ones are acknowledged.
//!
//! This is pure logic: the caller supplies the time and does the sending.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use evenkeel_raft::NodeId;

/// The initial estimate of the round-trip time.
const ROUND_TRIP_GUESS: Duration = Duration::from_millis(150);
/// The bounds of the retransmission timeout, which is three round trips and grows with each retry.
const RESEND_TIMEOUT_MIN: Duration = Duration::from_millis(200);
const RESEND_TIMEOUT_MAX: Duration = Duration::from_secs(1);
/// The timeout adapts to links that carry at least this many bytes per second.
const SLOWEST_BYTES_PER_SECOND: u32 = 64 << 10;
/// The most bytes that are retransmitted at once when it is not certain that they were lost.
const DOUBTFUL_BYTES_MAX: usize = 64 << 10;

/// A chunk of the snapshot stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chunk {
    /// The chunk's offset in the stream.
    pub offset: u64,
    /// The chunk's bytes.
    pub data: Bytes,
    /// Whether this is the last chunk.
    pub last: bool,
}

impl Chunk {
    fn end(&self) -> u64 {
        self.offset + self.data.len() as u64
    }
}

struct InFlight {
    piece: Chunk,
    /// Whether the chunk is waiting to be sent or retransmitted.
    due: bool,
    sent: u32,
    sent_at: Duration,
    /// Whether the receiver has buffered the chunk after a gap.
    held: bool,
}

/// What to do next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Next {
    /// Send a chunk.
    Send {
        /// The chunk.
        piece: Chunk,
        /// Whether this is a retransmission.
        again: bool,
    },
    /// Wait until this time or until an acknowledgment arrives.
    Wait(Duration),
    /// No chunks are in flight.
    Idle,
}

/// The unacknowledged chunks and their retransmission state.
pub struct Window {
    /// The maximum number of chunks and of bytes in flight.
    max: (usize, usize),
    under_way: VecDeque<InFlight>,
    bytes: usize,
    acknowledged: u64,
    round_trip: Duration,
    /// When the wait for the next acknowledgment started.
    waiting: Option<Duration>,
    /// The number of retransmissions of the oldest chunk since the last progress.
    tries: u32,
    /// The last two waits for progress. The shorter one estimates the time per chunk, because one may span an outage.
    waits: [Option<Duration>; 2],
    /// The members that relay the chunks.
    relays: Vec<NodeId>,
    /// The end of the last chunk that was sent before the route changed.
    rerouted_at: u64,
}

impl Window {
    /// Creates an empty window with these limits.
    pub fn new(pieces_max: usize, bytes_max: usize) -> Window {
        Window {
            max: (pieces_max, bytes_max),
            under_way: VecDeque::new(),
            bytes: 0,
            acknowledged: 0,
            round_trip: ROUND_TRIP_GUESS,
            waiting: None,
            tries: 0,
            waits: [None; 2],
            relays: Vec::new(),
            rerouted_at: 0,
        }
    }

    /// Whether another chunk fits into the window. An empty window always accepts one.
    pub fn has_room(&self) -> bool {
        self.under_way.is_empty() || (self.under_way.len() < self.max.0 && self.bytes < self.max.1)
    }

    /// Adds the stream's next chunk to the window.
    pub fn push(&mut self, piece: Chunk) {
        let expected = self.under_way.back().map_or(self.acknowledged, |before| before.piece.end());
        assert_eq!(piece.offset, expected, "chunks must be contiguous");
        self.bytes += piece.data.len();
        self.under_way.push_back(InFlight { piece, due: true, sent: 0, sent_at: Duration::ZERO, held: false });
    }

    /// Sets the members through which the next chunks are sent.
    pub fn set_route(&mut self, relays: Vec<NodeId>) {
        if self.relays != relays {
            self.relays = relays;
            self.rerouted_at = self.under_way.iter().rfind(|open| 0 < open.sent).map_or(0, |last| last.piece.end());
        }
    }

    /// Returns the action that is due at `now`. A returned chunk counts as sent.
    pub fn next(&mut self, now: Duration) -> Next {
        let timeout = (3 * self.round_trip).max(RESEND_TIMEOUT_MIN) * (1 << self.tries.min(3));
        let Some(oldest) = self.under_way.front_mut() else { return Next::Idle };
        let slowest = Duration::from_secs(oldest.piece.data.len() as u64) / SLOWEST_BYTES_PER_SECOND;
        let per_chunk = self.waits.into_iter().flatten().min().unwrap_or_default();
        let timeout = timeout.min(RESEND_TIMEOUT_MAX).max(slowest.min(2 * per_chunk));
        let overdue_at = oldest.sent_at.max(self.waiting.unwrap_or_default()) + timeout;
        if 0 < oldest.sent && !oldest.due && overdue_at <= now {
            oldest.due = true;
            self.tries += 1;
        }
        let may_advance = self.rerouted_at <= self.acknowledged;
        let due = self.under_way.iter_mut().find(|open| open.due && (may_advance || 0 < open.sent));
        let Some(open) = due else { return Next::Wait(overdue_at) };
        (open.due, open.sent, open.sent_at) = (false, open.sent + 1, now);
        self.waiting.get_or_insert(now);
        Next::Send { piece: open.piece.clone(), again: 1 < open.sent }
    }

    /// The number of bytes that the receiver has without a gap.
    pub fn delivered_bytes(&self) -> u64 {
        self.acknowledged
    }

    /// Processes an acknowledgment: the receiver has all bytes before `received`, and has buffered the chunks at the
    /// offsets in `held`. Acknowledgments of unsent chunks are ignored. Returns whether there was progress.
    pub fn acknowledged(&mut self, received: u64, held: &[u64], now: Duration) -> bool {
        // The latest sending times of chunks that have certainly arrived, and of retransmissions that may have.
        let mut news = false;
        let mut newest = Duration::ZERO;
        let mut doubtful = Duration::ZERO;
        while let Some(taken) = self.under_way.pop_front_if(|oldest| oldest.piece.end() <= received && 0 < oldest.sent)
        {
            if taken.sent == 1 && !taken.held {
                self.round_trip = (self.round_trip * 7 + now.saturating_sub(taken.sent_at)) / 8;
            }
            let latest = if taken.sent == 1 { &mut newest } else { &mut doubtful };
            *latest = taken.sent_at.max(*latest);
            self.bytes -= taken.piece.data.len();
            self.acknowledged = taken.piece.end();
            news = true;
        }
        let has_advanced = news;
        let newest_held = held.iter().copied().max().unwrap_or(0);
        for open in self.under_way.iter_mut().filter(|open| 0 < open.sent && !open.held) {
            if held.contains(&open.piece.offset) {
                (open.held, open.due) = (true, false);
                newest = newest.max(open.sent_at);
                news = true;
            } else if open.piece.offset < newest_held && open.sent_at + self.round_trip <= now {
                // While the gap shrinks, a retransmission is probably still queued behind the chunks that fill it.
                open.due |= open.sent == 1 || !has_advanced;
            }
        }
        // A chunk sent well before one that has arrived is considered lost. A broken connection loses the whole window,
        // and recovery must not take one timeout per chunk.
        let margin = self.round_trip / 4;
        // If the acknowledgment may be for the first copy of a chunk, a large window may still be in transit. Only its
        // last chunk is then retransmitted, and the acknowledgment of that one shows which others are missing.
        let mut budget = DOUBTFUL_BYTES_MAX;
        let mut is_last = true;
        for open in self.under_way.iter_mut().rev().filter(|open| 0 < open.sent && !open.held) {
            open.due |= open.sent_at + margin < newest;
            if open.sent_at + margin < doubtful {
                open.due |= is_last || open.piece.data.len() <= budget;
                (budget, is_last) = (budget.saturating_sub(open.piece.data.len()), false);
            }
        }
        if news {
            self.waits = [self.waits[1], self.waiting.map(|since| now.saturating_sub(since))];
            self.tries = 0;
            self.waiting = self.under_way.iter().any(|open| 0 < open.sent).then_some(now);
        }
        news
    }
}

#[cfg(test)]
mod tests {
    use rand::{RngExt, SeedableRng};

    use super::*;
    use crate::peers::snapshot::reorder::ReorderBuffer;

    fn at(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    fn window(pieces: u64) -> Window {
        let mut window = Window::new(16, 1_000);
        for place in 0..pieces {
            window.push(Chunk { offset: place * 10, data: vec![place as u8; 10].into(), last: place + 1 == pieces });
        }
        window
    }

    /// Returns the offsets of the chunks that are due to be sent.
    fn due(window: &mut Window, now: Duration) -> Vec<u64> {
        std::iter::from_fn(|| match window.next(now) {
            Next::Send { piece, .. } => Some(piece.offset),
            _ => None,
        })
        .collect()
    }

    #[test]
    fn the_window_is_bounded_in_pieces_and_bytes() {
        let mut window = window(16);
        assert!(!window.has_room());
        assert_eq!(due(&mut window, at(0)).len(), 16);
        assert!(window.acknowledged(10, &[], at(1)));
        assert!(window.has_room());
        let mut window = Window::new(16, 1_000);
        window.push(Chunk { offset: 0, data: vec![0; 1_000].into(), last: false });
        assert!(!window.has_room());
    }

    #[test]
    fn a_lost_piece_costs_one_piece() {
        let mut window = window(4);
        assert_eq!(due(&mut window, at(0)), [0, 10, 20, 30]);
        assert!(window.acknowledged(10, &[20], at(200)));
        assert_eq!(due(&mut window, at(200)), [10], "20 is known to be there, 30 may still be under way");
        assert!(window.acknowledged(30, &[], at(210)));
    }

    #[test]
    fn a_lost_window_is_sent_again_at_once_when_its_first_piece_has_arrived() {
        let mut window = window(4);
        assert_eq!(due(&mut window, at(0)).len(), 4);
        assert_eq!(due(&mut window, at(500)), [0], "probes whether the connection is back");
        assert!(window.acknowledged(10, &[], at(560)));
        assert_eq!(due(&mut window, at(560)), [10, 20, 30]);
    }

    #[test]
    fn silence_is_met_with_the_oldest_piece_ever_more_rarely() {
        let mut window = window(3);
        assert_eq!(due(&mut window, at(0)).len(), 3);
        let mut now = at(0);
        let mut pauses = Vec::new();
        for _ in 0..5 {
            let Next::Wait(until) = window.next(now) else { panic!("nothing is due") };
            pauses.push((until - now).as_millis());
            now = until;
            assert_eq!(due(&mut window, now), [0]);
        }
        assert_eq!(pauses, [450, 900, 1000, 1000, 1000]);
        assert!(window.acknowledged(10, &[], now));
        assert_eq!(due(&mut window, now), [10, 20], "the rest of the lost window");
        assert_eq!(window.next(now), Next::Wait(now + at(450)), "the timeout starts again");
    }

    #[test]
    fn new_chunks_wait_until_those_on_the_previous_route_are_acknowledged() {
        let mut window = window(2);
        assert_eq!(due(&mut window, at(0)), [0, 10]);
        window.push(Chunk { offset: 20, data: vec![2; 10].into(), last: true });
        window.set_route(vec![NodeId(2)]);
        assert!(due(&mut window, at(10)).is_empty());
        assert_eq!(due(&mut window, at(500)), [0], "retransmissions use the new route");
        assert!(window.acknowledged(20, &[], at(510)));
        assert_eq!(due(&mut window, at(510)), [20]);
    }

    #[test]
    fn chunks_that_were_overtaken_are_retransmitted_only_once() {
        let mut window = window(8);
        assert_eq!(due(&mut window, at(0)).len(), 8);
        assert!(window.acknowledged(10, &[70], at(200)));
        assert_eq!(due(&mut window, at(200)), [10, 20, 30, 40, 50, 60]);
        for arrived in 2..7 {
            assert!(window.acknowledged(arrived * 10, &[70], at(arrived * 200)));
            assert!(due(&mut window, at(arrived * 200)).is_empty());
        }
    }

    #[test]
    fn old_and_false_answers_change_nothing() {
        let mut window = window(3);
        assert!(!window.acknowledged(1000, &[10], at(1)), "nothing was sent");
        assert_eq!(due(&mut window, at(2)), [0, 10, 20]);
        assert!(window.acknowledged(20, &[], at(3)));
        assert!(!window.acknowledged(10, &[], at(4)));
        assert!(window.acknowledged(30, &[], at(5)));
        assert_eq!(window.next(at(9)), Next::Idle);
    }

    #[test]
    fn a_large_lost_window_is_sent_again_once_its_last_piece_shows_the_gap() {
        let mut window = Window::new(16, 4 << 20);
        let size = 256 << 10;
        for place in 0..4 {
            window.push(Chunk { offset: place * size, data: vec![0; size as usize].into(), last: place == 3 });
        }
        assert_eq!(due(&mut window, at(0)).len(), 4);
        assert_eq!(due(&mut window, at(500)), [0]);
        assert!(window.acknowledged(size, &[], at(510)));
        assert_eq!(due(&mut window, at(510)), [3 * size]);
        assert!(window.acknowledged(size, &[3 * size], at(520)));
        assert_eq!(due(&mut window, at(520)), [size, 2 * size]);
    }

    #[test]
    fn a_slow_link_that_loses_nothing_carries_few_retransmissions() {
        const CHUNKS: u64 = 64;
        let data = Bytes::from(vec![0; 256 << 10]);
        let size = data.len() as u64;
        for millis_per_chunk in [100, 640, 1_300, 2_000] {
            let mut window = Window::new(16, 4 << 20);
            let mut link = VecDeque::new();
            let mut made = 0;
            let mut sent = 0;
            let mut received = 0;
            let mut millis = 0;
            while received < CHUNKS * size {
                while window.has_room() && made < CHUNKS {
                    window.push(Chunk { offset: made * size, data: data.clone(), last: made + 1 == CHUNKS });
                    made += 1;
                }
                for offset in due(&mut window, at(millis)) {
                    let free_at = link.back().map_or(millis, |(arrival, _)| *arrival);
                    link.push_back((free_at + millis_per_chunk, offset));
                    sent += 1;
                }
                assert!(sent <= CHUNKS * 5 / 4, "{sent} chunks at {millis_per_chunk} ms each");
                millis += 10;
                if let Some((_, offset)) = link.pop_front_if(|(arrival, _)| *arrival <= millis) {
                    received = received.max(offset + size);
                    window.acknowledged(received, &[], at(millis));
                }
            }
        }
    }

    /// Runs the sender and the receiver over a seeded network that drops, duplicates and reorders chunks.
    #[test]
    fn everything_arrives_once_and_in_order_whatever_the_network_does() {
        for pattern in 0..200u64 {
            let mut draw = crate::util::random::Generator::seed_from_u64(pattern);
            let mut window = Window::new(16, 1_000);
            let mut assembly = ReorderBuffer::new(16, 2_000);
            let mut network: Vec<Chunk> = Vec::new();
            let mut made = 0u64;
            let mut got = Vec::new();
            let mut now = at(0);
            while got.len() < 600 {
                now += at(20);
                while window.has_room() && made < 60 {
                    window.push(Chunk { offset: made * 10, data: vec![made as u8; 10].into(), last: made == 59 });
                    made += 1;
                }
                while let Next::Send { piece, .. } = window.next(now) {
                    match draw.random::<u64>() % 5 {
                        0 => {}
                        1 => network.extend([piece.clone(), piece]),
                        _ => network.push(piece),
                    }
                }
                for _ in 0..draw.random::<u64>() % 6 {
                    if network.is_empty() {
                        break;
                    }
                    let arrived = network.swap_remove(draw.random::<u64>() as usize % network.len());
                    assembly.take(arrived);
                    while let Some(piece) = assembly.pop() {
                        got.extend_from_slice(&piece.data);
                    }
                    if !draw.random::<u64>().is_multiple_of(3) {
                        window.acknowledged(assembly.received(), &assembly.held(), now);
                    }
                }
                assert!(now < at(600_000), "pattern {pattern} gets stuck");
            }
            let expected: Vec<u8> = (0..60).flat_map(|piece| [piece; 10]).collect();
            assert_eq!(got, expected, "pattern {pattern}");
        }
    }
}
