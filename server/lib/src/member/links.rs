//! Which links between members work, and the routes around those that do not. This is a small link-state protocol
//! without I/O. `peers/relay.rs` sends its probes and follows its routes.
//!
//! - **Detection.** Each member sends every other one a probe at a fixed interval, unless it has sent it a heartbeat or
//!   a response to one. A link is broken once its receiver has missed two of them. Time is counted in ticks, so a member
//!   that was paused does not blame its peers.
//! - **Reports.** While a member misses a peer, or knows that another member does, its probes carry its own report of
//!   whom it hears, and the reports of the members that the receiver does not hear. In a healthy cluster, probes are
//!   empty. Reports are spread over several probes, so that each one passes a link that drops large messages.
//! - **Expiry.** A report has a time to live, which every holder reduces before it passes the report on. The copy with
//!   more time left is the newer one, so no sequence number has to survive a restart, and a wrong report cannot persist.
//! - **Routes.** A member uses a route only if the receiver reports that it does not hear this member. Links are
//!   directed, so a request and its response may take different routes.
//! - **Lost leaders.** A leader that receives nothing steps down, but its followers would wait for another election
//!   timeout. Its report shows them that it has stepped down, so they start an election at once.
//! - **Agreement.** Routes are used once every member is known to support relaying. They are no longer used once a
//!   member *objects*, by sending heartbeats or responses that do not announce this support. The agreement is not stored.
//!   A restarted member learns it from any peer.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_proto::peer::{LinkProbe, LinkReport};
use evenkeel_raft::{Mutants, NodeId, Term, mutant};
use prost::Message;

use crate::config::Config;

/// The maximum number of members between a message's sender and its receiver. This connects any five members that are
/// connected at all.
pub const RELAYS_MAX: usize = 3;
/// The maximum number of reports that a member holds, and of the members that a report can name.
const REPORTS_MAX: usize = 64;
/// With five probes per election timeout, a route is ready before a follower starts an election.
const PROBES_PER_ELECTION: u32 = 5;
/// A shorter interval would add probes to the heartbeats.
const PROBE_TICKS_MIN: u32 = 2;
/// The size up to which reports share a probe, which then stays below 200 bytes. Two reports of three members fit.
const PROBE_REPORT_BYTES: usize = 84;
/// The time to live of a report, in probe intervals. Each member on its way may hold it for one interval.
const REPORT_INTERVALS: u32 = 10;
/// A link counts as unsteady for this many probe intervals after it was last broken.
const UNSTEADY_INTERVALS: u32 = 50;
/// The longest probe interval that is accepted from a peer, which is that of the longest election timeout.
const INTERVAL_MS_MAX: u32 = 25_000;

/// The members that each member hears.
pub type Heard = BTreeMap<NodeId, BTreeSet<NodeId>>;
/// The members through which each relayed peer is reached, in order.
pub type Routes = BTreeMap<NodeId, Vec<NodeId>>;

#[derive(Default)]
struct Peer {
    /// The ticks since its last probe or heartbeat arrived directly.
    silent_ticks: u32,
    /// Its probe interval in this member's ticks. It differs from this member's if their election timeouts differ.
    probe_ticks: u32,
    /// The ticks since it was last sent a probe, or a heartbeat in its place.
    idle_ticks: u32,
    /// For how many more ticks its link counts as unsteady.
    unsteady_ticks: u32,
    supports_relaying: Option<bool>,
}

/// One member's knowledge of the links in its cluster.
pub struct Links {
    me: NodeId,
    tick_ms: u32,
    probe_ticks: u32,
    mutants: Mutants,
    peers: BTreeMap<NodeId, Peer>,
    own: LinkReport,
    reports: BTreeMap<NodeId, LinkReport>,
    /// Whether a report has changed since the last tick.
    has_news: bool,
    /// For how many more ticks probes carry reports.
    sharing_ticks: u32,
    is_agreed: bool,
    routes: Routes,
}

impl Links {
    /// Creates the table of member `me`, which knows no peers yet.
    pub fn new(me: NodeId, config: &Config) -> Links {
        Links {
            me,
            tick_ms: (config.heartbeat_interval.as_millis() as u32).max(1),
            probe_ticks: (config.election_ticks() / PROBES_PER_ELECTION).max(PROBE_TICKS_MIN),
            mutants: config.mutants,
            peers: BTreeMap::new(),
            own: LinkReport::default(),
            reports: BTreeMap::new(),
            has_news: false,
            sharing_ticks: 0,
            is_agreed: false,
            routes: Routes::new(),
        }
    }

    /// Sets the members of the cluster, which may include this one. Returns whether they have changed.
    pub fn set_members(&mut self, members: impl Iterator<Item = NodeId> + Clone) -> bool {
        let me = self.me;
        let others = members.filter(move |id| *id != me).take(REPORTS_MAX);
        let has_changed = !self.peers.keys().copied().eq(others.clone());
        if has_changed {
            self.peers = others.map(|id| (id, self.peers.remove(&id).unwrap_or_default())).collect();
        }
        has_changed
    }

    /// The other members.
    pub fn peers(&self) -> impl Iterator<Item = NodeId> {
        self.peers.keys().copied()
    }

    /// Whether all members have agreed to relaying.
    pub fn is_agreed(&self) -> bool {
        self.is_agreed
    }

    /// The routes to the peers that cannot be reached directly.
    pub fn routes(&self) -> &Routes {
        &self.routes
    }

    /// Whether the link to `peer` is relayed, or has recently been broken.
    pub fn is_unsteady(&self, peer: NodeId) -> bool {
        self.routes.contains_key(&peer) || self.peers.get(&peer).is_some_and(|peer| 0 < peer.unsteady_ticks)
    }

    /// The members that are known to run without support for relaying.
    pub fn objectors(&self) -> BTreeSet<NodeId> {
        let named = self.all_reports().flat_map(|report| &report.objectors).copied().map(NodeId);
        named.filter(|id| *id == self.me || self.peers.contains_key(id)).collect()
    }

    /// Returns whom each member hears, as far as this member knows.
    pub fn heard(&self) -> Heard {
        // A peer that is heard and has sent no report hears everyone.
        let members = || self.peers().chain([self.me]);
        let is_known = |id: &NodeId| self.peers.get(id).is_some_and(|peer| peer.supports_relaying == Some(true));
        let silent = self.own.heard.iter().copied().map(NodeId).filter(is_known);
        let silent = silent.map(|id| (id, members().filter(|other| *other != id).collect()));
        silent.chain(self.reported()).collect()
    }

    fn all_reports(&self) -> impl Iterator<Item = &LinkReport> {
        self.reports.values().chain([&self.own])
    }

    fn reported(&self) -> Heard {
        let heard = |report: &LinkReport| report.heard.iter().copied().map(NodeId).collect();
        self.all_reports().map(|report| (NodeId(report.member), heard(report))).collect()
    }

    /// Whether `leader` reports that it no longer leads in `term`.
    pub fn has_stepped_down(&self, leader: NodeId, term: Term) -> bool {
        mutant!(self.mutants, RelayHidesStepDown => return false);
        self.is_agreed && self.reports.get(&leader).is_some_and(|report| report.follower_term == term.0)
    }

    /// Records that a heartbeat or a response to one was sent directly to `to`.
    pub fn sent_heartbeat(&mut self, to: NodeId) {
        if let Some(peer) = self.peers.get_mut(&to).filter(|_| self.sharing_ticks == 0) {
            peer.idle_ticks = 0;
        }
    }

    /// Records that a heartbeat or a response to one has arrived directly.
    pub fn received_heartbeat(&mut self, from: NodeId, supports_relaying: bool) {
        if let Some(peer) = self.peers.get_mut(&from) {
            (peer.silent_ticks, peer.supports_relaying) = (0, Some(supports_relaying));
        }
    }

    /// Records a probe. It is ignored unless it comes from a member.
    pub fn received_probe(&mut self, from: NodeId, probe: LinkProbe) {
        let Some(peer) = self.peers.get_mut(&from) else { return };
        (peer.silent_ticks, peer.supports_relaying) = (0, Some(true));
        peer.probe_ticks = probe.interval_ms.min(INTERVAL_MS_MAX).div_ceil(self.tick_ms);
        for mut report in probe.reports.into_iter().take(REPORTS_MAX) {
            let member = NodeId(report.member);
            report.ttl_ms = report.ttl_ms.min(REPORT_INTERVALS * INTERVAL_MS_MAX);
            let held = self.reports.get(&member);
            let is_newer =
                held.map_or(self.reports.len() < REPORTS_MAX, |held| member == from || held.ttl_ms < report.ttl_ms);
            if !is_newer || member == self.me || REPORTS_MAX < report.heard.len().max(report.objectors.len()) {
                continue;
            }
            self.has_news |= held.is_none_or(|held| differ(held, &report));
            self.reports.insert(member, report);
            self.peers.entry(member).and_modify(|peer| peer.supports_relaying = Some(true));
        }
        self.is_agreed |= probe.is_agreed && (self.is_agreed || self.objectors().is_empty());
    }

    /// Advances the time by one heartbeat interval, updates the routes, and returns the probes to send.
    /// `follower_term` is the current term, unless this member is the leader or a candidate in it.
    pub fn tick(&mut self, follower_term: Option<Term>) -> Vec<(NodeId, LinkProbe)> {
        self.reports.retain(|_, report| {
            report.ttl_ms = report.ttl_ms.saturating_sub(self.tick_ms);
            0 < report.ttl_ms
        });
        self.update_own_report(follower_term.map_or(0, |term| term.0));
        let objectors = self.objectors();
        for objector in &objectors {
            // What this member has seen earlier no longer counts as that member's agreement.
            self.peers.entry(*objector).and_modify(|peer| _ = peer.supports_relaying.take_if(|supports| *supports));
        }
        let all_support = self.peers.values().all(|peer| peer.supports_relaying == Some(true));
        self.is_agreed = objectors.is_empty() && (self.is_agreed || all_support);
        // Sharing continues after the last fault, so that the reports about the fault are replaced before they expire.
        self.sharing_ticks = match !self.is_agreed || self.all_reports().any(|report| report.misses_members) {
            true => REPORT_INTERVALS * self.probe_ticks,
            false => self.sharing_ticks.saturating_sub(1),
        };
        mutant!(self.mutants, RelayWithoutAgreement, when !objectors.is_empty() => self.is_agreed = true);
        self.update_routes();
        self.probes(&objectors)
    }

    fn update_own_report(&mut self, follower_term: u64) {
        let mut own = LinkReport { member: self.me.0, follower_term, ..LinkReport::default() };
        own.ttl_ms = REPORT_INTERVALS * self.probe_ticks * self.tick_ms;
        for (id, peer) in &mut self.peers {
            peer.silent_ticks = peer.silent_ticks.saturating_add(1);
            peer.unsteady_ticks = peer.unsteady_ticks.saturating_sub(1);
            if peer.supports_relaying == Some(false) {
                own.objectors.push(id.0);
            } else if peer.silent_ticks <= 2 * peer.probe_ticks.max(self.probe_ticks) + 1 {
                own.heard.push(id.0);
            } else {
                peer.unsteady_ticks = UNSTEADY_INTERVALS * self.probe_ticks;
            }
        }
        own.misses_members = own.heard.len() < self.peers.len();
        self.has_news |= differ(&self.own, &own) || self.own.follower_term != follower_term;
        self.own = own;
    }

    fn update_routes(&mut self) {
        let mut routes = Routes::new();
        if self.is_agreed && !self.reports.is_empty() {
            let heard = self.reported();
            mutant!(self.mutants, RelayReversesLinks => let heard = reversed(&heard));
            routes = routes_from(self.me, &heard, |id| self.peers.contains_key(&id));
        }
        mutant!(self.mutants, RelayRouteStays, when !self.routes.is_empty() => return self.routes.append(&mut routes));
        self.routes = routes;
    }

    fn probes(&mut self, objectors: &BTreeSet<NodeId>) -> Vec<(NodeId, LinkProbe)> {
        let is_sharing = 0 < self.sharing_ticks;
        let is_urgent = std::mem::take(&mut self.has_news) && is_sharing;
        let mut receivers = Vec::new();
        for (id, peer) in self.peers.iter_mut().filter(|(id, _)| !objectors.contains(id)) {
            peer.idle_ticks += 1;
            if is_urgent || self.probe_ticks <= peer.idle_ticks {
                peer.idle_ticks = 0;
                receivers.push(*id);
            }
        }
        let interval_ms = self.probe_ticks * self.tick_ms;
        let mut probes = Vec::new();
        for to in receivers {
            let groups = if is_sharing { self.reports_for(to) } else { vec![Vec::new()] };
            let probe = |reports| (to, LinkProbe { interval_ms, is_agreed: self.is_agreed, reports });
            probes.extend(groups.into_iter().map(probe));
        }
        probes
    }

    /// Returns the reports that `to` needs from this member, in groups that each fit into one probe.
    fn reports_for(&self, to: NodeId) -> Vec<Vec<LinkReport>> {
        mutant!(self.mutants, ProbeCarriesAllReports, when 2 < self.reports.len() =>
            return vec![self.all_reports().cloned().collect()]);
        let heard = self.reports.get(&to).map_or(&[][..], |report| &report.heard);
        let missed = self.reports.values().filter(|report| report.member != to.0 && !heard.contains(&report.member));
        let mut groups = vec![vec![self.own.clone()]];
        for report in missed {
            let last = groups.last_mut().expect("the first group holds this member's report");
            if last.iter().chain([report]).map(Message::encoded_len).sum::<usize>() <= PROBE_REPORT_BYTES {
                last.push(report.clone());
            } else {
                groups.push(vec![report.clone()]);
            }
        }
        groups
    }
}

fn differ(one: &LinkReport, other: &LinkReport) -> bool {
    (&one.heard, &one.objectors, one.misses_members) != (&other.heard, &other.objectors, other.misses_members)
}

/// Returns the shortest route to each member that does not hear `from` directly, if there is one. Only members for
/// which `may_relay` is true are used as relays.
pub fn routes_from(from: NodeId, heard: &Heard, may_relay: impl Fn(NodeId) -> bool) -> Routes {
    let mut found = Routes::new();
    let mut frontier = vec![(from, Vec::new())];
    for _ in 0..=RELAYS_MAX {
        for (last, relays) in std::mem::take(&mut frontier) {
            for (next, _) in heard.iter().filter(|(next, senders)| **next != from && senders.contains(&last)) {
                if !found.contains_key(next) {
                    frontier.extend(may_relay(*next).then(|| (*next, [&relays[..], &[*next]].concat())));
                    found.insert(*next, relays.clone());
                }
            }
        }
    }
    found.retain(|_, relays| !relays.is_empty());
    found
}

/// Whether a majority of `voters` can exchange messages with one of them, through the members for which `may_relay` is
/// true.
pub fn connects_quorum(heard: &Heard, voters: &[NodeId], may_relay: impl Fn(NodeId) -> bool) -> bool {
    let reaches = |from: NodeId, to: NodeId| {
        let is_direct = from == to || heard.get(&to).is_some_and(|senders| senders.contains(&from));
        is_direct || routes_from(from, heard, &may_relay).contains_key(&to)
    };
    let connected =
        |one: &NodeId| voters.iter().filter(|other| reaches(*one, **other) && reaches(**other, *one)).count();
    voters.iter().any(|one| voters.len() / 2 < connected(one))
}

#[cfg(feature = "mutants")]
fn reversed(heard: &Heard) -> Heard {
    let receivers = |id| heard.iter().filter(move |(_, senders)| senders.contains(id)).map(|(receiver, _)| *receiver);
    heard.keys().map(|id| (*id, receivers(id).collect())).collect()
}

#[cfg(test)]
mod tests;
