//! A wrapper for a future that is polled often but rarely ready, such as the end of a stream that carries millions of
//! events.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use futures_core::future::BoxFuture;

/// Polls the inner future only if it has been woken, or if the waker has changed.
pub struct PollOnWake<T> {
    future: BoxFuture<'static, T>,
    wake_flag: Option<Arc<WakeFlag>>,
}

struct WakeFlag {
    has_rung: AtomicBool,
    waiter: Waker,
}

impl Wake for WakeFlag {
    fn wake(self: Arc<Self>) {
        self.has_rung.store(true, Ordering::Release);
        self.waiter.wake_by_ref();
    }
}

impl<T> PollOnWake<T> {
    /// Wraps `future`.
    pub fn new(future: impl Future<Output = T> + Send + 'static) -> PollOnWake<T> {
        PollOnWake::boxed(Box::pin(future))
    }

    /// Wraps a future that is already boxed.
    pub fn boxed(future: BoxFuture<'static, T>) -> PollOnWake<T> {
        PollOnWake { future, wake_flag: None }
    }
}

impl<T> Future for PollOnWake<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<T> {
        let is_silent = |wake_flag: &WakeFlag| {
            !wake_flag.has_rung.load(Ordering::Acquire) && wake_flag.waiter.data() == cx.waker().data()
        };
        if self.wake_flag.as_deref().is_some_and(is_silent) {
            return Poll::Pending;
        }
        let wake_flag = Arc::new(WakeFlag { has_rung: AtomicBool::new(false), waiter: cx.waker().clone() });
        self.wake_flag = Some(wake_flag.clone());
        self.future.as_mut().poll(&mut Context::from_waker(&wake_flag.into()))
    }
}
