//! Operations as clients observe them: requests, responses and unknown outcomes.
//!
//! The types mirror etcd's messages, reduced to the fields that the checkers need. Nested headers are omitted, because
//! only the top-level header carries a guarantee. Every value that is put is unique in the run (`client:sequence`), so
//! a value that is read identifies the operation that wrote it.

mod reply;
mod request;
pub mod words;

use bytes::Bytes;

use crate::ids::*;

pub use reply::*;
pub use request::*;

/// A key range in etcd's convention. An empty `end` selects one key, and a single zero byte selects all keys from `key`
/// on.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyRange {
    /// The first key.
    pub key: Bytes,
    /// The first key after the range, empty, or one zero byte.
    pub end: Bytes,
}

impl KeyRange {
    /// One key.
    pub fn one(key: impl Into<Bytes>) -> Self {
        KeyRange { key: key.into(), end: Bytes::new() }
    }
    /// `[key, end)`.
    pub fn span(key: impl Into<Bytes>, end: impl Into<Bytes>) -> Self {
        KeyRange { key: key.into(), end: end.into() }
    }
    /// Every key.
    pub fn all() -> Self {
        KeyRange::span(&b"\0"[..], &b"\0"[..])
    }
    /// Whether the range has no upper end.
    pub fn is_open(&self) -> bool {
        self.end.as_ref() == b"\0"
    }
    /// Whether the key lies inside.
    pub fn contains(&self, key: &[u8]) -> bool {
        if self.end.is_empty() {
            return self.key == key;
        }
        self.key.as_ref() <= key && (self.is_open() || key < self.end.as_ref())
    }
}

/// A key with its value and metadata.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyValue {
    /// The key.
    pub key: Bytes,
    /// The value.
    pub value: Bytes,
    /// etcd's `create_revision`: the revision of the put that created this generation of the key.
    pub created: Revision,
    /// etcd's `mod_revision`: the revision of the newest put.
    pub modified: Revision,
    /// The number of puts in this generation of the key.
    pub version: i64,
    /// The attached lease.
    pub lease: LeaseId,
}
/// The event types that a watch filters out.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WatchFilters {
    /// Whether put events are omitted.
    pub no_put: bool,
    /// Whether delete events are omitted.
    pub no_delete: bool,
}

/// A request to create a watch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WatchRequest {
    /// The keys to watch.
    pub keys: KeyRange,
    /// The start revision. 0 means the revision after the current one.
    pub start: Revision,
    /// The event types to filter out.
    pub filters: WatchFilters,
    /// Whether events include the previous key-value pair.
    pub prev_kv: bool,
    /// Whether the server sends periodic progress notifications while the watch is idle.
    pub progress_notify: bool,
    /// Whether large responses may be split into fragments.
    pub fragment: bool,
}

/// A change of one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// Whether the event is a delete rather than a put.
    pub deleted: bool,
    /// The new key-value pair. For a delete, only `key` and `modified` are set.
    pub kv: KeyValue,
    /// The previous key-value pair, if it was requested and has not been compacted.
    pub prev_kv: Option<KeyValue>,
}
