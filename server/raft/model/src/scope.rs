//! The bounds of a search: the members, the possible events and faults, and how often each may occur.

use evenkeel_raft::*;

/// An event that uses budget. In-order deliveries, message loss and write completions are unlimited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventKind {
    /// A member's election timeout expires.
    Campaign,
    /// A leader's clock ticks. It sends heartbeats on every tick and checks its quorum on every second tick.
    Beat,
    /// A client writes.
    Propose,
    /// A client reads.
    Read,
    /// A member crashes, loses what was not durable, and starts again.
    Crash,
    /// A message is delivered before earlier ones on its link.
    Overtake,
    /// A message is duplicated.
    Repeat,
    /// A follower's leader lease expires.
    Lapse,
    /// A member creates a checkpoint and compacts its log.
    Compact,
    /// A leader is told that a message could not be delivered.
    Unreachable,
    /// A leader is asked to make one of the membership changes in [`Scope::changes`].
    Change,
    /// A leader is asked to transfer leadership.
    Transfer,
    /// A member gets a leader-down hint, which may be wrong.
    Suspect,
}

impl EventKind {
    /// All events, with their names on the command line.
    pub const NAMES: [(&str, EventKind); KINDS] = [
        ("campaign", EventKind::Campaign),
        ("beat", EventKind::Beat),
        ("propose", EventKind::Propose),
        ("read", EventKind::Read),
        ("crash", EventKind::Crash),
        ("overtake", EventKind::Overtake),
        ("repeat", EventKind::Repeat),
        ("lapse", EventKind::Lapse),
        ("compact", EventKind::Compact),
        ("unreachable", EventKind::Unreachable),
        ("change", EventKind::Change),
        ("transfer", EventKind::Transfer),
        ("suspect", EventKind::Suspect),
    ];
}

const KINDS: usize = EventKind::Suspect as usize + 1;

/// How often each event may still occur.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Budget([u8; KINDS]);

impl Budget {
    /// Creates a budget with these counts, and zero for all other events.
    pub fn of(parts: &[(EventKind, u8)]) -> Budget {
        let mut budget = Budget::default();
        parts.iter().for_each(|&(kind, count)| budget.0[kind as usize] = count);
        budget
    }

    /// Returns this budget with the count for `kind` replaced.
    #[must_use]
    pub fn with(mut self, kind: EventKind, count: u8) -> Budget {
        self.0[kind as usize] = count;
        self
    }

    /// Returns how often the event may still occur.
    pub fn left(&self, kind: EventKind) -> u8 {
        self.0[kind as usize]
    }

    /// Uses up one occurrence of the event.
    pub fn spend(&mut self, kind: EventKind) {
        self.0[kind as usize] -= 1;
    }
}

/// The cluster and the bounds of one search.
#[derive(Clone, Debug)]
pub struct Scope {
    /// The name for `--config`.
    pub name: &'static str,
    /// A short description for the usage text.
    pub about: &'static str,
    /// The number of initial voters, whose IDs start at 1.
    pub voters: u64,
    /// The number of initial learners, whose IDs follow the voters'.
    pub learners: u64,
    /// The number of empty members outside the initial configuration, whose IDs follow the learners'.
    pub joiners: u64,
    /// The membership changes that a leader may be asked to make.
    pub changes: &'static [&'static [MemberChange]],
    /// The leader in the initial state, known to all members. If `None`, the search starts before any election.
    pub leader: Option<NodeId>,
    /// See [`Config::pre_vote`].
    pub pre_vote: bool,
    /// See [`Config::check_quorum`].
    pub check_quorum: bool,
    /// The members whose writes complete in a separate step. All other writes are durable immediately.
    pub slow_disks: &'static [u64],
    /// Limits each append to one entry.
    pub single_entries: bool,
    /// The maximum number of messages in flight on a link. Sending another drops the oldest.
    pub link_max: usize,
    /// How often each event may occur.
    pub budget: Budget,
    /// The enabled mutants.
    pub mutants: Mutants,
    /// Skips the durability checks, so that a missing write is detected only by its consequences.
    pub consequences_only: bool,
    /// Checks from a sample of states that the cluster recovers.
    pub recovers: bool,
}

impl Scope {
    /// Creates a scope with three voters and an empty budget.
    pub const fn new(name: &'static str, about: &'static str) -> Scope {
        Scope {
            name,
            about,
            voters: 3,
            learners: 0,
            joiners: 0,
            changes: &[],
            leader: None,
            pre_vote: false,
            check_quorum: false,
            slow_disks: &[],
            single_entries: false,
            link_max: 2,
            budget: Budget([0; KINDS]),
            mutants: Mutants::NONE,
            consequences_only: false,
            recovers: true,
        }
    }

    /// Returns the total number of members, including those that join later.
    pub fn members(&self) -> u64 {
        self.voters + self.learners + self.joiners
    }

    /// Returns the initial configuration.
    pub fn configuration(&self) -> Configuration {
        Configuration {
            voters: (1..=self.voters).map(NodeId).collect(),
            learners: (self.voters + 1..=self.voters + self.learners).map(NodeId).collect(),
            ..Default::default()
        }
    }

    /// Returns whether n2 and n3 are interchangeable.
    pub fn is_symmetric(&self) -> bool {
        let is_slow = |id| self.slow_disks.contains(&id);
        let has_relay = self.mutants.has(Mutant::RelayCountsAsSender);
        self.voters == 3 && self.changes.is_empty() && is_slow(2) == is_slow(3) && !has_relay
    }

    /// Returns the configuration that a member starts with, which is empty for a joining member.
    pub fn known_to(&self, id: NodeId) -> Configuration {
        let configuration = self.configuration();
        if configuration.contains(id) { configuration } else { Configuration::default() }
    }

    /// Returns a member's Raft settings.
    pub fn config(&self, id: NodeId) -> Config {
        let defaults = Config::new(id, id.0);
        Config {
            election_ticks: 2,
            heartbeat_ticks: 1,
            pre_vote: self.pre_vote,
            check_quorum: self.check_quorum,
            max_message_bytes: if self.single_entries { 0 } else { defaults.max_message_bytes },
            max_waiting_reads: 2,
            mutants: self.mutants,
            ..defaults
        }
    }
}

#[doc(hidden)]
pub use self::EventKind as Luck;
