//! The MVCC key-value store, which is the replicated state machine. It holds the revision history of every key, the
//! leases and the revision counter.
//!
//! [`Store::apply`] takes committed Raft entries in log order. The same entries produce the same state and responses on
//! every member, which [`Store::state_hash`] can verify. An invalid command is rejected and never causes a panic.
//!
//! # Main types
//!
//! - [`Store`] is the state. It provides reads (`range`, `get`, `read_only_txn`), writes (`apply`), the state hash and
//!   the size. A clone takes O(1) and is a consistent snapshot, so reads never block writes.
//! - [`Command`], [`Response`] and [`Outcome`] are the input and output of `apply`.
//! - [`Watchers`] holds cursors into the stream of revisions, and is fed with the events of each outcome.
//! - [`Restore`], [`Store::versions`] and [`codec`] convert the state to and from records and bytes.
//!
//! # Terms
//!
//! - A *revision* is one increment of the store's counter, and contains the changes of one command.
//! - A *version* is one stored change of one key, at position `main.sub`. A *tombstone* is a version that deletes the
//!   key.
//! - The *compact revision* is the oldest readable revision. Identifiers call it the *floor*.
//! - A *row* is a key with its metadata at some revision.
//! - *Latest* refers to the newest version of one key, and *current* to the newest revision of the store.
//!
//! # Out of scope
//!
//! This crate does not block, and uses no disk, clock or randomness. It does not hold values either: a version has a
//! [`ValueRef`], and the few operations that need the bytes read them through [`Values`]. The server decides when
//! leases expire, checks permissions and quotas before it calls the store, and converts errors to the texts that
//! clients see.
//!
//! # Costs
//!
//! With n keys, a put, a read of one key and an exact count each take O(log n). A key with one version uses 48 bytes
//! plus the key itself. A compaction also takes O(log n), and [`Store::sweep`] takes time proportional to what it
//! drops. Deleting many keys is one long-running command, and leaves one tombstone per key until the next compaction.
#![cfg_attr(not(test), no_std)]

extern crate alloc;

mod by_revision;
pub mod codec;
mod command;
mod compaction;
mod compaction_tally;
mod delta;
mod dump;
mod error;
mod event;
mod eventlog;
mod guarded;
mod hash;
mod history;
mod interval;
mod key_usage;
mod lease;
mod list;
mod load;
mod mutants;
mod node_size;
mod range;
mod revision;
mod slots;
mod store;
mod tree;
mod txn;
mod txn_check;
mod value;
mod varint;
mod watch;
mod write;

pub use by_revision::ByRevision;
pub use command::{
    Command, Compare, CompareResult, CompareTarget, DeleteRange, LeaseCheckpoint, Op, Outcome, Put, RangeQuery,
    RangeResult, Response, SortOrder, SortTarget, Txn,
};
pub use delta::Patch;
pub use dump::{Header, LeaseRecord, Restore, RestoreError, VersionRow, restore, state_hash_of};
pub use error::Error;
pub use event::{Event, EventKind, RevisionEvents};
pub use history::{Row, VersionKind};
pub use interval::{End, Interval, Key};
pub use key_usage::KeyUsage;
pub use lease::{LEASE_TTL_SECONDS_MAX, Lease};
pub use list::List;
pub use load::Loader;
pub use node_size::{LEAF_DEFAULT, lower_leaf_max};
pub use revision::{LeaseId, Revision};
pub use slots::Slots;
pub use store::{Store, Usage};
pub use tree::FETCHED_KEYS_MAX;
pub use txn_check::TXN_DEPTH_MAX;
pub use value::{ValueRef, Values};
pub use watch::{Batch, BatchRevision, Missed, Pull, PullLimit, Slice, WatchSpec, WatcherId, Watchers};
