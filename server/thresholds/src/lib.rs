//! The sizes at which a member splits its work or chooses another code path. No value may change a result.
//!
//! Production never changes them. Simulated runs are too small to reach the defaults, so the simulator lowers them at
//! random before it starts a member. Unlike a member's limits, they apply to the whole process, because they are read far
//! from any configuration. Each simulated run has a process of its own.

#![no_std]

#[doc(hidden)]
pub mod steps;

use core::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// The usual number of entries in a full leaf of the index. It is small because copying a leaf updates the reference count
/// of every key.
pub const LEAF_DEFAULT: usize = 32;

/// The usual number of open WAL segments. A WAL can have hundreds, and file descriptors are limited.
pub const OPEN_SEGMENTS_DEFAULT: usize = 32;

/// The usual size of a block of a checkpoint. Readers reject a block that exceeds it by more than one record.
pub const CHECKPOINT_BLOCK_DEFAULT: usize = 64 << 10;

/// One threshold.
pub struct Threshold {
    /// The name in scenarios.
    pub name: &'static str,
    /// What it decides.
    pub about: &'static str,
    /// The value in production.
    pub default: usize,
    /// The lowest value.
    pub least: usize,
    value: AtomicUsize,
}

impl Threshold {
    /// Returns the current value.
    #[inline]
    pub fn get(&self) -> usize {
        self.value.load(Relaxed)
    }

    /// Sets the value, or the nearest one between the lowest and the default.
    pub fn set(&self, value: usize) {
        self.value.store(value.clamp(self.least, self.default), Relaxed);
    }
}

macro_rules! thresholds {
    ($($(#[doc = $doc:literal])+ $item:ident $name:literal = $default:expr, least $least:expr;)+) => {
        $(
            $(#[doc = $doc])+
            pub static $item: Threshold = Threshold {
                name: $name,
                about: concat!($($doc),+),
                default: $default,
                least: $least,
                value: AtomicUsize::new($default),
            };
        )+
        /// Every threshold.
        pub static ALL: &[&Threshold] = &[$(&$item),+];
    };
}

thresholds! {
    /// Keys in a leaf of the index. The sizes of its other nodes follow from this.
    INDEX_LEAF "index_leaf" = LEAF_DEFAULT, least 4;

    /// Watchers that the fast path serves per acquisition of the hub's lock.
    FED_WATCHERS "fed_watchers" = 256, least 1;
    /// Bytes of events that the fast path gives one stream before it serves the next, and puts into one response.
    FED_STREAM_BYTES "fed_stream_bytes" = 32 << 10, least 1;
    /// Events, over all keys, by which a watcher may lag and still use the fast path.
    FED_LAG "fed_lag" = 512, least 1;
    /// Recently encoded batches that the fast path searches for one with the same events.
    FED_BATCHES "fed_batches" = 4, least 0;
    /// Events of a revision that each watcher tests one by one. A larger revision is searched by key.
    TESTED_EVENTS "tested_events" = 64, least 1;
    /// A watcher that resumes before this many revisions without an event for it reads the history of its keys instead of the ring.
    RESUMED_REVISIONS "resumed_revisions" = 256, least 0;
    /// Watchers whose events a stream pulls at once.
    PULLED_WATCHERS "pulled_watchers" = 64, least 1;
    /// Bytes of events at which such a pull ends.
    PULLED_EVENT_BYTES "pulled_event_bytes" = 32 << 10, least 1;
    /// Events in the cache of encodings, which evicts its oldest buffers first.
    ENCODED_EVENTS "encoded_events" = 4_096, least 1;
    /// Bytes in the cache of encoded events.
    ENCODED_EVENT_BYTES "encoded_event_bytes" = 8 << 20, least 1;
    /// Events to encode before yielding to other tasks.
    EVENTS_PER_TURN "events_per_turn" = 1_024, least 1;
    /// Bytes of events to encode before yielding to other tasks.
    EVENT_BYTES_PER_TURN "event_bytes_per_turn" = 2 << 20, least 1;

    /// Linearizable reads that wait as one group. This many are always allowed to wait.
    READ_GROUP "read_group" = 64, least 1;
    /// A read that may visit more keys takes several milliseconds, and counts as long.
    LONG_READ_KEYS "long_read_keys" = 4_096, least 1;
    /// The same for a range that is sent in parts. It only scans its keys up front, which takes a millisecond for this many.
    LONG_LIST_KEYS "long_list_keys" = 16_384, least 1;
    /// A read of more bytes counts as long, because of the time to fetch and encode them.
    LONG_READ_BYTES "long_read_bytes" = 4 << 20, least 1;
    /// Rows to encode before yielding to other tasks.
    ROWS_PER_TURN "rows_per_turn" = 2_048, least 1;
    /// Rows whose values are read together. If the values are small, they all fit into the CPU cache.
    ROWS_PER_FILL "rows_per_fill" = 512, least 1;
    /// Average value size from which a system call for each value costs less than reading neighboring values together
    /// and copying them.
    LARGE_VALUE_BYTES "large_value_bytes" = 1_536, least 1;
    /// Rows with small values from which a batch is read like large values if they are scattered.
    SCATTERED_ROWS "scattered_rows" = 64, least 1;
    /// Bytes of large values to read before yielding to other tasks. This takes less than half a millisecond.
    LARGE_BYTES_PER_TURN "large_bytes_per_turn" = 1 << 20, least 1;
    /// Large values of a batch that miss the page cache before the others are not tried. A failed attempt starts a disk
    /// read, which belongs on the disk's threads.
    LARGE_MISSES "large_misses" = 32, least 1;
    /// Large values from the disk are cached only if a batch has at most this many. More would only evict others.
    CACHED_MISSES "cached_misses" = 16, least 0;
    /// Bytes to copy while holding the value cache's lock.
    BYTES_PER_LOOKUP "bytes_per_lookup" = 64 << 10, least 1;
    /// Bytes of large values that are looked up together.
    LARGE_BYTES_PER_LOOKUP "large_bytes_per_lookup" = 256 << 10, least 1;
    /// Rows to convert to protobuf messages before yielding to other tasks.
    CONVERTED_ROWS_PER_TURN "converted_rows_per_turn" = 256, least 1;
    /// Size from which response buffers are pooled.
    REUSED_BUFFER_BYTES "reused_buffer_bytes" = 256 << 10, least 1;
    /// Bytes of values that a transaction compares in one batch. A single value may exceed this.
    COMPARED_BYTES "compared_bytes" = 4 << 20, least 1;
    /// A range with a limit up to this reserves memory for its limit, instead of counting its keys.
    UNCOUNTED_ROWS "uncounted_rows" = 32, least 0;
    /// Size at which a chunk of a sorted range stream ends.
    SORTED_CHUNK_BYTES "sorted_chunk_bytes" = 1 << 20, least 1;
    /// Key versions that `HashKV` hashes before yielding to other tasks.
    HASHED_VERSIONS_PER_TURN "hashed_versions_per_turn" = 256, least 1;
    /// The hash of a compaction scans an index with at most this many versions only once.
    HASH_SLICE_VERSIONS "hash_slice_versions" = 1 << 16, least 2;
    /// Key versions that the hash of a compaction visits before yielding to other tasks.
    HASH_SCAN_VERSIONS "hash_scan_versions" = 1_024, least 1;

    /// Entries to replay before yielding to other tasks.
    REPLAYED_ENTRIES_PER_TURN "replayed_entries_per_turn" = 256, least 1;
    /// Values that the apply task prefetches. A single entry may exceed this.
    READ_AHEAD_VALUES "read_ahead_values" = 1_024, least 1;
    /// Entries in one write to the spool.
    SPOOLED_ENTRIES "spooled_entries" = 16_384, least 16;
    /// Records of a Raft snapshot whose values are read in one batch.
    SNAPSHOT_RECORDS "snapshot_records" = 256, least 1;
    /// Key versions of a Raft snapshot whose values are sent in the order of the WAL. Each takes the sender 20 bytes, and the
    /// receiver about 90.
    SNAPSHOT_GROUP "snapshot_group" = 1 << 19, least 1;
    /// Key versions of a Raft snapshot to add to the index before yielding to other tasks.
    INDEXED_VERSIONS_PER_TURN "indexed_versions_per_turn" = 4_096, least 1;
    /// Batches of a Raft snapshot that the disk reads ahead.
    SNAPSHOT_BATCHES_AHEAD "snapshot_batches_ahead" = 8, least 1;
    /// Values that one request of a repair fetches.
    FETCHED_VALUES "fetched_values" = 256, least 1;
    /// Bytes in such a request, unless one value is larger. It shares a connection with heartbeats.
    FETCHED_BYTES "fetched_bytes" = 256 << 10, least 1;
    /// Key versions that a scrub visits before yielding to other tasks.
    SCRUBBED_VERSIONS "scrubbed_versions" = 1_024, least 1;
    /// Bytes that a scrub reads together.
    SCRUBBED_BYTES "scrubbed_bytes" = 1 << 20, least 1;
    /// Records of a checkpoint to write before yielding to other tasks.
    CHECKPOINT_RECORDS_PER_TURN "checkpoint_records_per_turn" = 1_024, least 1;
    /// Key versions from which checkpoints may be incremental. A smaller index takes at most a few MiB.
    DELTA_VERSIONS "delta_versions" = 1 << 16, least 1;
    /// Incremental checkpoints that follow one full checkpoint.
    DELTAS "deltas" = 16, least 1;
    /// Values that the offline check reads together.
    CHECKED_VALUES "checked_values" = 4_096, least 1;
    /// Bytes of values that garbage collection moves in one batch. A single larger value is not split.
    COLLECTED_BYTES "collected_bytes" = 1 << 20, least 4 << 10;
    /// Key versions that garbage collection visits before yielding to other tasks.
    COLLECTED_VERSIONS_PER_TURN "collected_versions_per_turn" = 4_096, least 1;
    /// Keys that a backup visits before yielding to other tasks.
    BACKUP_KEYS_PER_TURN "backup_keys_per_turn" = 16_384, least 1;
    /// Leases that a backup writes before yielding to other tasks.
    BACKUP_LEASES_PER_TURN "backup_leases_per_turn" = 4_096, least 1;
    /// Chunks of a backup that are prepared before the client reads them.
    BACKUP_CHUNKS_AHEAD "backup_chunks_ahead" = 4, least 1;
    /// An export scans an index with at most this many versions only once.
    EXPORT_SLICE_VERSIONS "export_slice_versions" = 1 << 16, least 2;
    /// Bytes of keys and values that an export reads and writes at once.
    EXPORT_STEP_BYTES "export_step_bytes" = 4 << 20, least 1;
    /// Bytes of a prepared import that are compared at once. They must be read before etcd reuses a page, which takes
    /// two of its commits.
    VERIFIED_BYTES "verified_bytes" = 1 << 20, least 1;
    /// A member keeps a change with more versions only in its store, and sends it to the backup agent in parts.
    KEPT_CHANGE_VERSIONS "kept_change_versions" = 1 << 18, least 1;
    /// Keys that a member examines for one such part.
    CHANGE_PART_KEYS "change_part_keys" = 16_384, least 1;
    /// Bytes of an archive's object that one request downloads.
    DOWNLOADED_BYTES "downloaded_bytes" = 8 << 20, least 1 << 10;
    /// Keys that an undo reads with one range request.
    UNDO_PAGE_KEYS "undo_page_keys" = 200, least 1;
    /// Expired snapshots whose changes one listing of the archive covers, which bounds its size.
    SNAPSHOTS_PER_LISTING "snapshots_per_listing" = 24, least 1;

    /// Calls in each phase of a connection's turn: resuming calls, starting calls, and pulling streams.
    CALLS_PER_TURN "calls_per_turn" = 512, least 1;
    /// A connection is busy if it has more calls.
    BUSY_CALLS "busy_calls" = 256, least 1;
    /// A connection is busy if its last turn has read or decompressed more bytes.
    BUSY_INPUT_BYTES "busy_input_bytes" = 64 << 10, least 1;
    /// Busy connections that are running or scheduled to run.
    BUSY_CONNECTIONS "busy_connections" = 8, least 2;
    /// With more busy connections waiting for their turn, the member is overloaded.
    OVERLOAD_CONNECTIONS "overload_connections" = 32, least 0;
    /// Output that streams may produce ahead of what the socket has accepted.
    PULLED_RESPONSE_BYTES "pulled_response_bytes" = 192 << 10, least 1;
    /// Output that one stream may produce before the next is polled.
    STREAM_TURN_BYTES "stream_turn_bytes" = 32 << 10, least 1;
    /// A larger response is not copied into the buffer that coalesces small ones.
    GATHERED_BYTES "gathered_bytes" = 16 << 10, least 0;
    /// Bytes that a connection writes in one turn, which is about as much as it can build. If it wrote less, large
    /// responses would pile up in memory while newer calls overtake them.
    WRITE_TURN_BYTES "write_turn_bytes" = 4 << 20, least 1;
    /// The gateway converts a larger message one field at a time, because the reflected form of many small rows takes
    /// over ten times the memory of their encoding.
    JSON_WHOLE_BYTES "json_whole_bytes" = 64 << 10, least 0;
    /// The gateway sends the text of an incomplete message once it has this size.
    JSON_PART_BYTES "json_part_bytes" = 32 << 10, least 1;
    /// Bytes that each watcher adds to the buffer of its feed in the gRPC proxy.
    PROXY_BUFFER_BYTES "proxy_buffer_bytes" = 64 << 10, least 1;
    /// Size up to which the gRPC proxy combines revisions in one response.
    PROXY_RESPONSE_BYTES "proxy_response_bytes" = 32 << 10, least 1;
    /// The gRPC proxy passes a larger unary response on in parts, unless a namespace must be removed from it.
    PROXY_WHOLE_BYTES "proxy_whole_bytes" = 4 << 20, least 0;

    /// Bytes of a WAL batch with several records. Further records go into another batch.
    WAL_BATCH_BYTES "wal_batch_bytes" = 4 << 20, least 4 << 10;
    /// Bytes that a scan of the WAL reads at once.
    WAL_READ_BYTES "wal_read_bytes" = 1 << 20, least 2 << 10;
    /// After a commit of this size, the space of the next WAL segment is reserved instead of written.
    LARGE_COMMIT_BYTES "large_commit_bytes" = 128 << 10, least 0;
    /// A block of a checkpoint is closed once it has this size.
    CHECKPOINT_BLOCK_BYTES "checkpoint_block_bytes" = CHECKPOINT_BLOCK_DEFAULT, least 1 << 10;
    /// Bytes of a checkpoint that are written and synced at once, so that WAL commits never wait behind a long sync.
    CHECKPOINT_WRITE_BYTES "checkpoint_write_bytes" = 1 << 20, least 2 << 10;
    /// Bytes of a checkpoint that are read at once.
    CHECKPOINT_READ_BYTES "checkpoint_read_bytes" = 1 << 20, least 512;
    /// The largest gap between two values that is read with them instead of being skipped by a second read.
    READ_GAP_BYTES "read_gap_bytes" = 4 << 10, least 0;
    /// The length up to which neighboring values are merged into one read.
    READ_RUN_BYTES "read_run_bytes" = 64 << 10, least 0;
    /// For a read with fewer values than this, the system call costs more than caching the values.
    DENSE_VALUES "dense_values" = 16, least 1;
    /// WAL segments that one request reads concurrently. Each needs an open file.
    READ_FILES "read_files" = 8, least 1;
    /// WAL segments that stay open for reading values, unless the process may open many files.
    OPEN_SEGMENTS "open_segments" = OPEN_SEGMENTS_DEFAULT, least 2;

    /// Messages with entries, proposals or snapshot chunks that are queued for one peer; further ones are dropped.
    PEER_QUEUE "peer_queue" = 8_192, least 64;
    /// Bytes of those messages. One message always fits.
    PEER_QUEUE_BYTES "peer_queue_bytes" = 64 << 20, least 1 << 20;
    /// A larger message to a peer is queued without a copy.
    PEER_COPIED_BYTES "peer_copied_bytes" = 16 << 10, least 0;
    /// The flow-control window of a stream between members.
    PEER_WINDOW_BYTES "peer_window_bytes" = 4 << 20, least 64 << 10;
}
