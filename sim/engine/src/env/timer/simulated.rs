//! Precise timers that use simulated time.
//!
//! The runtime's own `sleep` lasts at least a millisecond and registers a timer on every poll, so a sleep in a busy
//! `select!` fills the timer queue. An [`Alarm`] has nanosecond precision and registers one timer per waker.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use madsim::time::{Sleep, TimeHandle};

/// The run's clock: time since its start.
#[derive(Clone)]
pub struct SimTime(TimeHandle);

impl SimTime {
    /// Returns the clock of the run on this thread.
    pub fn current() -> SimTime {
        SimTime(TimeHandle::current())
    }

    /// Time since the start of the run.
    pub fn now(&self) -> Duration {
        self.0.elapsed()
    }

    /// Resolves at `at`, or immediately if that time has passed.
    pub fn alarm(&self, at: Duration) -> Alarm {
        let now = self.now();
        let deadline = self.0.now_instant() + at.saturating_sub(now);
        let mut sleep = self.0.sleep(Duration::ZERO);
        Pin::new(&mut sleep).reset(deadline);
        Alarm { sleep, waker: None }
    }

    /// Wakes a task at `at`, but never during this call. This works because the runtime keeps a timer after its alarm
    /// is dropped.
    pub fn wake_at(&self, at: Duration, waker: &Waker) {
        let mut alarm = self.alarm(at.max(self.now() + Duration::from_nanos(1)));
        let _ = Pin::new(&mut alarm.sleep).poll(&mut Context::from_waker(waker));
    }

    /// Resolves after `duration`.
    pub fn sleep(&self, duration: Duration) -> Alarm {
        self.alarm(self.now() + duration)
    }
}

/// A future that resolves at a given time.
#[must_use = "futures do nothing unless polled"]
pub struct Alarm {
    sleep: Sleep,
    waker: Option<Waker>,
}

impl Future for Alarm {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        if self.sleep.is_elapsed() {
            return Poll::Ready(());
        }
        if self.waker.as_ref().is_some_and(|waker| waker.data() == cx.waker().data()) {
            return Poll::Pending;
        }
        self.waker = Some(cx.waker().clone());
        Pin::new(&mut self.sleep).poll(cx)
    }
}
