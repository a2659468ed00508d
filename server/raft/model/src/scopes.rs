//! The scopes that the model checker explores, and the mutants that it must detect.

use evenkeel_raft::MemberChange::*;
use evenkeel_raft::*;

use crate::scope::EventKind::*;
use crate::scope::{Budget, EventKind, Scope};

/// Returns all scopes. Each can be fully explored in seconds, and `--allow` enlarges its budget.
pub fn all() -> Vec<Scope> {
    let with_leader = |name, about, budget: &[(EventKind, u8)]| Scope {
        budget: Budget::of(budget),
        leader: Some(NodeId(1)),
        ..Scope::new(name, about)
    };
    let without_leader = |name, about, budget| Scope { leader: None, ..with_leader(name, about, budget) };
    let votes: &[_] = &[(Campaign, 2), (Crash, 1)];
    let old_terms: &[_] = &[(Campaign, 2), (Propose, 1)];
    let appends: &[_] = &[(Campaign, 1), (Propose, 1), (Repeat, 1), (Overtake, 1)];
    let overwrite: &[_] = &[(Campaign, 1), (Propose, 1), (Crash, 1)];
    let reads: &[_] = &[(Campaign, 1), (Propose, 1), (Read, 1)];
    let repeated_reads: &[_] = &[(Campaign, 1), (Read, 1), (Beat, 1), (Repeat, 1)];
    let changing_reads: &[_] = &[(Campaign, 1), (Read, 1), (Change, 1), (Propose, 1)];
    let snapshot: &[_] = &[(Campaign, 1), (Propose, 1), (Compact, 1), (Unreachable, 1)];
    let pre_votes: &[_] = &[(Campaign, 3), (Lapse, 1)];
    let suspicion: &[_] = &[(Campaign, 2), (Suspect, 2), (Propose, 1)];
    let routes: &[_] = &[(Campaign, 1), (Propose, 1), (Overtake, 1), (Unreachable, 1), (Suspect, 1)];
    let transfer: &[_] = &[(Campaign, 1), (Propose, 1), (Transfer, 1)];
    let single: &[_] = &[(Campaign, 1), (Change, 2)];
    let promotion: &[_] = &[(Campaign, 1), (Change, 2), (Crash, 1)];
    let joint: &[_] = &[(Campaign, 2), (Change, 1), (Crash, 1)];
    let growth: &[_] = &[(Campaign, 1), (Change, 1), (Crash, 1)];
    let removal: &[_] = &[(Campaign, 1), (Change, 1), (Propose, 1)];
    vec![
        Scope {
            slow_disks: &[1, 2, 3],
            link_max: 1,
            ..without_leader("votes", "candidates, a crash, slow disks", votes)
        },
        Scope {
            single_entries: true,
            link_max: 1,
            ..with_leader("old-terms", "entries of old terms, one in each append", old_terms)
        },
        with_leader("appends", "duplicated and reordered appends", appends),
        Scope {
            slow_disks: &[1, 3],
            link_max: 1,
            ..with_leader("overwrite", "entries replaced while they are being written", overwrite)
        },
        Scope { link_max: 1, ..with_leader("reads", "reads while a leader is replaced", reads) },
        Scope { link_max: 1, ..with_leader("repeated-reads", "duplicated heartbeat responses", repeated_reads) },
        Scope {
            changes: &[&[Remove(NodeId(2))], &[Remove(NodeId(3))]],
            link_max: 1,
            ..with_leader("changing-reads", "reads during a membership change", changing_reads)
        },
        with_leader("snapshot", "a follower needs entries that the leader has compacted", snapshot),
        Scope {
            pre_vote: true,
            check_quorum: true,
            link_max: 1,
            ..without_leader("pre-votes", "pre-votes and expiring leader leases", pre_votes)
        },
        Scope {
            pre_vote: true,
            check_quorum: true,
            link_max: 1,
            ..with_leader("suspicion", "true and false leader-down hints at any time", suspicion)
        },
        Scope {
            pre_vote: true,
            check_quorum: true,
            ..with_leader("routes", "a route change reorders and loses messages, and a step-down is reported", routes)
        },
        with_leader("transfer", "leadership transfer while other members campaign", transfer),
        Scope {
            voters: 2,
            joiners: 1,
            changes: &[&[AddVoter(NodeId(3))], &[Remove(NodeId(1))], &[Remove(NodeId(2))]],
            link_max: 1,
            ..with_leader("single-changes", "one of two members is removed, or a third is added", single)
        },
        Scope {
            voters: 2,
            learners: 1,
            changes: &[&[AddVoter(NodeId(3))], &[Remove(NodeId(1))]],
            slow_disks: &[1],
            link_max: 1,
            ..with_leader("promotion", "a learner becomes a voter, the leader's disk is slow", promotion)
        },
        Scope {
            voters: 2,
            joiners: 1,
            changes: &[&[AddVoter(NodeId(3)), Remove(NodeId(1))], &[AddVoter(NodeId(3)), Remove(NodeId(2))]],
            ..with_leader("joint-change", "a member is replaced by joint consensus", joint)
        },
        Scope {
            voters: 1,
            joiners: 2,
            changes: &[&[AddVoter(NodeId(2)), AddVoter(NodeId(3))]],
            slow_disks: &[1],
            link_max: 1,
            ..with_leader("growth", "one member becomes three at once, its disk is slow", growth)
        },
        Scope {
            changes: &[&[Remove(NodeId(1))], &[Remove(NodeId(2))], &[Remove(NodeId(3))]],
            link_max: 1,
            ..with_leader("removal", "the leader or a follower is removed", removal)
        },
    ]
}

/// A Raft mutant, and the scope that detects it.
pub struct MutantCase {
    /// The name for `--config`.
    pub name: &'static str,
    /// The mutant to enable.
    pub mutant: Mutant,
    /// The name of the scope that detects it.
    pub scope: &'static str,
    /// Overrides for the scope's budget.
    pub allow: &'static [(EventKind, u8)],
    /// The mutant must be detected by its consequences, without the durability checks.
    pub consequences_only: bool,
    /// The mutant breaks liveness, so the recovery check detects it. All other mutants must break safety.
    pub is_liveness: bool,
}

/// The mutants that the model checker must detect.
pub const MUTANT_CASES: &[MutantCase] = &[
    case("vote-not-durable", Mutant::VoteNotDurable, "votes", &[]).consequences_only(),
    case("ack-before-fsync", Mutant::AckBeforeFsync, "overwrite", &[(Crash, 2)]).consequences_only(),
    case("read-without-confirm", Mutant::ReadWithoutConfirm, "reads", &[]),
    case("commit-old-term", Mutant::CommitOldTerm, "old-terms", &[(Campaign, 3)]),
    case("readindex-reuse", Mutant::ReadIndexReuse, "repeated-reads", &[]),
    case("readindex-no-term-commit", Mutant::ReadIndexNoTermCommit, "reads", &[]),
    case("confchange-unapplied", Mutant::ConfChangeUnapplied, "removal", &[(Change, 2)]),
    case("joint-one-half", Mutant::JointOneHalf, "growth", &[(Campaign, 2)]),
    case("leave-not-reproposed", Mutant::LeaveNotReproposed, "joint-change", &[]).liveness(),
    case("trunc-on-stale-append", Mutant::TruncOnStaleAppend, "appends", &[(Propose, 2), (Campaign, 0)]),
    case("async-append-aba", Mutant::AsyncAppendAba, "overwrite", &[]),
    case("prevote-term-echo", Mutant::PreVoteTermEcho, "pre-votes", &[]).liveness(),
    case("relay-counts-as-sender", Mutant::RelayCountsAsSender, "routes", &[]),
];

const fn case(
    name: &'static str,
    mutant: Mutant,
    scope: &'static str,
    allow: &'static [(EventKind, u8)],
) -> MutantCase {
    MutantCase { name, mutant, scope, allow, consequences_only: false, is_liveness: false }
}

impl MutantCase {
    const fn consequences_only(self) -> MutantCase {
        MutantCase { consequences_only: true, ..self }
    }

    const fn liveness(self) -> MutantCase {
        MutantCase { is_liveness: true, ..self }
    }

    /// Returns the scope for this mutant, with the mutant enabled.
    pub fn scope(&self) -> Scope {
        let scope = all().into_iter().find(|scope| scope.name == self.scope).expect("a scope's name");
        let budget = self.allow.iter().fold(scope.budget, |budget, &(kind, count)| budget.with(kind, count));
        let mutants = Mutants::NONE.with(self.mutant);
        Scope { budget, mutants, consequences_only: self.consequences_only, recovers: self.is_liveness, ..scope }
    }
}

#[doc(hidden)]
pub use self::{MUTANT_CASES as PREY, MutantCase as Prey};
