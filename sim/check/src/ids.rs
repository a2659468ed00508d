//! Distinct types for moments, IDs, revisions, terms and log indexes, so that they cannot be confused.
//!
//! Violation messages print each with a prefix: `n2` is a member, `c1` a client, `op7` an operation, `r5` a revision,
//! `t3` a term and `i9` a log index. A moment is printed as seconds and sequence number, such as `1.700000s#190`.

use std::fmt;

/// A point of simulated time. The sequence number is global, so no two moments are equal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Moment {
    /// Nanoseconds since the run began.
    pub nanos: u64,
    /// Position among all events of the run.
    pub seq: u64,
}

impl Moment {
    /// A moment later than any other.
    pub const NEVER: Moment = Moment { nanos: u64::MAX, seq: u64::MAX };

    /// Creates a moment from a time and a sequence number.
    pub const fn new(nanos: u64, seq: u64) -> Self {
        Moment { nanos, seq }
    }
}

impl fmt::Display for Moment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{:06}s#{}", self.nanos / NANOS_PER_SECOND, self.nanos % NANOS_PER_SECOND / 1_000, self.seq)
    }
}

/// Nanoseconds in a second.
pub const NANOS_PER_SECOND: u64 = 1_000_000_000;

macro_rules! number {
    ($(#[doc = $doc:literal])* $name:ident($inner:ty), $prefix:literal) => {
        $(#[doc = $doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
        pub struct $name(pub $inner);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!($prefix, "{}"), self.0)
            }
        }
    };
}

number! {
    /// One operation of one client. Unique in the run.
    OpId(u64), "op"
}
number! {
    /// One logical client.
    ClientId(u64), "c"
}
number! {
    /// One member of the cluster.
    MemberId(u64), "n"
}
number! {
    /// One gRPC watch stream. Unique in the run.
    StreamId(u64), "stream"
}
number! {
    /// One create request on a watch stream. Unique in the run; not etcd's `watch_id`.
    WatchKey(u64), "watch"
}
number! {
    /// A store revision. An empty store is at 1.
    Revision(i64), "r"
}
number! {
    /// A lease ID. 0 means no lease.
    LeaseId(i64), "lease"
}
number! {
    /// A Raft term.
    Term(u64), "t"
}
number! {
    /// A Raft log index. The first entry has index 1.
    Index(u64), "i"
}

impl Revision {
    /// The revision of an empty store.
    pub const FIRST: Revision = Revision(1);

    /// The revision after this one.
    pub const fn next(self) -> Revision {
        Revision(self.0 + 1)
    }
    /// The revision before this one.
    pub const fn prev(self) -> Revision {
        Revision(self.0 - 1)
    }
}

impl MemberId {
    /// The target of a request for which the client library chooses the member.
    pub const ANY: MemberId = MemberId(0);

    /// Returns the ID of this member's former identity, from before it lost its disk.
    pub const fn before(self) -> MemberId {
        self.former(1)
    }

    /// Returns the ID of the identity that this member had `replacements` replacements ago.
    pub const fn former(self, replacements: u64) -> MemberId {
        MemberId(self.0 + replacements * BEFORE)
    }
}

/// The offset of former identities. It is larger than the number of any machine.
const BEFORE: u64 = 1_000;

impl LeaseId {
    /// No lease.
    pub const NONE: LeaseId = LeaseId(0);
    /// In a put, stands for the key's current lease (`ignore_lease`).
    pub const KEEP: LeaseId = LeaseId(i64::MIN);
}
