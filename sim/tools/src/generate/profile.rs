//! Profiles, which bias a fuzzing run toward certain faults and operations. A profile only changes probabilities, and
//! the runs of every profile are recoverable.

use evenkeel_scenario::nearest;

/// A group of related faults or operations, which is enabled or disabled per seed. The names are part of the
/// labels of random choices, so renaming a family changes the generated scenarios.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Family {
    /// Links are cut, one way or both, for all messages or some kinds.
    Cuts,
    /// Messages are dropped, duplicated, delayed and reordered.
    Mess,
    /// Processes are killed or shut down gracefully.
    Crash,
    /// Some or all members lose power.
    Power,
    /// Members are paused.
    Pause,
    /// Disks are slow.
    SlowDisk,
    /// Disks fail or are full.
    BadDisk,
    /// Reads return corrupt data while a member restarts.
    Rot,
    /// Clocks drift and jump.
    Clock,
    /// Voters and learners are added, promoted, replaced and removed.
    Membership,
    /// Leadership is transferred.
    Transfer,
    /// The history is compacted at or near the current revision, and members are defragmented.
    Maintenance,
    /// Faults are injected at failpoints.
    Points,
    /// Tasks are delayed when they reach a failpoint.
    Stalls,
    /// Rolling upgrades and downgrade requests happen under load.
    Releases,
    /// The connections of clients are cut, slowed and reset.
    Clients,
    /// The newest write of one member's WAL is corrupted.
    Corruption,
    /// Single links fail and recover repeatedly.
    Partial,
}

impl Family {
    /// Every family, with the probability that the default profile enables it for a seed.
    pub const ALL: [(Family, f64); 18] = [
        (Family::Cuts, 0.5),
        (Family::Mess, 0.5),
        (Family::Crash, 0.5),
        (Family::Power, 0.5),
        (Family::Pause, 0.5),
        (Family::SlowDisk, 0.5),
        (Family::BadDisk, 0.25),
        (Family::Rot, 0.2),
        (Family::Clock, 0.35),
        (Family::Membership, 0.3),
        (Family::Transfer, 0.5),
        (Family::Maintenance, 0.5),
        (Family::Points, 0.5),
        (Family::Stalls, 0.4),
        (Family::Releases, 0.1),
        (Family::Clients, 0.3),
        (Family::Corruption, 0.25),
        (Family::Partial, 0.2),
    ];

    /// Whether the family applies to a cluster of this size.
    pub fn fits(self, nodes: u64) -> bool {
        match self {
            Family::Cuts | Family::Mess | Family::Transfer => nodes > 1,
            Family::Partial => nodes > 2,
            _ => true,
        }
    }
}

/// The probabilities and weights from which a fuzzing run generates its scenarios.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Profile {
    /// The name of the profile.
    pub name: &'static str,
    /// A one-line description.
    pub about: &'static str,
    /// Sizes of the cluster, with weights.
    pub nodes: &'static [(u64, f64)],
    /// Overrides of the default probabilities of families.
    pub families: &'static [(Family, f64)],
    /// Whether the operations, settings and fault intensities vary between seeds.
    pub swarm: bool,
    /// The fraction of seeds that use the `plain` profile instead.
    pub plain: f64,
    /// The fraction of the remaining seeds that use one of the specialized profiles in `SPECIAL` instead.
    pub special: f64,
    /// The fraction of seeds with a light workload.
    pub light_load: f64,
    /// Multipliers for the weights of operations, by operation name.
    pub operations: &'static [(&'static str, f64)],
    /// What all its runs have in common.
    pub focus: Option<Focus>,
    /// Which of its seeds stage a situation instead of random faults.
    pub staging: Staging,
}

/// The seeds of a profile whose runs come from `single_fault.rs`, which ignores the profile's other fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Staging {
    /// There are none.
    Never,
    /// Each of these series gets its share of the seeds.
    Mixed(&'static [SeriesId]),
    /// Every series gets its share of the seeds.
    All,
    /// This series gets all seeds.
    Only(SeriesId),
}

/// Identifies a list of situations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SeriesId {
    /// One fault at a time.
    SingleFault,
    /// Situations that need much data, much time or an operator.
    Rare,
    /// Most of the drills.
    Operations,
    /// An operator's actions in a random order.
    Mistakes,
    /// Partial partitions.
    Topologies,
    /// Orders of events that random faults rarely produce.
    Races,
    /// Migrations from etcd.
    Imports,
}

/// A feature that every run of a profile has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Focus {
    /// Only faults and plain clients, which gives more runs in the same time.
    Faults,
    /// The liveness check of `quiesce`.
    Liveness,
    /// Changes between the previous release and the current source.
    Upgrades,
    /// The server's peer transport.
    Connections,
}

const SIZES: &[(u64, f64)] = &[(1, 1.0), (2, 0.7), (3, 4.0), (4, 1.0), (5, 2.0), (6, 0.4), (7, 0.6)];
const SWARM: Profile = Profile {
    name: "default",
    about: "all fault families, mixed with the plain and specialized profiles",
    nodes: SIZES,
    families: &[],
    swarm: true,
    plain: 0.33,
    special: 0.25,
    light_load: 0.33,
    operations: &[],
    focus: None,
    // The other series follow scripts, which find little that their first runs did not.
    staging: Staging::Mixed(&[SeriesId::SingleFault, SeriesId::Mistakes, SeriesId::Topologies]),
};

/// The base of the specialized profiles. They never delegate a seed to another profile, which would lose their bias.
const SPECIALIZED: Profile = Profile { plain: 0.0, special: 0.0, staging: Staging::Never, ..SWARM };

/// The profiles that target known kinds of bugs. `default`, the profile that most people run, gives them some of its
/// seeds.
pub(super) const SPECIAL: [&str; 4] = ["power", "membership", "watch", "lease"];

/// The profile that has the seeds of `default`, but gives some to drills and races. The mutation gate records its seeds, so
/// it gets no new features, which would change their runs.
pub const STAGED: Profile = Profile {
    name: "staged",
    about: "like default, but with the drills and the races",
    staging: Staging::All,
    ..SWARM
};

/// Enables the common features in every seed. About two thirds of swarm seeds omit at least one of any two common
/// features, and so miss the bugs that need both.
pub(super) const PLAIN: Profile = Profile {
    name: "plain",
    about: "three members, with the common faults and all operations enabled in every seed",
    nodes: &[(3, 1.0)],
    families: &[
        (Family::Cuts, 1.0),
        (Family::Mess, 1.0),
        (Family::Crash, 1.0),
        (Family::Power, 1.0),
        (Family::Pause, 1.0),
        (Family::SlowDisk, 1.0),
        (Family::BadDisk, 1.0),
        (Family::Clock, 1.0),
        (Family::Membership, 1.0),
        (Family::Transfer, 1.0),
        (Family::Maintenance, 1.0),
        (Family::Points, 1.0),
        (Family::Stalls, 1.0),
        (Family::Releases, 0.0),
        (Family::Partial, 0.0),
    ],
    swarm: false,
    plain: 0.0,
    special: 0.0,
    light_load: 0.0,
    operations: &[],
    focus: None,
    staging: Staging::Never,
};

/// All profiles; the first is the default.
pub const PROFILES: &[Profile] = &[
    SWARM,
    STAGED,
    PLAIN,
    Profile {
        name: "no-plain",
        about: "like default, but without plain or specialized seeds (for comparison)",
        ..SPECIALIZED
    },
    Profile {
        name: "no-stalls",
        about: "like no-plain, but without stalls at failpoints (for comparison)",
        families: &[(Family::Stalls, 0.0)],
        ..SPECIALIZED
    },
    Profile {
        name: "no-points",
        about: "like no-plain, but without any use of failpoints (for comparison)",
        families: &[(Family::Stalls, 0.0), (Family::Points, 0.0)],
        ..SPECIALIZED
    },
    Profile {
        name: "power",
        about: "power loss, disk errors and faults at failpoints",
        families: &[
            (Family::Power, 1.0),
            (Family::BadDisk, 0.5),
            (Family::Points, 0.8),
            (Family::Membership, 0.1),
            (Family::Releases, 0.0),
        ],
        ..SPECIALIZED
    },
    Profile {
        name: "membership",
        about: "membership changes",
        nodes: &[(1, 1.0), (2, 2.0), (3, 4.0), (4, 2.0), (5, 1.0)],
        families: &[(Family::Membership, 1.0), (Family::Transfer, 0.7), (Family::Releases, 0.0)],
        ..SPECIALIZED
    },
    Profile {
        name: "watch",
        about: "watches that lag behind snapshots and compactions",
        families: &[(Family::Maintenance, 0.9), (Family::Cuts, 0.7), (Family::Releases, 0.0)],
        operations: &[("watch", 6.0), ("compact", 3.0), ("delete", 2.0)],
        ..SPECIALIZED
    },
    Profile {
        name: "lease",
        about: "short leases under leader changes",
        families: &[(Family::Pause, 0.8), (Family::SlowDisk, 0.7), (Family::Transfer, 0.7), (Family::Releases, 0.0)],
        operations: &[("lease", 8.0), ("lease_any", 3.0)],
        ..SPECIALIZED
    },
    Profile {
        name: "single",
        about: "single-member clusters",
        nodes: &[(1, 1.0)],
        families: &[(Family::Membership, 0.0), (Family::Releases, 0.0), (Family::Power, 0.8)],
        ..SPECIALIZED
    },
    Profile {
        name: "releases",
        about: "rolling upgrades and downgrades under load",
        nodes: &[(2, 1.0), (3, 4.0), (5, 1.0)],
        families: &[(Family::Releases, 1.0), (Family::Membership, 0.1)],
        ..SPECIALIZED
    },
    Profile {
        name: "partial",
        focus: Some(Focus::Faults),
        about: "flapping partial partitions, with few other faults and a light workload",
        nodes: &[(3, 6.0), (4, 1.0), (5, 3.0), (7, 0.3)],
        families: &[
            (Family::Partial, 1.0),
            (Family::Cuts, 0.2),
            (Family::Mess, 0.3),
            (Family::Crash, 0.3),
            (Family::Power, 0.15),
            (Family::Pause, 0.2),
            (Family::SlowDisk, 0.1),
            (Family::BadDisk, 0.05),
            (Family::Rot, 0.0),
            (Family::Clock, 0.2),
            (Family::Membership, 0.15),
            (Family::Points, 0.1),
            (Family::Stalls, 0.1),
            (Family::Releases, 0.0),
            (Family::Clients, 0.1),
            (Family::Corruption, 0.05),
        ],
        light_load: 0.9,
        ..SPECIALIZED
    },
    Profile {
        name: "liveness",
        focus: Some(Focus::Liveness),
        about: "a quorum must provide full service while the other members stay faulty",
        nodes: &[(3, 4.0), (4, 1.0), (5, 2.0)],
        families: &[(Family::Releases, 0.0)],
        light_load: 0.8,
        ..SPECIALIZED
    },
    Profile {
        name: "upgrades",
        focus: Some(Focus::Upgrades),
        about: "members change between the previous release and the current source (needs scripts/sim-mixed)",
        families: &[(Family::Releases, 0.0)],
        light_load: 0.6,
        ..SPECIALIZED
    },
    Profile {
        name: "connections",
        focus: Some(Focus::Connections),
        about: "members use the server's peer transport",
        nodes: &[(2, 1.0), (3, 5.0), (4, 1.0), (5, 1.0)],
        ..SPECIALIZED
    },
    Profile {
        name: "topologies",
        staging: Staging::Only(SeriesId::Topologies),
        about: "partial partitions that must not interrupt service for long",
        ..SPECIALIZED
    },
    Profile {
        name: "single-fault",
        staging: Staging::Only(SeriesId::SingleFault),
        about: "one fault at a time, with strict limits on its effect on clients",
        ..SPECIALIZED
    },
    Profile {
        name: "rare",
        staging: Staging::Only(SeriesId::Rare),
        about: "situations that need much data, much time or an operator",
        ..SPECIALIZED
    },
    Profile {
        name: "operations",
        staging: Staging::Only(SeriesId::Operations),
        about: "most of the drills",
        ..SPECIALIZED
    },
    Profile {
        name: "mistakes",
        staging: Staging::Only(SeriesId::Mistakes),
        about: "an operator's actions in a random order, among faults",
        ..SPECIALIZED
    },
    Profile {
        name: "races",
        staging: Staging::Only(SeriesId::Races),
        about: "orders of events that random faults rarely produce",
        ..SPECIALIZED
    },
    Profile {
        name: "imports",
        staging: Staging::Only(SeriesId::Imports),
        about: "migrations from etcd while entries are not committed yet",
        ..SPECIALIZED
    },
];

impl Profile {
    /// Returns the profile with this name. The error suggests a similar name or lists all of them.
    pub fn find(name: &str) -> Result<&'static Profile, String> {
        let names = || PROFILES.iter().map(|profile| profile.name);
        PROFILES.iter().find(|profile| profile.name == name).ok_or_else(|| match nearest(name, names()) {
            Some(near) => format!("unknown profile \"{name}\", did you mean \"{near}\"?"),
            None => format!("unknown profile \"{name}\", expected one of: {}", names().collect::<Vec<_>>().join(", ")),
        })
    }

    /// Returns the probability that a family is enabled for a seed.
    pub fn probability(&self, family: Family) -> f64 {
        let default = Family::ALL.iter().find(|(known, _)| *known == family).expect("every family is listed").1;
        self.families.iter().find(|(known, _)| *known == family).map_or(default, |(_, own)| *own)
    }

    /// Returns the multiplier for the weight of an operation.
    pub fn factor(&self, operation: &str) -> f64 {
        self.operations.iter().find(|(known, _)| *known == operation).map_or(1.0, |(_, factor)| *factor)
    }
}

impl Default for Profile {
    fn default() -> Profile {
        SWARM
    }
}
