//! Tests of how a member with an empty directory judges the responses of its peers.

use std::collections::BTreeSet;

use super::*;
use crate::responses::{deciding, is_recorded, was_dropped};

fn url(number: u64) -> Vec<String> {
    vec![format!("http://10.0.0.{number}:2380")]
}

fn initial_cluster(size: u64) -> Vec<(String, Vec<String>)> {
    (1..=size).map(|n| (format!("n{n}"), url(n))).collect()
}

fn flags<'a>(name: &'a str, initial_cluster: &'a [(String, Vec<String>)]) -> Flags<'a> {
    Flags { name, initial_cluster, initial_id: 0, replace: false, mutants: Mutants::NONE }
}

fn answer() -> QueryAnswer {
    let member =
        |n: u64, name: &str| pb::Member { id: 100 + n, name: name.into(), peer_urls: url(n), ..Default::default() };
    QueryAnswer {
        cluster_id: 7,
        cluster_version: "3.7.0".into(),
        members: vec![member(2, "b"), member(1, "a"), member(3, "")],
        ..QueryAnswer::default()
    }
}

/// A member in somebody's list: the last digit of its id says where it listens.
fn listed(id: u64, name: &str) -> pb::Member {
    pb::Member { id, name: name.into(), peer_urls: url(id % 10), ..pb::Member::default() }
}

/// What `from` says, whose log ends there.
fn says(from: u64, end: (u64, u64), members: &[pb::Member]) -> QueryAnswer {
    let (last_term, last_index) = end;
    QueryAnswer { cluster_id: 7, from, members: members.to_vec(), last_term, last_index, ..QueryAnswer::default() }
}

#[test]
fn half_of_the_voters_never_suffice_for_a_learner_or_for_an_early_decision() {
    for is_learner in [true, false] {
        let mut members = answer().members;
        members[2].is_learner = is_learner;
        // With the new voter, there are only two voters if the second one is a learner.
        members[0].is_learner = !is_learner;
        let from = |from| QueryAnswer { from, confirmed: true, members: members.clone(), ..answer() };
        let one = [from(101)];
        let both = [from(101), from(102)];
        assert_eq!(never_started(&one[0], &one, 103), !is_learner);
        assert!(never_started(&both[0], &both, 103) && !is_confirmed_as_new(&one, 103));
    }
}

/// The fourth of four asks: whom it finds itself to be, or why not.
fn judged(answers: &[QueryAnswer]) -> Result<u64, String> {
    let cluster = initial_cluster(4);
    let flags = flags("n4", &cluster);
    let found =
        identify(&flags, judge(&flags, answers).expect("somebody answers"), answers).map_err(|it| it.message(""))?;
    match found.step(&flags, false, false) {
        Step::Refuse(refusal) => Err(refusal.message("")),
        _ => Ok(found.ids.member),
    }
}

fn three() -> Vec<pb::Member> {
    [101, 102, 103].map(|id| listed(id, "started")).into()
}

fn with(mut members: Vec<pb::Member>, member: pb::Member) -> Vec<pb::Member> {
    members.push(member);
    members
}

#[test]
fn the_newest_log_is_the_judge() {
    let now = with(three(), listed(104, ""));
    let fourth = || listed(104, "");
    // The third is dead, and the others need this one's vote.
    let lags: [&[pb::Member]; 5] = [
        &now,
        &three(),
        &with(three(), listed(105, "removed since")),
        &with(three(), listed(94, "removed since, with these URLs")),
        &with(three(), pb::Member { peer_urls: url(9), ..fourth() }),
    ];
    for lagging in lags {
        for (first, second) in [(101, 102), (102, 101)] {
            let answers = [says(first, (2, 9), &now), says(second, (2, 8), lagging)];
            assert_eq!(judged(&answers), Ok(104), "{lagging:?}");
            let answers = [says(second, (1, 12), lagging), says(first, (2, 9), &now)];
            assert_eq!(judged(&answers), Ok(104), "a longer log of an earlier term lags: {lagging:?}");
        }
        let alone = judged(&[says(101, (2, 9), &now)]).expect_err("one of four, of which three decide");
        assert!(alone.contains("may have been bootstrapped before"), "{alone}");
    }
    // Who lags has the name: then it is committed, perhaps.
    let named = with(three(), listed(104, "n4"));
    let started = judged(&[says(101, (2, 9), &now), says(102, (2, 8), &named)]).expect_err("it has started");
    assert!(started.contains("member 68 has already been bootstrapped"), "{started}");
}

#[test]
fn whom_the_newest_log_has_removed_stays_out() {
    let before = with(three(), listed(104, ""));
    let refused = judged(&[says(101, (2, 9), &three()), says(102, (2, 8), &before)]).expect_err("removed");
    assert!(refused.contains("member count is unequal"), "{refused}");
}

#[test]
fn the_flags_must_list_the_urls_of_all_members_and_name_this_one() {
    let elsewhere = with(three(), listed(109, ""));
    let refused = judged(&[says(101, (2, 9), &elsewhere)]).expect_err("no entry has its URL");
    assert!(refused.contains("no entry in --initial-cluster has the URLs of member 6d"), "{refused}");
    let refused = matched(&flags("n9", &initial_cluster(3)), &answer()).expect_err("no entry has its name").message("");
    assert!(refused.contains("this one is not a member"), "{refused}");
}

#[test]
fn whom_the_newest_log_has_promoted_is_counted() {
    let learner = pb::Member { is_learner: true, ..listed(103, "n3") };
    let stale = [listed(101, "n1"), listed(102, "n2"), learner, listed(104, "")];
    let now = with(three(), listed(104, ""));
    assert_eq!(judged(&[says(101, (2, 8), &stale), says(102, (2, 8), &stale)]), Ok(104));
    // The one that was promoted is a witness; the judge's voters are four, and one witness does not do.
    assert_eq!(judged(&[says(101, (2, 8), &stale), says(103, (2, 9), &now)]), Ok(104));
    assert!(judged(&[says(103, (2, 9), &now)]).is_err());
}

#[test]
fn both_halves_of_a_joint_configuration_need_witnesses() {
    let successor = pb::Member { replaces: 103, ..listed(203, "new") };
    let joint = [listed(101, "a"), listed(102, "b"), listed(103, "old"), successor.clone(), listed(104, "")];
    let ends = |ids: &[u64]| ids.iter().map(|id| says(*id, (2, 9), &joint)).collect::<Vec<_>>();
    let rows: [(&[u64], bool); 4] =
        [(&[101, 102], true), (&[101, 103], false), (&[101, 203], false), (&[101, 103, 203], true)];
    for (who, enough) in rows {
        let answers = ends(who);
        assert_eq!(never_started(&answers[0], &answers, 104), enough, "{who:?}");
    }
    let learner = pb::Member { is_learner: true, ..successor };
    let before = [listed(101, "a"), listed(102, "b"), listed(103, "old"), learner, listed(104, "")];
    assert_eq!(deciding(&before), [[101, 102, 103, 104].into()]);
}

#[test]
fn members_of_another_cluster_tell_nothing() {
    let now = with(three(), listed(104, ""));
    let other_cluster = QueryAnswer { cluster_id: 8, ..says(102, (1, 1), &three()) };
    let refused = judged(&[says(101, (2, 9), &now), other_cluster]).expect_err("two clusters");
    assert!(refused.contains("belong to different clusters"), "{refused}");
}

#[test]
fn of_members_that_do_not_say_where_their_logs_end_who_knows_most_is_the_judge() {
    let now = with(three(), listed(104, ""));
    for answers in
        [[says(101, (0, 0), &now), says(102, (0, 0), &three())], [says(101, (0, 0), &three()), says(102, (0, 0), &now)]]
    {
        assert_eq!(judged(&answers), Ok(104));
    }
}

/// This is why an empty disk cannot take an ID that has voted or acknowledged entries.
#[test]
fn the_voters_that_recorded_a_start_overlap_the_witnesses_that_would_deny_it() {
    for (voters, is_learner) in (1..=6).flat_map(|voters| [(voters, false), (voters, true)]) {
        let others: Vec<pb::Member> = (1..=voters).map(|id| listed(id, "started")).collect();
        let members = with(others, pb::Member { is_learner, ..listed(9, "") });
        let answers = |ids: &BTreeSet<u64>| ids.iter().map(|id| says(*id, (1, 1), &members)).collect::<Vec<_>>();
        let judge = says(1, (1, 1), &members);
        for chosen in 0..1_u64 << voters {
            let (recorders, rest): (BTreeSet<u64>, _) = (1..=voters).partition(|id| chosen >> (id - 1) & 1 == 1);
            let takes_part = is_recorded(9, &answers(&recorders), &recorders);
            // Half of the voters are not enough for a learner, in case a recorder has just been removed.
            let may_deny = !takes_part && (!is_learner || recorders.len() < rest.len());
            assert_eq!(never_started(&judge, &answers(&rest), 9), may_deny, "{recorders:?} of {voters}");
        }
    }
}

#[test]
fn without_a_leader_an_id_is_given_up_only_when_the_logs_have_another_one_for_its_urls() {
    let ours = with(three(), listed(104, ""));
    let other = with(three(), listed(204, ""));
    let rows: [(&[&[pb::Member]], bool); 5] = [
        (&[&other, &other], true),
        (&[&three(), &other], true),
        (&[&other], false),
        (&[&ours, &other, &other], false),
        (&[&three(), &three(), &three()], false),
    ];
    for (row, (logs, expected)) in rows.into_iter().enumerate() {
        let answers: Vec<_> = (101..).zip(logs).map(|(id, members)| says(id, (2, id), members)).collect();
        assert_eq!(was_dropped(104, &url(4), &answers), expected, "row {row}");
    }
}

#[test]
fn a_machine_that_is_a_member_under_a_later_id_is_not_told_that_it_was_removed() {
    let told = |third: Option<pb::Member>| {
        let members: Vec<pb::Member> = [listed(101, "a"), listed(102, "b")].into_iter().chain(third).collect();
        let answers = [says(101, (2, 9), &members)];
        initial_member_removed(&flags("n3", &initial_cluster(3)), &answers[0], &answers).message("")
    };
    assert!(told(None).contains("permanently removed"));
    assert!(told(Some(listed(203, "n3"))).contains("member cb has already been bootstrapped"));
    assert!(told(Some(listed(203, ""))).contains("expects member cb"));
}

#[test]
fn a_learner_is_replaced_only_when_it_is_known_to_have_started() {
    let is_replaced = |is_learner, started| {
        let judge = says(101, (2, 9), &[pb::Member { is_learner, ..listed(103, "") }]);
        let ids = Ids { cluster: 7, member: 103 };
        let found = Found { ids, judge, started, record: Record::unknown(7), is_founder: false };
        found.step(&flags("n3", &[]), true, true) == Step::Replace
    };
    let starts = [Started::Never, Started::InDoubt, Started::Known];
    assert_eq!(starts.map(|start| is_replaced(true, start)), [false, false, true]);
    assert_eq!(starts.map(|start| is_replaced(false, start)), [true; 3]);
}
