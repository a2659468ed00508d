//! The table of a connection's open streams, at 40 bytes per stream.
//!
//! Stream IDs only increase, so appending keeps a vector sorted. A closed stream leaves a gap, and gaps are swept when
//! they outnumber the streams. Unlike a tree, the vector does not allocate as streams open and close. Unlike an unkeyed
//! hash table, it cannot be slowed down by a peer's choice of IDs.

use crate::StreamId;
use crate::limits::IDLE_BUFFER_BYTES;
use crate::queue::Queue;

/// Up to this many gaps do not justify a sweep.
pub(crate) const GAPS_IGNORED: usize = 16;

/// What the peer may send next.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Expect {
    Response,
    Body,
    Nothing,
}

pub(crate) struct Stream {
    pub id: StreamId,
    /// The send window minus the peer's initial window size, so that a change of that setting need not update any
    /// stream.
    pub credit: i32,
    /// The receive window that has been advertised to the peer.
    pub window: i32,
    /// Bytes that the owner has granted but that have not been advertised yet.
    pub granted: u32,
    /// The bytes of a request's `content-length` that have not arrived yet.
    pub promised: Option<u32>,
    pub expect: Expect,
    /// Whether the owner has ended the stream. END_STREAM is already in the output unless there is a queue.
    pub is_ended: bool,
    is_gap: bool,
    /// The data waiting to be sent. If present, the queue is not empty.
    pub queue: Option<Box<Queue>>,
}

const _: () = assert!(size_of::<Stream>() <= 40);

impl Stream {
    pub fn new(id: StreamId, window: u32, expect: Expect) -> Self {
        let window = window as i32;
        Self { id, credit: 0, window, granted: 0, promised: None, expect, is_ended: false, is_gap: false, queue: None }
    }

    /// Records a chunk of the peer's body. Returns false if the body contradicts its `content-length`.
    pub fn take_body(&mut self, bytes: usize, end: bool) -> bool {
        self.expect = if end { Expect::Nothing } else { Expect::Body };
        let Some(promised) = self.promised else { return true };
        self.promised = promised.checked_sub(bytes as u32);
        self.promised.is_some_and(|left| left == 0 || !end)
    }

    pub fn is_over(&self) -> bool {
        self.expect == Expect::Nothing && self.is_ended && self.queue.is_none()
    }
}

#[derive(Default)]
pub(crate) struct Streams {
    /// The streams in order of ID. The last slot is never a gap.
    slots: Vec<Stream>,
    len: usize,
    /// The maximum number of slots since the last trim.
    peak: usize,
}

impl Streams {
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn last(&self) -> Option<StreamId> {
        self.slots.last().map(|stream| stream.id)
    }

    fn place(&self, id: StreamId) -> Option<usize> {
        // The stream is at this position if no higher ID is missing, and otherwise after it.
        let first = (self.slots.len().checked_sub(1)?).saturating_sub(self.last()?.0.checked_sub(id.0)? as usize / 2);
        let at = match self.slots[first].id == id {
            true => first,
            false => first + self.slots[first..].binary_search_by_key(&id, |stream| stream.id).ok()?,
        };
        (!self.slots[at].is_gap).then_some(at)
    }

    pub fn get(&self, id: StreamId) -> Option<&Stream> {
        self.place(id).map(|at| &self.slots[at])
    }

    pub fn resize_windows(&mut self, change: i32) {
        self.slots.iter_mut().for_each(|stream| stream.window = stream.window.saturating_add(change));
    }

    pub fn get_mut(&mut self, id: StreamId) -> Option<&mut Stream> {
        self.place(id).map(|at| &mut self.slots[at])
    }

    pub fn push(&mut self, stream: Stream) {
        assert!(self.last() < Some(stream.id), "{:?} after {:?}", stream.id, self.last());
        self.slots.push(stream);
        self.len += 1;
        self.peak = self.peak.max(self.slots.len());
    }

    pub fn remove(&mut self, id: StreamId) -> Option<Stream> {
        let gap = Stream { is_gap: true, ..Stream::new(id, 0, Expect::Nothing) };
        let stream = std::mem::replace(self.get_mut(id)?, gap);
        self.len -= 1;
        while self.slots.pop_if(|last| last.is_gap).is_some() {}
        if 2 * self.len + GAPS_IGNORED < self.slots.len() {
            self.slots.retain(|stream| !stream.is_gap);
        }
        Some(stream)
    }

    pub fn has_much_to_spare(&self) -> bool {
        2 * self.slots.len() + IDLE_BUFFER_BYTES / size_of::<Stream>() < self.slots.capacity()
    }

    /// Frees the capacity that has not been needed since the last trim.
    pub fn trim(&mut self) {
        self.slots.shrink_to(2 * std::mem::take(&mut self.peak).max(self.slots.len()));
    }
}
