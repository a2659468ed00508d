//! What a member knows of damage to its own data, for all parts that act on it. `integrity` finds it out.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use tokio::sync::watch;

/// Nothing, at first.
#[derive(Default)]
pub struct Damage {
    known: watch::Sender<Known>,
    awaits_state: AtomicBool,
    /// How often it has begun to withhold its data. Outside the lock: every call and every event asks.
    times: AtomicU64,
    state_bytes: AtomicU64,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Known {
    values: Values,
    differs: bool,
}

/// The values on a member's disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Values {
    /// As far as they were read.
    #[default]
    Whole,
    /// Some cannot be read. The others are served.
    Damaged,
    /// They could not be mended, and clients are better off with another member.
    Withheld,
}

impl Known {
    fn withholds(&self) -> bool {
        self.differs || self.values == Values::Withheld
    }
}

impl Damage {
    /// There is some.
    pub fn exists(&self) -> bool {
        self.differs() || self.values() != Values::Whole
    }

    /// Its state is not that of the others.
    pub fn differs(&self) -> bool {
        self.known.borrow().differs
    }

    /// How its values are.
    pub fn values(&self) -> Values {
        self.known.borrow().values
    }

    /// Clients get none of its data, and it leads only if nobody else can.
    pub fn withholds(&self) -> bool {
        0 < self.times() && self.known.borrow().withholds()
    }

    /// Another number whenever it begins to withhold: a stream from before must not go on after a repair.
    pub fn times(&self) -> u64 {
        self.times.load(Ordering::Acquire)
    }

    /// Resolves when [`Damage::times`] is another number than this.
    pub async fn found_since(&self, times: u64) {
        let _ = self.known.subscribe().wait_for(|_| self.times() != times).await;
    }

    /// Says whether its state differs.
    pub fn set_differs(&self, differs: bool) {
        self.change(|known| known.differs = differs);
    }

    /// Says how its values are.
    pub fn set_values(&self, values: Values) {
        self.change(|known| known.values = values);
    }

    /// It takes a snapshot although it does not lag.
    pub fn awaits_state(&self) -> bool {
        self.awaits_state.load(Ordering::Acquire)
    }

    /// The driver says so.
    pub fn set_awaits_state(&self, awaits: bool) {
        self.awaits_state.store(awaits, Ordering::Release);
    }

    /// A snapshot has come so far.
    pub fn state_arrives(&self, bytes: u64) {
        self.state_bytes.fetch_max(bytes, Ordering::Relaxed);
    }

    /// The farthest that one has come since the last call.
    pub fn take_state_bytes(&self) -> u64 {
        self.state_bytes.swap(0, Ordering::Relaxed)
    }

    fn change(&self, change: impl FnOnce(&mut Known)) {
        self.known.send_if_modified(|known| {
            let withheld = known.withholds();
            change(known);
            let begins = !withheld && known.withholds();
            self.times.fetch_add(u64::from(begins), Ordering::Release);
            begins
        });
    }
}
