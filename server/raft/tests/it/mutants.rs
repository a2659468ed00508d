//! Checks that random schedules detect the mutants, and pass without them. Two mutants, commit-old-term and
//! async-append-aba, show too rarely for this. The model checker (`evenkeel-raft-model`) detects them.
#![cfg(feature = "mutants")]

use evenkeel_raft::{Mutant, Mutants};

use crate::support::schedule::{self, Plan};

const SEEDS_MAX: u64 = 2000;

/// Returns the first violation that the mutant causes, and checks that the same schedule passes without it.
/// Skips the schedules in which a follower notices the mutant and stops, because the oracle must detect it unaided.
fn first_violation(mutant: Mutant, plan: impl Fn(u64) -> Plan) -> String {
    first_matching(mutant, plan, |violation| !violation.starts_with("contradiction"))
}

fn first_matching(mutant: Mutant, plan: impl Fn(u64) -> Plan, counts: impl Fn(&str) -> bool) -> String {
    let mutants = Mutants::NONE.with(mutant);
    let run = |seed| schedule::run(Plan { mutants, ..plan(seed) }).violation.filter(|violation| counts(violation));
    let found = (0..SEEDS_MAX).find_map(|seed| run(seed).map(|violation| (seed, violation)));
    let (seed, violation) = found.unwrap_or_else(|| panic!("{mutant:?} survives {SEEDS_MAX} seeds"));
    println!("{mutant:?}: seed {seed}: {violation}");
    assert_eq!(schedule::run(plan(seed)).violation, None, "seed {seed} also fails without {mutant:?}");
    violation
}

fn find(mutant: Mutant, consequences_only: bool) -> String {
    first_violation(mutant, |seed| Plan { consequences_only, ..Plan::new(seed) })
}

#[test]
fn durability_check_detects_an_ack_before_fsync() {
    assert!(find(Mutant::AckBeforeFsync, false).starts_with("ledger: "));
}

#[test]
fn ack_before_fsync_loses_committed_entries() {
    let violation = find(Mutant::AckBeforeFsync, true);
    assert!(violation.contains(" lacks "), "{violation}");
}

#[test]
fn durability_check_detects_a_vote_before_fsync() {
    assert!(find(Mutant::VoteNotDurable, false).starts_with("ledger: "));
}

#[test]
fn vote_before_fsync_elects_two_leaders() {
    let violation = find(Mutant::VoteNotDurable, true);
    assert!(violation.starts_with("two leaders"), "{violation}");
}

#[test]
fn read_without_confirmation_is_stale() {
    assert!(find(Mutant::ReadWithoutConfirm, true).starts_with("stale read"));
}

#[test]
fn follower_stops_at_a_read_index_below_its_commit_index() {
    first_matching(Mutant::ReadWithoutConfirm, Plan::new, |violation| violation.starts_with("contradiction"));
}

#[test]
fn change_before_the_last_one_is_committed_is_found() {
    let plan = |seed| Plan { changes: true, ..Plan::new(seed) };
    first_matching(Mutant::ConfChangeUnapplied, plan, |violation| violation.contains(" lacks "));
}

#[test]
fn reads_confirmed_by_an_earlier_round_are_found() {
    assert!(find(Mutant::ReadIndexReuse, true).starts_with("stale read"));
}

#[test]
fn reads_before_the_first_commit_of_a_term_are_found() {
    assert!(find(Mutant::ReadIndexNoTermCommit, true).starts_with("stale read"));
}

#[test]
fn truncation_by_a_stale_append_is_found() {
    let violation = find(Mutant::TruncOnStaleAppend, false);
    assert!(violation.starts_with("ledger:"), "{violation}");
}

#[test]
fn granted_pre_votes_of_the_wrong_term_are_found() {
    let violation = find(Mutant::PreVoteTermEcho, true);
    assert!(violation.starts_with("no leader emerges"), "{violation}");
}
