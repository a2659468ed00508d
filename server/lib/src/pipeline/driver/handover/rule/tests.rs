//! Tests of the choice of a successor.

use super::*;

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// A cluster that n1 leads. `link` gives the round-trip time between two members in milliseconds, the lower number first.
fn cluster(size: u64, link: impl Fn(u64, u64) -> u64) -> View {
    let ids = || (1..=size).map(NodeId);
    let voter = |own: NodeId| {
        let links = ids().filter(|id| *id != own).map(|id| (id, ms(link(own.min(id).0, own.max(id).0))));
        (own, Voter { disk: ms(2), links: links.collect(), last_index: 10, ..Voter::default() })
    };
    View {
        leader: NodeId(1),
        configuration: Configuration { voters: ids().collect(), ..Configuration::default() },
        voters: ids().map(voter).collect(),
        unreached: BTreeSet::new(),
        compares_links: true,
        tolerated: ms(100),
        tolerated_by_successor: ms(100),
        wait_max: ms(3_500),
        mutants: Mutants::NONE,
    }
}

fn voter(view: &mut View, id: u64) -> &mut Voter {
    view.voters.get_mut(&NodeId(id)).unwrap()
}

fn successors(view: &View) -> Vec<u64> {
    view.successors().into_iter().map(|id| id.0).collect()
}

#[test]
fn a_leader_hands_over_only_if_another_voter_is_several_times_faster() {
    type Links = fn(u64, u64) -> u64;
    let rows: [(u64, Links, &[u64], &str); 7] = [
        (3, |one, _| if one == 1 { 600 } else { 1 }, &[2, 3], "the leader's cable"),
        (3, |one, _| if one == 1 { 30 } else { 1 }, &[], "it serves well enough"),
        (3, |_, _| 600, &[], "all links are slow"),
        (3, |one, _| if one == 1 { 600 } else { 400 }, &[], "the others are little faster"),
        (3, |_, other| if other == 3 { 600 } else { 1 }, &[], "a follower's cable"),
        (3, |one, other| if (one, other) == (1, 3) { 600 } else { 1 }, &[2], "one link"),
        (5, |one, other| if one == 1 || other == 5 { 600 } else { 1 }, &[2, 3, 4], "two cables"),
    ];
    for (size, links, expected, why) in rows {
        assert_eq!(successors(&cluster(size, links)), expected, "{why}");
    }
}

#[test]
fn a_leader_that_may_be_slow_chooses_no_successor_that_would_hand_over_again() {
    let mut view = cluster(5, |one, other| match (one, other) {
        (1, 2) => 2_000,
        (2, 3 | 5) => 220,
        _ => 1,
    });
    view.tolerated = ms(1_000);
    assert_eq!(successors(&view), [4]);
}

#[test]
fn an_unserved_quorum_provides_the_successor() {
    let mut view = cluster(5, |_, _| 1);
    voter(&mut view, 1).links.extend([3, 4].map(|id| (NodeId(id), NEVER)));
    assert_eq!(successors(&view), [2, 5]);
    voter(&mut view, 1).links.insert(NodeId(5), NEVER);
    assert_eq!(successors(&view), [3, 4, 5]);
}

#[test]
fn an_outage_of_one_follower_outweighs_a_small_loss_for_the_others() {
    let view = |others, third| {
        let mut view = cluster(5, |one, _| if one == 1 { 10 } else { others });
        voter(&mut view, 1).links.insert(NodeId(3), third);
        view
    };
    assert_eq!(successors(&view(150, NEVER)), [2, 4, 5]);
    assert_eq!(successors(&view(150, ms(2_000))), [0; 0], "that follower is still served");
    assert_eq!(successors(&view(700, NEVER)), [0; 0], "the others would wait too long");
}

#[test]
fn a_link_is_as_slow_as_either_end_finds_it() {
    let mut view = cluster(3, |_, other| if other == 3 { 600 } else { 1 });
    voter(&mut view, 3).links.insert(NodeId(2), ms(1));
    assert!(successors(&view).is_empty());
    voter(&mut view, 2).links.insert(NodeId(3), ms(1));
    assert_eq!(successors(&view), [2]);
}

#[test]
fn a_slow_disk_moves_leadership_unless_the_quorum_shares_it() {
    let mut view = cluster(3, |_, _| 1);
    voter(&mut view, 1).disk = ms(500);
    assert_eq!(successors(&view), [2, 3]);
    voter(&mut view, 2).disk = ms(400);
    assert!(successors(&view).is_empty());
}

#[test]
fn a_voter_with_unknown_links_replaces_only_a_leader_that_fails() {
    let mut view = cluster(3, |one, _| if one == 1 { 600 } else { 1 });
    (2..=3).for_each(|id| voter(&mut view, id).links.clear());
    assert!(successors(&view).is_empty());
    voter(&mut view, 1).condition = Condition::Unfit;
    assert_eq!(successors(&view), [2, 3]);
}

#[test]
fn a_failing_leader_needs_a_successor_in_a_better_condition() {
    use Condition::*;
    for (conditions, expected, could_commit) in [
        ([ShortOfSpace, Sound, ShortOfSpace], &[2][..], true),
        ([ShortOfSpace; 3], &[], true),
        ([Stalled, ShortOfSpace, ShortOfSpace], &[2, 3], true),
        ([Stalled, Sound, Stalled], &[2], false),
        ([Stalled, Unfit, Stalled], &[], false),
        ([Unfit, Unfit, Sound], &[3], true),
    ] {
        let mut view = cluster(3, |_, _| 1);
        (1..).zip(conditions).for_each(|(id, condition)| voter(&mut view, id).condition = condition);
        assert_eq!((&successors(&view)[..], view.could_commit()), (expected, could_commit), "{conditions:?}");
    }
}

#[test]
fn in_a_steady_network_leadership_moves_at_most_once() {
    let mut state = 1_u64;
    let mut draw = || {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        [1, 1, 20, 70, 150, 300, 900, 4_000][(state >> 33) as usize % 8]
    };
    let mut moves = 0;
    for size in [3, 5].into_iter().cycle().take(20_000) {
        let links: [[u64; 6]; 6] = std::array::from_fn(|_| std::array::from_fn(|_| draw()));
        let mut view = cluster(size, |one, other| links[one as usize][other as usize]);
        for leader in view.successors() {
            view.leader = leader;
            assert!(view.successors().is_empty(), "{leader} of {size} with {links:?}");
            moves += 1;
        }
    }
    assert!(1_000 < moves, "{moves}");
}

/// Each successor that n1 may choose. The followers have these last indexes, or are silent, and only the first `reached` get entries.
fn electable(logs: &[Option<u64>], reached: usize) -> Vec<u64> {
    let mut view = cluster(1 + logs.len() as u64, |_, _| 1);
    voter(&mut view, 1).condition = Condition::Unfit;
    for (id, log) in (2..).zip(logs) {
        match log {
            Some(last_index) => voter(&mut view, id).last_index = *last_index,
            None => _ = view.voters.remove(&NodeId(id)),
        }
    }
    view.unreached = (2..).take(logs.len()).skip(reached).map(NodeId).collect();
    let chosen = BTreeSet::from_iter((0..12).filter_map(|random| view.electable(&view.successors(), random)));
    chosen.into_iter().map(|id| id.0).collect()
}

#[test]
fn the_successor_can_win_and_is_beyond_the_fault_if_possible() {
    assert!(electable(&[None, Some(10)], 0).is_empty(), "n3 cannot win alone");
    assert_eq!(electable(&[Some(9), Some(10)], 0), [3]);
    assert_eq!(electable(&[Some(20), Some(20)], 0), [2, 3]);
    assert_eq!(electable(&[Some(20), Some(10), Some(10), Some(10)], 1), [3, 4, 5]);
    assert_eq!(electable(&[Some(20), Some(10), Some(10), None], 1), [2, 3, 4], "n5 may be cut off from n1");
    assert_eq!(electable(&[Some(20), Some(10), Some(9), None], 1), [2, 3]);
}

#[test]
fn a_hidden_voter_speeds_up_a_successors_commits_but_is_no_reason_for_a_handover() {
    for (link, expected) in [(1, &[][..]), (600, &[3])] {
        let mut view = cluster(3, |one, _| if one == 1 { link } else { 1 });
        voter(&mut view, 1).links.remove(&NodeId(2));
        *voter(&mut view, 2) = Voter { condition: Condition::Unfit, is_hidden: true, ..Voter::default() };
        assert_eq!(successors(&view), expected, "the leader's only link takes {link} ms");
    }
}

#[test]
fn a_hidden_voter_counts_only_for_a_successor_that_reaches_a_whole_quorum() {
    let mut view = View { unreached: [2, 3, 4].map(NodeId).into(), compares_links: false, ..cluster(4, |_, _| 1) };
    voter(&mut view, 1).condition = Condition::Unfit;
    *voter(&mut view, 2) = Voter { condition: Condition::Unfit, is_hidden: true, ..Voter::default() };
    voter(&mut view, 4).links.clear();
    for (reached, expected) in [(&[2][..], None), (&[4], None), (&[1, 2], None), (&[2, 4], Some(NodeId(3)))] {
        let link = |id| (NodeId(id), if reached.contains(&id) { ms(1) } else { NEVER });
        voter(&mut view, 3).links = [1, 2, 4].map(link).into();
        assert_eq!(view.electable(&view.successors(), 0), expected, "n3 reaches {reached:?}");
    }
}

#[test]
fn a_voter_that_has_stepped_down_itself_is_the_last_choice() {
    let mut view = View { unreached: [2, 3, 4, 5].map(NodeId).into(), ..cluster(5, |_, _| 1) };
    voter(&mut view, 1).condition = Condition::Unfit;
    let chosen =
        |view: &View| BTreeSet::from_iter((0..12).filter_map(|random| view.electable(&view.successors(), random)));
    for id in [2, 3, 4] {
        voter(&mut view, id).has_stepped_down = true;
    }
    assert_eq!(chosen(&view), [NodeId(5)].into());
    voter(&mut view, 5).has_stepped_down = true;
    assert_eq!(chosen(&view).len(), 4);
}
