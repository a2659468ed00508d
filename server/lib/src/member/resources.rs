//! The inventory of what a member currently holds: queues, permits, pins, index entries and memory.
//!
//! Each component registers its resources, and the values are read only when someone asks for them. A task that owns its
//! data exclusively publishes the values instead. The inventory only measures. The simulator decides what is due, and expects
//! every resource that it does not know to return to zero when the member is idle.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

use tokio::sync::Semaphore;

/// The current use of one resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Usage {
    /// The name of the resource. If one of the [`Limits`](crate::config::limits::Limits) bounds it, this is that limit's name.
    pub name: &'static str,
    /// How much is in use.
    pub value: usize,
    /// The value that must never be exceeded, if there is one.
    pub limit: Option<usize>,
}

impl Usage {
    pub(crate) fn of(name: &'static str, value: usize) -> Usage {
        Usage { name, value, limit: None }
    }

    pub(crate) fn at_most(self, limit: usize) -> Usage {
        Usage { limit: Some(limit), ..self }
    }
}

type Source = Box<dyn Fn(&mut Vec<Usage>) + Send>;

/// The registry of a member's resources.
#[derive(Default)]
pub(crate) struct Resources {
    sources: Mutex<Vec<Source>>,
    published: Mutex<Vec<Usage>>,
    wants_recount: AtomicBool,
}

impl Resources {
    /// Registers the resources of `owner`, without keeping it alive.
    pub(crate) fn track<T: Send + Sync + 'static, U: IntoIterator<Item = Usage>>(
        &self,
        owner: &Arc<T>,
        usage: impl Fn(&T) -> U + Send + 'static,
    ) {
        let owner = Arc::downgrade(owner);
        self.add(move |all| all.extend(owner.upgrade().iter().flat_map(|owner| usage(owner))));
    }

    /// Registers a function that appends the usage of some resources.
    pub(crate) fn add(&self, source: impl Fn(&mut Vec<Usage>) + Send + 'static) {
        self.sources.lock().expect("not poisoned").push(Box::new(source));
    }

    /// Creates a semaphore whose permits are a resource.
    pub(crate) fn semaphore(&self, name: &'static str, permits: usize) -> Arc<Semaphore> {
        let permits = permits.min(Semaphore::MAX_PERMITS);
        let semaphore = Arc::new(Semaphore::new(permits));
        self.track_permits(name, &semaphore);
        semaphore
    }

    /// Registers a semaphore of which no permit is in use yet.
    pub(crate) fn track_permits(&self, name: &'static str, semaphore: &Arc<Semaphore>) {
        let permits = semaphore.available_permits();
        // A permit that is released twice wraps around, and so exceeds the limit.
        self.track(semaphore, move |it| {
            [Usage::of(name, permits.wrapping_sub(it.available_permits())).at_most(permits)]
        });
    }

    /// Replaces the values that the Raft driver has published.
    pub(crate) fn publish(&self, usage: impl IntoIterator<Item = Usage>) {
        let mut published = self.published.lock().expect("not poisoned");
        published.clear();
        published.extend(usage);
    }

    /// Asks the Raft driver to also publish the values that are expensive to compute, from now on.
    pub(crate) fn request_recount(&self) {
        self.wants_recount.store(true, Relaxed);
    }

    pub(crate) fn wants_recount(&self) -> bool {
        self.wants_recount.load(Relaxed)
    }

    /// Returns the usage of all resources.
    pub(crate) fn usage(&self) -> Vec<Usage> {
        let mut all = self.published.lock().expect("not poisoned").clone();
        self.sources.lock().expect("not poisoned").iter().for_each(|source| source(&mut all));
        all
    }
}
