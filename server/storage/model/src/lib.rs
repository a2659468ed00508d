//! A model of a disk with a page cache, power loss and fault injection. The simulator's members and the storage crate's
//! crash tests run on it.
//!
//! Every file has two images. The *view* is the page cache: writes reach it immediately and survive a process crash.
//! The *durable* image is what remains after a power loss. Only a sync makes writes durable, and only `sync_dir` makes
//! directory entries durable. At a power loss, an arbitrary subset of the unsynced changes survives, either complete or
//! torn at sector boundaries.
//!
//! - [`Image`] holds the contents of one file.
//! - [`Store`] holds all files and directories of one disk and applies faults and crashes. It reads no clock; the
//!   caller passes the time.
//! - [`Tree`] holds the directories of a whole machine, for the code that runs while its member is down.
//! - [`Choices`] supplies all random decisions. The user of the model implements it.
//!
//! # Limitations
//!
//! - A write is visible immediately. It takes time only on a disk with limited bandwidth, and reads use no bandwidth.
//! - Syncs of one file complete in order, and syncs of different files run concurrently.
//! - Reads run concurrently, except that the reads of one call are sequential. Only the `fuse` fault makes a read fail.
//! - A directory operation takes effect when it is called. Only its result is delayed.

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
mod tree;
mod writeback;

pub use calls::Handle;
pub use choices::{Choice, Choices, Seeded};
pub use crash::{Crash, CrashReport, Keep};
pub use fault::Faults;
pub use image::Image;
#[doc(hidden)]
pub use store::Pace;
pub use store::{Counters, Latencies, Store};
pub use syncs::{SyncState, Ticket};
pub use tree::Tree;
