//! Tests of the durability checker: a message sent before its state is durable is a violation, but state that no
//! message depends on may become durable late.

use evenkeel_check::observation::{Applied, Booted, DurableMessage, Stored};
use evenkeel_check::*;

use crate::raft::{accept, append, boot, commit, configured, promise, run};

#[track_caller]
fn check(observations: impl IntoIterator<Item = Observation>, text: &str) {
    let found = run(observations, "ledger");
    assert!(if text.is_empty() { found.is_empty() } else { found.contains(text) }, "{found:?} lacks {text:?}");
}

fn durable(member: u64, stored: Stored) -> Observation {
    Observation::Durable { member: MemberId(member), stored }
}
fn entry(member: u64, index: u64, term: u64) -> Observation {
    durable(member, Stored::Entry { index: Index(index), term: Term(term) })
}
fn hard(member: u64, term: u64, vote: Option<u64>) -> Observation {
    durable(member, Stored::HardState { term: Term(term), vote: vote.map(MemberId) })
}
fn vote(member: u64, term: u64, to: u64) -> Observation {
    promise(member, DurableMessage::VoteGranted { term: Term(term), to: MemberId(to) })
}
fn speak(member: u64, term: u64) -> Observation {
    promise(member, DurableMessage::Message { term: Term(term) })
}
fn made(index: u64, term: u64, revision: i64) -> Observation {
    let applied = Applied { index: Index(index), term: Term(term), revision: Revision(revision), ..Applied::default() };
    Observation::Applied { member: MemberId(1), applied }
}
fn answer(revision: i64) -> Observation {
    promise(1, DurableMessage::Answer { revision: Revision(revision) })
}

#[test]
fn an_append_accepted_before_its_bytes_are_durable_is_caught() {
    check([hard(2, 1, None), append(2, 1, 1), entry(2, 1, 1), accept(2, 1, 1)], "");
    check(
        [hard(2, 1, None), append(2, 1, 1), accept(2, 1, 1)],
        "acknowledges entries up to i1, but its log is durable only up to i0",
    );
}

#[test]
fn the_old_bytes_at_a_position_do_not_count() {
    let old = [hard(2, 2, None), append(2, 1, 1), entry(2, 1, 1), append(2, 1, 2)];
    check(old.clone().into_iter().chain([accept(2, 1, 2)]), "durable only up to i0");
    check(old.into_iter().chain([entry(2, 1, 2), accept(2, 1, 2)]), "");
}

#[test]
fn a_stale_completion_for_overwritten_entries_does_not_count() {
    // Appended, overwritten, appended again: the middle bytes land last.
    let story = [
        hard(2, 3, None),
        append(2, 1, 1),
        entry(2, 1, 1),
        append(2, 2, 1),
        append(2, 2, 2),
        append(2, 2, 1),
        entry(2, 2, 1),
        entry(2, 2, 2),
        accept(2, 2, 3),
    ];
    check(story, "durable only up to i1");
}

#[test]
fn a_vote_before_it_is_durable_is_caught() {
    check([hard(2, 3, Some(1)), vote(2, 3, 1)], "");
    check([hard(2, 3, None), vote(2, 3, 1)], "votes for n1 in t3, but its durable vote for that term is none");
    check([hard(2, 3, Some(3)), vote(2, 3, 1)], "but its durable vote for that term is n3");
    check([vote(2, 3, 1)], "but its durable vote");
}

#[test]
fn a_vote_that_is_overwritten_in_its_term_is_caught() {
    check([hard(2, 3, Some(1)), hard(2, 3, None)], "overwrites its durable vote for n1 in t3 with none");
    check([hard(2, 3, Some(1)), hard(2, 4, None)], "");
    check([hard(2, 3, None), hard(2, 2, None)], "overwrites its durable term t3");
}

#[test]
fn speaking_in_a_term_that_is_not_durable_is_caught() {
    check([hard(2, 3, None), speak(2, 3), speak(2, 2)], "");
    check([hard(2, 3, None), speak(2, 4)], "sends a message in t4, but its durable term is t3");
}

#[test]
fn an_answer_needs_its_entry_on_a_durable_quorum() {
    let one = [append(1, 1, 1), entry(1, 1, 1), append(2, 1, 1), made(1, 1, 2)];
    check(one.clone().into_iter().chain([answer(1)]), "");
    check(
        one.clone().into_iter().chain([answer(2)]),
        "n1 returns r2 to a client, but the entry that created it (i1 of t1) is durable on only 1 of 3 voters",
    );
    check(one.clone().into_iter().chain([entry(2, 1, 1), answer(2)]), "");
    check(one.into_iter().chain([entry(2, 1, 2), answer(2)]), "durable on only 1 of 3 voters");
}

#[test]
fn a_snapshot_stands_for_the_entries_below_it() {
    let snapshot = durable(2, Stored::Snapshot { index: Index(5), term: Term(1) });
    let installed = Observation::SnapshotInstalled { member: MemberId(2), index: Index(5), term: Term(1) };
    check([hard(2, 1, None), installed.clone(), accept(2, 5, 1)], "durable only up to i0");
    let both = [hard(2, 1, None), snapshot.clone(), installed.clone(), accept(2, 5, 1)];
    check(both.clone(), "");
    check([hard(2, 1, None), installed, snapshot, accept(2, 5, 1)], "");
    check(both.into_iter().chain([append(2, 6, 1), accept(2, 6, 1)]), "durable only up to i5");
}

#[test]
fn a_start_without_what_was_durable_is_caught() {
    let log = [hard(2, 3, Some(1)), append(2, 1, 1), append(2, 2, 1), entry(2, 1, 1)];
    let start = |vote: Option<u64>, term, last| Observation::Booted {
        member: MemberId(2),
        found: Booted { term: Term(term), vote: vote.map(MemberId), last_index: Index(last), last_term: Term(1) },
    };
    // The entry nobody promised may be there or not.
    check(log.clone().into_iter().chain([start(Some(1), 3, 1)]), "");
    check(log.clone().into_iter().chain([start(Some(1), 3, 2)]), "");
    check(
        log.clone().into_iter().chain([start(Some(1), 3, 0)]),
        "restarts with a log that ends at i0, but entry i1 was durable",
    );
    check(log.clone().into_iter().chain([start(Some(1), 2, 1)]), "restarts in term t2, but term t3 was durable");
    check(log.into_iter().chain([start(None, 3, 1)]), "restarts with the vote none in t3");
    let other = Observation::Booted {
        member: MemberId(2),
        found: Booted { term: Term(3), vote: Some(MemberId(1)), last_index: Index(1), last_term: Term(2) },
    };
    check(
        [hard(2, 3, Some(1)), append(2, 1, 1), entry(2, 1, 1), other],
        "but an entry of t1 was durable at that index",
    );
    // What survived by luck still needs a sync before it is promised.
    check([hard(2, 1, None), append(2, 1, 1), boot(2, 1, 1, 1), accept(2, 1, 1)], "durable only up to i0");
}

#[test]
fn what_was_written_over_durable_entries_may_survive_unsynced() {
    let story = [append(1, 1, 1), append(1, 2, 1), entry(1, 1, 1), entry(1, 2, 1), hard(1, 2, None)];
    let over = story.clone().into_iter().chain([append(1, 1, 2), boot(1, 2, 1, 2)]);
    check(over, "");
    check(story.into_iter().chain([boot(1, 2, 1, 2)]), "but entry i2 was durable");
}

#[test]
fn what_is_back_after_a_power_loss_counts_again() {
    // n2 writes another 2 over the durable one; the power goes before that is synced, and the first one is found.
    let story = [hard(2, 1, None), append(2, 1, 1), entry(2, 1, 1), append(2, 2, 1), entry(2, 2, 1)];
    let lost = [hard(2, 2, None), append(2, 2, 2), boot(2, 2, 2, 1)];
    check(story.clone().into_iter().chain(lost).chain([accept(2, 2, 2)]), "");
    check(story.into_iter().chain([hard(2, 2, None), append(2, 2, 2), accept(2, 2, 2)]), "durable only up to i1");
}

#[test]
fn what_is_said_of_an_older_term_holds_of_what_was_there_then() {
    // n2 has 2 of term 1 on its way to the disk when the leader of term 2 replaces it.
    let story = [hard(2, 2, None), append(2, 1, 1), entry(2, 1, 1), append(2, 2, 1), append(2, 3, 1), append(2, 2, 2)];
    let told = |synced: &[Observation], of| story.clone().into_iter().chain(synced.to_vec()).chain([accept(2, 3, of)]);
    check(told(&[entry(2, 2, 1), entry(2, 3, 1)], 1), "");
    check(told(&[entry(2, 2, 1), entry(2, 3, 1), entry(2, 2, 2)], 1), "");
    check(told(&[entry(2, 2, 1)], 1), "durable only up to i1");
    check(told(&[entry(2, 2, 1), entry(2, 3, 1)], 2), "durable only up to i1");
}

#[test]
fn what_a_majority_held_is_shown_although_one_of_it_has_lost_its_disk() {
    let replaced = Observation::Replaced { member: MemberId(2) };
    check([entry(1, 1, 1), entry(2, 1, 1), made(1, 1, 2), replaced.clone(), answer(2)], "");
    check([entry(1, 1, 1), made(1, 1, 2), replaced.clone(), answer(2)], "is durable on only 1 of 3 voters");
    // Its word is asked for after its disk was lost.
    check([entry(2, 1, 1), replaced.clone(), entry(1, 1, 1), made(1, 1, 2), answer(2)], "");
    check([replaced, entry(2, 1, 1), made(1, 1, 2), answer(2)], "is durable on only 0 of 3 voters");
}

#[test]
fn a_log_that_a_stored_snapshot_contradicts_is_gone_at_the_next_start() {
    let log = [append(2, 1, 1), append(2, 2, 1), hard(2, 3, None), entry(2, 1, 1), entry(2, 2, 1)];
    let installed = Observation::SnapshotInstalled { member: MemberId(2), index: Index(1), term: Term(3) };
    let start = |last_term| Observation::Booted {
        member: MemberId(2),
        found: Booted { term: Term(3), vote: None, last_index: Index(1), last_term: Term(last_term) },
    };
    check(log.clone().into_iter().chain([installed.clone(), start(3)]), "");
    check(
        log.clone().into_iter().chain([installed, start(1)]),
        "restarts with a log that ends at i1, but entry i2 was durable",
    );
    check(log.into_iter().chain([start(3)]), "restarts with a log that ends at i1, but entry i2 was durable");
}

#[test]
fn what_a_newer_leader_has_replaced_before_it_was_written_may_be_accepted_once_that_is_durable() {
    // Three messages at once: entries of term 1, then what the leader of term 3 has instead. One write.
    let taken = [hard(2, 1, None), append(2, 1, 1), append(2, 2, 1), append(2, 3, 1), append(2, 2, 3)];
    let written = [entry(2, 1, 1), hard(2, 3, None), entry(2, 2, 3)];
    check(taken.clone().into_iter().chain(written.clone()).chain([accept(2, 3, 1), accept(2, 2, 3)]), "");
    check(taken.clone().into_iter().chain([accept(2, 3, 1)]), "durable only up to i0");
    // Nobody was even told of the third entry: it was gone when the three messages had been taken.
    check(taken[..3].iter().chain(&taken[4..]).chain(&written).cloned().chain([accept(2, 3, 1)]), "");
    let [first, term, _] = written;
    check(taken.into_iter().chain([first, term, accept(2, 3, 1)]), "durable only up to i1");
}

#[test]
fn what_a_newer_leader_replaces_below_the_end_that_was_found_by_luck_is_gone() {
    // The entry of term 2 was on its way to the disk when power was lost: of the log its end alone is known from then on.
    let start = |last, term| Observation::Booted {
        member: MemberId(2),
        found: Booted { term: Term(2), vote: None, last_index: Index(last), last_term: Term(term) },
    };
    let log = [append(2, 1, 1), append(2, 2, 1), append(2, 3, 1), entry(2, 1, 1), entry(2, 2, 1), entry(2, 3, 1)];
    let found = [hard(2, 2, None), append(2, 1, 2), start(3, 1)];
    let before = || log.clone().into_iter().chain(found.clone());
    let installed = Observation::SnapshotInstalled { member: MemberId(2), index: Index(1), term: Term(2) };
    let snapshot = durable(2, Stored::Snapshot { index: Index(1), term: Term(2) });
    check(before().chain([installed, snapshot, append(2, 2, 2), entry(2, 2, 2), start(2, 2)]), "");
    check(before().chain([append(2, 2, 2), entry(2, 2, 2), start(2, 2)]), "");
    check(before().chain([start(2, 1)]), "restarts with a log that ends at i2, but entry i3 was durable");
}

#[test]
fn a_member_may_start_without_durable_entries_only_after_it_has_reported_their_corruption() {
    let stored = [hard(2, 1, None), append(2, 1, 1), entry(2, 1, 1), append(2, 2, 1), entry(2, 2, 1)];
    let then = |more: &[Observation]| [&stored[..], more].concat();
    let lost = || Observation::TailLost { member: MemberId(2) };
    check(then(&[boot(2, 1, 1, 1)]), "restarts with a log that ends at i1, but entry i2 was durable");
    check(then(&[lost(), boot(2, 1, 1, 1)]), "");
    check(then(&[lost(), boot(2, 0, 1, 1)]), "restarts in term t0, but term t1 was durable");
    check(
        then(&[lost(), boot(2, 1, 1, 1), accept(2, 2, 1)]),
        "acknowledges entries up to i2, but its log is durable only up to i1",
    );
    check(then(&[lost(), boot(2, 1, 1, 1), append(2, 2, 1), entry(2, 2, 1), boot(2, 1, 1, 1)]), "i2 was durable");
}

#[test]
fn an_unsynced_write_may_replace_the_entries_that_were_recovered_after_a_corruption() {
    let member = MemberId(2);
    let start = |index, term| boot(2, 2, index, term);
    let stored = || (1..=4).flat_map(|index| [append(2, index, 1), entry(2, index, 1)]);
    let recovered = || stored().chain([hard(2, 2, None), Observation::TailLost { member }, start(3, 1)]);
    let installed = Observation::SnapshotInstalled { member, index: Index(2), term: Term(2) };
    check(recovered().chain([append(2, 2, 2), start(2, 2)]), "");
    check(recovered().chain([installed, start(2, 2)]), "");
    check(recovered().chain([append(2, 2, 2), start(2, 1)]), "ends at i2, but entry i3 was durable");
    check(recovered().chain([start(2, 2)]), "ends at i2, but entry i3 was durable");
}

#[test]
fn a_second_replacement_keeps_the_disks_of_both_former_members_apart() {
    // No configuration changes, so only the first member on n2 is a voter.
    let replaced = || Observation::Replaced { member: MemberId(2) };
    let then_respond = |before: [Observation; 4]| before.into_iter().chain([entry(1, 1, 1), made(1, 1, 2), answer(2)]);
    check(then_respond([entry(2, 1, 1), replaced(), hard(2, 1, None), replaced()]), "");
    check(then_respond([hard(2, 1, None), replaced(), entry(2, 1, 1), replaced()]), "durable on only 1 of 3 voters");
}

#[test]
fn a_configuration_change_is_committed_only_when_it_is_durable_on_a_quorum() {
    let added = || [configured(1, 1, &[1, 2, 3, 4], &[]), append(1, 1, 1), entry(1, 1, 1)].into_iter();
    let message = "n1 commits the configuration change at i1, but the entry is not durable on a quorum";
    check(added().chain([entry(2, 1, 1), commit(1, 1)]), "");
    check(added().chain([entry(4, 1, 1), commit(1, 1)]), message);
}

#[test]
fn a_gap_in_the_durable_log_is_caught() {
    check([entry(1, 1, 1), entry(1, 2, 1)], "");
    check([entry(1, 1, 1), entry(1, 3, 1)], "writes entry i3 to disk, but its durable log ends at index 1");
}

#[test]
fn an_acknowledgement_needs_a_durable_term() {
    let stored = || [hard(2, 1, None), append(2, 1, 1), entry(2, 1, 1)].into_iter();
    check(stored().chain([accept(2, 1, 1)]), "");
    check(stored().chain([accept(2, 1, 2)]), "sends a message in t2, but its durable term is t1");
}

#[test]
fn a_write_that_a_snapshot_has_overtaken_may_survive_a_crash() {
    let installed = Observation::SnapshotInstalled { member: MemberId(2), index: Index(6), term: Term(4) };
    let log = [hard(2, 5, None), append(2, 1, 3), entry(2, 1, 3), append(2, 1, 4), installed];
    check(log.clone().into_iter().chain([boot(2, 5, 1, 4)]), "");
    check(log.into_iter().chain([boot(2, 5, 1, 5)]), "but an entry of t3 was durable at that index");
}
