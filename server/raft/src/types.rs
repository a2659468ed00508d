//! The basic types of the protocol: terms, indexes, entries and configurations.

use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use core::fmt;

/// The ID of a cluster member. 0 is not a valid ID.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId(pub u64);

/// A Raft term. It is 0 before the first election.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Term(pub u64);

/// An index in the Raft log. The first entry has index 1, and 0 is the position before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Index(pub u64);

/// The term and index of an entry. Positions are ordered as an election orders logs: by term, then by index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Position {
    /// The entry's term.
    pub term: Term,
    /// The entry's index.
    pub index: Index,
}

/// Entries that a member may have acknowledged and no longer holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct MissingEntries {
    /// The newest position that its log may have reached.
    pub last: Position,
    /// The entries are known to be corrupt. Otherwise they may be part of a torn write, which was never acknowledged.
    pub is_certain: bool,
}

impl MissingEntries {
    /// Combines two possible losses into one that covers both.
    pub fn merge(one: Option<MissingEntries>, other: Option<MissingEntries>) -> Option<MissingEntries> {
        one.into_iter().chain(other).reduce(|one, other| MissingEntries {
            last: one.last.max(other.last),
            is_certain: one.is_certain || other.is_certain,
        })
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}", self.0)
    }
}
impl fmt::Display for Term {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}
impl fmt::Display for Index {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

impl Term {
    /// The term after this one.
    pub const fn next(self) -> Term {
        Term(self.0 + 1)
    }
}
impl Index {
    /// The index after this one.
    pub const fn next(self) -> Index {
        Index(self.0 + 1)
    }
    /// The index before this one; 0 stays 0.
    pub const fn prev(self) -> Index {
        Index(self.0.saturating_sub(1))
    }
}

/// The content of an entry.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Payload {
    /// A new leader's first entry: it lets entries of earlier terms commit.
    Empty,
    /// A command for the state machine, opaque to Raft.
    Data(Arc<[u8]>),
    /// A new configuration, which takes effect on a member as soon as the entry is in its log.
    Config(Arc<ConfigEntry>),
}

/// The payload of a configuration change: the complete new configuration, and data for the state machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct ConfigEntry {
    /// The membership from this entry on.
    pub configuration: Configuration,
    /// Opaque to Raft. Empty when the leader automatically leaves a joint configuration.
    pub data: Arc<[u8]>,
}

impl Payload {
    /// Returns the size of this payload as counted by all size limits.
    pub fn size_bytes(&self) -> usize {
        match self {
            Payload::Empty => 0,
            Payload::Data(data) => data.len(),
            Payload::Config(entry) => entry.configuration.size_bytes() + entry.data.len(),
        }
    }
}

/// One entry of the log.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Entry {
    /// The term of the leader that created the entry.
    pub term: Term,
    /// The entry's index in the log.
    pub index: Index,
    /// The entry's content.
    pub payload: Payload,
}

/// The term and vote, which a member must persist.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct HardState {
    /// The newest term seen.
    pub term: Term,
    /// The candidate that this member voted for in `term`.
    pub vote: Option<NodeId>,
}

/// The cluster membership. It is *joint* while `outgoing` is not empty. Every decision then needs a majority of
/// `voters` and a majority of `outgoing` (Raft paper, section 6).
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Configuration {
    /// Members that vote and count for commit.
    pub voters: BTreeSet<NodeId>,
    /// The previous voters, in a joint configuration. Empty otherwise.
    pub outgoing: BTreeSet<NodeId>,
    /// Members that only receive the log. A learner that is also in `outgoing` votes until the joint configuration
    /// ends.
    pub learners: BTreeSet<NodeId>,
}

impl Configuration {
    /// Returns whether this is a joint configuration, which needs two majorities.
    pub fn is_joint(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// Returns whether `member` is in `voters` or `outgoing`.
    pub fn is_voter(&self, member: NodeId) -> bool {
        self.voters.contains(&member) || self.outgoing.contains(&member)
    }

    /// Returns whether `member` is a voter or a learner.
    pub fn contains(&self, member: NodeId) -> bool {
        self.is_voter(member) || self.learners.contains(&member)
    }

    /// Returns all voters and learners.
    pub fn members(&self) -> BTreeSet<NodeId> {
        self.voters.iter().chain(&self.outgoing).chain(&self.learners).copied().collect()
    }

    /// Returns the configuration that results from leaving this joint configuration.
    #[must_use]
    pub fn leave_joint(&self) -> Configuration {
        Configuration { outgoing: BTreeSet::new(), ..self.clone() }
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `leave_joint`")]
    pub fn left(&self) -> Configuration {
        self.leave_joint()
    }

    /// Returns whether the configuration is valid: `voters` is not empty and has no learner, and no member has ID 0.
    pub fn is_valid(&self) -> bool {
        !self.voters.is_empty() && self.voters.is_disjoint(&self.learners) && !self.contains(NodeId(0))
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `is_valid`")]
    pub fn is_possible(&self) -> bool {
        self.is_valid()
    }

    fn size_bytes(&self) -> usize {
        8 * (self.voters.len() + self.outgoing.len() + self.learners.len())
    }
}

/// Identifies a snapshot, which is the state after applying `index`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct SnapshotMeta {
    /// The last entry the snapshot contains.
    pub index: Index,
    /// That entry's term.
    pub term: Term,
    /// The configuration as of `index`.
    pub configuration: Configuration,
}
