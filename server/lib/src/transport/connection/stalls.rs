//! Takes memory back from clients that have stopped reading or sending, but only while other calls need it.
//!
//! A connection that holds such memory is reviewed once a second. A stream has stalled if almost none of its bytes moved since the
//! last review. It is ended if the member was short of the memory at both reviews, or if it has kept another backup or calls of its own
//! connection waiting for [`CLOGGED_MAX`]. If the socket itself takes nothing, no status would arrive, so the connection is closed.
//!
//! A stream that stalled between two messages ends with `Unavailable`. In the middle of a message, grpc-go ignores the status in the
//! trailers and reports `Internal: unexpected EOF`, and a streaming call would accept a padded message as a real one. However, grpc-go
//! does report a closed connection and a reset. The connection is therefore closed if that affects no other call, and otherwise
//! only the stream is reset.
//!
//! Only a few large requests are admitted at a time, so a long queue of stalled uploads would delay a healthy one by a review for each
//! few. Once an upload has been ended, others therefore lose their reservation as soon as they pause. They may still complete within
//! their connection's share, and many of them are reviewed at the same time, at shorter intervals.
//!
//! Unread responses can form such a queue too, but their memory is in use from the start. Once one has been ended with a long queue behind
//! it, the others are therefore ended as soon as their client has granted no window for a short interval. A full socket is no such
//! evidence, because TCP reports the progress of a slow reader only in large steps.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use evenkeel_http2::{Error, ErrorCode, StreamId};
use evenkeel_raft::mutant;

use super::calls::{CLOGGED_MAX, Calls};
use super::in_flight::too_many_bytes;
use super::responses;
use crate::error::RequestError;
use crate::member::budget::Pool;

const REVIEW_INTERVAL: Duration = Duration::from_secs(1);
/// A stream that moves fewer bytes between two reviews has stalled.
const STREAM_PROGRESS_BYTES: usize = 16 << 10;
/// The same threshold for a connection. While the connection makes progress, streams that only wait for their turn have
/// not stalled.
const CONNECTION_PROGRESS_BYTES: usize = 64 << 10;
/// For this long after a stalled call was ended,
const SUSPICION: Duration = Duration::from_secs(10);
/// an upload that pauses for this long loses its reservation to waiting requests,
const PAUSE_MAX: Duration = Duration::from_millis(5);
/// provided that its connection's share is at least this large.
const UNRESERVED_SHARE_MIN: usize = 16 << 20;
/// During that time, requests without a reservation and unread responses are reviewed at this interval.
const SHORT_INTERVAL: Duration = Duration::from_millis(250);

/// The bytes that a stream had left when it last made progress, and the time of that review.
#[derive(Default)]
pub(super) struct Progress(Option<(usize, Duration)>);

impl Progress {
    /// For how long the stream has stalled, given how many bytes it has `left` to move.
    fn stalled_for(&mut self, left: usize, now: Duration) -> Duration {
        self.0.take_if(|(before, _)| STREAM_PROGRESS_BYTES <= before.abs_diff(left));
        now - self.0.get_or_insert((left, now)).1
    }
}

/// The state of the connection's periodic review.
#[derive(Default)]
pub(super) struct Review {
    due: Option<Duration>,
    short_due: Option<Duration>,
    /// When the unread responses are ended, unless the socket takes a byte before.
    silence_due: Option<Duration>,
    /// When the uploads are checked for a pause, and the bytes that they lacked when that was planned.
    pause_check: Option<(Duration, usize)>,
    /// Bytes that the socket has taken since the last review.
    written: usize,
    /// The socket did not take all of the last write.
    pub(super) is_blocked: bool,
    lacked_for_responses: bool,
    lacked_for_requests: bool,
}

impl Review {
    pub(super) fn next_tick(&self) -> Option<Duration> {
        [self.due, self.short_due, self.silence_due, self.pause_check.map(|(at, _)| at)].into_iter().flatten().min()
    }

    /// Records that the socket has taken `bytes`, and whether that was all of the output.
    pub(super) fn wrote(&mut self, bytes: usize, is_all: bool) {
        (self.written, self.is_blocked) = (self.written.saturating_add(bytes), !is_all);
        self.silence_due.take_if(|_| 0 < bytes);
    }
}

impl Calls {
    /// Plans the next review if the connection holds memory that it could lose, or waits for some.
    pub(super) fn plan_review(&mut self) {
        let is_worth_it = self.review.is_blocked
            || 0 < self.in_flight.answers.len() + self.in_flight.responses.len()
            || !self.uploads.is_empty()
            || !self.partial.is_empty()
            || !self.waiting.is_empty()
            || 0 < self.wire.unfinished_header_bytes();
        if is_worth_it && self.review.due.is_none() {
            self.review.due = Some(self.listener.clock.monotonic() + REVIEW_INTERVAL);
            (self.review.written, self.review.lacked_for_responses) = (0, self.lacks_for_responses());
            self.review.lacked_for_requests = self.lacks_for_requests();
        }
        if self.review.pause_check.is_none() && self.lacks_for_requests() && self.suspects_uploads() {
            self.review.pause_check = Some((self.listener.clock.monotonic() + PAUSE_MAX, self.missing_bytes()));
        }
        if self.review.short_due.is_none() && !self.partial.is_empty() && self.suspects_uploads() {
            self.review.short_due = Some(self.listener.clock.monotonic() + SHORT_INTERVAL);
        }
        if self.review.silence_due.is_none() && self.suspects_responses() {
            self.review.silence_due = Some(self.listener.clock.monotonic() + SHORT_INTERVAL);
        }
    }

    fn suspects_responses(&self) -> bool {
        0 < self.in_flight.answers.len() + self.in_flight.responses.len()
            && !self.review.is_blocked
            && self.listener.clock.monotonic().as_secs() < self.listener.suspects_responses_until.load(Relaxed)
            && self.client_info.call_info.allowance.account.contends_for(Pool::Large)
    }

    /// A small budget has no room for uploads without a reservation.
    fn suspects_uploads(&self) -> bool {
        UNRESERVED_SHARE_MIN < self.listener.budget.largest()
            && self.listener.clock.monotonic().as_secs() < self.listener.suspects_uploads_until.load(Relaxed)
    }

    fn missing_bytes(&self) -> usize {
        self.uploads.keys().map(|stream| self.open[stream].asking.missing()).sum()
    }

    fn unreserve_paused_uploads(&mut self, now: Duration) {
        let Some((_, missing)) = self.review.pause_check.take_if(|(at, _)| *at <= now) else { return };
        if missing.abs_diff(self.missing_bytes()) < STREAM_PROGRESS_BYTES
            && UNRESERVED_SHARE_MIN <= self.listener.budget.share()
        {
            for stream in std::mem::take(&mut self.uploads).into_keys() {
                let asking = &mut self.open.get_mut(&stream).expect("an upload is open").asking;
                asking.unreserve(&mut self.in_flight);
                self.partial.insert(stream, Progress(Some((asking.received_bytes, now))));
            }
        }
    }

    fn lacks_for_responses(&self) -> bool {
        let account = &self.client_info.call_info.allowance.account;
        account.budget().is_crowded()
            || [Pool::Rows, Pool::Small, Pool::Large].into_iter().any(|pool| account.contends_for(pool))
    }

    fn lacks_for_requests(&self) -> bool {
        !self.uploads.is_empty() && self.client_info.call_info.allowance.account.contends_for(Pool::Requests)
    }

    pub(super) fn review_if_due(&mut self, now: Duration) -> Result<(), Error> {
        self.unreserve_paused_uploads(now);
        if self.review.short_due.take_if(|due| *due <= now).is_some() {
            self.end_partial(self.listener.budget.is_low().then_some(SHORT_INTERVAL), now);
        }
        if self.review.silence_due.take_if(|due| *due <= now).is_some() && self.suspects_responses() {
            self.end_unread(Duration::ZERO, true, now)?;
        }
        if self.review.due.take_if(|due| *due <= now).is_none() {
            return Ok(());
        }
        let is_slow = self.review.written < CONNECTION_PROGRESS_BYTES;
        let is_short = self.lacks_for_responses();
        let is_urgent = is_short && self.review.lacked_for_responses;
        if is_urgent && is_slow && self.review.is_blocked {
            self.suspect_responses(now);
            return Err(self.wire.abort(Error::Stalled));
        }
        let allowance = &self.client_info.call_info.allowance;
        // A slow backup is not ended in a hurry, because the kernel's buffers can hide its progress for many seconds.
        if is_short || 0 < allowance.waiting() || allowance.account.contends_for(Pool::Backups) {
            self.end_unread(if is_urgent { REVIEW_INTERVAL } else { CLOGGED_MAX }, is_slow, now)?;
        }
        let is_urgent = self.review.lacked_for_requests && self.lacks_for_requests();
        self.end_uploads(if is_urgent { Some(REVIEW_INTERVAL) } else { self.large.first().map(|_| CLOGGED_MAX) }, now);
        let is_short = self.listener.budget.is_low() || self.listener.budget.has_waiters(Pool::Requests);
        self.end_partial(is_short.then_some(REVIEW_INTERVAL), now);
        Ok(())
    }

    fn suspect_responses(&self, now: Duration) {
        if self.listener.budget.has_long_queue(Pool::Large) {
            self.listener.suspects_responses_until.store((now + SUSPICION).as_secs(), Relaxed);
        }
    }

    fn end_unread(&mut self, timeout: Duration, is_slow: bool, now: Duration) -> Result<(), Error> {
        mutant!(self.listener.mutants(), UnreadResponseStays => return Ok(()));
        let wire = &self.wire;
        let has_stalled = |(stream, progress): (StreamId, &mut Progress)| {
            let stalled_for = progress.stalled_for(wire.queued(stream), now);
            (timeout <= stalled_for && (is_slow || wire.is_window_exhausted(stream))).then_some(stream)
        };
        let unsent = self.in_flight.answers.progress().chain(self.in_flight.responses.progress());
        let stalled = Vec::from_iter(unsent.filter_map(has_stalled));
        // Only a full review is evidence, or a suspicion could keep itself alive.
        if !stalled.is_empty() && REVIEW_INTERVAL <= timeout {
            self.suspect_responses(now);
        }
        let (at_boundary, in_message): (Vec<_>, Vec<_>) =
            stalled.into_iter().partition(|stream| self.is_between_messages(*stream));
        at_boundary.into_iter().for_each(|stream| self.end_unread_stream(stream));
        if !in_message.is_empty() && in_message.len() == self.wire.streams() {
            self.in_flight.bytes_reached();
            // The GOAWAY tells the client that calls which are still on their way were not processed and can be retried.
            return Err(self.wire.abort(Error::Stalled));
        }
        in_message.into_iter().for_each(|stream| self.end_unread_stream(stream));
        Ok(())
    }

    fn is_between_messages(&self, stream: StreamId) -> bool {
        mutant!(self.listener.mutants(), StatusInsideMessage => return true);
        let queued = self.wire.queued(stream);
        [&self.in_flight.answers, &self.in_flight.responses].iter().any(|unsent| unsent.is_boundary(stream, queued))
    }

    /// Ends a stream that is not being read, and drops its queued bytes.
    pub(super) fn end_unread_stream(&mut self, stream: StreamId) {
        if self.is_between_messages(stream) {
            responses::cut(&mut self.wire, stream, &RequestError::NoMemoryForResponse.into());
        } else if self.in_flight.responses.contains(stream) {
            // etcd's clients resume a watch after `Internal`, but give up after `ResourceExhausted`.
            self.wire.reset(stream, ErrorCode::InternalError);
        } else {
            // gRPC maps this code to `ResourceExhausted`. Only `REFUSED_STREAM` maps to `Unavailable`, but it would make
            // the client repeat a write that has been applied.
            self.wire.reset(stream, ErrorCode::EnhanceYourCalm);
        }
        self.in_flight.bytes_reached();
        self.forget(stream);
    }

    fn end_uploads(&mut self, timeout: Option<Duration>, now: Duration) {
        mutant!(self.listener.mutants(), StalledUploadStays => return);
        let open = &self.open;
        let stalled = self.uploads.iter_mut().filter_map(|(stream, progress)| {
            let stalled_for = progress.stalled_for(open[stream].asking.missing(), now);
            (timeout? <= stalled_for).then_some(*stream)
        });
        Vec::from_iter(stalled).into_iter().for_each(|stream| self.end_request(stream, now));
    }

    fn end_partial(&mut self, timeout: Option<Duration>, now: Duration) {
        let open = &self.open;
        // A request that waits for its admission cannot make progress.
        self.partial.retain(|stream, _| !self.large.contains(stream) && !open[stream].asking.is_admitted());
        let stalled = self.partial.iter_mut().filter_map(|(stream, progress)| {
            let stalled_for = progress.stalled_for(open[stream].asking.received_bytes, now);
            (timeout? <= stalled_for).then_some(*stream)
        });
        Vec::from_iter(stalled).into_iter().for_each(|stream| self.end_request(stream, now));
    }

    fn end_request(&mut self, stream: StreamId, now: Duration) {
        self.listener.suspects_uploads_until.store((now + SUSPICION).as_secs(), Relaxed);
        self.in_flight.bytes_reached();
        self.refuse(stream, &too_many_bytes());
    }
}
