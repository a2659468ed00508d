//! A slot map for watchers and watch streams, which are looked up millions of times per second.
//!
//! Values are stored contiguously. A handle (`name`) holds the slot's index and a serial number, so a stale handle
//! finds nothing. The lowest free slot is reused first, which lets the vector shrink when few values remain.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

/// A slot map: stores values under handles that it assigns.
pub struct Slots<T> {
    slots: Vec<Option<(u32, T)>>,
    free: BTreeSet<u32>,
    serial: u32,
}

impl<T> Default for Slots<T> {
    fn default() -> Self {
        Slots { slots: Vec::new(), free: BTreeSet::new(), serial: 0 }
    }
}

fn name(serial: u32, place: u32) -> u64 {
    u64::from(serial) << 32 | u64::from(place)
}

fn split(name: u64) -> (u32, usize) {
    evenkeel_thresholds::steps::count();
    ((name >> 32) as u32, name as u32 as usize)
}

impl<T> Slots<T> {
    /// Inserts a value and returns its handle.
    pub fn insert(&mut self, thing: T) -> u64 {
        let place = self.free.pop_first().unwrap_or_else(|| {
            self.slots.push(None);
            u32::try_from(self.slots.len() - 1).expect("fewer than 2^32 fit into memory")
        });
        self.serial = self.serial.wrapping_add(1);
        self.slots[place as usize] = Some((self.serial, thing));
        name(self.serial, place)
    }

    /// Removes and returns the value with this handle.
    pub fn remove(&mut self, name: u64) -> Option<T> {
        let (serial, place) = split(name);
        let (_, thing) = self.slots.get_mut(place)?.take_if(|(own, _)| *own == serial)?;
        self.free.insert(place as u32);
        while self.slots.pop_if(|last| last.is_none()).is_some() {
            self.free.pop_last();
        }
        if 4 * self.slots.len() < self.slots.capacity() {
            self.slots.shrink_to(2 * self.slots.len());
        }
        Some(thing)
    }

    /// Returns the value with this handle.
    pub fn get(&self, name: u64) -> Option<&T> {
        let (serial, place) = split(name);
        self.slots.get(place)?.as_ref().filter(|(own, _)| *own == serial).map(|(_, thing)| thing)
    }

    /// Returns a mutable reference to the value with this handle.
    pub fn get_mut(&mut self, name: u64) -> Option<&mut T> {
        let (serial, place) = split(name);
        self.slots.get_mut(place)?.as_mut().filter(|(own, _)| *own == serial).map(|(_, thing)| thing)
    }

    /// Iterates over all handles and values.
    pub fn iter(&self) -> impl Iterator<Item = (u64, &T)> {
        (0..)
            .zip(&self.slots)
            .filter_map(|(place, slot)| slot.as_ref().map(|(serial, thing)| (name(*serial, place), thing)))
    }

    /// Iterates over all handles and mutable values.
    pub fn iter_mut(&mut self) -> impl Iterator<Item = (u64, &mut T)> {
        let slots = (0..).zip(&mut self.slots);
        slots.filter_map(|(place, slot)| slot.as_mut().map(|(serial, thing)| (name(*serial, place), thing)))
    }

    /// Returns the number of values.
    pub fn len(&self) -> usize {
        self.slots.len() - self.free.len()
    }

    /// Returns whether the map is empty.
    pub fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn a_name_finds_its_own_thing_or_none(steps in prop::collection::vec(prop::option::of(0..40usize), 0..200)) {
            let (mut slots, mut given) = (Slots::default(), Vec::<(u64, Option<usize>)>::new());
            for (number, step) in steps.into_iter().enumerate() {
                match step.and_then(|at| given.get_mut(at)) {
                    Some((name, thing)) => prop_assert_eq!(slots.remove(*name), thing.take()),
                    None => given.push((slots.insert(number), Some(number))),
                }
                prop_assert!(given.iter().all(|(name, thing)| slots.get(*name) == thing.as_ref()));
                prop_assert_eq!(slots.len(), given.iter().filter(|(_, thing)| thing.is_some()).count());
            }
            given.iter().for_each(|(name, _)| _ = slots.remove(*name));
            prop_assert_eq!((slots.slots.capacity(), slots.free.len()), (0, 0));
        }
    }
}
