//! The runtime's clock, measured from the creation of the client. Additions saturate at [`NEVER`].
#![allow(clippy::disallowed_methods, reason = "in a simulation tokio's Instant is std's, and returns simulated time")]

use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use tokio::time::{Instant, Sleep};

/// A time that is never reached. No timer is set for this time or a later one.
pub(crate) const NEVER: Duration = Duration::from_secs(u32::MAX as u64);

#[derive(Clone, Copy)]
pub(crate) struct Clock(Instant);

impl Clock {
    pub fn start() -> Clock {
        Clock(Instant::now())
    }

    pub fn now(self) -> Duration {
        self.0.elapsed()
    }

    pub fn after(self, span: Duration) -> Duration {
        self.now().saturating_add(span).min(NEVER)
    }

    pub fn timer(self, at: Duration) -> Timer {
        Timer { at, sleep: (at < NEVER).then(|| Box::pin(tokio::time::sleep_until(self.0 + at))), told: None }
    }

    pub fn sleep(self, span: Duration) -> Timer {
        self.timer(self.after(span))
    }
}

/// A sleep that is cheap to poll often. The simulator's own sleep registers another timer on every poll.
pub(crate) struct Timer {
    pub at: Duration,
    sleep: Option<Pin<Box<Sleep>>>,
    told: Option<Waker>,
}

impl Future for Timer {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let Timer { sleep: Some(sleep), told, .. } = self.get_mut() else { return Poll::Pending };
        if cfg!(madsim) && !sleep.is_elapsed() {
            // Avoid `will_wake`: its result can depend on how the program was compiled, which would break determinism.
            if told.as_ref().is_some_and(|told| told.data() == cx.waker().data()) {
                return Poll::Pending;
            }
            *told = Some(cx.waker().clone());
        }
        sleep.as_mut().poll(cx)
    }
}
