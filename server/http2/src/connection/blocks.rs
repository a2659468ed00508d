//! Incoming header blocks: reassembles and decodes them, and handles them as a request, a response or trailers.
//!
//! Every block is decoded, even for a refused or closed stream, because later blocks depend on the HPACK table state.

use super::{Connection, Event, Phase, Received};
use crate::floods::Flood;
use crate::frame::{FrameHeader, PRIORITY_BYTES, flag, number_31};
use crate::streams::{Expect, Stream};
use crate::{Error, ErrorCode, StreamId};

/// A header list is decoded up to this many bytes beyond its limit, so that only the stream fails and not the
/// connection.
const EXCESS_BYTES_MAX: usize = 1 << 20;
const SMALL_CONTINUATION_BYTES: usize = 1 << 10;
/// A legitimate header list is at most `HONEST_LIST_BYTES` (enough for the static and dynamic tables) plus
/// `HONEST_INFLATION` times the size of its block.
const HONEST_LIST_BYTES: usize = 8 << 10;
const HONEST_INFLATION: usize = 64;

/// The contents of a HEADERS frame other than its header block.
#[derive(Clone, Copy)]
struct Start {
    stream: StreamId,
    end: bool,
    depends_on_itself: bool,
}

/// An incomplete header block that is waiting for a CONTINUATION frame.
pub(super) struct Unfinished {
    start: Start,
    block: Vec<u8>,
    small_frames: u32,
}

impl Unfinished {
    pub fn stream(&self) -> StreamId {
        self.start.stream
    }
}

impl Connection {
    /// Returns the memory held by a header block whose last frame has not arrived yet.
    pub fn unfinished_header_bytes(&self) -> usize {
        self.unfinished.as_ref().map_or(0, |unfinished| unfinished.block.capacity())
    }

    pub(super) fn on_headers(&mut self, head: FrameHeader, payload: &[u8]) -> Received {
        let content = head.content(payload)?;
        let depends_on_itself =
            head.has(flag::PRIORITY) && number_31(&payload[content.start - PRIORITY_BYTES..]) == head.stream.0;
        let start = Start { stream: head.stream, end: head.has(flag::END_STREAM), depends_on_itself };
        if head.has(flag::END_HEADERS) {
            return self.on_block(start, &payload[content]);
        }
        self.unfinished = Some(Unfinished { start, block: payload[content].to_vec(), small_frames: 0 });
        Ok(None)
    }

    pub(super) fn on_continuation(&mut self, head: FrameHeader, payload: &[u8]) -> Received {
        let mut unfinished = self.unfinished.take().expect("the order of frames was checked");
        unfinished.small_frames += u32::from(payload.len() < SMALL_CONTINUATION_BYTES);
        if self.limits.small_continuations < unfinished.small_frames {
            return Err(Error::ContinuationFlood);
        }
        if self.unpacked_bytes_max() < unfinished.block.len() + payload.len() {
            return Err(Error::HeadersTooLarge);
        }
        unfinished.block.extend_from_slice(payload);
        if head.has(flag::END_HEADERS) {
            return self.on_block(unfinished.start, &unfinished.block);
        }
        self.unfinished = Some(unfinished);
        Ok(None)
    }

    fn unpacked_bytes_max(&self) -> usize {
        EXCESS_BYTES_MAX.saturating_add(self.limits.header_list_bytes as usize)
    }

    fn on_block(&mut self, start: Start, block: &[u8]) -> Received {
        let Start { stream, end, .. } = start;
        let bytes_max = self.unpacked_bytes_max();
        self.decoder.decode(block, &mut self.headers, bytes_max)?;
        if let Some(inflated) = self.headers.size().checked_sub(HONEST_LIST_BYTES + HONEST_INFLATION * block.len()) {
            self.floods.count(Flood::InflatedHeaders, inflated as u64, &self.limits, self.timers.now)?;
        }
        let is_new = self.last_stream < stream;
        self.last_stream = self.last_stream.max(stream);
        if is_new && matches!(self.phase, Phase::Gone { .. }) {
            // The GOAWAY that we sent already refuses this stream.
            self.last_dropped = stream;
            self.floods.note_traffic(0);
            Ok(None)
        } else if !is_new && !self.is_open(stream) {
            match self.may_be_late(stream) {
                true => self.ignore(),
                false if stream < self.last_stream => Err(Error::protocol("a new stream with an old number")),
                false => Err(Error::Protocol(ErrorCode::StreamClosed, "headers on a stream that is closed")),
            }
        } else if start.depends_on_itself {
            self.stream_error(stream, ErrorCode::ProtocolError)
        } else if (self.limits.header_list_bytes as usize) < self.headers.size() {
            // grpc-go uses the same error code.
            self.stream_error(stream, ErrorCode::FrameSizeError)
        } else if is_new {
            self.on_request(stream, end)
        } else {
            self.on_response_or_trailers(stream, end)
        }
    }

    fn on_request(&mut self, id: StreamId, end: bool) -> Received {
        let mut stream = Stream::new(id, self.limits.stream_window, Expect::Body);
        stream.promised = self.headers.content_length();
        if !self.headers.is_request() || !stream.take_body(0, end) {
            return self.stream_error(id, ErrorCode::ProtocolError);
        }
        self.floods.note_traffic(0);
        if self.limits.streams as usize <= self.streams.len() {
            // A client that has not acknowledged our settings may not know the limit, so this is not a stream error.
            self.count(if self.peer.greeted.1.is_some() { Flood::StreamErrors } else { Flood::RapidResets })?;
            self.write_reset(id, ErrorCode::RefusedStream);
            return Ok(None);
        }
        self.streams.push(stream);
        Ok(Some(Event::Headers { stream: id, end }))
    }

    fn on_response_or_trailers(&mut self, id: StreamId, end: bool) -> Received {
        let stream = self.streams.get_mut(id).expect("the stream is open");
        let is_interim = self.headers.is_response() && matches!(self.headers.get(":status"), Some([b'1', _, _]));
        let is_well_formed = match stream.expect {
            Expect::Nothing => return self.stream_error(id, ErrorCode::StreamClosed),
            Expect::Response if is_interim && !end => return self.ignore(),
            Expect::Response => self.headers.is_response() && !is_interim,
            Expect::Body => self.headers.is_trailers() && end,
        };
        if !is_well_formed || !stream.take_body(0, end) {
            return self.stream_error(id, ErrorCode::ProtocolError);
        }
        if stream.is_over() {
            self.forget(id);
        }
        self.floods.note_traffic(0);
        Ok(Some(Event::Headers { stream: id, end }))
    }
}
