//! What our owner sends: straight into the output when nothing stands before it, else queued, and then in turns.
//!
//! A stream with a queue is in exactly one of two places: among the turns, or among those whose own window is shut.
//! The latter cost nothing until it opens, however many they are.

use std::collections::{BTreeSet, VecDeque};

use bytes::{Buf, Bytes};

use super::{Connection, Phase};
use crate::frame::{FIRST_WINDOW, PAYLOAD_BYTES, STREAM_MAX};
use crate::headers::FIELD_OVERHEAD_BYTES;
use crate::limits::IDLE_BUFFER_BYTES;
use crate::queue::Queue;
use crate::streams::{Expect, GAPS_IGNORED, Stream};
use crate::{ErrorCode, OpenError, StreamId};

pub(super) struct Flow {
    /// What we may send on all streams.
    pub window: u32,
    /// Streams that were reset stay until their turn or a sweep.
    turns: VecDeque<StreamId>,
    /// By credit: those that a larger initial window lets go on are the last.
    shut: BTreeSet<(i32, StreamId)>,
    drained: BTreeSet<StreamId>,
    queued: usize,
}

impl Flow {
    pub fn new() -> Self {
        Self {
            window: FIRST_WINDOW,
            turns: VecDeque::new(),
            shut: BTreeSet::new(),
            drained: BTreeSet::new(),
            queued: 0,
        }
    }

    pub fn add_credit(&mut self, stream: &mut Stream, bytes: u32) {
        if self.shut.remove(&(stream.credit, stream.id)) {
            self.turns.push_back(stream.id);
        }
        stream.credit += bytes as i32;
    }

    /// Takes as much of `wanted` out of both windows as they have.
    fn spend(&mut self, stream: &mut Stream, initial: u32, wanted: usize) -> usize {
        let bytes = wanted.min(self.window.min(initial.saturating_add_signed(stream.credit)) as usize);
        self.window -= bytes as u32;
        stream.credit -= bytes as i32;
        bytes
    }

    fn line_up(&mut self, stream: &Stream, initial: u32) {
        if initial.saturating_add_signed(stream.credit) == 0 {
            self.shut.insert((stream.credit, stream.id));
        } else {
            self.turns.push_back(stream.id);
        }
    }

    fn has_reopened(&self, initial: u32) -> bool {
        self.shut.last().is_some_and(|(credit, _)| 0 < initial.saturating_add_signed(*credit))
    }

    fn next_turn(&mut self, initial: u32) -> Option<StreamId> {
        if self.has_reopened(initial) {
            self.turns.extend(self.shut.pop_last().map(|(_, stream)| stream));
        }
        self.trim();
        self.turns.pop_front()
    }

    fn trim(&mut self) {
        if (4 * self.turns.len()).max(IDLE_BUFFER_BYTES / size_of::<StreamId>()) < self.turns.capacity() {
            self.turns.shrink_to(2 * self.turns.len());
        }
    }
}

impl Connection {
    /// Begins a request. Only for clients.
    pub fn open(&mut self, fields: &[(&[u8], &[u8])], end: bool) -> Result<StreamId, OpenError> {
        assert!(!self.is_server, "a server opens no streams");
        let id = StreamId((self.last_stream.0 + 1) | 1);
        if self.phase != Phase::Open || self.peer.last_taken.is_some() || STREAM_MAX < id {
            return Err(OpenError::Closed);
        }
        let size: usize = fields.iter().map(|(name, value)| name.len() + value.len() + FIELD_OVERHEAD_BYTES).sum();
        if (self.peer.header_list_bytes as usize) < size {
            return Err(OpenError::TooLarge);
        }
        if self.peer.streams as usize <= self.streams.len() {
            return Err(OpenError::Busy);
        }
        self.last_stream = id;
        self.streams.push(Stream::new(id, self.limits.stream_window, Expect::Response));
        self.send_headers(id, fields, end);
        Ok(id)
    }

    /// Sends a response, or trailers, which wait behind queued data. Names are in lower case, pseudo fields first.
    /// A server that ends a stream before its client did resets it afterwards with `NoError`.
    pub fn send_headers(&mut self, stream: StreamId, fields: &[(&[u8], &[u8])], end: bool) {
        let Some(state) = self.streams.get_mut(stream).filter(|state| !state.is_ended) else { return };
        state.is_ended = end;
        self.floods.note_traffic(0);
        if let Some(queue) = &mut state.queue {
            assert!(end, "headers after data must end {stream:?}");
            queue.trailers = Some(fields.iter().map(|(name, value)| (name.to_vec(), value.to_vec())).collect());
            return;
        }
        self.output.headers(stream, fields, end);
        if end {
            self.end_has_left(stream);
        }
    }

    /// Sends a piece of a body. What windows or a full output hold back is queued.
    pub fn send_data(&mut self, stream: StreamId, mut data: Bytes, end: bool) {
        if let Some((written, queue)) = self.write_at_once(stream, &data, end) {
            data.advance(written);
            queue.push(data);
        }
    }

    /// Like [`Connection::send_data`]. Allocates only for what is held back. Pieces sent in a row share a frame.
    pub fn send_slice(&mut self, stream: StreamId, data: &[u8]) {
        if let Some((written, queue)) = self.write_at_once(stream, data, false) {
            queue.push_slice(&data[written..]);
        }
    }

    /// If there is a rest: how much was written, and where the caller must put the rest.
    fn write_at_once(&mut self, id: StreamId, data: &[u8], end: bool) -> Option<(usize, &mut Queue)> {
        let stream = self.streams.get_mut(id).filter(|stream| !stream.is_ended)?;
        stream.is_ended = end;
        let (initial, mut written) = (self.peer.stream_window, 0);
        if stream.queue.is_none() {
            if self.flow.turns.is_empty() && !self.flow.has_reopened(initial) {
                written = self.flow.spend(stream, initial, data.len().min(self.output.room()));
            }
            let is_all = written == data.len();
            if 0 < written || is_all && end {
                self.output.data(id, &data[..written], is_all && end);
                self.floods.note_traffic(written);
                self.timers.note_progress();
            }
            if is_all {
                if end {
                    self.end_has_left(id);
                }
                return None;
            }
            self.flow.line_up(stream, initial);
            self.flow.drained.remove(&id);
        }
        self.flow.queued += data.len() - written;
        Some((written, self.streams.get_mut(id)?.queue.get_or_insert_default()))
    }

    fn take_turn(&mut self, id: StreamId) {
        let Some(stream) = self.streams.get_mut(id) else { return };
        let mut queue = stream.queue.take().expect("only streams with a queue line up");
        let bytes = self.flow.spend(stream, self.peer.stream_window, queue.len().min(PAYLOAD_BYTES));
        if 0 < bytes {
            queue.take(bytes, |piece| self.output.data(id, piece, false));
            self.flow.queued -= bytes;
            self.floods.note_traffic(bytes);
            self.timers.note_progress();
        }
        if 0 < queue.len() {
            stream.queue = Some(queue);
            return self.flow.line_up(stream, self.peer.stream_window);
        }
        if stream.is_ended {
            match queue.trailers {
                Some(trailers) => {
                    let fields: Vec<_> = trailers.iter().map(|(name, value)| (&name[..], &value[..])).collect();
                    self.output.headers(id, &fields, true);
                }
                None => self.output.data(id, &[], true),
            }
            self.end_has_left(id);
        }
        self.flow.drained.insert(id);
    }

    fn end_has_left(&mut self, stream: StreamId) {
        self.floods.note_answer();
        if self.streams.get(stream).is_some_and(Stream::is_over) {
            self.forget(stream);
        } else if self.is_server {
            self.reset(stream, ErrorCode::NoError);
        }
    }

    /// Gives a stream up, with what is queued for it. No event follows.
    pub fn reset(&mut self, stream: StreamId, code: ErrorCode) {
        if self.forget(stream) {
            self.write_reset(stream, code);
        }
    }

    /// Drops what is queued for a stream whose response has begun, and ends it with these trailers. Only for servers.
    pub fn cut(&mut self, stream: StreamId, trailers: &[(&[u8], &[u8])]) {
        assert!(self.is_server, "a client sends no trailers");
        let Some(has_ended) = self.streams.get(stream).map(|stream| stream.expect == Expect::Nothing) else { return };
        self.output.headers(stream, trailers, true);
        self.forget(stream);
        if !has_ended {
            self.write_reset(stream, ErrorCode::NoError);
        }
    }

    /// Whether the peer's window for this stream is used up.
    pub fn is_window_shut(&self, stream: StreamId) -> bool {
        self.streams.get(stream).is_some_and(|stream| self.peer.stream_window.saturating_add_signed(stream.credit) == 0)
    }

    pub(super) fn write_reset(&mut self, stream: StreamId, code: ErrorCode) {
        self.last_dropped = self.last_dropped.max(stream);
        self.output.reset(stream, code);
    }

    /// Whether it was open.
    pub(super) fn forget(&mut self, id: StreamId) -> bool {
        let Some(stream) = self.streams.remove(id) else { return false };
        if let Some(queue) = stream.queue {
            self.flow.queued -= queue.len();
            self.flow.shut.remove(&(stream.credit, id));
            if 2 * self.streams.len() + GAPS_IGNORED < self.flow.turns.len() {
                self.flow.turns.retain(|id| self.streams.get(*id).is_some());
                self.flow.trim();
            }
        }
        true
    }

    /// Bytes of data that are held back for this stream.
    pub fn queued(&self, stream: StreamId) -> usize {
        self.streams.get(stream).and_then(|stream| stream.queue.as_ref()).map_or(0, |queue| queue.len())
    }

    /// Those of all streams.
    pub fn queued_in_all(&self) -> usize {
        self.flow.queued
    }

    /// A stream whose queue [`Connection::output`] has emptied, also if it ended with that. Each is kept until taken.
    pub fn next_drained(&mut self) -> Option<StreamId> {
        self.flow.drained.pop_first()
    }

    /// What is to be written, topped up from the queues.
    pub fn output(&mut self) -> &[u8] {
        while 0 < self.output.room()
            && 0 < self.flow.window
            && let Some(stream) = self.flow.next_turn(self.peer.stream_window)
        {
            self.take_turn(stream);
        }
        self.output.show()
    }

    /// So much of the output was written.
    pub fn sent(&mut self, bytes: usize) {
        if 0 < bytes && !self.wants_input() {
            self.timers.note_reading();
        }
        self.output.sent(bytes);
        self.reply_bytes = self.reply_bytes.min(self.output.len());
    }
}
