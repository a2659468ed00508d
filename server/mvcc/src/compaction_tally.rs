//! Precomputes the effect of a compaction at any revision on the state hash and the size of the store.
//!
//! The hash and size must be equal on all members immediately after a compaction entry is applied, but visiting a
//! million dead versions takes a second. Therefore, when a version is superseded, its contribution to both is recorded
//! under the compact revision (`floor`) at which it will die. Such a record is called a *booking*. A compaction sums
//! the bookings that are due in O(log n), and the versions themselves are [swept later](crate::compaction).

use crate::hash;
use crate::history::Stored;
use crate::store::Usage;
use crate::tree::{Summarize, Summary, Tree};
use crate::varint::{make_room, take_unsigned, unsigned};
use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Bound;

/// The number of consecutive compact revisions whose bookings share a page.
const PAGE_FLOORS: i64 = if cfg!(test) { 4 } else { 64 };
/// The space reserved for a booking, which usually takes 21 bytes.
pub(crate) const BOOKING_BYTES: usize = 24;

/// The contribution of some versions to the store's hash and size.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Tally {
    pub shares: u128,
    pub usage: Usage,
}

impl Tally {
    pub fn of(key: &[u8], stored: &Stored) -> Tally {
        let usage = Usage { versions: 1, key_bytes: key.len() as u64, value_bytes: stored.version.value().len.into() };
        Tally { shares: hash::version(key, stored.at, &stored.version), usage }
    }

    pub fn add(&mut self, other: &Tally) {
        self.shares = self.shares.wrapping_add(other.shares);
        self.usage.versions = self.usage.versions.wrapping_add(other.usage.versions);
        self.usage.key_bytes = self.usage.key_bytes.wrapping_add(other.usage.key_bytes);
        self.usage.value_bytes = self.usage.value_bytes.wrapping_add(other.usage.value_bytes);
    }

    /// Returns the additive inverse.
    pub fn negated(&self) -> Tally {
        let Usage { versions, key_bytes, value_bytes } = self.usage;
        let [versions, key_bytes, value_bytes] = [versions, key_bytes, value_bytes].map(u64::wrapping_neg);
        Tally { shares: self.shares.wrapping_neg(), usage: Usage { versions, key_bytes, value_bytes } }
    }
}

impl Summary for Tally {
    fn empty() -> Tally {
        Tally::default()
    }

    fn join(&mut self, other: &Tally) {
        self.add(other);
    }

    fn replace(&mut self, old: &Tally, new: &Tally) -> bool {
        self.add(&old.negated());
        self.add(new);
        true
    }
}

/// Calls `book` for each version whose end is fixed by adding the version `added` to a key: a tombstone itself, and the live
/// version that precedes it. Each version comes with its tally.
#[inline]
pub(crate) fn book_version(
    added: (Stored, Tally),
    previous: Option<(Stored, Tally)>,
    mut book: impl FnMut(i64, &Tally),
) {
    let (added, tally) = added;
    if !added.version.is_live() {
        book(added.dead_at(None), &tally);
    }
    if let Some((replaced, tally)) = previous.filter(|(previous, _)| previous.version.is_live()) {
        book(replaced.dead_at(Some(&added)), &tally);
    }
}

/// The bookings of a store that is being built, by page number.
#[derive(Default)]
pub(crate) struct Pages(BTreeMap<i64, Page>);

impl Pages {
    pub fn book(&mut self, floor: i64, tally: &Tally) {
        self.0.entry(Page::number_of(floor)).or_default().book(floor, tally);
    }
}

/// Bookings in any order, and their sum.
#[derive(Clone, Default)]
struct Page {
    sum: Tally,
    bookings: Vec<u8>,
}

impl Page {
    pub fn number_of(floor: i64) -> i64 {
        floor.div_euclid(PAGE_FLOORS)
    }

    pub fn book(&mut self, floor: i64, tally: &Tally) {
        let Usage { versions, key_bytes, value_bytes } = tally.usage;
        make_room(BOOKING_BYTES, &mut self.bookings);
        self.bookings.push(floor.rem_euclid(PAGE_FLOORS) as u8);
        self.bookings.extend_from_slice(&tally.shares.to_le_bytes());
        [versions, key_bytes, value_bytes].into_iter().for_each(|number| unsigned(number, &mut self.bookings));
        self.sum.add(tally);
    }

    /// Returns the sum of this page's bookings for compact revisions up to `floor`.
    fn upto(&self, floor: i64) -> Tally {
        let mut rest = &self.bookings[..];
        let mut sum = Tally::default();
        while let Some((&place, after)) = rest.split_first() {
            let (shares, after) = after.split_first_chunk().expect("bookings are well-formed");
            rest = after;
            let [versions, key_bytes, value_bytes] =
                [(); 3].map(|()| take_unsigned(&mut rest).expect("bookings are well-formed"));
            if i64::from(place) <= floor.rem_euclid(PAGE_FLOORS) {
                sum.add(&Tally {
                    shares: u128::from_le_bytes(*shares),
                    usage: Usage { versions, key_bytes, value_bytes },
                });
            }
        }
        sum
    }
}

impl Summarize for Arc<Page> {
    type Summary = Tally;

    fn summarize(&self) -> Tally {
        self.sum
    }
}

/// The bookings of one store.
#[derive(Clone)]
pub(crate) struct CompactionTally {
    pages: Tree<i64, Arc<Page>>,
    /// The page after all of `pages`. Nearly every booking goes here, which avoids a tree lookup.
    open: Option<(i64, Arc<Page>)>,
}

impl CompactionTally {
    pub fn of(Pages(pages): Pages) -> CompactionTally {
        let mut tree = Tree::new();
        pages.into_iter().for_each(|(number, page)| tree.insert(number, Arc::new(page)));
        CompactionTally { pages: tree, open: None }
    }

    /// Records that the versions in `tally` die at compact revision `floor`, which is above the current one.
    pub fn book(&mut self, floor: i64, tally: &Tally) {
        if tally.usage.versions == 0 {
            return;
        }
        let number = Page::number_of(floor);
        let last = self.open.as_ref().map(|(last, _)| last).or_else(|| self.pages.last().map(|(last, _)| last));
        if last.is_none_or(|last| *last < number) {
            self.open_page(number);
        }
        if let Some((_, page)) = self.open.as_mut().filter(|(open, _)| *open == number) {
            return Arc::make_mut(page).book(floor, tally);
        }
        self.pages.upsert(&number, |page| match page {
            Some(page) => (None, Arc::make_mut(page).book(floor, tally)),
            None => {
                let mut page = Page::default();
                page.book(floor, tally);
                (Some((number, Arc::new(page))), ())
            }
        });
    }

    /// Opens a page with capacity for one booking per revision, and frees the unused capacity of the previous page.
    fn open_page(&mut self, number: i64) {
        let page = Page { bookings: Vec::with_capacity(PAGE_FLOORS as usize * BOOKING_BYTES), ..Page::default() };
        if let Some((number, mut page)) = self.open.replace((number, Arc::new(page))) {
            Arc::make_mut(&mut page).bookings.shrink_to_fit();
            self.pages.insert(number, page);
        }
    }

    /// Returns the tally of the versions that die when the compact revision rises from `from` to `to`.
    pub fn between(&self, from: i64, to: i64) -> Tally {
        let within = |floor| self.page(Page::number_of(floor)).map(|page| page.upto(floor)).unwrap_or_default();
        let mut due = within(to);
        due.add(&within(from).negated());
        let whole = |due: &mut Tally, sum: &Tally| {
            due.add(sum);
            true
        };
        let first = Page::number_of(from);
        let end = Page::number_of(to);
        self.pages.fold(Some(&first), Bound::Excluded(&end), &mut due, whole, |due, _, page| due.add(&page.sum));
        self.open.iter().filter(|(open, _)| (first..end).contains(open)).for_each(|(_, page)| due.add(&page.sum));
        due
    }

    fn page(&self, number: i64) -> Option<&Arc<Page>> {
        self.open.as_ref().filter(|(open, _)| *open == number).map(|(_, page)| page).or_else(|| self.pages.get(&number))
    }

    /// Returns the number of the oldest page, if no compaction above `floor` needs it.
    fn spent(&self, floor: i64) -> Option<i64> {
        let oldest = self.pages.first().map(|(number, _)| *number).or(self.open.as_ref().map(|(open, _)| *open));
        oldest.filter(|number| *number < Page::number_of(floor))
    }

    pub fn has_spent(&self, floor: i64) -> bool {
        self.spent(floor).is_some()
    }

    /// Drops at most `pages` pages that are no longer needed.
    pub fn sweep(&mut self, floor: i64, pages: usize) {
        for _ in 0..pages {
            let Some(number) = self.spent(floor) else { return };
            if self.pages.remove(&number).is_none() {
                self.open = None;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_page_with_few_bookings_takes_little_memory() {
        let mut expiry = CompactionTally::of(Pages::default());
        let tally = Tally { shares: 7, usage: Usage { versions: 1, ..Usage::default() } };
        (0..40).for_each(|page| expiry.book(page * PAGE_FLOORS, &tally));
        assert_eq!(expiry.pages.iter().filter(|(_, page)| page.bookings.capacity() <= BOOKING_BYTES).count(), 39);
    }

    proptest! {
        #[test]
        fn a_compaction_gets_what_was_booked_between_its_floors(
            bookings in prop::collection::vec((1..300i64, any::<u128>(), 1..9u64, any::<u64>()), 0..200),
            floors in prop::collection::btree_set(0..310i64, 1..12),
            pages in 0..9usize,
        ) {
            let tally = |&(_, shares, versions, bytes): &_| Tally { shares, usage: Usage { versions, key_bytes: 3, value_bytes: bytes } };
            let (mut expiry, mut from) = (CompactionTally::of(Pages::default()), -1);
            bookings.iter().for_each(|booking| expiry.book(booking.0, &tally(booking)));
            for to in floors {
                let mut due = Tally::default();
                bookings.iter().filter(|booking| from < booking.0 && booking.0 <= to).for_each(|booking| due.add(&tally(booking)));
                prop_assert_eq!(expiry.between(from, to), due);
                expiry.sweep(to, pages);
                from = to;
            }
            expiry.sweep(400, usize::MAX);
            prop_assert!(expiry.pages.len() == 0 && expiry.open.is_none());
        }
    }
}
