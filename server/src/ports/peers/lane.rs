//! The send queue of one lane. It is bounded in messages and in bytes, has many producers, and is drained by one
//! stream.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use evenkeel_proto::peer::Frame;
use futures_core::Stream;

use crate::env::queue::Limits;

/// The messages waiting to be sent on one lane.
#[derive(Debug)]
pub(super) struct Queue {
    limits: Limits,
    waiting: Mutex<Waiting>,
}

#[derive(Debug, Default)]
struct Waiting {
    frames: VecDeque<Bytes>,
    bytes: usize,
    /// Whether a message has been dropped since the last one was dequeued.
    overflowed: bool,
    drain: Option<Waker>,
}

/// The result of queueing a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Push {
    /// The message was queued.
    Queued,
    /// The queue was full. This is the first message dropped since the queue last made progress.
    FirstDropped,
    /// The queue was full, and an earlier message has already been dropped.
    Dropped,
}

impl Queue {
    pub(super) fn new(limits: Limits) -> Arc<Queue> {
        Arc::new(Queue { limits, waiting: Mutex::default() })
    }

    fn waiting(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock().expect("not poisoned")
    }

    /// Queues one message. A message that exceeds the byte limit is still accepted if the queue is empty.
    pub(super) fn push(&self, frame: Bytes) -> Push {
        let mut waiting = self.waiting();
        if !self.limits.has_room(waiting.frames.len(), waiting.bytes, frame.len()) {
            let first = !std::mem::replace(&mut waiting.overflowed, true);
            return if first { Push::FirstDropped } else { Push::Dropped };
        }
        waiting.bytes += frame.len();
        waiting.frames.push_back(frame);
        let drain = waiting.drain.take();
        drop(waiting);
        if let Some(drain) = drain {
            drain.wake();
        }
        Push::Queued
    }

    /// Drops all queued messages.
    pub(super) fn clear(&self) {
        let mut waiting = self.waiting();
        waiting.frames.clear();
        waiting.bytes = 0;
        waiting.overflowed = false;
    }

    /// Returns a stream that drains the queue. Use one at a time, because only the stream that was polled last is
    /// woken.
    pub(super) fn drain(self: &Arc<Self>) -> Drain {
        Drain { queue: Arc::clone(self) }
    }
}

/// A stream that yields the queued messages in order.
pub(super) struct Drain {
    queue: Arc<Queue>,
}

impl Stream for Drain {
    type Item = Frame;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Frame>> {
        let mut waiting = self.queue.waiting();
        match waiting.frames.pop_front() {
            Some(envelope) => {
                waiting.bytes -= envelope.len();
                waiting.overflowed = false;
                Poll::Ready(Some(Frame { envelope }))
            }
            None => {
                waiting.drain = Some(cx.waker().clone());
                Poll::Pending
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn next(drain: &mut Drain) -> Option<Bytes> {
        match Pin::new(drain).poll_next(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(frame) => frame.map(|frame| frame.envelope),
            Poll::Pending => None,
        }
    }

    #[test]
    fn both_limits_hold_and_the_first_drop_is_told() {
        let queue = Queue::new(Limits { items: 2, bytes: 10 });
        let mut drain = queue.drain();
        assert_eq!(queue.push(Bytes::from_static(b"a")), Push::Queued);
        assert_eq!(queue.push(Bytes::from_static(b"0123456789")), Push::FirstDropped);
        assert_eq!(queue.push(Bytes::from_static(b"b")), Push::Queued);
        assert_eq!(queue.push(Bytes::from_static(b"c")), Push::Dropped);
        assert_eq!(next(&mut drain).as_deref(), Some(&b"a"[..]));
        assert_eq!(queue.push(Bytes::from_static(b"0123456789")), Push::FirstDropped);
        assert_eq!(next(&mut drain).as_deref(), Some(&b"b"[..]));
        assert_eq!(next(&mut drain), None);
    }

    #[test]
    fn a_message_larger_than_the_queue_goes_alone() {
        let queue = Queue::new(Limits { items: 2, bytes: 4 });
        assert_eq!(queue.push(Bytes::from_static(b"01234")), Push::Queued);
        assert_eq!(queue.push(Bytes::from_static(b"5")), Push::FirstDropped);
        queue.clear();
        assert_eq!(queue.push(Bytes::from_static(b"6")), Push::Queued);
    }
}
