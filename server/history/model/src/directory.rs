//! A data directory. Its log includes the entries of the histories that it was recovered from, and so shows its true history.

use std::collections::BTreeSet;
use std::fmt;
use std::hash::{Hash, Hasher};

use evenkeel_history::{Ids, Record};
use evenkeel_proto::store::Member;
use evenkeel_raft::{Configuration, Index, NodeId, Position, Term};
use prost::Message;

/// The machines of the first cluster. The next one is the spare.
pub const MEMBERS: usize = 3;
pub const SPARE: usize = MEMBERS;
/// The address that a restore without flags gives its member. No machine is reached there.
pub const LOCALHOST: usize = SPARE + 1;

pub fn name(machine: usize) -> String {
    ["m0", "m1", "m2", "m3", "localhost"][machine].into()
}

/// The rules only compare URLs, so a machine's name serves as its URL.
pub fn urls(machine: usize) -> Vec<String> {
    vec![name(machine)]
}

/// A set of machines.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Set(u8);

impl Set {
    pub const CLUSTER: Set = Set((1 << MEMBERS) - 1);
    pub const ALL: Set = Set((2 << SPARE) - 1);

    pub fn of(machines: impl IntoIterator<Item = usize>) -> Set {
        Set(machines.into_iter().fold(0, |set, machine| set | 1 << machine))
    }

    pub fn has(self, machine: usize) -> bool {
        self.0 >> machine & 1 == 1
    }

    pub fn iter(self) -> impl Iterator<Item = usize> {
        (0..=LOCALHOST).filter(move |machine| self.has(*machine))
    }

    pub fn filter(self, is_kept: impl Fn(usize) -> bool) -> Set {
        Set::of(self.iter().filter(|machine| is_kept(*machine)))
    }

    pub fn subsets(self) -> impl Iterator<Item = Set> {
        (0..=self.0).filter(move |set| set & !self.0 == 0).map(Set)
    }

    /// The cluster ID of these initial members.
    pub fn cluster_id(self) -> u64 {
        self.0.into()
    }
}

impl fmt::Debug for Set {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.iter()).finish()
    }
}

/// The program that has restored a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Tool {
    Own,
    Etcdutl,
}

/// A committed entry. `epoch` is the number of the operator's actions before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Entry {
    /// A leader's entry, which has the names of the members on the machines `new`, and removes those on `removed`.
    Written {
        epoch: usize,
        new: Set,
        removed: Set,
    },
    Restored {
        tool: Tool,
        members: Set,
    },
    Forced {
        epoch: usize,
    },
}

impl Entry {
    pub fn is_written(&self) -> bool {
        matches!(self, Entry::Written { .. })
    }
}

/// The part of a log that identifies its history: all entries up to the first leader's after the last recovery.
pub fn history(log: &[Entry]) -> &[Entry] {
    let first = log.iter().rposition(|entry| !entry.is_written()).map_or(0, |last| last + 1);
    &log[..log.len().min(first + 1)]
}

/// The histories that the one in `log` was recovered from, directly or not.
fn sources(log: &[Entry]) -> impl Iterator<Item = &[Entry]> {
    (0..log.len()).filter(|place| !log[*place].is_written()).map(|place| history(&log[..place]))
}

/// Whether a member with the log `follower` may follow one with the log `leader`.
pub fn is_same_history(follower: &[Entry], leader: &[Entry]) -> bool {
    let rest = history(leader).strip_prefix(history(follower));
    follower.is_empty() || rest.is_some_and(|rest| rest.iter().all(Entry::is_written))
}

/// Whether the log shows a member that has served on the machine, and was not removed since.
fn has_served_on(log: &[Entry], machine: usize) -> bool {
    let own = log.iter().rev().take_while(|entry| entry.is_written());
    let mut changes = own.filter_map(|entry| match entry {
        Entry::Written { removed, .. } if removed.has(machine) => Some(false),
        Entry::Written { new, .. } if new.has(machine) => Some(true),
        _ => None,
    });
    changes.next().unwrap_or(false)
}

/// Where a member's name comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Name {
    None,
    /// etcdutl has set it.
    Given,
    Published,
    /// It was published, but the member has not served at the URL that it has now.
    Moved,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Listed {
    pub id: u64,
    pub machine: usize,
    pub is_learner: bool,
    pub name: Name,
}

impl Listed {
    pub fn initial(machine: usize, name: Name) -> Listed {
        Listed { id: 1 + machine as u64, machine, is_learner: false, name }
    }

    pub fn has_served(&self) -> bool {
        matches!(self.name, Name::Published | Name::Moved)
    }

    pub fn to_proto(self) -> Member {
        Member {
            id: self.id,
            name: if self.name == Name::None { String::new() } else { name(self.machine) },
            peer_urls: urls(self.machine),
            client_urls: if self.has_served() { urls(self.machine) } else { Vec::new() },
            is_learner: self.is_learner,
            ..Member::default()
        }
    }
}

/// What Raft replicates.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Replica {
    pub log: Vec<Entry>,
    pub members: Vec<Listed>,
    pub removed: Vec<u64>,
}

impl Replica {
    pub fn end(&self) -> Position {
        let term = match self.log.last() {
            None => 0,
            Some(Entry::Restored { .. }) => 1,
            Some(Entry::Written { epoch, .. } | Entry::Forced { epoch }) => 2 + *epoch as u64,
        };
        Position { term: Term(term), index: Index(self.log.len() as u64) }
    }

    pub fn machines(&self) -> Set {
        Set::of(self.members.iter().map(|member| member.machine))
    }

    pub fn configuration(&self) -> Configuration {
        let ids =
            |is_learner| self.members.iter().filter(move |it| it.is_learner == is_learner).map(|it| NodeId(it.id));
        Configuration { voters: ids(false).collect(), learners: ids(true).collect(), ..Configuration::default() }
    }

    /// Whether the voters on these machines are a quorum.
    pub fn is_quorum(&self, machines: Set) -> bool {
        let voters = || self.members.iter().filter(|member| !member.is_learner);
        voters().count() / 2 < voters().filter(|voter| machines.has(voter.machine)).count()
    }

    /// Whether `member update` has given the machine to a member that has not served there yet.
    pub fn awaits_move_to(&self, machine: usize) -> bool {
        // A founder can have started, and so be known by its nonce, before it has published a name.
        let is_other_founder = |id| (0..MEMBERS).any(|it| it != machine && Listed::initial(it, Name::None).id == id);
        self.members.iter().filter(|member| member.machine == machine).any(|member| match member.name {
            Name::Moved => true,
            Name::None | Name::Given => is_other_founder(member.id),
            Name::Published => false,
        })
    }

    /// Whether the member is listed, but has not published its name.
    pub fn lacks_name_of(&self, id: u64) -> bool {
        self.members.iter().any(|member| member.id == id && !member.has_served())
    }

    /// Whether any member of this history has ever served on the machine.
    pub fn has_ever_served_on(&self, machine: usize) -> bool {
        let mut own = self.log.iter().rev().take_while(|entry| entry.is_written());
        own.any(|entry| matches!(entry, Entry::Written { new, .. } if new.has(machine)))
    }

    /// Whether a current member has served on the machine.
    pub fn has_served_on(&self, machine: usize) -> bool {
        has_served_on(&self.log, machine)
    }

    /// Whether this history was recovered directly from that of `old`, with data which shows that a member has served on the machine.
    pub fn knowingly_replaces(&self, old: &Replica, machine: usize) -> bool {
        let source = self.log.iter().rposition(|entry| !entry.is_written()).map(|place| &self.log[..place]);
        source.is_some_and(|source| history(source) == history(&old.log) && has_served_on(source, machine))
    }

    /// Whether this history was recovered from that of `old`, directly or not.
    pub fn descends_from(&self, old: &Replica) -> bool {
        sources(&self.log).any(|source| source == history(&old.log))
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct Directory {
    pub ids: Ids,
    pub record: Record,
    pub replica: Replica,
    /// It has no configuration until a leader sends one.
    pub is_joining: bool,
    /// While it is joining, the [lineage](Directory::lineage) of the member whose response it has followed.
    pub joined: Vec<Entry>,
    pub is_contradicted: bool,
    /// The members that have queried this one, and so reported their start, before it had their names.
    pub started: BTreeSet<u64>,
}

impl Directory {
    pub fn new(ids: Ids, record: Record, replica: Replica) -> Directory {
        Directory {
            ids,
            record,
            replica,
            is_joining: false,
            joined: Vec::new(),
            is_contradicted: false,
            started: BTreeSet::new(),
        }
    }

    /// The histories that its cluster was recovered from. A member that has joined speaks for its cluster before it has an entry.
    pub fn sources(&self) -> impl Iterator<Item = &[Entry]> {
        sources(self.lineage())
    }

    /// The entries up to the last recovery of its cluster.
    pub fn lineage(&self) -> &[Entry] {
        let log = if self.is_joining { &self.joined } else { &self.replica.log };
        &log[..log.iter().rposition(|entry| !entry.is_written()).map_or(0, |last| last + 1)]
    }

    pub fn own(&self) -> Option<&Listed> {
        self.replica.members.iter().find(|member| member.id == self.ids.member)
    }
}

impl Hash for Directory {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        let Directory { ids, record, replica, is_joining, joined, is_contradicted, started } = self;
        (ids.cluster, ids.member, record.stored().encode_to_vec(), replica).hash(hasher);
        (is_joining, joined, is_contradicted, started).hash(hasher);
    }
}
