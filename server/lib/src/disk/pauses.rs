//! The permission of one checkpoint to pause, so that it leaves the CPU to requests.
//!
//! Only the checkpoint that holds the [`PausePermit`] may pause. Others can revoke the permit, but cannot inherit or restore it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};

/// Refers to the latest permit, for as long as that exists.
#[derive(Default)]
pub(super) struct Pauses(Mutex<Weak<AtomicBool>>);

/// Lets its holder pause until it is revoked.
pub struct PausePermit(Arc<AtomicBool>);

impl PausePermit {
    pub(super) fn is_valid(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

impl Pauses {
    /// Issues the permit for a checkpoint that is not urgent.
    pub(super) fn permit(&self) -> PausePermit {
        let is_valid = Arc::new(AtomicBool::new(true));
        *self.0.lock().expect("not poisoned") = Arc::downgrade(&is_valid);
        PausePermit(is_valid)
    }

    /// Makes the holder of the permit continue at full speed.
    pub(super) fn revoke(&self) {
        self.current().into_iter().for_each(|permit| permit.0.store(false, Ordering::Relaxed));
    }

    /// Whether a checkpoint holds a valid permit.
    pub(super) fn are_permitted(&self) -> bool {
        self.current().is_some_and(|permit| permit.is_valid())
    }

    fn current(&self) -> Option<PausePermit> {
        self.0.lock().expect("not poisoned").upgrade().map(PausePermit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_permit_is_independent_of_those_before_and_after_it() {
        let pauses = Pauses::default();
        let first = pauses.permit();
        pauses.revoke();
        let second = pauses.permit();
        assert!(!first.is_valid());
        drop(first);
        assert!(second.is_valid() && pauses.are_permitted());
        drop(second);
        assert!(!pauses.are_permitted());
    }
}
