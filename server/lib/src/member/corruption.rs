//! Tracks known corruption of this member's data. The `integrity` module detects it, and other components act on it.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use tokio::sync::watch;

/// The corruption status of a member. The default is no corruption.
#[derive(Default)]
pub struct Corruption {
    known: watch::Sender<Known>,
    awaits_state: AtomicBool,
    /// How many times the member has begun to withhold its data. It is outside the lock because every request and every
    /// watch event checks it.
    times: AtomicU64,
    state_bytes: AtomicU64,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Known {
    values: Values,
    differs: bool,
    /// No majority has confirmed the other side either, so the leader may be the corrupt member.
    is_disputed: bool,
    /// The leader lacks entries that this member has committed.
    is_contradicted: bool,
}

/// The condition of the values on a member's disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Values {
    /// All values that have been read so far are intact.
    #[default]
    Whole,
    /// Some cannot be read. The others are served.
    Damaged,
    /// They could not be repaired, so clients are sent to other members.
    Withheld,
}

impl Known {
    fn withholds(&self) -> bool {
        self.differs || self.is_contradicted || self.values == Values::Withheld
    }
}

impl Corruption {
    /// Whether any corruption is known.
    pub fn exists(&self) -> bool {
        self.differs() || self.values() != Values::Whole
    }

    /// Whether this member's state differs from that of the other members.
    pub fn differs(&self) -> bool {
        self.known.borrow().differs
    }

    /// The condition of this member's values.
    pub fn values(&self) -> Values {
        self.known.borrow().values
    }

    /// Whether the member withholds its data from clients. It then leads only if no other member can.
    pub fn withholds(&self) -> bool {
        0 < self.times() && self.known.borrow().withholds()
    }

    /// A counter that increases whenever the member begins to withhold its data. A stream that was opened before must
    /// not continue after a repair.
    pub fn times(&self) -> u64 {
        self.times.load(Ordering::Acquire)
    }

    /// Resolves when [`Corruption::times`] differs from `times`.
    pub async fn found_since(&self, times: u64) {
        let _ = self.known.subscribe().wait_for(|_| self.times() != times).await;
    }

    /// Records whether this member's state differs from that of the other members.
    pub fn set_differs(&self, differs: bool) {
        self.change(|known| (known.differs, known.is_disputed) = (differs, differs && known.is_disputed));
    }

    /// Records whether the members that differ from this one are too few for a majority.
    pub(crate) fn set_disputed(&self, is_disputed: bool) {
        self.change(|known| known.is_disputed = is_disputed);
    }

    /// Whether the leader's data may be wrong, or of another history.
    pub(crate) fn distrusts_leader(&self) -> bool {
        let known = self.known.borrow();
        known.is_disputed || known.is_contradicted
    }

    /// Whether the leader lacks entries that this member has committed.
    pub(crate) fn is_contradicted(&self) -> bool {
        self.known.borrow().is_contradicted
    }

    /// Records that the leader lacks entries that this member has committed, and returns whether that is new. The member
    /// withholds its data until it stops.
    pub(crate) fn set_contradicted(&self) -> bool {
        let was_known = self.is_contradicted();
        self.change(|known| known.is_contradicted = true);
        !was_known
    }

    /// Records the condition of this member's values.
    pub fn set_values(&self, values: Values) {
        self.change(|known| known.values = values);
    }

    /// Whether the member accepts a Raft snapshot, for repair, even though it is not lagging.
    pub fn awaits_state(&self) -> bool {
        self.awaits_state.load(Ordering::Acquire)
    }

    /// Sets [`Corruption::awaits_state`]. The Raft driver calls this.
    pub fn set_awaits_state(&self, awaits: bool) {
        self.awaits_state.store(awaits, Ordering::Release);
    }

    /// Records how many bytes of a Raft snapshot have arrived.
    pub fn state_arrives(&self, bytes: u64) {
        self.state_bytes.fetch_max(bytes, Ordering::Relaxed);
    }

    /// The highest byte count that a Raft snapshot has reached since the last call.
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
