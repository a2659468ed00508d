//! Outgoing headers and data. Data goes directly into the output buffer if no other data is waiting. Otherwise it is
//! queued, and the streams' queues are served round-robin.
//!
//! A stream with queued data is either in the round-robin queue (`turns`) or in the set of streams blocked by their own
//! flow-control window (`shut`), never in both. Blocked streams cost no CPU time until their window opens, however many
//! there are.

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
    /// The connection's send window.
    pub window: u32,
    /// The round-robin queue. A stream that was reset remains here until its turn or the next sweep.
    turns: VecDeque<StreamId>,
    /// The streams blocked by their own window, ordered by credit. Those that a larger initial window unblocks come
    /// last.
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

    /// Deducts up to `wanted` bytes from the stream and connection windows, and returns the amount that both allow.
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
    /// Opens a stream and sends the request headers. Only a client may call this.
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

    /// Sends response headers or trailers. Trailers are sent after any queued data. Field names must be lowercase, and
    /// pseudo-header fields must come first. If a server ends a stream before the client does, the stream is then reset
    /// with `NoError`.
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

    /// Sends a chunk of a body. Data that does not fit into the flow-control windows or the output buffer is queued.
    pub fn send_data(&mut self, stream: StreamId, mut data: Bytes, end: bool) {
        if let Some((written, queue)) = self.write_at_once(stream, &data, Some(&data), end) {
            data.advance(written);
            queue.push(data);
        }
    }

    /// Like [`Connection::send_data`], but allocates only for data that must be queued. Consecutive chunks share a
    /// frame.
    pub fn send_slice(&mut self, stream: StreamId, data: &[u8]) {
        if let Some((written, queue)) = self.write_at_once(stream, data, None, false) {
            queue.push_slice(&data[written..]);
        }
    }

    /// Writes as much as possible to the output. If data remains, returns the number of bytes written and the queue to
    /// which the caller must add the remainder.
    fn write_at_once(
        &mut self,
        id: StreamId,
        data: &[u8],
        owner: Option<&Bytes>,
        end: bool,
    ) -> Option<(usize, &mut Queue)> {
        let stream = self.streams.get_mut(id).filter(|stream| !stream.is_ended)?;
        stream.is_ended = end;
        let initial = self.peer.stream_window;
        let mut written = 0;
        if stream.queue.is_none() {
            if self.flow.turns.is_empty() && !self.flow.has_reopened(initial) {
                written = self.flow.spend(stream, initial, data.len().min(self.output.room()));
            }
            let is_all = written == data.len();
            if 0 < written || is_all && end {
                self.output.data(id, &data[..written], owner, is_all && end);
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
        let mut queue = stream.queue.take().expect("only streams with a queue are scheduled");
        let bytes = self.flow.spend(stream, self.peer.stream_window, queue.len().min(PAYLOAD_BYTES));
        if 0 < bytes {
            queue.take(bytes, |piece, owner| self.output.data(id, piece, owner, false));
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
                None => self.output.data(id, &[], None, true),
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

    /// Resets a stream and drops its queued data. No event is generated.
    pub fn reset(&mut self, stream: StreamId, code: ErrorCode) {
        if self.forget(stream) {
            self.write_reset(stream, code);
        }
    }

    /// Drops the queued data of a stream whose response has started, and ends the stream with these trailers. Only a
    /// server may call this.
    pub fn end_with_trailers(&mut self, stream: StreamId, trailers: &[(&[u8], &[u8])]) {
        assert!(self.is_server, "a client sends no trailers");
        let Some(has_ended) = self.streams.get(stream).map(|stream| stream.expect == Expect::Nothing) else { return };
        self.output.headers(stream, trailers, true);
        self.forget(stream);
        if !has_ended {
            self.write_reset(stream, ErrorCode::NoError);
        }
    }

    /// Returns whether the send window of this stream is exhausted.
    pub fn is_window_exhausted(&self, stream: StreamId) -> bool {
        self.streams.get(stream).is_some_and(|stream| self.peer.stream_window.saturating_add_signed(stream.credit) == 0)
    }

    pub(super) fn write_reset(&mut self, stream: StreamId, code: ErrorCode) {
        self.last_dropped = self.last_dropped.max(stream);
        self.output.reset(stream, code);
    }

    /// Removes a stream, and returns whether it was open.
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

    /// Returns the number of data bytes queued for this stream.
    pub fn queued(&self, stream: StreamId) -> usize {
        self.streams.get(stream).and_then(|stream| stream.queue.as_ref()).map_or(0, |queue| queue.len())
    }

    /// Returns the number of data bytes queued for all streams.
    pub fn total_queued(&self) -> usize {
        self.flow.queued
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `total_queued`")]
    pub fn queued_in_all(&self) -> usize {
        self.total_queued()
    }

    /// Returns the next stream whose queue [`Connection::output`] has emptied, even if the stream ended as a result.
    /// The connection remembers each such stream until it is returned here.
    pub fn next_drained(&mut self) -> Option<StreamId> {
        self.flow.drained.pop_first()
    }

    /// Fills the output buffer from the stream queues, and returns the bytes to write to the socket.
    pub fn output(&mut self) -> &[u8] {
        self.fill_output();
        self.output.show()
    }

    /// Returns the bytes of [`Connection::output`] as slices for a vectored write, or `None` if that would save no copy.
    ///
    /// The slices refer to the buffers that were passed to [`Connection::send_data`], even if their streams count as
    /// drained. Call [`Connection::output`] before you wait for the socket, so that these buffers are released.
    pub fn vectored_output(&mut self) -> Option<impl Iterator<Item = &[u8]>> {
        self.fill_output();
        self.output.is_sharing().then(|| self.output.slices())
    }

    fn fill_output(&mut self) {
        while 0 < self.output.room()
            && 0 < self.flow.window
            && let Some(stream) = self.flow.next_turn(self.peer.stream_window)
        {
            self.take_turn(stream);
        }
    }

    /// Reports that the first `bytes` bytes of the output were written.
    pub fn sent(&mut self, bytes: usize) {
        if 0 < bytes && !self.wants_input() {
            self.timers.note_reading();
        }
        self.output.sent(bytes);
        self.reply_bytes = self.reply_bytes.min(self.output.len());
    }
}
