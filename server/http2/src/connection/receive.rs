//! Parses input into frames, and handles incoming DATA frames and their flow control.
//!
//! Only stream windows apply backpressure to the peer. The connection window is replenished as data arrives, so an
//! unread stream never blocks the other streams.

use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};

use super::{Connection, Event, Phase, PrefaceState, Received};
use crate::floods::Flood;
use crate::frame::{CONNECTION, FrameHeader, HEAD_BYTES, PREFACE, WINDOW_MAX, flag, kind};
use crate::streams::Expect;
use crate::{Error, ErrorCode, StreamId};

/// Reading pauses while more than this many bytes are unsent. DATA frames alone stay far below this limit.
const UNSENT_BYTES_MAX: usize = 1 << 20;
/// The number of WINDOW_UPDATE frames in which a full window is replenished.
const UPDATES_PER_WINDOW: u32 = 4;

impl Connection {
    /// Consumes input up to the next event. Returns `None` if more input is needed. After an error, the output contains
    /// a GOAWAY.
    pub fn receive(&mut self, input: &mut BytesMut, now: Duration) -> Result<Option<Event>, Error> {
        if let Phase::Failed(error) = self.phase {
            return Err(error);
        }
        self.advance(now);
        if self.unread != input.len() {
            self.timers.note_life();
        }
        let unsent = self.output.len();
        let received = self.next_event(input);
        self.reply_bytes += self.output.len() - unsent;
        self.unread = input.len();
        received.inspect_err(|error| self.fail(*error))
    }

    /// Returns false while too many header and control frames are unsent. A client's own requests do not count, because
    /// the connection would deadlock if each endpoint waited for the other to read.
    pub fn wants_input(&self) -> bool {
        (if self.is_server { self.output.len() } else { self.reply_bytes }) <= UNSENT_BYTES_MAX
    }

    /// Allows the peer to send `bytes` more on this stream. The amount may exceed what has been received. Grants are
    /// batched until they add up to the peer's remaining window or to a quarter of the initial window.
    pub fn grant(&mut self, stream: StreamId, bytes: usize) {
        let Some(stream) = self.streams.get_mut(stream).filter(|stream| stream.expect != Expect::Nothing) else {
            return;
        };
        stream.granted = stream.granted.saturating_add(bytes.try_into().unwrap_or(u32::MAX));
        let left = stream.window.max(0) as u32;
        let step = stream.granted.min(WINDOW_MAX - left);
        if 0 < step && left.min(self.limits.stream_window / UPDATES_PER_WINDOW) <= step {
            stream.granted -= step;
            stream.window += step as i32;
            self.output.window_update(stream.id, step);
        }
    }

    fn next_event(&mut self, input: &mut BytesMut) -> Received {
        if let Some(stream) = self.peer.last_taken.and_then(|taken| self.streams.last().filter(|last| taken < *last)) {
            self.forget(stream);
            return Ok(Some(Event::Reset { stream, code: ErrorCode::RefusedStream }));
        }
        if self.peer.greeting == PrefaceState::Preface {
            if !input.starts_with(PREFACE) {
                return if PREFACE.starts_with(input) { Ok(None) } else { Err(Error::Preface) };
            }
            input.advance(PREFACE.len());
            self.peer.greeting = PrefaceState::Settings;
        }
        while let Some(head) = input.first_chunk().map(FrameHeader::parse) {
            self.check(head)?;
            let Some(payload) = input.get(HEAD_BYTES..HEAD_BYTES + head.len) else { break };
            let event = if head.kind == kind::DATA {
                let content = head.content(payload)?;
                input.advance(HEAD_BYTES + content.start);
                let data = input.split_to(content.len()).freeze();
                input.advance(head.len - content.end);
                self.on_data(head, data)?
            } else {
                let event = self.on_frame(head, payload)?;
                input.advance(HEAD_BYTES + head.len);
                event
            };
            if event.is_some() {
                return Ok(event);
            }
        }
        Ok(None)
    }

    /// Checks that a frame with this header is allowed in the current state.
    fn check(&self, head: FrameHeader) -> Result<(), Error> {
        if self.peer.greeting != PrefaceState::Done && (head.kind != kind::SETTINGS || head.has(flag::ACK)) {
            return Err(Error::Preface);
        }
        if self.unfinished.as_ref().map(|block| block.stream())
            != (head.kind == kind::CONTINUATION).then_some(head.stream)
        {
            return Err(Error::protocol("a header block whose frames do not follow each other"));
        }
        head.check(self.limits.frame_bytes)?;
        let is_even = head.stream.0.is_multiple_of(2);
        let is_idle = match head.kind {
            _ if head.stream == CONNECTION => false,
            kind::HEADERS if self.is_server => is_even,
            kind::HEADERS | kind::DATA | kind::RST_STREAM | kind::WINDOW_UPDATE => {
                is_even || self.last_stream < head.stream
            }
            _ => false,
        };
        if is_idle { Err(Error::protocol("a frame on a stream that was never opened")) } else { Ok(()) }
    }

    fn on_frame(&mut self, head: FrameHeader, payload: &[u8]) -> Received {
        match head.kind {
            kind::HEADERS => self.on_headers(head, payload),
            kind::CONTINUATION => self.on_continuation(head, payload),
            kind::PRIORITY => self.on_priority(head.stream, payload),
            kind::RST_STREAM => self.on_reset(head.stream, payload),
            kind::SETTINGS => self.on_settings(head, payload),
            kind::PING => self.on_ping(head, payload),
            kind::GOAWAY => self.on_go_away(payload),
            kind::WINDOW_UPDATE => self.on_window_update(head.stream, payload),
            _ => self.ignore(),
        }
    }

    fn on_data(&mut self, head: FrameHeader, data: Bytes) -> Received {
        let id = head.stream;
        let end = head.has(flag::END_STREAM);
        self.unrenewed += head.len as u32;
        if self.limits.connection_window / UPDATES_PER_WINDOW <= self.unrenewed {
            self.output.window_update(CONNECTION, std::mem::take(&mut self.unrenewed));
        }
        let Some(stream) = self.streams.get_mut(id) else {
            return match self.may_be_late(id) {
                true if data.is_empty() => self.ignore(),
                // A full window of small messages may have been in flight, so these frames do not count as a flood.
                true => Ok(None),
                false => self.stream_error(id, ErrorCode::StreamClosed),
            };
        };
        let assumed = self.peer.assumed_window.saturating_sub(self.limits.stream_window);
        stream.window -= head.len as i32;
        let is_overrun = 0 < head.len && stream.window < -(assumed as i32);
        match stream.expect {
            Expect::Response => return self.stream_error(id, ErrorCode::ProtocolError),
            Expect::Nothing => return self.stream_error(id, ErrorCode::StreamClosed),
            Expect::Body if is_overrun => return self.stream_error(id, ErrorCode::FlowControlError),
            Expect::Body => {}
        }
        if !stream.take_body(data.len(), end) {
            return self.stream_error(id, ErrorCode::ProtocolError);
        }
        if stream.is_over() {
            self.forget(id);
        } else if !end {
            // Return the padding to the window, and send batched grants if the peer's window is now low.
            self.grant(id, head.len - data.len());
            if data.is_empty() {
                return self.ignore();
            }
        }
        self.floods.note_traffic(0);
        Ok(Some(Event::Data { stream: id, data, end }))
    }

    /// Returns whether the peer may have sent a frame on this stream before it learned that the stream was closed.
    pub(super) fn may_be_late(&self, stream: StreamId) -> bool {
        !self.is_server || stream <= self.last_dropped
    }

    pub(super) fn ignore(&mut self) -> Received {
        self.count(Flood::EmptyFrames).map(|()| None)
    }

    /// Resets a stream because of an error by the peer. The owner gets an event only if the stream was open.
    pub(super) fn stream_error(&mut self, stream: StreamId, code: ErrorCode) -> Received {
        self.count(Flood::StreamErrors)?;
        self.write_reset(stream, code);
        Ok(self.forget(stream).then_some(Event::Reset { stream, code }))
    }
}
