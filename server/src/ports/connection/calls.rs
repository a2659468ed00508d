//! The calls of one connection, from their headers to their last answer.
//!
//! A call is a record with a future, polled when it was woken. A unary call that has begun is polled whatever its client
//! does, for it may hold something that others wait for. A watch stream is pulled: only while its client takes what it gave.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use evenkeel_http2::{Connection, Error, ErrorCode, StreamId};
use tokio::sync::OwnedSemaphorePermit;
use tonic::Status;

use super::answers::Answering;
use super::in_flight::InFlight;
use super::ready::Ready;
use super::requests::Asking;
use super::{Site, Visitor};
use crate::service::call::{Piece, Work};

/// Calls that begin in one turn; as many go on, and as many streams are pulled.
const CALLS_PER_TURN: usize = 512;
/// Or as many as take so long.
const TURN: Duration = Duration::from_millis(1);
/// A connection with more takes its turns in a queue with the others of its kind.
const MANY_CALLS: usize = 256;
/// Streams that take all the room, and of which none is read for so long, are reset for the sake of the others.
const CLOGGED_MAX: Duration = Duration::from_secs(30);
/// What streams may give ahead of what the socket has taken.
const PULLED_BYTES_MAX: usize = 192 << 10;
/// What one stream gives before it is the next one's turn.
const STREAM_TURN_BYTES: usize = 32 << 10;
/// No call begins while more answers than these wait for their client, and take all the room for answers.
const UNSENT_ANSWERS_MAX: usize = 64;

pub(super) struct Call {
    pub(super) asking: Asking,
    pub(super) answering: Answering,
    pub(super) work: Option<Work>,
    pub(super) waker: Waker,
    pub(super) deadline: Option<Duration>,
    /// It counts among those in flight.
    pub(super) is_running: bool,
    /// It gives only as much as the connection has room for.
    pub(super) is_pulled: bool,
    /// It stands in `woken` or `pulled`.
    pub(super) is_listed: bool,
}

pub(super) struct Calls {
    pub(super) http2: Connection,
    pub(super) site: Arc<Site>,
    pub(super) visitor: Visitor,
    pub(super) in_flight: InFlight,
    pub(super) ready: Arc<Ready>,
    pub(super) open: BTreeMap<StreamId, Box<Call>>,
    /// Requests that wait for a window.
    pub(super) large: BTreeSet<StreamId>,
    /// Whole requests that have not begun.
    pub(super) waiting: BTreeSet<StreamId>,
    pub(super) deadlines: BTreeSet<(Duration, StreamId)>,
    /// Set while streams wait for others to be read.
    unclog_at: Option<Duration>,
    woken: VecDeque<StreamId>,
    /// Open streams that may have something to give.
    pulled: VecDeque<StreamId>,
    pub(super) pulled_bytes: usize,
    feeds_first: bool,
    /// Small messages of one stream, to leave in one frame.
    pub(super) gathered: Vec<u8>,
}

impl Calls {
    pub(super) fn new(site: &Arc<Site>, visitor: Visitor) -> Calls {
        Calls {
            http2: Connection::server(site.limits.clone(), site.clock.monotonic()),
            site: site.clone(),
            visitor,
            in_flight: InFlight::new(site),
            ready: Arc::default(),
            open: BTreeMap::new(),
            large: BTreeSet::new(),
            waiting: BTreeSet::new(),
            deadlines: BTreeSet::new(),
            unclog_at: None,
            woken: VecDeque::new(),
            pulled: VecDeque::new(),
            pulled_bytes: 0,
            feeds_first: false,
            gathered: Vec::new(),
        }
    }

    /// So many that a turn may take all its time.
    pub(super) fn are_many(&self) -> bool {
        MANY_CALLS < self.open.len()
    }

    /// With many calls, waits for a place among the runtime's ready tasks. Heartbeats stand in that same queue: behind a
    /// thousand full turns they would come too late.
    pub(super) async fn queue_up(&mut self) -> Option<OwnedSemaphorePermit> {
        let places = self.are_many().then(|| self.site.full_turns.clone())?;
        let place = places.acquire_owned().await.expect("it is never closed");
        tokio::task::yield_now().await;
        Some(place)
    }

    /// As many as go in one turn, of a connection that has ended.
    pub(super) fn forget_some(&mut self) {
        for stream in Vec::from_iter(self.open.keys().copied().take(MANY_CALLS)) {
            self.forget(stream);
        }
    }

    pub(super) fn next_tick(&self) -> Option<Duration> {
        self.deadlines.first().map(|(at, _)| *at).into_iter().chain(self.unclog_at).chain(self.http2.next_tick()).min()
    }

    pub(super) fn tick(&mut self, now: Duration) -> Result<(), Error> {
        while let Some(&(_, stream)) = self.deadlines.first().filter(|(at, _)| *at <= now) {
            self.refuse(stream, &Status::deadline_exceeded("context deadline exceeded"));
        }
        if self.unclog_at.take_if(|at| *at <= now).is_some() {
            while let Some(stream) = self.in_flight.responses.largest().filter(|_| !self.in_flight.takes_responses()) {
                // After this code etcd's clients resume.
                self.http2.reset(stream, ErrorCode::InternalError);
                self.in_flight.bytes_reached();
                self.forget(stream);
            }
        }
        self.http2.tick(now)
    }

    /// Lets calls go on, and new ones begin.
    pub(super) fn advance(&mut self) {
        self.ready.take().into_iter().for_each(|stream| self.wake(stream));
        self.poll_each(self.woken.len(), |calls| calls.woken.pop_front());
        self.poll_each(self.waiting.len(), |calls| {
            let stream = calls.may_begin().then(|| calls.waiting.pop_first())??;
            let call = calls.open.get_mut(&stream).expect("who waits is open");
            (call.work, call.is_running) = (Some(call.asking.begin()), true);
            calls.in_flight.running += 1;
            Some(stream)
        });
        // By turns: who comes first may take all the room.
        self.feeds_first ^= 0 < self.room_for_responses();
        for feeds in [self.feeds_first, !self.feeds_first] {
            match feeds {
                true => self.feed(),
                false => self.poll_each(CALLS_PER_TURN, |calls| calls.may_pull().then(|| calls.pulled.pop_front())?),
            }
        }
        self.let_large_in();
    }

    fn poll_each(&mut self, most: usize, next: impl Fn(&mut Calls) -> Option<StreamId>) {
        let mut began = None;
        for _ in 0..most.min(CALLS_PER_TURN) {
            let Some(stream) = next(self) else { return };
            self.poll(stream);
            let now = self.site.clock.monotonic();
            if *began.get_or_insert(now) + TURN < now {
                return;
            }
        }
    }

    /// If not, `task` is woken when a call can.
    pub(super) fn can_advance(&self, task: &Waker) -> bool {
        let has_work = !self.woken.is_empty() || self.may_begin() || self.may_pull() || self.may_feed(task);
        // The feed may have got events since the timer was seen to.
        has_work || self.unclog_at.is_none() && self.is_clogged() || self.ready.any(task)
    }

    fn is_clogged(&self) -> bool {
        !self.in_flight.takes_responses() && (!self.pulled.is_empty() || self.is_fed())
    }

    fn may_begin(&self) -> bool {
        let is_read = self.in_flight.answers.len() <= UNSENT_ANSWERS_MAX || self.in_flight.takes_answers();
        !self.waiting.is_empty() && is_read && self.in_flight.takes_call(self.in_flight.answers.len())
    }

    fn may_pull(&self) -> bool {
        !self.pulled.is_empty() && 0 < self.room_for_responses()
    }

    pub(super) fn room_for_responses(&self) -> usize {
        if self.in_flight.takes_responses() { PULLED_BYTES_MAX.saturating_sub(self.pulled_bytes) } else { 0 }
    }

    /// The socket has taken so much. True when that was all.
    pub(super) fn sent(&mut self, bytes: usize) -> bool {
        self.http2.sent(bytes);
        let is_all = self.http2.output().is_empty();
        self.pulled_bytes = if is_all { 0 } else { self.pulled_bytes.saturating_sub(bytes) };
        while let Some(stream) = self.http2.next_drained() {
            self.forget_unsent(stream);
            self.wake(stream);
        }
        self.in_flight.settle(self.http2.queued_in_all());
        self.visitor.asker.outlet.set_open(self.in_flight.takes_answers());
        self.unclog_at = self.is_clogged().then(|| self.unclog_at.unwrap_or(self.site.clock.monotonic() + CLOGGED_MAX));
        is_all
    }

    pub(super) fn wake(&mut self, stream: StreamId) {
        let Some(call) = self.open.get_mut(&stream) else { return };
        if !std::mem::replace(&mut call.is_listed, true) {
            if call.is_pulled { &mut self.pulled } else { &mut self.woken }.push_back(stream);
        }
    }

    fn poll(&mut self, stream: StreamId) {
        let Some(call) = self.open.get_mut(&stream) else { return };
        let Call { work, waker, answering, asking, is_listed, is_running, is_pulled, .. } = &mut **call;
        let (http2, gathered, clock) = (&mut self.http2, &mut self.gathered, &*self.site.clock);
        *is_listed = false;
        let Some(work) = work.as_mut().filter(|_| http2.queued_in_all() == 0 || http2.queued(stream) == 0) else {
            return;
        };
        let mut given = 0;
        let is_over = loop {
            let Poll::Ready(piece) = work.as_mut().poll_next(&mut Context::from_waker(waker)) else { break false };
            self.in_flight.running -= usize::from(std::mem::take(is_running));
            match piece {
                Some(Piece::Opened { is_bulk }) => {
                    *is_pulled = is_bulk;
                    answering.begin(http2);
                    asking.opened(&mut self.in_flight);
                }
                Some(Piece::Message(message)) => given += answering.message(http2, gathered, message, clock),
                Some(Piece::Last(message)) => {
                    answering.message(http2, gathered, message, clock);
                    answering.end(http2, gathered, None);
                    break true;
                }
                Some(Piece::Begins { len }) => answering.begin_message(http2, len),
                Some(Piece::Part(part)) => {
                    given += part.len();
                    http2.send_data(stream, part, false);
                }
                Some(Piece::Then(next)) => *work = next,
                Some(Piece::Page(page)) => {
                    answering.page(http2, *page);
                    break true;
                }
                Some(Piece::Failed(status)) => {
                    answering.end(http2, gathered, Some(&status));
                    break true;
                }
                None => {
                    answering.end(http2, gathered, None);
                    break true;
                }
            }
            if STREAM_TURN_BYTES <= given || *is_pulled && !self.in_flight.takes_responses() {
                *is_listed = true;
                if *is_pulled { &mut self.pulled } else { &mut self.woken }.push_back(stream);
                break false;
            }
        };
        self.pulled_bytes += if *is_pulled { given } else { 0 };
        if is_over {
            return self.finish(stream);
        }
        answering.flush(http2, gathered);
        if *is_pulled && 0 < http2.queued_in_all() {
            self.in_flight.responses.set(stream, http2.queued(stream));
        } else if answering.is_in_parts() {
            // An answer like any other: watches neither wait for it nor keep it waiting.
            self.in_flight.answers.set(stream, http2.queued(stream));
        }
        asking.renew_window(http2, stream, &mut self.in_flight, &self.site);
    }

    /// Ends a call that its handler has not ended.
    pub(super) fn refuse(&mut self, stream: StreamId, status: &Status) {
        let call = self.open.get_mut(&stream).expect("only an open call is refused");
        call.answering.end(&mut self.http2, &mut self.gathered, Some(status));
        self.finish(stream);
    }

    /// All is said. What a stream leaves unsent keeps no unary call waiting: its client may never read it.
    fn finish(&mut self, stream: StreamId) {
        let is_stream = self.forget(stream).is_some_and(|call| call.asking.is_stream());
        if 0 < self.http2.queued_in_all() {
            let unsent = if is_stream { &mut self.in_flight.responses } else { &mut self.in_flight.answers };
            unsent.set(stream, self.http2.queued(stream));
            self.visitor.asker.outlet.set_open(self.in_flight.takes_answers());
        }
    }

    pub(super) fn forget(&mut self, stream: StreamId) -> Option<Box<Call>> {
        self.forget_unsent(stream);
        let mut call = self.open.remove(&stream)?;
        call.asking.release(&mut self.in_flight);
        self.in_flight.running -= usize::from(call.is_running);
        call.deadline.into_iter().for_each(|at| _ = self.deadlines.remove(&(at, stream)));
        if call.work.is_none() {
            self.waiting.remove(&stream);
            self.large.remove(&stream);
        }
        for listed in [&mut self.woken, &mut self.pulled] {
            if CALLS_PER_TURN + 2 * self.open.len() < listed.len() {
                listed.retain(|stream| self.open.contains_key(stream));
            }
        }
        Some(call)
    }

    fn forget_unsent(&mut self, stream: StreamId) {
        self.in_flight.answers.set(stream, 0);
        if self.in_flight.responses.set(stream, 0) {
            self.unclog_at = None;
        }
    }
}
