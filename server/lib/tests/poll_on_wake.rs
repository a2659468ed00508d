//! `PollOnWake` saves polls, and must not lose a wakeup when its future moves to another task.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use evenkeel_server::util::poll_on_wake::PollOnWake;
use tokio::sync::oneshot;

#[derive(Default)]
struct Task {
    wakeups: AtomicUsize,
}

impl Wake for Task {
    fn wake(self: Arc<Self>) {
        self.wakeups.fetch_add(1, Ordering::Relaxed);
    }
}

/// Each call makes a new waker for the task, as a runtime may do.
fn poll<T>(future: &mut PollOnWake<T>, task: &Arc<Task>) -> Poll<T> {
    Pin::new(future).poll(&mut Context::from_waker(&Waker::from(task.clone())))
}

#[test]
fn the_future_is_polled_again_only_after_a_wakeup() {
    let (sender, mut receiver) = oneshot::channel();
    let polls = Arc::new(AtomicUsize::new(0));
    let counter = polls.clone();
    let mut future = PollOnWake::new(poll_fn(move |cx| {
        counter.fetch_add(1, Ordering::Relaxed);
        Pin::new(&mut receiver).poll(cx)
    }));
    let task = Arc::default();

    assert!(poll(&mut future, &task).is_pending());
    assert!(poll(&mut future, &task).is_pending());
    assert_eq!(polls.load(Ordering::Relaxed), 1);

    sender.send(7).unwrap();
    assert_eq!(task.wakeups.load(Ordering::Relaxed), 1);
    assert_eq!(poll(&mut future, &task), Poll::Ready(Ok(7)));
}

#[test]
fn the_task_that_polled_last_is_woken() {
    let (sender, receiver) = oneshot::channel();
    let mut future = PollOnWake::new(receiver);
    let (first, second) = (Arc::default(), Arc::default());

    assert!(poll(&mut future, &first).is_pending());
    assert!(poll(&mut future, &second).is_pending());

    sender.send(7).unwrap();
    assert_eq!(first.wakeups.load(Ordering::Relaxed), 0);
    assert_eq!(second.wakeups.load(Ordering::Relaxed), 1);
    assert_eq!(poll(&mut future, &second), Poll::Ready(Ok(7)));
}
