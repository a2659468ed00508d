//! Checks both directions of the rule for slow leaders, while the faults of a minority last.
//!
//! A leader whose links to the whole quorum are far slower than the quorum's own must be replaced. The members of the quorum have no
//! faults, so at most one of them may hand over for slowness: to a member with better links to the minority.

use std::time::Duration;

use evenkeel::env::Clock;
use evenkeel_check::availability::NAME;
use evenkeel_check::liveness::excuse_for_staying;
use evenkeel_scenario::cluster::Transport;

use super::super::steps::Nemesis;
use super::{POLL_INTERVAL, SERVED_WITHIN};
use crate::cluster::Cluster;
use crate::cluster::simulated::resources::inspector;
use crate::observe::scrape::Scrape;

/// The server tolerates writes that take this long, or a heartbeat interval.
const TOLERATED_MIN: Duration = Duration::from_millis(100);
/// A leader is far too slow if each of its round trips takes this many times as long as is tolerated, and as a healthy write.
const FACTOR: u32 = 4;
/// The time that it has to hand over, by its own clock.
const HANDOVER_MAX: Duration = Duration::from_secs(40);

/// The beginning of a period in which no fault begins or ends.
pub(super) struct Steady {
    began: Duration,
    /// The handovers for slowness of each member of the quorum until then.
    handovers: Vec<u64>,
}

impl Nemesis {
    pub(super) fn begin_steady_phase(&self, quorum: &[u64]) -> Steady {
        Steady { began: self.run_log.now(), handovers: quorum.iter().map(|it| self.slow_handovers(*it)).collect() }
    }

    /// Waits for the end of the period, unless no link is slow.
    pub(super) async fn check_handovers(&self, steady: Steady, quorum: &[u64], others: &[u64]) {
        if others.iter().all(|other| quorum.iter().all(|member| self.added_round_trip(*other, *member).is_zero())) {
            return;
        }
        // The slow leader, its term, and when it was first seen by its own clock.
        let mut slow: Option<(u64, u64, Duration)> = None;
        while self.run_log.now() < steady.began + SERVED_WITHIN && !self.is_healed() {
            let leader = self.cluster.leader().filter(|leader| self.is_far_too_slow(*leader, quorum));
            let now = leader.map(|it| (it, self.term_of(it), self.cluster.machine(it).clock.monotonic()));
            slow = slow.filter(|first| now.is_some_and(|now| (now.0, now.1) == (first.0, first.1))).or(now);
            if let Some(((leader, _, since), (.., now))) = slow.zip(now)
                && since + HANDOVER_MAX <= now
            {
                if self.run_log.judges("handover: slow leader", excuse_for_staying(self, leader, quorum, true)) {
                    let message =
                        format!("n{leader} has led for {HANDOVER_MAX:?}, although the others would be far faster");
                    self.run_log.report(NAME, message);
                }
                return;
            }
            self.run_log.time().sleep(POLL_INTERVAL).await;
        }
        self.run_log.judges("handover: no flapping", None);
        let moved =
            quorum.iter().zip(steady.handovers).filter(|(member, before)| *before < self.slow_handovers(**member));
        if let [(one, _), (other, _), ..] = Vec::from_iter(moved)[..] {
            self.run_log
                .report(NAME, format!("n{one} and n{other} have both handed over for slowness, in a steady network"));
        }
    }

    fn slow_handovers(&self, number: u64) -> u64 {
        let count = |member: &_| Scrape::of(member).sum("evenkeel_leader_handovers_total{reason=\"slow_");
        inspector(self.cluster.machine(number)).and_then(|member| count(&*member)).unwrap_or_default()
    }

    /// What faults add to every round trip between two members.
    fn added_round_trip(&self, one: u64, other: u64) -> Duration {
        let delay = |from, to| self.cluster.net.least_delay(self.cluster.station(from), self.cluster.station(to));
        let is_direct = self.route(one, other).len() == 2 && self.route(other, one).len() == 2;
        let delays = [delay(one, other), delay(other, one)];
        if is_direct { least_round_trip(self.cluster.machine(one).transport, delays) } else { Duration::ZERO }
    }

    /// Generated runs give healthy links and disks at most a twelfth of the election timeout each.
    fn is_far_too_slow(&self, leader: u64, quorum: &[u64]) -> bool {
        let config = &self.cluster.machine(leader).config;
        let limit = FACTOR * TOLERATED_MIN.max(config.heartbeat_interval).max(config.election_timeout / 6);
        config.transfer_slow_leader && quorum.iter().all(|member| limit <= self.added_round_trip(leader, *member))
    }
}

/// A connection has the delay of the link on which it was opened, in both directions. A member whose own connection fails uses its peer's.
fn least_round_trip(transport: Transport, [there, back]: [Duration; 2]) -> Duration {
    if transport == Transport::Messages { there + back } else { 2 * there.min(back) }
}
