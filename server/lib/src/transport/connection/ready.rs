//! Tracks which calls of a connection have been woken. The connection's task is woken once for any number of them.

use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Wake, Waker};

use evenkeel_http2::StreamId;

#[derive(Default)]
pub(super) struct Ready(Mutex<Woken>);

#[derive(Default)]
struct Woken {
    /// Emptied in every turn.
    streams: Vec<StreamId>,
    task: Option<Waker>,
}

impl Ready {
    /// Returns the waker for one call.
    pub(super) fn waker(self: &Arc<Ready>, stream: StreamId) -> Waker {
        Arc::new(CallWaker { ready: self.clone(), stream }).into()
    }

    pub(super) fn take(&self) -> Vec<StreamId> {
        let mut woken = self.lock();
        woken.task = None;
        std::mem::take(&mut woken.streams)
    }

    /// Returns whether any call has been woken. If not, the next call to be woken wakes `task`.
    pub(super) fn any(&self, task: &Waker) -> bool {
        let mut woken = self.lock();
        woken.task = woken.streams.is_empty().then(|| task.clone());
        woken.task.is_none()
    }

    fn lock(&self) -> MutexGuard<'_, Woken> {
        self.0.lock().expect("not poisoned")
    }
}

struct CallWaker {
    ready: Arc<Ready>,
    stream: StreamId,
}

impl Wake for CallWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        let mut woken = self.ready.lock();
        woken.streams.push(self.stream);
        let task = woken.task.take();
        drop(woken);
        task.into_iter().for_each(Waker::wake);
    }
}
