//! The send queue of one lane. It is bounded in messages and in bytes, has many producers, and is drained by one
//! stream at a time.
//!
//! That is normally the stream on this member's own connection. The peer can also offer a *reverse* stream on a
//! connection that it has opened, which is used until the peer has responded on this member's own.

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
    /// The wakers of the own stream and of the reverse stream.
    wakers: [Option<Waker>; 2],
    /// Whether the peer has responded on the own connection.
    is_direct: bool,
    /// The number of the current reverse stream.
    reverse: Option<u64>,
    reverse_count: u64,
}

impl Waiting {
    fn uses_reverse(&self) -> bool {
        self.reverse.is_some() && !self.is_direct
    }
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
        let user = usize::from(waiting.uses_reverse());
        let drain = waiting.wakers[user].take();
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
        Drain { queue: Arc::clone(self), reverse: None }
    }

    /// Returns a new reverse stream, and ends the previous one.
    pub(super) fn reverse(self: &Arc<Self>) -> Drain {
        let reverse = self.change(|waiting| {
            waiting.reverse_count += 1;
            waiting.reverse = Some(waiting.reverse_count);
            waiting.reverse
        });
        Drain { queue: Arc::clone(self), reverse }
    }

    pub(super) fn end_reverse(&self) {
        self.change(|waiting| waiting.reverse = None);
    }

    pub(super) fn has_reverse(&self) -> bool {
        self.waiting().reverse.is_some()
    }

    /// Records whether the peer has responded on the own connection, and returns the previous value.
    pub(super) fn set_direct(&self, is_direct: bool) -> bool {
        self.change(|waiting| std::mem::replace(&mut waiting.is_direct, is_direct))
    }

    /// Makes a change that may pass the queue to the other stream.
    fn change<T>(&self, change: impl FnOnce(&mut Waiting) -> T) -> T {
        let mut waiting = self.waiting();
        let result = change(&mut waiting);
        let wakers = std::mem::take(&mut waiting.wakers);
        drop(waiting);
        wakers.into_iter().flatten().for_each(Waker::wake);
        result
    }
}

/// A stream that yields the queued messages in order.
pub(super) struct Drain {
    queue: Arc<Queue>,
    /// The number of a reverse stream.
    reverse: Option<u64>,
}

impl Stream for Drain {
    type Item = Frame;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Frame>> {
        let mut waiting = self.queue.waiting();
        let is_reverse = self.reverse.is_some();
        if is_reverse && self.reverse != waiting.reverse {
            return Poll::Ready(None);
        }
        let is_used = is_reverse == waiting.uses_reverse();
        match waiting.frames.pop_front_if(|_| is_used) {
            Some(envelope) => {
                waiting.bytes -= envelope.len();
                waiting.overflowed = false;
                Poll::Ready(Some(Frame { envelope }))
            }
            None => {
                waiting.wakers[usize::from(is_reverse)] = Some(cx.waker().clone());
                Poll::Pending
            }
        }
    }
}

impl Drop for Drain {
    fn drop(&mut self) {
        if let Some(own) = self.reverse {
            self.queue.change(|waiting| waiting.reverse.take_if(|current| *current == own));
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
    fn the_newest_reverse_stream_is_used_while_the_own_connection_is_unconfirmed() {
        let queue = Queue::new(Limits { items: 2, bytes: 10 });
        let mut own = queue.drain();
        let mut old = queue.reverse();
        let mut reverse = queue.reverse();
        assert_eq!(Pin::new(&mut old).poll_next(&mut Context::from_waker(Waker::noop())), Poll::Ready(None));
        drop(old);
        let mut takers = || {
            queue.push(Bytes::from_static(b"a"));
            (next(&mut own).is_some(), next(&mut reverse).is_some())
        };
        assert_eq!(takers(), (false, true));
        queue.set_direct(true);
        assert_eq!(takers(), (true, false));
        queue.set_direct(false);
        assert_eq!(takers(), (false, true));
        drop(reverse);
        queue.push(Bytes::from_static(b"a"));
        assert!(next(&mut own).is_some());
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
