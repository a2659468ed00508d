//! Internal limits that determine how a member behaves under load: queue sizes, batch sizes and polling intervals.
//!
//! In production they keep their defaults, except for the few that a `--max-*` flag sets or scales. They are collected
//! here because each guards code that runs only when the limit is reached, and a simulation that never reaches a limit
//! cannot find bugs in that code. The simulator therefore picks random values, down to each limit's minimum
//! ([`Limits::check`]). Where the minimum is above 1, a lower value would not just be slow: the member would reject or
//! lose requests that a healthy cluster must serve.
//!
//! The sizes that only split work or select a code path are in [`crate::thresholds`].

use std::time::Duration;

/// etcd's default maximum request size.
pub const MAX_REQUEST_BYTES: usize = 1_572_864;

/// The description of one limit, for display in a table. Durations are in milliseconds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Limit {
    /// Its name.
    pub name: &'static str,
    /// What it limits.
    pub about: String,
    /// Its default value.
    pub usual: u64,
    /// Its minimum value.
    pub least: u64,
}

/// The type of a limit's value, convertible to and from a number.
trait Quantity: Copy {
    fn number(self) -> u64;
    fn of(number: u64) -> Self;
}

impl Quantity for usize {
    fn number(self) -> u64 {
        self as u64
    }
    fn of(number: u64) -> usize {
        usize::try_from(number).unwrap_or(usize::MAX)
    }
}

impl Quantity for Duration {
    fn number(self) -> u64 {
        u64::try_from(self.as_millis()).unwrap_or(u64::MAX)
    }
    fn of(number: u64) -> Duration {
        Duration::from_millis(number)
    }
}

macro_rules! limits {
    ($($(#[doc = $doc:literal])+ $name:ident: $kind:ty = $usual:expr, least $least:expr;)+) => {
        /// The limits of one member.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub struct Limits {
            $($(#[doc = $doc])+ pub $name: $kind,)+
        }

        impl Limits {
            /// The defaults.
            pub const DEFAULT: Limits = Limits { $($name: $usual,)+ };

            #[doc(hidden)]
            #[deprecated(note = "renamed to `DEFAULT`")]
            pub const USUAL: Limits = Limits::DEFAULT;

            /// Describes every limit.
            pub fn all() -> Vec<Limit> {
                let rows = [$((stringify!($name), concat!($($doc),+), Quantity::number(Limits::DEFAULT.$name), $least)),+];
                rows.iter().map(|&(name, about, usual, least)| Limit { name, about: about.trim().to_owned(), usual, least }).collect()
            }

            /// Sets a limit by name. Returns false if there is no such limit.
            pub fn set(&mut self, name: &str, value: u64) -> bool {
                match name {
                    $(stringify!($name) => self.$name = Quantity::of(value),)+
                    _ => return false,
                }
                true
            }

            /// Panics if a limit is below its minimum.
            pub fn check(&self) {
                let values = [$(Quantity::number(self.$name)),+];
                for (Limit { name, least, .. }, value) in Limits::all().iter().zip(values) {
                    assert!(*least <= value, "the limit {name} is {value}, which is below its minimum of {least}");
                }
            }
        }
    };
}

limits! {
    /// Payload bytes in one append message to a follower; at least one entry is always sent. With this limit and the
    /// in-flight limits at their minimums, a follower gets one entry per round trip.
    append_bytes: usize = 1 << 20, least 1;
    /// In-flight append messages to one follower. At most half of `peer_queue` is used.
    inflight_appends: usize = 512, least 1;
    /// Payload bytes in flight to one follower. At most a quarter of `peer_queue_bytes` is used, because otherwise one
    /// disconnect causes a follower that is far behind to be sent the same entries repeatedly.
    inflight_bytes: usize = 16 << 20, least 1;
    /// Uncommitted payload bytes above which a leader rejects proposals; one proposal is always accepted. Forwarded
    /// proposals above the limit are dropped silently, so it must cover all in-flight client requests.
    uncommitted_bytes: usize = 256 << 20, least 1 << 20;
    /// Payload bytes of committed entries that are applied in one batch; a batch has at least one entry.
    committed_bytes: usize = 4 << 20, least 1;
    /// Read index requests waiting at a leader, or at a follower for its leader. Each member has one in flight.
    read_indexes: usize = 4_096, least 16;

    /// Requests and completions queued for the driver; further ones are rejected. They accumulate while the driver
    /// waits for the WAL task.
    inputs: usize = 16_384, least 64;
    /// Bytes queued for the driver, as many as Raft accepts before it rejects proposals. One item always fits.
    input_bytes: usize = 256 << 20, least 1 << 20;
    /// Peer messages queued for the driver; further ones are dropped.
    inbox: usize = 4_096, least 16;
    /// Bytes of queued peer messages: several times what a leader has in flight to one follower. One message always
    /// fits.
    inbox_bytes: usize = 128 << 20, least 64 << 10;
    /// Inputs that the driver processes before it collects Raft's pending output.
    burst: usize = 1_024, least 1;
    /// Pending writes queued for the WAL task. When the queue is full, the driver waits (backpressure). The bytes are
    /// bounded by `uncommitted_bytes`.
    log_queue: usize = 4_096, least 1;
    /// Pending writes in one group commit. Raft keeps up to 64 in flight, so with a much lower limit each would wait
    /// for many fsyncs.
    group_commit: usize = 4_096, least 16;
    /// Bytes of entries in one group commit, unless a single pending write is larger. A leader holds client requests
    /// back while four times as many bytes wait for its own disk.
    group_commit_bytes: usize = 16 << 20, least 64 << 10;
    /// Batches of committed entries waiting to be applied.
    apply_queue: usize = 1_024, least 1;
    /// Bytes of committed entries that do not fit into the apply queue, or exceed four times `group_commit_bytes` in it.
    /// Above this, a follower drops new entries, which the leader resends, and a leader holds client requests back.
    unapplied_bytes: usize = 64 << 20, least 1;
    /// Entries that are committed but not yet applied, above which writes are rejected (as in etcd).
    apply_backlog: usize = 5_000, least 1;
    /// Compacted key versions removed in one sweep step, in addition to two for each new version. Applying and reads
    /// wait for the step.
    swept_versions: usize = 1_024, least 4;

    /// Bytes of a range response that is built in one piece. A larger one is built in parts as the client reads it.
    whole_list_bytes: usize = 4 << 20, least 1;
    /// Linearizable reads queued for a read index. Further reads wait for space in the queue, and then time out.
    waiting_reads: usize = 65_536, least 64;
    /// Requests waiting for a leader.
    parked: usize = 4_096, least 1;
    /// Bytes of the requests waiting for a leader; one request can always wait.
    parked_bytes: usize = 16 << 20, least 1;
    /// Peer RPCs that have no response yet. A leader calls all other members at once.
    open_asks: usize = 16_384, least 16;
    /// Lease keep-alives of one stream that are in flight at the same time.
    stream_renewals: usize = 1_024, least 1;

    /// Interval between checks for expired leases.
    lease_look: Duration = Duration::from_millis(500), least 10;
    /// Leases revoked after one check. With a lower limit, leases outlive their TTL when many expire at once.
    revoked_per_look: usize = 100_000, least 100;
    /// Concurrent lease revocations. The next ones are proposed when these have been applied.
    revoking: usize = 256, least 8;
    /// Leases whose remaining TTL is checkpointed in one Raft entry (as in etcd).
    lease_checkpoints: usize = 1_000, least 1;

    /// Chunks of a Raft snapshot in flight to one receiver, and chunks that the receiver buffers after a gap.
    snapshot_pieces: usize = 16, least 1;
    /// Bytes of snapshot chunks in flight; at least one chunk is always sent. This bounds the progress per round trip.
    snapshot_bytes: usize = 4 << 20, least 64 << 10;
    /// Bytes of a received Raft snapshot whose values are stored in one batch.
    snapshot_store_bytes: usize = 1 << 20, least 1;
    /// Bytes of entries retained in memory for members that are receiving a Raft snapshot; above this, they need a new
    /// snapshot. Entries that were spooled to the disk count only with their bookkeeping. A large store raises it.
    retained_bytes: usize = 256 << 20, least 4 << 20;

    /// Interval between checks for WAL segments that are mostly garbage.
    collect_look: Duration = Duration::from_secs(5), least 10;
    /// Number of segments by which the WAL may exceed twice its live bytes before garbage collection starts.
    collect_slack: usize = 4, least 0;
    /// Segments emptied in one round of garbage collection.
    collect_segments: usize = 8, least 1;
    /// Values that garbage collection moves in one batch.
    collect_values: usize = 1_024, least 1;
    /// Corrupt values fetched from other members in one round of repair. With 0, the entire state is fetched instead.
    mended_values: usize = 65_536, least 0;

    /// How long a member must have been continuously reachable to count as connected (as in etcd).
    healthy_for: Duration = Duration::from_secs(5), least 0;
    /// Interval between checks for learners that can be promoted.
    promote_look: Duration = Duration::from_secs(1), least 10;
    /// Interval between checks of the members' versions (as in etcd).
    version_look: Duration = Duration::from_secs(4), least 10;
    /// A leader looks for a successor when a WAL write has been pending for this long.
    disk_patience: Duration = Duration::from_secs(10), least 1_000;
    /// A leader transfers its leadership when it hears from its followers but too few for a quorum have received its
    /// entries for this long.
    following_patience: Duration = Duration::from_secs(5), least 1_000;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_least_of_each_is_legal_and_nothing_below() {
        let mut least = Limits::DEFAULT;
        for limit in Limits::all() {
            assert!(limit.least <= limit.usual && !limit.about.is_empty(), "{limit:?}");
            assert!(least.set(limit.name, limit.least));
        }
        least.check();
        for limit in Limits::all().into_iter().filter(|limit| 0 < limit.least) {
            let mut below = least;
            below.set(limit.name, limit.least - 1);
            assert!(std::panic::catch_unwind(|| below.check()).is_err(), "{} may be less", limit.name);
        }
        assert!(!least.set("patience", 1));
    }
}
