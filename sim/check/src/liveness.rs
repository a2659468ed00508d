//! Decides when the liveness check excuses a member or a client that a fault-free quorum has not served.
//!
//! With one of these excuses, the quorum is disconnected from all other members, and must then serve alone:
//!
//! - The leader is outside the quorum, relaying is off, and the leader's link to this member is broken.
//! - An operator has chosen such a leader, and it commits although its links are faulty.
//! - A link of such a leader lacks bandwidth, or drops some kinds of small messages.
//! - Too little time has passed on the clock of such a leader, on which leases and its own timeouts count.
//!
//! The last three also hold for such a leader that has stepped down too late for its successor to serve a round.

use std::time::Duration;

use crate::excuses::Cause;
use crate::ids::MemberId;

/// A round of calls starts again after this long, or on a member, when one call has taken this long.
pub const ROUND_MAX: Duration = Duration::from_secs(20);
/// The time that a round's lease may take to expire, by the leader's clock.
const EXPIRY_MAX: Duration = Duration::from_secs(8);
/// A member that has found its leader within this time may have lost it during one of the last two rounds.
const FOUND_RECENTLY: Duration = ROUND_MAX.saturating_mul(2);

/// What the rules must know about the cluster. Members are given by their numbers, and a link includes both of its directions.
pub trait Facts {
    /// The time since the run began.
    fn now(&self) -> Duration;
    /// The leader of the highest term.
    fn leader(&self) -> Option<u64>;
    /// When the member found its leader, if it knows one.
    fn knows_leader_since(&self, member: u64) -> Option<Duration>;
    /// When the member last stepped down.
    fn stepped_down(&self, member: u64) -> Option<Duration>;
    /// Whether the member votes only once all voters have responded.
    fn misses_entries(&self, member: u64) -> bool;
    /// Whether the member may pass the health checks of the client library.
    fn seems_healthy(&self, member: u64) -> bool;
    /// Whether the member sends no messages through other members.
    fn is_relaying_off(&self, member: u64) -> bool;
    /// Whether an operator has chosen this leader, or has turned off its handover for slowness.
    fn is_appointed(&self, leader: u64) -> bool;
    /// Whether the link is cut for all traffic.
    fn is_cut(&self, one: u64, other: u64) -> bool;
    /// Whether a route between two members has a link that is faulty but not cut.
    fn has_degraded_route(&self, one: u64, other: u64) -> bool;
    /// Whether a fault limits the bandwidth of the link.
    fn is_throttled(&self, one: u64, other: u64) -> bool;
    /// Whether the link drops some kinds of small messages.
    fn loses_small_requests(&self, one: u64, other: u64) -> bool;
    /// Whether the leader still commits the entries that it has. Faulty links may keep all proposals away from it.
    fn commits(&self, leader: u64) -> impl Future<Output = bool> + Send;
    /// How long [`ROUND_MAX`] lasts by the member's clock.
    fn round_on_clock_of(&self, member: u64) -> impl Future<Output = Duration> + Send;
}

/// Returns the excuse of a member of the quorum that is not served. [`MemberId::ANY`] stands for a balanced client.
pub async fn excuse(facts: &impl Facts, unserved: MemberId, quorum: &[u64], others: &[u64]) -> Option<Cause> {
    if misses_entries(facts, quorum) {
        return Some(Cause::MissingEntries);
    }
    let leader = facts.leader().filter(|leader| others.contains(leader));
    let mut in_use = quorum.iter().filter(|member| [MemberId::ANY, MemberId(**member)].contains(&unserved));
    if leader.is_some_and(|leader| in_use.any(|member| lacks_relay(facts, leader, *member))) {
        return Some(Cause::NoRelay);
    }
    let hinders = |leader: u64| quorum.iter().any(|member| facts.has_degraded_route(leader, *member));
    if unserved == MemberId::ANY {
        let is_misled = leader.is_some_and(hinders) || others.iter().any(|member| facts.seems_healthy(*member));
        return is_misled.then_some(Cause::DegradedMember);
    }
    let has_just_led = |member: &u64| facts.stepped_down(*member).is_some_and(|at| facts.now() < at + ROUND_MAX);
    for leader in leader.into_iter().chain(others.iter().copied().find(has_just_led)) {
        if hinders(leader) {
            let commits = facts.commits(leader).await;
            if let Some(cause) = excuse_for_staying(facts, leader, quorum, commits) {
                return Some(cause);
            }
        }
        if facts.round_on_clock_of(leader).await < EXPIRY_MAX {
            return Some(Cause::ClockDrift);
        }
    }
    None
}

/// Returns why a leader with faulty links may stay. An operator's choice counts only for one that `commits`.
pub fn excuse_for_staying(facts: &impl Facts, leader: u64, quorum: &[u64], commits: bool) -> Option<Cause> {
    let causes = [
        (commits && facts.is_appointed(leader), Cause::Appointment),
        (quorum.iter().any(|member| facts.is_throttled(leader, *member)), Cause::OwnLoad),
        (quorum.iter().any(|member| facts.loses_small_requests(leader, *member)), Cause::SelectiveLoss),
    ];
    causes.into_iter().find_map(|(holds, cause)| holds.then_some(cause))
}

/// Whether the quorum has no leader of its own, and one of its members votes only once all voters have responded.
pub fn misses_entries(facts: &impl Facts, quorum: &[u64]) -> bool {
    let has_own_leader = facts.leader().is_some_and(|leader| quorum.contains(&leader));
    !has_own_leader && quorum.iter().any(|member| facts.misses_entries(*member))
}

/// Whether the link between the leader and a member is cut, or so bad that the member loses its leader, while relaying is off for
/// one of them.
fn lacks_relay(facts: &impl Facts, leader: u64, member: u64) -> bool {
    let loses_leader = facts.knows_leader_since(member).is_none_or(|since| facts.now() < since + FOUND_RECENTLY);
    let is_broken = facts.is_cut(leader, member) || loses_leader && facts.has_degraded_route(leader, member);
    is_broken && (facts.is_relaying_off(leader) || facts.is_relaying_off(member))
}
