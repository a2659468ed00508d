//! Tests that each excuse of the liveness check ends at its boundary.

use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use evenkeel_check::MemberId;
use evenkeel_check::excuses::Cause;
use evenkeel_check::liveness::{self, Facts};

const QUORUM: [u64; 3] = [3, 4, 5];
const OTHERS: [u64; 2] = [1, 2];
const N3: MemberId = MemberId(3);
const N4: MemberId = MemberId(4);
const CLIENT: MemberId = MemberId::ANY;
const NOW: Duration = Duration::from_secs(100);

/// A cluster of five members. Each fault of a link is given by the link's two ends, the lower one first.
#[derive(Clone, Copy)]
struct Cluster {
    leader: Option<u64>,
    /// For how many milliseconds all members have known their leader.
    leader_known_for: Option<u64>,
    /// A member that has stepped down, and how many milliseconds ago.
    stepped_down: Option<(u64, u64)>,
    misses_entries: Option<u64>,
    seems_healthy: Option<u64>,
    relaying_off: Option<u64>,
    is_appointed: bool,
    cut: Option<[u64; 2]>,
    degraded: Option<[u64; 2]>,
    throttled: Option<[u64; 2]>,
    selective: Option<[u64; 2]>,
    commits: bool,
    /// A member with a slow clock, and how many milliseconds a round lasts on that clock.
    slow_clock: Option<(u64, u64)>,
}

/// The leader is outside the quorum, and nothing excuses it.
const PLAIN: Cluster = Cluster {
    leader: Some(1),
    leader_known_for: Some(90_000),
    stepped_down: None,
    misses_entries: None,
    seems_healthy: None,
    relaying_off: None,
    is_appointed: false,
    cut: None,
    degraded: None,
    throttled: None,
    selective: None,
    commits: true,
    slow_clock: None,
};
const DEGRADED: Cluster = Cluster { degraded: Some([1, 3]), ..PLAIN };

fn link(one: u64, other: u64) -> Option<[u64; 2]> {
    Some([one.min(other), one.max(other)])
}

fn duration_of(member: u64, fact: Option<(u64, u64)>) -> Option<Duration> {
    fact.filter(|(number, _)| *number == member).map(|(_, millis)| Duration::from_millis(millis))
}

impl Facts for Cluster {
    fn now(&self) -> Duration {
        NOW
    }

    fn leader(&self) -> Option<u64> {
        self.leader
    }

    fn knows_leader_since(&self, _: u64) -> Option<Duration> {
        self.leader_known_for.map(|millis| NOW - Duration::from_millis(millis))
    }

    fn stepped_down(&self, member: u64) -> Option<Duration> {
        duration_of(member, self.stepped_down).map(|ago| NOW - ago)
    }

    fn misses_entries(&self, member: u64) -> bool {
        self.misses_entries == Some(member)
    }

    fn seems_healthy(&self, member: u64) -> bool {
        self.seems_healthy == Some(member)
    }

    fn is_relaying_off(&self, member: u64) -> bool {
        self.relaying_off == Some(member)
    }

    fn is_appointed(&self, _: u64) -> bool {
        self.is_appointed
    }

    fn is_cut(&self, one: u64, other: u64) -> bool {
        self.cut == link(one, other)
    }

    fn has_degraded_route(&self, one: u64, other: u64) -> bool {
        self.degraded == link(one, other)
    }

    fn is_throttled(&self, one: u64, other: u64) -> bool {
        self.throttled == link(one, other)
    }

    fn loses_small_requests(&self, one: u64, other: u64) -> bool {
        self.selective == link(one, other)
    }

    async fn commits(&self, _: u64) -> bool {
        self.commits
    }

    async fn round_on_clock_of(&self, member: u64) -> Duration {
        duration_of(member, self.slow_clock).unwrap_or(liveness::ROUND_MAX)
    }
}

fn excuse(unserved: MemberId, cluster: Cluster) -> Option<Cause> {
    let excuse = pin!(liveness::excuse(&cluster, unserved, &QUORUM, &OTHERS));
    match excuse.poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(excuse) => excuse,
        Poll::Pending => unreachable!("all facts are ready"),
    }
}

#[test]
fn a_cut_link_excuses_only_while_one_of_its_ends_does_not_relay() {
    let cut = Cluster { cut: Some([1, 3]), relaying_off: Some(1), ..PLAIN };
    assert_eq!(excuse(N3, cut), Some(Cause::NoRelay));
    assert_eq!(excuse(CLIENT, cut), Some(Cause::NoRelay));
    assert_eq!(excuse(N3, Cluster { relaying_off: Some(3), ..cut }), Some(Cause::NoRelay));
    assert_eq!(excuse(N3, Cluster { relaying_off: Some(4), ..cut }), None);
    assert_eq!(excuse(N3, Cluster { cut: Some([2, 3]), ..cut }), None);
    assert_eq!(excuse(CLIENT, Cluster { cut: Some([1, 2]), ..cut }), None);
    assert_eq!(excuse(N3, Cluster { leader: Some(4), cut: Some([3, 4]), relaying_off: Some(3), ..cut }), None);
}

#[test]
fn the_cut_link_of_another_member_is_no_excuse_even_if_the_leader_cannot_commit() {
    let cut = Cluster { cut: Some([1, 3]), relaying_off: Some(1), commits: false, ..PLAIN };
    assert_eq!(excuse(N4, cut), None);
    assert_eq!(excuse(N4, Cluster { commits: true, ..cut }), None);
}

#[test]
fn a_degraded_link_counts_as_cut_only_for_a_member_that_has_recently_lost_its_leader() {
    let lossy = Cluster { relaying_off: Some(1), leader_known_for: None, ..DEGRADED };
    assert_eq!(excuse(N3, lossy), Some(Cause::NoRelay));
    assert_eq!(excuse(N3, Cluster { leader_known_for: Some(39_999), ..lossy }), Some(Cause::NoRelay));
    assert_eq!(excuse(N3, Cluster { leader_known_for: Some(40_000), ..lossy }), None);
    assert_eq!(excuse(N3, Cluster { degraded: None, ..lossy }), None);
    assert_eq!(excuse(N3, Cluster { relaying_off: None, ..lossy }), None);
}

#[test]
fn a_degraded_member_excuses_only_a_balanced_client() {
    let misleading = Cluster { seems_healthy: Some(2), ..PLAIN };
    for cluster in [DEGRADED, misleading] {
        assert_eq!(excuse(CLIENT, cluster), Some(Cause::DegradedMember));
        assert_eq!(excuse(N3, cluster), None);
    }
    assert_eq!(excuse(CLIENT, Cluster { seems_healthy: Some(3), ..PLAIN }), None);
    assert_eq!(excuse(CLIENT, Cluster { degraded: Some([2, 3]), ..PLAIN }), None);
    assert_eq!(excuse(CLIENT, Cluster { leader: Some(4), degraded: Some([3, 4]), ..PLAIN }), None);
}

#[test]
fn an_appointed_leader_is_excused_only_if_it_commits_and_has_a_degraded_link() {
    let appointed = Cluster { is_appointed: true, ..DEGRADED };
    assert_eq!(excuse(N3, appointed), Some(Cause::Appointment));
    assert_eq!(excuse(N3, Cluster { commits: false, ..appointed }), None);
    assert_eq!(excuse(N3, Cluster { degraded: None, ..appointed }), None);
}

#[test]
fn a_throttle_or_a_selective_loss_excuses_only_on_a_link_from_the_leader_to_the_quorum() {
    assert_eq!(excuse(N3, Cluster { throttled: Some([1, 3]), ..DEGRADED }), Some(Cause::OwnLoad));
    assert_eq!(excuse(N3, Cluster { selective: Some([1, 3]), ..DEGRADED }), Some(Cause::SelectiveLoss));
    for elsewhere in [Some([1, 2]), Some([2, 3])] {
        assert_eq!(excuse(N3, Cluster { throttled: elsewhere, selective: elsewhere, ..DEGRADED }), None);
    }
}

#[test]
fn a_slow_clock_excuses_only_if_a_lease_cannot_expire_on_the_clock_of_a_faulty_leader() {
    assert_eq!(excuse(N3, Cluster { slow_clock: Some((1, 7_999)), ..PLAIN }), Some(Cause::ClockDrift));
    assert_eq!(excuse(N3, Cluster { slow_clock: Some((1, 8_000)), ..PLAIN }), None);
    assert_eq!(excuse(N3, Cluster { slow_clock: Some((2, 0)), ..PLAIN }), None);
    assert_eq!(excuse(N3, Cluster { leader: Some(4), slow_clock: Some((4, 0)), ..PLAIN }), None);
}

#[test]
fn a_former_leader_keeps_its_excuses_for_one_round_and_gains_none() {
    for leader in [None, Some(2), Some(4)] {
        let former = Cluster { leader, stepped_down: Some((1, 19_999)), selective: Some([1, 3]), ..DEGRADED };
        assert_eq!(excuse(N3, former), Some(Cause::SelectiveLoss));
        assert_eq!(excuse(N3, Cluster { stepped_down: Some((1, 20_000)), ..former }), None);
        assert_eq!(excuse(N3, Cluster { stepped_down: Some((2, 0)), ..former }), None);
        assert_eq!(excuse(N3, Cluster { selective: None, ..former }), None);

        let slow = Cluster { selective: None, slow_clock: Some((1, 7_999)), ..former };
        assert_eq!(excuse(N3, slow), Some(Cause::ClockDrift));
        assert_eq!(excuse(N3, Cluster { stepped_down: Some((1, 20_000)), ..slow }), None);
        assert_eq!(excuse(N3, Cluster { slow_clock: Some((1, 8_000)), ..slow }), None);
    }
}

#[test]
fn missing_entries_excuse_only_a_quorum_that_misses_them_and_has_no_leader_of_its_own() {
    let torn = Cluster { leader: None, misses_entries: Some(5), ..PLAIN };
    assert_eq!(excuse(N3, torn), Some(Cause::MissingEntries));
    assert_eq!(excuse(N3, Cluster { leader: Some(4), ..torn }), None);
    assert_eq!(excuse(N3, Cluster { misses_entries: Some(2), ..torn }), None);
}
