//! The lifecycle of a connection's calls, from the request headers to the last response.
//!
//! A call is a record with a future, which is polled after it has been woken. A unary call that has started is polled
//! regardless of its client's behavior, because it may hold a resource that other calls wait for. A watch stream is
//! *pulled*: it is polled only while its client keeps reading.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use evenkeel_http2::{Error, StreamId};
use evenkeel_raft::mutant;
use evenkeel_types::thresholds;
use futures_core::future::BoxFuture;
use tokio::sync::OwnedSemaphorePermit;
use tonic::Status;

use super::in_flight::{InFlight, RUNNING_BYTES, too_many_bytes};
use super::ready::Ready;
use super::requests::RequestState;
use super::responses::ResponseState;
use super::stalls::{Progress, Review};
use super::wire::{Protocol, Wire};
use super::{ClientInfo, ListenerConfig};
use crate::error::RequestError;
use crate::member::budget::{Reservation, SMALL_BYTES};
use crate::transport::call::{Piece, Work};

/// The time limit of each phase of a turn: resuming calls, starting calls, and pulling streams.
const TURN: Duration = Duration::from_millis(1);
/// Calls that begin in one turn while the member is overloaded. Each may start a task.
const CALLS_PER_SHORT_TURN: usize = 16;
/// A connection is busy if it has worked for longer without a pause.
const BUSY_STREAK: Duration = Duration::from_micros(500);

pub(super) struct Call {
    pub(super) asking: RequestState,
    pub(super) answering: ResponseState,
    pub(super) work: Option<Work>,
    pub(super) waker: Waker,
    pub(super) deadline: Option<Duration>,
    /// What it is charged while it counts among those in flight.
    pub(super) running_bytes: Option<usize>,
    /// Whether the call is polled only while the connection has capacity for its responses.
    pub(super) is_pulled: bool,
    /// Whether the call is queued in `woken` or `pulled`.
    pub(super) is_listed: bool,
    /// Whether the call changes nothing.
    pub(super) is_read: bool,
}

pub(super) struct Calls {
    pub(super) wire: Wire,
    pub(super) listener: Arc<ListenerConfig>,
    pub(super) client_info: ClientInfo,
    pub(super) in_flight: InFlight,
    pub(super) ready: Arc<Ready>,
    pub(super) open: BTreeMap<StreamId, Box<Call>>,
    /// Requests that wait for a window.
    pub(super) large: BTreeSet<StreamId>,
    /// The oldest of them, once it waits for the member's budget.
    pub(super) reserving: Option<(StreamId, BoxFuture<'static, Reservation>)>,
    /// Incomplete requests that hold memory, with or without a reservation.
    pub(super) incomplete: BTreeMap<StreamId, Progress>,
    /// Complete requests whose handlers have not started.
    pub(super) waiting: BTreeSet<StreamId>,
    pub(super) deadlines: BTreeSet<(Duration, StreamId)>,
    woken: VecDeque<StreamId>,
    /// Open streams that may have responses to send.
    pulled: VecDeque<StreamId>,
    pub(super) pulled_bytes: usize,
    feeds_first: bool,
    /// Small messages of one stream, to leave in one frame.
    pub(super) gathered: Vec<u8>,
    /// The memory reservations for the output of the call that is being polled.
    given: Vec<Reservation>,
    /// The lengths on the wire of the messages that one stream has just produced.
    pub(super) lengths: Vec<usize>,
    pub(super) review: Review,
    /// Bytes that the last turn has read, and that it has decompressed.
    pub(super) read_bytes: usize,
    pub(super) inflated_bytes: usize,
    /// The time of the turns that it has taken since it last had nothing to do.
    pub(super) streak: Duration,
}

impl Calls {
    pub(super) fn new(listener: &Arc<ListenerConfig>, protocol: Protocol, mut client_info: ClientInfo) -> Calls {
        client_info.call_info.takes_parts = true;
        client_info.call_info.allowance = listener.allowance();
        Calls {
            wire: Wire::new(protocol, listener),
            listener: listener.clone(),
            in_flight: InFlight::new(listener, &client_info.call_info.allowance),
            client_info,
            ready: Arc::default(),
            open: BTreeMap::new(),
            large: BTreeSet::new(),
            reserving: None,
            incomplete: BTreeMap::new(),
            waiting: BTreeSet::new(),
            deadlines: BTreeSet::new(),
            woken: VecDeque::new(),
            pulled: VecDeque::new(),
            pulled_bytes: 0,
            feeds_first: false,
            gathered: Vec::new(),
            given: Vec::new(),
            lengths: Vec::new(),
            review: Review::default(),
            read_bytes: 0,
            inflated_bytes: 0,
            streak: Duration::ZERO,
        }
    }

    /// Returns whether a turn may use its full time limit. Busy connections queue for their turns.
    pub(super) fn is_busy(&self) -> bool {
        thresholds::BUSY_CALLS.get() < self.open.len()
            || thresholds::BUSY_INPUT_BYTES.get() < self.read_bytes + self.inflated_bytes
            || BUSY_STREAK < self.streak
    }

    /// While memory is short, a client that does not read is not read either: its requests would only add to the output.
    pub(super) fn wants_input(&self) -> bool {
        self.wire.wants_input() && !(self.review.is_blocked && self.listener.budget.is_crowded())
    }

    /// Makes a busy connection wait for a permit before it enters the runtime's run queue. Heartbeats share that queue,
    /// and would be late behind a thousand full turns.
    pub(super) async fn queue_up(&mut self) -> Option<OwnedSemaphorePermit> {
        let listener = self.is_busy().then(|| self.listener.clone())?;
        let place = listener.full_turn().await;
        tokio::task::yield_now().await;
        Some(place)
    }

    /// Drops one turn's worth of calls after the connection has ended.
    pub(super) fn forget_some(&mut self) {
        (self.read_bytes, self.inflated_bytes, self.streak) = (0, 0, Duration::ZERO);
        for stream in Vec::from_iter(self.open.keys().copied().take(thresholds::BUSY_CALLS.get())) {
            self.forget(stream);
        }
    }

    pub(super) fn next_tick(&self) -> Option<Duration> {
        [self.deadlines.first().map(|(at, _)| *at), self.review.next_tick(), self.wire.next_tick()]
            .into_iter()
            .flatten()
            .min()
    }

    pub(super) fn tick(&mut self, now: Duration) -> Result<(), Error> {
        while let Some(&(_, stream)) = self.deadlines.first().filter(|(at, _)| *at <= now) {
            match self.open[&stream].answering.is_in_parts() {
                // Its work completes the message first, or Go clients would report `unexpected EOF`.
                true => _ = self.deadlines.pop_first(),
                false => self.refuse(stream, &Status::deadline_exceeded("context deadline exceeded")),
            }
        }
        if !self.in_flight.takes_one(self.wire.unfinished_header_bytes()) {
            self.in_flight.bytes_reached();
            return Err(self.wire.abort(Error::HeadersTooLarge));
        }
        self.review_if_due(now)?;
        self.wire.tick(now)
    }

    /// Resumes woken calls and starts new ones.
    pub(super) fn advance(&mut self) {
        self.ready.take().into_iter().for_each(|stream| self.wake(stream));
        self.poll_each(self.woken.len(), |calls| calls.woken.pop_front());
        let most = if self.listener.is_overloaded() { CALLS_PER_SHORT_TURN } else { thresholds::CALLS_PER_TURN.get() };
        self.poll_each(self.waiting.len().min(most), |calls| {
            let stream = calls.may_begin().then(|| calls.waiting.pop_first())??;
            calls.begin(stream);
            Some(stream)
        });
        // Alternate between the fast path and the streams, because whichever goes first may use all the capacity.
        self.feeds_first ^= 0 < self.response_capacity();
        for feeds in [self.feeds_first, !self.feeds_first] {
            match feeds {
                true => self.feed(),
                false => self.poll_each(thresholds::CALLS_PER_TURN.get(), |calls| {
                    calls.may_pull().then(|| calls.pulled.pop_front())?
                }),
            }
        }
        self.admit_large_requests();
        self.shrink_window_if_short();
    }

    /// Passes a complete request to its handler, unless the decoded request would need too much memory.
    fn begin(&mut self, stream: StreamId) {
        let call = self.open.get_mut(&stream).expect("a waiting call is open");
        let weight = call.asking.weight();
        if self.listener.budget.largest() < weight || !self.in_flight.takes_one(weight) {
            self.in_flight.bytes_reached();
            let never_fits = self.listener.budget.largest() < weight;
            return self
                .refuse(stream, &if never_fits { RequestError::ExceedsMemoryBudget.into() } else { too_many_bytes() });
        }
        self.in_flight.running += 1;
        self.in_flight.running_bytes += RUNNING_BYTES + weight;
        if SMALL_BYTES < weight {
            self.in_flight.settle();
        }
        (call.work, call.running_bytes) = (Some(call.asking.begin()), Some(RUNNING_BYTES + weight));
    }

    fn poll_each(&mut self, most: usize, next: impl Fn(&mut Calls) -> Option<StreamId>) {
        let mut began = None;
        for _ in 0..most.min(thresholds::CALLS_PER_TURN.get()) {
            let Some(stream) = next(self) else { return };
            self.poll(stream);
            let now = self.listener.clock.monotonic();
            if *began.get_or_insert(now) + TURN < now {
                return;
            }
        }
    }

    /// Returns whether any call can make progress. If not, `task` is woken when one can.
    pub(super) fn can_advance(&self, task: &Waker) -> bool {
        let has_work = !self.woken.is_empty() || self.may_begin() || self.may_pull() || self.may_feed(task);
        has_work || self.ready.any(task)
    }

    /// Whether streams wait for others to be read.
    pub(super) fn is_clogged(&self) -> bool {
        !self.in_flight.takes_responses() && (!self.pulled.is_empty() || self.is_fed())
    }

    fn may_begin(&self) -> bool {
        !self.waiting.is_empty()
            && self.in_flight.takes_answers()
            && self.in_flight.takes_call(self.in_flight.answers.len())
    }

    fn may_pull(&self) -> bool {
        !self.pulled.is_empty() && 0 < self.response_capacity()
    }

    pub(super) fn response_capacity(&self) -> usize {
        if self.in_flight.takes_responses() {
            thresholds::PULLED_RESPONSE_BYTES.get().saturating_sub(self.pulled_bytes)
        } else {
            0
        }
    }

    /// Records that the socket accepted `bytes`, and returns whether the output is now empty. `input_bytes` is the
    /// memory that the connection's loop holds. After the last write of a turn, the output refers to no response's buffer,
    /// because the reservations of those buffers may have ended.
    pub(super) fn sent(&mut self, bytes: usize, input_bytes: usize, is_last: bool) -> bool {
        self.wire.sent(bytes);
        let is_all = (is_last || self.wire.vectored_output().is_none()) && self.wire.output().is_empty();
        self.pulled_bytes = if is_all { 0 } else { self.pulled_bytes.saturating_sub(bytes) };
        while let Some(stream) = self.wire.next_drained() {
            self.forget_unsent(stream);
            self.wake(stream);
        }
        self.wire.release_buffers(self.listener.budget.is_crowded());
        self.in_flight.buffer_bytes = input_bytes + self.wire.buffer_bytes() + self.scratch_bytes();
        self.in_flight.settle();
        self.review.wrote(bytes, is_all);
        self.plan_review();
        is_all
    }

    /// Returns the size of the buffers in which responses are gathered.
    pub(super) fn scratch_bytes(&self) -> usize {
        self.gathered.capacity() + self.lengths.capacity() * size_of::<usize>()
    }

    pub(super) fn shrink_scratch(&mut self) {
        self.gathered.shrink_to_fit();
        self.lengths = Vec::new();
    }

    pub(super) fn wake(&mut self, stream: StreamId) {
        let Some(call) = self.open.get_mut(&stream) else { return };
        if !std::mem::replace(&mut call.is_listed, true) {
            if call.is_pulled { &mut self.pulled } else { &mut self.woken }.push_back(stream);
        }
    }

    fn poll(&mut self, stream: StreamId) {
        let Some(call) = self.open.get_mut(&stream) else { return };
        let Call { work, waker, answering, asking, is_listed, running_bytes, is_pulled, is_read, .. } = &mut **call;
        let is_read = *is_read;
        let wire = &mut self.wire;
        let gathered = &mut self.gathered;
        let clock = &*self.listener.clock;
        *is_listed = false;
        let Some(work) = work.as_mut().filter(|_| wire.total_queued() == 0 || wire.queued(stream) == 0) else {
            return;
        };
        // Trailers could not tell the client of a plain HTTP request that the response was cut short.
        let mut given = 0;
        let is_stream = asking.is_stream() || answering.is_plain();
        let lengths = &mut self.lengths;
        let mut keep = |memory: Reservation| self.given.extend((0 < memory.bytes()).then_some(memory));
        let is_over = loop {
            let Poll::Ready(piece) = work.as_mut().poll_next(&mut Context::from_waker(waker)) else { break false };
            self.in_flight.ran(running_bytes.take());
            match piece {
                Some(Piece::Opened { is_bulk }) => {
                    *is_pulled = is_bulk;
                    answering.begin(wire);
                    asking.opened(is_bulk, &mut self.in_flight);
                }
                Some(Piece::Message(message)) => {
                    let (len, memory) = answering.message(wire, gathered, lengths, message, clock);
                    given += len;
                    keep(memory);
                }
                Some(Piece::Last(message)) => {
                    keep(answering.message(wire, gathered, lengths, message, clock).1);
                    answering.end(wire, gathered, None);
                    break true;
                }
                Some(Piece::Begins { len }) => lengths.push(answering.begin_message(wire, len)),
                Some(Piece::Part(part, memory)) => {
                    keep(memory);
                    given += part.len();
                    lengths.last_mut().into_iter().for_each(|len| *len += part.len());
                    answering.part(wire, part);
                }
                Some(Piece::Then(next)) => *work = next,
                Some(Piece::Page(page)) => {
                    answering.page(wire, *page);
                    break true;
                }
                Some(Piece::Head(head)) => {
                    *is_pulled = !head.headers().contains_key("content-length");
                    answering.head(wire, &head, false);
                    asking.opened(false, &mut self.in_flight);
                }
                Some(Piece::Failed(status)) => {
                    answering.end(wire, gathered, Some(&status));
                    break true;
                }
                None => {
                    answering.end(wire, gathered, None);
                    break true;
                }
            }
            if thresholds::STREAM_TURN_BYTES.get() <= given || *is_pulled && !self.in_flight.takes_responses() {
                *is_listed = true;
                if *is_pulled { &mut self.pulled } else { &mut self.woken }.push_back(stream);
                break false;
            }
        };
        self.pulled_bytes += if *is_pulled { given } else { 0 };
        if is_over {
            self.close(stream);
            return self.note_unsent(stream, is_stream, is_read);
        }
        answering.flush(wire, gathered);
        asking.renew_window(wire, stream, &mut self.in_flight, &self.listener);
        if asking.is_inside_message() {
            self.incomplete.entry(stream).or_default();
        } else {
            self.incomplete.remove(&stream);
        }
        self.note_unsent(stream, is_stream, is_read);
    }

    /// Ends a call that its handler has not ended.
    pub(super) fn refuse(&mut self, stream: StreamId, status: &Status) {
        let mut call = self.close(stream).expect("only an open call is refused");
        call.answering.end(&mut self.wire, &mut self.gathered, Some(status));
        self.note_unsent(stream, call.asking.is_stream() || call.answering.is_plain(), call.is_read);
    }

    /// Ends the plain HTTP calls whose client has not begun to send its request, so that they do not delay a shutdown.
    pub(super) fn refuse_silent_calls(&mut self) {
        let silent = self.open.iter().filter(|(_, call)| call.answering.is_plain() && call.asking.is_silent());
        for stream in Vec::from_iter(silent.map(|(stream, _)| *stream)) {
            self.refuse(stream, &RequestError::Stopped.into());
        }
    }

    /// Counts what is queued for a call, and keeps its reservations until that is sent. What a stream leaves unsent is counted
    /// apart, so that watches and other calls do not wait for each other.
    fn note_unsent(&mut self, stream: StreamId, is_stream: bool, is_read: bool) {
        let reservations = self.given.drain(..);
        mutant!(self.listener.mutants(), UnsentResponseUncounted, when 0 < self.wire.total_queued() =>
            return self.lengths.clear());
        if 0 < self.wire.total_queued() {
            let unsent = if is_stream { &mut self.in_flight.responses } else { &mut self.in_flight.answers };
            unsent.set(stream, self.wire.queued(stream), &self.lengths, reservations);
            if is_read {
                unsent.mark_as_read(stream);
            }
        }
        self.lengths.clear();
    }

    /// Forgets a call whose stream is gone.
    pub(super) fn forget(&mut self, stream: StreamId) {
        self.forget_unsent(stream);
        self.close(stream);
    }

    /// Forgets a call, but not what it has left to send.
    fn close(&mut self, stream: StreamId) -> Option<Box<Call>> {
        let mut call = self.open.remove(&stream)?;
        call.asking.release(&mut self.in_flight);
        self.in_flight.ran(call.running_bytes);
        assert!(
            !self.open.is_empty() || self.in_flight.holds_no_request(),
            "requests are counted without an open call"
        );
        call.deadline.into_iter().for_each(|at| _ = self.deadlines.remove(&(at, stream)));
        self.incomplete.remove(&stream);
        if call.work.is_none() {
            self.waiting.remove(&stream);
            self.forget_upload(stream);
        }
        for listed in [&mut self.woken, &mut self.pulled] {
            if thresholds::CALLS_PER_TURN.get() + 2 * self.open.len() < listed.len() {
                listed.retain(|stream| self.open.contains_key(stream));
            }
        }
        Some(call)
    }

    fn forget_unsent(&mut self, stream: StreamId) {
        self.in_flight.answers.remove(stream);
        self.in_flight.responses.remove(stream);
    }
}
