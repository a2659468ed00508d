//! Takes memory back from clients that have stopped reading or sending.
//!
//! There is one rule: a stream is ended if it has made no progress for [`STALL_MAX`] while another call has needed its memory.
//! Streams are ended one at a time, until no call needs more. The calls that have queued up behind it may be stalled too, so
//! [new calls overtake them](crate::member::budget::Budget::let_new_calls_pass).
//!
//! A stream that stalled between two messages ends with `Unavailable`. In the middle of a message, grpc-go ignores the status in the
//! trailers and reports `Internal: unexpected EOF`, and a streaming call would accept a padded message as a real one. However, grpc-go
//! does report a closed connection and a reset. The connection is therefore closed if that affects no other call, and otherwise
//! only the stream is reset. If the socket itself takes nothing, no status would arrive, so the connection is closed too.

use std::time::Duration;

use evenkeel_http2::{Error, ErrorCode, StreamId};
use evenkeel_raft::mutant;
use tonic::Status;

use super::calls::Calls;
use super::responses;
use crate::error::RequestError;
use crate::member::budget::Pool;

/// This outlasts a garbage collection of the client and a few TCP retransmissions.
const STALL_MAX: Duration = Duration::from_secs(4);
const REVIEW_INTERVAL: Duration = Duration::from_millis(250);
/// Fewer bytes than this are no progress.
const PROGRESS_BYTES: usize = 16 << 10;
const RESPONSE_POOLS: [Pool; 4] = [Pool::Rows, Pool::Small, Pool::Large, Pool::Backups];

fn stalled_request() -> Status {
    Status::resource_exhausted(format!(
        "evenkeel: the request has stalled for {STALL_MAX:?} while other calls needed its memory; it had no effect"
    ))
}

/// A position in a stream, and since when the stream has been there while its memory was needed.
#[derive(Default)]
pub(super) struct Progress(Option<(usize, Duration)>);

impl Progress {
    fn stalled_for(&mut self, position: usize, is_needed: bool, now: Duration) -> Duration {
        self.0.take_if(|(before, _)| !is_needed || PROGRESS_BYTES <= before.abs_diff(position));
        if is_needed { now - self.0.get_or_insert((position, now)).1 } else { Duration::ZERO }
    }
}

/// The state of the connection's periodic review.
#[derive(Default)]
pub(super) struct Review {
    due: Option<Duration>,
    /// The bytes that the socket has taken, and their progress.
    written: usize,
    socket: Progress,
    /// The socket did not take all of the last write.
    pub(super) is_blocked: bool,
    /// The memory of the responses was needed at the last review.
    was_needed: bool,
}

impl Review {
    pub(super) fn next_tick(&self) -> Option<Duration> {
        self.due
    }

    /// Records that the socket has taken `bytes`, and whether that was all of the output.
    pub(super) fn wrote(&mut self, bytes: usize, is_all: bool) {
        (self.written, self.is_blocked) = (self.written.wrapping_add(bytes), !is_all);
    }
}

impl Calls {
    /// Plans the next review if the connection holds memory that it could lose, or waits for some.
    pub(super) fn plan_review(&mut self) {
        let is_worth_it = self.review.is_blocked
            || 0 < self.in_flight.answers.len() + self.in_flight.responses.len()
            || !self.incomplete.is_empty()
            || !self.waiting.is_empty()
            || 0 < self.wire.unfinished_header_bytes();
        if !is_worth_it {
            self.review.socket = Progress::default();
        } else if self.review.due.is_none() {
            self.review.due = Some(self.listener.clock.monotonic() + REVIEW_INTERVAL);
        }
    }

    pub(super) fn review_if_due(&mut self, now: Duration) -> Result<(), Error> {
        if self.review.due.take_if(|due| *due <= now).is_none() {
            return Ok(());
        }
        let timeout = STALL_MAX;
        mutant!(self.listener.mutants(), PauseCountsAsStall => let timeout = REVIEW_INTERVAL);
        self.review_requests(timeout, now);
        self.review_responses(timeout, now)
    }

    /// Whether a call waits for memory that this connection's responses hold, or may be rejected for the lack of it.
    fn needs_responses(&self) -> bool {
        let allowance = &self.client_info.call_info.allowance;
        let is_short = allowance.account.budget().is_crowded() || 0 < allowance.waiting() || self.is_clogged();
        is_short || RESPONSE_POOLS.into_iter().any(|pool| allowance.account.contends_for(pool))
    }

    /// The same for a request that is incomplete.
    fn needs_request(&self, stream: StreamId) -> bool {
        let account = &self.client_info.call_info.allowance.account;
        match self.open[&stream].asking.is_admitted() {
            true => account.contends_for(Pool::Requests) || !self.large.is_empty(),
            // A request that waits for its admission cannot make progress.
            false => !self.large.contains(&stream) && account.budget().is_low(),
        }
    }

    fn review_requests(&mut self, timeout: Duration, now: Duration) {
        mutant!(self.listener.mutants(), StalledUploadStays => return);
        for stream in Vec::from_iter(self.incomplete.keys().copied()) {
            let is_needed = self.needs_request(stream);
            let received = self.open[&stream].asking.received_bytes;
            let progress = self.incomplete.get_mut(&stream).expect("it was listed");
            if timeout <= progress.stalled_for(received, is_needed, now) {
                self.listener.budget.let_new_calls_pass(Pool::Requests);
                self.in_flight.bytes_reached();
                self.refuse(stream, &stalled_request());
                self.admit_large_requests();
            }
        }
    }

    fn review_responses(&mut self, timeout: Duration, now: Duration) -> Result<(), Error> {
        let is_needed = self.needs_responses();
        if !std::mem::replace(&mut self.review.was_needed, is_needed) && !is_needed {
            return Ok(());
        }
        let (wire, Review { socket, written, is_blocked, .. }) = (&self.wire, &mut self.review);
        let has_output = *is_blocked || 0 < wire.total_queued();
        let is_connection_stalled = timeout <= socket.stalled_for(*written, is_needed && has_output, now);
        let is_socket_stalled = is_connection_stalled && *is_blocked;
        // While the connection makes progress, a stream that has a window only waits for its turn.
        let has_stalled = |(stream, progress): (StreamId, &mut Progress)| {
            let is_still = timeout <= progress.stalled_for(wire.queued(stream), is_needed, now);
            (is_still && (is_connection_stalled || wire.is_window_exhausted(stream))).then_some(stream)
        };
        let unsent = self.in_flight.answers.progress().chain(self.in_flight.responses.progress());
        let stalled = Vec::from_iter(unsent.filter_map(has_stalled));
        mutant!(self.listener.mutants(), UnreadResponseStays => let stalled = Vec::new());
        if is_socket_stalled || !stalled.is_empty() {
            RESPONSE_POOLS.into_iter().for_each(|pool| self.listener.budget.let_new_calls_pass(pool));
        }
        let in_message = stalled.iter().filter(|stream| !self.is_between_messages(**stream));
        if is_socket_stalled || self.wire.streams() == 1 && in_message.count() == 1 {
            self.in_flight.bytes_reached();
            // The GOAWAY tells the client that calls which are still on their way were not processed and can be retried.
            return Err(self.wire.abort(Error::Stalled));
        }
        for stream in stalled {
            if self.needs_responses() {
                self.end_unread_stream(stream);
            }
        }
        Ok(())
    }

    fn is_between_messages(&self, stream: StreamId) -> bool {
        mutant!(self.listener.mutants(), StatusInsideMessage => return true);
        let queued = self.wire.queued(stream);
        [&self.in_flight.answers, &self.in_flight.responses].iter().any(|unsent| unsent.is_boundary(stream, queued))
    }

    /// Ends a stream that is not being read, and drops its queued bytes.
    fn end_unread_stream(&mut self, stream: StreamId) {
        if self.is_between_messages(stream) {
            responses::cut(&mut self.wire, stream, &RequestError::NoMemoryForResponse.into());
        } else if self.in_flight.responses.contains(stream) {
            // etcd's clients resume a watch after `Internal`, but give up after `ResourceExhausted`.
            self.wire.reset(stream, ErrorCode::InternalError);
        } else if self.in_flight.answers.is_read(stream) {
            // This is the only code that gRPC maps to `Unavailable`. The client may repeat the call without asking.
            self.wire.reset(stream, ErrorCode::RefusedStream);
        } else {
            // gRPC maps this code to `ResourceExhausted`.
            self.wire.reset(stream, ErrorCode::EnhanceYourCalm);
        }
        self.in_flight.bytes_reached();
        self.forget(stream);
    }
}
