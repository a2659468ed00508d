//! What happens with time, and how a connection ends.
//!
//! A server goes away in two steps. It announces that it will, with a ping behind the news; when the ping returns, all
//! requests that the client sent unawares have come, and the second GOAWAY names the last. So none is refused.

use std::time::Duration;

use super::send::Flow;
use super::{Connection, Greeting};
use crate::frame::{CONNECTION, STREAM_MAX, kind};
use crate::streams::Streams;
use crate::{Error, ErrorCode, Headers, StreamId};

pub(super) const FAREWELL_PING: &[u8; 8] = b"farewell";
const KEEP_ALIVE_PING: &[u8; 8] = b"anybody?";
/// Buffers shrink to what they needed in this time.
const TRIM_PERIOD: Duration = Duration::from_secs(5);
/// A larger list of headers is not kept until then.
const KEPT_HEADER_BYTES: usize = 64 << 10;
/// Sending tells no time, so a stall is timed from the next input, or from a tick at most so much later.
const STALL_NOTICED_WITHIN: Duration = Duration::from_secs(1);
/// No stream is young for longer.
const YOUTH: Duration = Duration::from_millis(1);

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Phase {
    Open,
    Leaving { until: Duration },
    Gone { last: StreamId },
    Failed(Error),
}

pub(super) struct Timers {
    /// The latest that we were told.
    pub now: Duration,
    began: Duration,
    heard: Duration,
    pinged: Option<Duration>,
    /// The peer took output while we did not listen to it.
    was_reading: bool,
    stalled: Option<Duration>,
    trimmed: Duration,
    /// Streams after this one are young until then.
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
    /// Begins to end the connection in good order. Open streams go on.
    pub fn go_away(&mut self, now: Duration) {
        if self.phase != Phase::Open {
            return;
        }
        if !self.is_server {
            return self.take_no_more();
        }
        self.output.go_away(STREAM_MAX, ErrorCode::NoError, "");
        self.output.frame(kind::PING, 0, CONNECTION, FAREWELL_PING);
        self.phase = Phase::Leaving { until: now.saturating_add(self.limits.go_away_timeout) };
    }

    /// Ends the connection for a reason that only its owner knows, and returns that. A GOAWAY is in the output.
    pub fn abort(&mut self, error: Error) -> Error {
        self.fail(error);
        error
    }

    /// The memory of the buffers for headers and output. Queued data is not included.
    pub fn buffer_bytes(&self) -> usize {
        self.output.capacity() + self.headers.capacity() + self.unfinished_header_bytes()
    }

    /// Frees a large [`Connection::headers`] now. If memory `is_short`, also frees the output's buffer if that is empty.
    pub fn release_buffers(&mut self, is_short: bool) {
        if KEPT_HEADER_BYTES < self.headers.capacity() {
            self.headers = Headers::default();
        }
        if is_short && self.output.len() == 0 {
            self.output.shrink();
        }
    }

    /// Whether it is time to close: we or our server have gone away, no stream is open, and all is written.
    pub fn is_done(&self) -> bool {
        let is_gone = matches!(self.phase, Phase::Gone { .. } | Phase::Failed(_)) || self.peer.last_taken.is_some();
        is_gone && self.streams.len() == 0 && self.output.len() == 0
    }

    /// When [`Connection::tick`] is due, which may be in the past. Any other call can bring it forward.
    pub fn next_tick(&self) -> Option<Duration> {
        if matches!(self.phase, Phase::Failed(_)) {
            return None;
        }
        let stall = self.holds_much().then(|| self.stall_due().unwrap_or(self.timers.now + STALL_NOTICED_WITHIN));
        [self.greeting_due(), self.ping_due(), self.farewell_due(), self.trim_due(), stall].into_iter().flatten().min()
    }

    /// Does what is due, if anything. After an error a GOAWAY is in the output.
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
            // Which earns the answer.
            self.floods.note_traffic(0);
        }
        if has_come(self.farewell_due()) {
            self.take_no_more();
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
        self.limits.stall_bytes < self.queued_in_all()
    }

    fn greeting_due(&self) -> Option<Duration> {
        self.timers.began.checked_add(self.limits.preface_timeout).filter(|_| self.peer.greeting != Greeting::Done)
    }

    fn stall_due(&self) -> Option<Duration> {
        self.timers.stalled?.checked_add(self.limits.stall_timeout)
    }

    /// Ours, or its answer.
    fn ping_due(&self) -> Option<Duration> {
        match self.timers.pinged {
            Some(pinged) => pinged.checked_add(self.limits.ping_timeout),
            // Servers of gRPC send a client away that pings without a call.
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

    /// The last of the peer's streams that our owner may have acted on.
    fn last_taken(&self) -> StreamId {
        match self.phase {
            Phase::Gone { last } => last,
            _ if self.is_server => self.last_stream,
            _ => CONNECTION,
        }
    }

    pub(super) fn take_no_more(&mut self) {
        let last = self.last_taken();
        self.output.go_away(last, ErrorCode::NoError, "");
        self.phase = Phase::Gone { last };
    }

    pub(super) fn fail(&mut self, error: Error) {
        // Clients of gRPC ping less often after these very words.
        let why = if error == Error::PingFlood { "too_many_pings".into() } else { error.to_string() };
        self.output.go_away(self.last_taken(), error.code(), &why);
        self.phase = Phase::Failed(error);
        (self.streams, self.flow) = (Streams::default(), Flow::new());
        (self.headers, self.unfinished) = (Headers::default(), None);
    }
}
