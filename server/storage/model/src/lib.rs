//! A disk that loses power: what reads see, what would survive, and everything that can go wrong in between.
//!
//! Every file has two images. The *view* is the page cache: writes land there at once and survive the death of the
//! process. The *durable* image is what is left after a power loss; only a sync carries writes over, and only
//! `sync_dir` carries names over. At a power loss an arbitrary part of what was not synced yet survives, whole or
//! torn along sectors. The simulator's members run on it, and so do the crash tests of the storage.
//!
//! - [`Image`]: the bytes of one file.
//! - [`Store`]: all files and names of one disk, its faults and its crashes. Pure: it is told the time.
//! - [`Choices`]: all that is left to chance, decided by whoever uses the model.
//!
//! Limits of the model: a write is visible at once and takes no time; syncs of one file finish in order, those of
//! different files run side by side; so do reads, but for those of one call, which follow each other. They fail only by the
//! fuse. A call on a name has happened when it is made, and is told of later.

mod calls;
mod choices;
mod crash;
mod fault;
mod image;
mod inode;
mod names;
mod store;
mod syncs;
#[cfg(test)]
mod tests;

pub use calls::Handle;
pub use choices::{Choice, Choices, Seeded};
pub use crash::{Crash, CrashReport, Keep};
pub use fault::Faults;
pub use image::Image;
pub use store::{Counters, Pace, Store};
pub use syncs::{SyncState, Ticket};
