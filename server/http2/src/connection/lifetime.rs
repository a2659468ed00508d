//! Timers and connection shutdown.
//!
//! A server shuts a connection down gracefully in two steps. It first sends a GOAWAY, followed by a ping. When the ping
//! is acknowledged, every request that the client sent before it saw the GOAWAY has arrived, and a second GOAWAY gives
//! the ID of the last one. As a result, no request is refused.

use std::time::Duration;

use super::send::Flow;
use super::{Connection, PrefaceState};
use crate::frame::{CONNECTION, STREAM_MAX, kind};
use crate::streams::Streams;
use crate::{Error, ErrorCode, Headers, StreamId};

pub(super) const SHUTDOWN_PING: &[u8; 8] = b"farewell";
const KEEP_ALIVE_PING: &[u8; 8] = b"anybody?";
/// Buffers shrink to the size that they needed during this period.
const TRIM_PERIOD: Duration = Duration::from_secs(5);
/// `release_buffers` frees a header buffer above this size without waiting for the next trim.
const KEPT_HEADER_BYTES: usize = 64 << 10;
/// The send methods do not receive the current time. A stall is therefore timed from the next input, or from a tick
/// that is at most this much later.
const STALL_NOTICED_WITHIN: Duration = Duration::from_secs(1);
/// A reset counts as a rapid reset for at most this long after its stream was opened.
const YOUTH: Duration = Duration::from_millis(1);

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Phase {
    Open,
    Leaving { until: Duration },
    Gone { last: StreamId },
    Failed(Error),
}

pub(super) struct Timers {
    /// The latest time that the owner has passed in.
    pub now: Duration,
    began: Duration,
    heard: Duration,
    pinged: Option<Duration>,
    /// Whether the peer read output while we had paused reading from it.
    was_reading: bool,
    stalled: Option<Duration>,
    trimmed: Duration,
    /// Resets of streams above this ID count as rapid resets until this time.
    young: (StreamId, Duration),
}

impl Timers {
    pub fn new(now: Duration) -> Self {
        let young = (CONNECTION, now);
        Self { now, began: now, heard: now, pinged: None, was_reading: false, stalled: None, trimmed: now, young }
    }

    pub fn note_life(&mut self) {
        (self.heard, self.pinged, self.was_reading) = (self.now, None, false);
    }

    pub fn note_reading(&mut self) {
        self.was_reading = true;
    }

    pub fn note_progress(&mut self) {
        self.stalled = None;
    }

    pub fn is_young(&self, stream: StreamId) -> bool {
        self.young.0 < stream
    }
}

impl Connection {
    /// Starts a graceful shutdown of the connection. Open streams continue.
    pub fn go_away(&mut self, now: Duration) {
        if self.phase != Phase::Open {
            return;
        }
        if !self.is_server {
            return self.send_final_go_away();
        }
        self.output.go_away(STREAM_MAX, ErrorCode::NoError, "");
        self.output.frame(kind::PING, 0, CONNECTION, SHUTDOWN_PING);
        self.phase = Phase::Leaving { until: now.saturating_add(self.limits.go_away_timeout) };
    }

    /// Fails the connection with an error that the owner detected, and returns that error. A GOAWAY is added to the
    /// output.
    pub fn abort(&mut self, error: Error) -> Error {
        self.fail(error);
        error
    }

    /// Returns the memory held by the header and output buffers. Queued data is not included.
    pub fn buffer_bytes(&self) -> usize {
        self.output.capacity() + self.headers.capacity() + self.unfinished_header_bytes()
    }

    /// Frees the buffer of [`Connection::headers`] if it is large. If `is_short` is set, meaning that memory is low,
    /// also shrinks the output buffer if it is empty.
    pub fn release_buffers(&mut self, is_short: bool) {
        if KEPT_HEADER_BYTES < self.headers.capacity() {
            self.headers = Headers::default();
        }
        if is_short && self.output.len() == 0 {
            self.output.shrink();
        }
    }

    /// Returns whether the socket can be closed: this endpoint has sent its final GOAWAY or the server has sent one, no
    /// stream is open, and all output has been written.
    pub fn is_done(&self) -> bool {
        let is_gone = matches!(self.phase, Phase::Gone { .. } | Phase::Failed(_)) || self.peer.last_taken.is_some();
        is_gone && self.streams.len() == 0 && self.output.len() == 0
    }

    /// Returns the time at which [`Connection::tick`] is due, which may be in the past. Any other call can make it
    /// earlier.
    pub fn next_tick(&self) -> Option<Duration> {
        if matches!(self.phase, Phase::Failed(_)) {
            return None;
        }
        let stall = self.holds_much().then(|| self.stall_due().unwrap_or(self.timers.now + STALL_NOTICED_WITHIN));
        [self.greeting_due(), self.ping_due(), self.farewell_due(), self.trim_due(), stall].into_iter().flatten().min()
    }

    /// Runs the timers that are due, if any. After an error, the output contains a GOAWAY.
    pub fn tick(&mut self, now: Duration) -> Result<(), Error> {
        if let Phase::Failed(error) = self.phase {
            return Err(error);
        }
        self.advance(now);
        self.run_timers().inspect_err(|error| self.fail(*error))
    }

    fn run_timers(&mut self) -> Result<(), Error> {
        let now = self.timers.now;
        let has_come = |due: Option<Duration>| due.is_some_and(|due| due <= now);
        if has_come(self.greeting_due()) {
            return Err(Error::PrefaceTimeout);
        }
        if has_come(self.stall_due()) {
            return Err(Error::Stalled);
        }
        if self.timers.was_reading {
            self.timers.note_life();
        }
        if has_come(self.ping_due()) {
            if self.timers.pinged.replace(now).is_some() {
                return Err(Error::PingTimeout);
            }
            self.output.frame(kind::PING, 0, CONNECTION, KEEP_ALIVE_PING);
            // Earn flood credit for the acknowledgement of this ping.
            self.floods.note_traffic(0);
        }
        if has_come(self.farewell_due()) {
            self.send_final_go_away();
        }
        if has_come(self.trim_due()) {
            self.timers.trimmed = now;
            self.output.trim();
            self.streams.trim();
            if self.headers.is_big() {
                self.headers = Headers::default();
            }
        }
        Ok(())
    }

    pub(super) fn advance(&mut self, now: Duration) {
        let now = self.timers.now.max(now);
        self.timers.now = now;
        self.timers.stalled = self.holds_much().then(|| self.timers.stalled.unwrap_or(now));
        if self.timers.young.1 <= now {
            self.timers.young = (self.last_stream, now + YOUTH);
        }
    }

    fn holds_much(&self) -> bool {
        self.limits.stall_bytes < self.total_queued()
    }

    fn greeting_due(&self) -> Option<Duration> {
        self.timers.began.checked_add(self.limits.preface_timeout).filter(|_| self.peer.greeting != PrefaceState::Done)
    }

    fn stall_due(&self) -> Option<Duration> {
        self.timers.stalled?.checked_add(self.limits.stall_timeout)
    }

    /// Returns when the next keep-alive ping is due, or when the outstanding one times out.
    fn ping_due(&self) -> Option<Duration> {
        match self.timers.pinged {
            Some(pinged) => pinged.checked_add(self.limits.ping_timeout),
            // gRPC servers disconnect a client that pings without an active RPC.
            None if !self.is_server && self.streams.len() == 0 => None,
            None => self.timers.heard.checked_add(self.limits.ping_interval?),
        }
    }

    fn farewell_due(&self) -> Option<Duration> {
        if let Phase::Leaving { until } = self.phase { Some(until) } else { None }
    }

    fn trim_due(&self) -> Option<Duration> {
        let is_worth_it = self.output.is_big() || self.headers.is_big() || self.streams.has_much_to_spare();
        is_worth_it.then(|| self.timers.trimmed + TRIM_PERIOD)
    }

    /// Returns the last stream opened by the peer that the owner may have processed.
    fn last_taken(&self) -> StreamId {
        match self.phase {
            Phase::Gone { last } => last,
            _ if self.is_server => self.last_stream,
            _ => CONNECTION,
        }
    }

    pub(super) fn send_final_go_away(&mut self) {
        let last = self.last_taken();
        self.output.go_away(last, ErrorCode::NoError, "");
        self.phase = Phase::Gone { last };
    }

    pub(super) fn fail(&mut self, error: Error) {
        // gRPC clients increase their ping interval when they receive exactly this text.
        let why = if error == Error::PingFlood { "too_many_pings".into() } else { error.to_string() };
        self.output.go_away(self.last_taken(), error.code(), &why);
        self.phase = Phase::Failed(error);
        (self.streams, self.flow) = (Streams::default(), Flow::new());
        (self.headers, self.unfinished) = (Headers::default(), None);
    }
}
