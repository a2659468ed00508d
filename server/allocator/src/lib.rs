//! mimalloc with a short thread-local LIFO free list for each small size class.
//!
//! mimalloc hands out all free blocks of a page before it reuses recently freed ones. A short-lived allocation
//! therefore lands on a cache line that was last touched thousands of requests ago, and each write makes about a dozen
//! such allocations. With a LIFO list, it reuses the cache line of the previous write. mimalloc has no option for this,
//! and the allocators that behave this way return less memory to the operating system.
//!
//! Only threads that call [`recycle`] use the lists.
#![allow(unsafe_code, reason = "it is an allocator")]

use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::ptr::{self, NonNull};

// Miri cannot run C code, so it checks the lists on top of the system allocator.
#[cfg(not(miri))]
use mimalloc::MiMalloc as Backing;
#[cfg(miri)]
use std::alloc::System as Backing;

/// Sizes are rounded up to this, and all blocks are aligned to it.
const STEP_BYTES: usize = 16;
/// The largest size that has a list. Larger blocks are filled sequentially, so the CPU prefetches them.
const SMALL_BYTES_MAX: usize = 2 << 10;
/// The limits of one list, in blocks and in bytes. Together they keep a thread's lists below 4 MiB.
const LIST_BLOCKS_MAX: usize = 64;
const LIST_BYTES_MAX: usize = 32 << 10;

/// The allocator, for use with `#[global_allocator]`.
pub struct Allocator;

/// A linked list of free blocks of one size. Each block begins with the address of the next.
struct List {
    first: Cell<Option<NonNull<u8>>>,
    /// The remaining capacity in blocks. It is 0 in a thread that has not called `recycle`.
    room: Cell<usize>,
}

/// Empties a thread's lists when the thread exits.
struct ThreadExitGuard;

thread_local! {
    /// Has no destructor, so that it stays accessible for as long as the thread can allocate.
    static LISTS: [List; SMALL_BYTES_MAX / STEP_BYTES] =
        const { [const { List { first: Cell::new(None), room: Cell::new(0) } }; SMALL_BYTES_MAX / STEP_BYTES] };
    static ENDING: ThreadExitGuard = const { ThreadExitGuard };
}

/// Enables the free lists for the calling thread until it exits.
pub fn recycle() {
    ENDING.with(|_| ());
    empty(|bytes, _| LIST_BLOCKS_MAX.min(LIST_BYTES_MAX / bytes));
}

/// Returns the blocks in this thread's lists to mimalloc, so that it can free their pages.
pub fn give_back() {
    empty(|_, room| room);
}

impl Drop for ThreadExitGuard {
    fn drop(&mut self) {
        empty(|_, _| 0);
    }
}

/// Frees all blocks in this thread's lists. `room` computes each list's new capacity from its block size and its
/// current capacity.
fn empty(room: impl Fn(usize, usize) -> usize) {
    LISTS.with(|lists| {
        for (list, bytes) in lists.iter().zip((STEP_BYTES..).step_by(STEP_BYTES)) {
            while let Some(block) = list.pop() {
                // SAFETY: mimalloc allocated the block with this list's rounded layout, and the list was its only
                // owner.
                unsafe { Backing.dealloc(block.as_ptr(), Layout::from_size_align_unchecked(bytes, STEP_BYTES)) }
            }
            list.room.set(room(bytes, list.room.get()));
        }
    });
}

impl List {
    #[inline]
    fn pop(&self) -> Option<NonNull<u8>> {
        let block = self.first.get()?;
        // SAFETY: `push` wrote an address to the block, and the list has owned the block since.
        self.first.set(unsafe { block.cast().read() });
        self.room.set(self.room.get() + 1);
        Some(block)
    }

    /// Adds a block to the list. Returns false if the list is full.
    ///
    /// # Safety
    ///
    /// The block must have this list's size and must no longer be in use. The pointer must be valid for all of it.
    #[inline]
    unsafe fn push(&self, block: *mut u8) -> bool {
        let Some(room) = self.room.get().checked_sub(1) else { return false };
        // SAFETY: the block is unused, aligned to `STEP_BYTES` and at least that long.
        unsafe { block.cast::<Option<NonNull<u8>>>().write(self.first.replace(NonNull::new(block))) };
        self.room.set(room);
        true
    }
}

/// Returns the index of the list for this layout, if it has one.
#[inline]
fn list_of(layout: Layout) -> Option<usize> {
    let below = layout.size().wrapping_sub(1);
    (below < SMALL_BYTES_MAX && layout.align() <= STEP_BYTES).then_some(below / STEP_BYTES)
}

/// Returns the layout to request from mimalloc. All blocks of a list have the same layout, so they are interchangeable.
#[inline]
fn rounded(layout: Layout) -> Layout {
    // SAFETY: the alignment is a power of two, and the size is small.
    list_of(layout)
        .map_or(layout, |list| unsafe { Layout::from_size_align_unchecked((list + 1) * STEP_BYTES, STEP_BYTES) })
}

/// Exposes the provenance of a new block, so that [`whole`] can recover it. Compiles to nothing.
#[inline]
fn exposed(block: *mut u8) -> *mut u8 {
    block.expose_provenance();
    block
}

/// Returns a pointer that is valid for the whole block. A caller's pointer may be valid only for the bytes that it
/// requested, which can be fewer than the list's link or the block's next owner needs. Compiles to nothing.
#[inline]
fn whole(block: *mut u8) -> *mut u8 {
    ptr::with_exposed_provenance_mut(block.addr())
}

// SAFETY: every block comes from mimalloc with the `rounded` layout, and has one owner at a time: the caller or a list.
// mimalloc allows any thread to free a block that another thread allocated.
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let recycled = list_of(layout).and_then(|list| LISTS.with(|lists| lists[list].pop()));
        // SAFETY: the rounded size is not zero, because the caller's size is not.
        recycled.map_or_else(|| exposed(unsafe { Backing.alloc(rounded(layout)) }), NonNull::as_ptr)
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        let block = whole(block);
        // SAFETY: the caller allocated the block with this layout and no longer uses it.
        unsafe {
            if !list_of(layout).is_some_and(|list| LISTS.with(|lists| lists[list].push(block))) {
                Backing.dealloc(block, rounded(layout));
            }
        }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: as for `alloc`. mimalloc knows which pages are zero already.
        exposed(unsafe { Backing.alloc_zeroed(rounded(layout)) })
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        let block = whole(block);
        // SAFETY: the caller guarantees that the block and both sizes are valid. A new block overlaps no other.
        unsafe {
            let new_layout = Layout::from_size_align_unchecked(new_size, layout.align());
            match (list_of(layout), list_of(new_layout)) {
                (None, None) => exposed(Backing.realloc(block, layout, new_size)),
                (old, new) if old == new => block,
                _ => {
                    let moved = self.alloc(new_layout);
                    if !moved.is_null() {
                        ptr::copy_nonoverlapping(block, moved, layout.size().min(new_size));
                        self.dealloc(block, layout);
                    }
                    moved
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    // Under Miri, the tests call the allocator directly.
    #[cfg(not(miri))]
    #[global_allocator]
    static ALLOCATOR: Allocator = Allocator;

    #[cfg(not(miri))]
    fn kept_bytes() -> usize {
        // SAFETY: as in `pop`.
        let next = |block: &NonNull<u8>| unsafe { block.cast::<Option<NonNull<u8>>>().read() };
        let blocks = |list: &List| std::iter::successors(list.first.get(), next).count();
        LISTS.with(|lists| lists.iter().zip(1..).map(|(list, steps)| blocks(list) * steps * STEP_BYTES).sum())
    }

    /// Under Miri, this also checks that no access goes through the pointer that is valid for only one byte.
    #[test]
    fn a_block_freed_through_a_narrow_pointer_is_reused_in_full() {
        recycle();
        let byte = Layout::new::<u8>();
        let full = Layout::new::<[u8; STEP_BYTES]>();
        // SAFETY: each block is accessed only within its layout, and only until it is freed.
        unsafe {
            let first = Allocator.alloc_zeroed(byte);
            Allocator.dealloc(ptr::from_mut(first.as_mut().unwrap()), byte);
            let second = Allocator.alloc(full);
            assert_eq!(second.addr(), first.addr());
            second.write_bytes(1, STEP_BYTES);
            Allocator.dealloc(second, full);
        }
    }

    #[cfg(not(miri))]
    #[test]
    fn the_block_freed_last_is_the_next_and_a_thread_keeps_few_until_it_gives_them_back() {
        let churn = || drop(Vec::from_iter((1..5_000).flat_map(|bytes| [(); 8].map(|()| vec![1_u8; bytes]))));
        churn();
        assert_eq!(kept_bytes(), 0, "the thread has not called recycle");
        recycle();
        let first = std::hint::black_box(vec![1_u8; 100]);
        let address = first.as_ptr().addr();
        drop(first);
        let second = std::hint::black_box(vec![2_u8; 97]);
        assert_eq!(second.as_ptr().addr(), address);
        for _ in 0..2 {
            churn();
            assert!((3 << 20..=4 << 20).contains(&kept_bytes()), "{}", kept_bytes());
            give_back();
            assert_eq!(kept_bytes(), 0);
        }
        churn();
        drop(ThreadExitGuard);
        churn();
        assert_eq!(kept_bytes(), 0, "an exiting thread must not keep freed blocks");
    }

    proptest! {
        #[test]
        fn blocks_are_aligned_and_keep_their_bytes_whatever_happens_to_others(
            steps in prop::collection::vec((0..12_usize, 0..4_u8, prop_oneof![1..70_usize, 2_030..2_070_usize], 0..8_u32), 1..200),
        ) {
            recycle();
            let mut blocks: [Option<(*mut u8, Layout)>; 12] = [None; 12];
            let last = (0..blocks.len()).map(|nth| (nth, 0, 1, 0));
            for (nth, step, bytes, shift) in steps.into_iter().chain(last) {
                // SAFETY: each block is accessed only within its layout, and only until it is freed.
                unsafe {
                    let holds = |block, bytes, byte| std::slice::from_raw_parts::<u8>(block, bytes).iter().all(|it| *it == byte);
                    let fresh = Layout::from_size_align(bytes, 1 << shift).unwrap();
                    prop_assert!(blocks[nth].is_none_or(|(block, layout)| holds(block, layout.size(), nth as u8 + 1)));
                    blocks[nth] = match (blocks[nth], step) {
                        (None, 0) => None,
                        (None, 1) => Some((Allocator.alloc_zeroed(fresh), fresh)).inspect(|(block, _)| assert!(holds(*block, bytes, 0))),
                        (None, _) => Some((Allocator.alloc(fresh), fresh)),
                        (Some((block, layout)), 0 | 1) => (Allocator.dealloc(block, layout), None).1,
                        (Some((block, layout)), _) => {
                            let block = Allocator.realloc(block, layout, bytes);
                            prop_assert!(holds(block, bytes.min(layout.size()), nth as u8 + 1));
                            Some((block, Layout::from_size_align(bytes, layout.align()).unwrap()))
                        }
                    };
                    if let Some((block, layout)) = blocks[nth] {
                        prop_assert!(block.addr().is_multiple_of(layout.align()));
                        block.write_bytes(nth as u8 + 1, layout.size());
                    }
                }
            }
        }
    }
}
