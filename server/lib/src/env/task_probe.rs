//! A liveness probe for a task, which the watchdog reads: how often the task has been polled, which thread is polling
//! it now, and whether it has work.
//!
//! The probe only counts and never reads a clock. The watchdog decides what a lack of progress means.

use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

use tokio::sync::mpsc;

thread_local! {
    static THREAD: u32 = rustix::thread::gettid().as_raw_nonzero().get().unsigned_abs();
}

/// The liveness probe of one task.
pub struct TaskProbe {
    name: &'static str,
    turns: AtomicU64,
    /// The ID of the polling thread, or 0 between polls.
    thread: AtomicU32,
    has_work: Box<dyn Fn() -> bool + Send + Sync>,
}

/// One sample of a task's probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProbeSample {
    /// How many times the task has been polled.
    pub turns: u64,
    /// The kernel's ID of the thread that is polling it now.
    pub thread: Option<u32>,
    /// Whether work is waiting for it.
    pub has_work: bool,
}

impl TaskProbe {
    /// A probe for a task that always has work.
    pub fn steady(name: &'static str) -> Arc<TaskProbe> {
        TaskProbe::new(name, || true)
    }

    /// A probe for a task that takes its work from a queue.
    pub fn of_queue<T: Send + 'static>(name: &'static str, queue: &mpsc::Sender<T>) -> Arc<TaskProbe> {
        let queue = queue.downgrade();
        TaskProbe::new(name, move || queue.upgrade().is_some_and(|queue| queue.capacity() < queue.max_capacity()))
    }

    fn new(name: &'static str, has_work: impl Fn() -> bool + Send + Sync + 'static) -> Arc<TaskProbe> {
        Arc::new(TaskProbe { name, turns: AtomicU64::new(0), thread: AtomicU32::new(0), has_work: Box::new(has_work) })
    }

    /// The task's name.
    pub fn name(&self) -> &'static str {
        self.name
    }

    /// Takes a sample.
    pub fn look(&self) -> ProbeSample {
        // Load in this order, so that the thread belongs to the counted poll or a later one.
        let turns = self.turns.load(Ordering::Acquire);
        let thread = Some(self.thread.load(Ordering::Acquire)).filter(|thread| *thread != 0);
        ProbeSample { turns, thread, has_work: (self.has_work)() }
    }

    /// Runs `task` and records its polls in this probe.
    pub async fn follow<T>(self: Arc<Self>, task: impl Future<Output = T>) -> T {
        let mut task: Pin<&mut _> = pin!(task);
        poll_fn(|context| {
            self.thread.store(THREAD.with(|thread| *thread), Ordering::Release);
            self.turns.fetch_add(1, Ordering::AcqRel);
            let outcome = task.as_mut().poll(context);
            self.thread.store(0, Ordering::Release);
            outcome
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_turn_shows_its_thread_and_counts() {
        let task_probe = TaskProbe::steady("x");
        let inside = async {
            let first = task_probe.look();
            tokio::task::yield_now().await;
            (first, task_probe.look())
        };
        let (first, second) = Arc::clone(&task_probe).follow(inside).await;
        assert_eq!((first.turns, second.turns), (1, 2));
        assert!(first.thread.is_some() && second.thread.is_some());
        assert_eq!(task_probe.look(), ProbeSample { turns: 2, thread: None, has_work: true });
    }

    #[test]
    fn a_queue_has_work_while_something_is_in_it() {
        let (sender, mut queue) = mpsc::channel(2);
        let task_probe = TaskProbe::of_queue("x", &sender);
        assert!(!task_probe.look().has_work);
        sender.try_send(1).expect("room");
        assert!(task_probe.look().has_work);
        assert_eq!(queue.try_recv(), Ok(1));
        assert!(!task_probe.look().has_work);
        drop(sender);
        assert!(!task_probe.look().has_work);
    }
}
