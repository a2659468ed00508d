//! A wrapper for a future that is polled often but rarely ready, such as the end of a stream that carries millions of
//! events.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use futures_core::future::BoxFuture;

/// Polls the inner future only if it has been woken, or if the waker has changed.
pub struct Seldom<T> {
    future: BoxFuture<'static, T>,
    bell: Option<Arc<Bell>>,
}

struct Bell {
    has_rung: AtomicBool,
    waiter: Waker,
}

impl Wake for Bell {
    fn wake(self: Arc<Self>) {
        self.has_rung.store(true, Ordering::Release);
        self.waiter.wake_by_ref();
    }
}

impl<T> Seldom<T> {
    /// Wraps `future`.
    pub fn new(future: impl Future<Output = T> + Send + 'static) -> Seldom<T> {
        Seldom::boxed(Box::pin(future))
    }

    /// Wraps a future that is already boxed.
    pub fn boxed(future: BoxFuture<'static, T>) -> Seldom<T> {
        Seldom { future, bell: None }
    }
}

impl<T> Future for Seldom<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<T> {
        let is_silent = |bell: &Bell| !bell.has_rung.load(Ordering::Acquire) && bell.waiter.will_wake(cx.waker());
        if self.bell.as_deref().is_some_and(is_silent) {
            return Poll::Pending;
        }
        let bell = Arc::new(Bell { has_rung: AtomicBool::new(false), waiter: cx.waker().clone() });
        self.bell = Some(bell.clone());
        self.future.as_mut().poll(&mut Context::from_waker(&bell.into()))
    }
}
