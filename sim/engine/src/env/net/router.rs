//! The network router, which holds all links and all messages in flight. The caller passes in the time, and no call
//! blocks.
//!
//! A *station* is a machine on the network. It keeps its ID when a member with another ID starts on it.

mod bandwidth;

use std::cmp::{Ordering, Reverse};
use std::collections::{BTreeMap, BinaryHeap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use evenkeel_raft::NodeId;
use evenkeel_types::env::MessageKind;

use self::bandwidth::{Queued, SOCKET_BYTES};
use super::bottleneck::Bottleneck;
use super::counters::Counters;
use super::link::{Flight, Link, Passage};
use super::rule::{Quality, Rule, RuleId};
use crate::env::rng::Draws;

pub use self::bandwidth::{Path, Segment};

/// Identifies one process incarnation of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Incarnation(u64);

/// The network's delivery decision for a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Delivery {
    /// It arrives at this time, or later if the link has a limited bandwidth.
    Arrives(Duration),
    /// It arrives twice: at this time and later once more.
    ArrivesTwice(Duration),
    /// It is dropped at random.
    Lost,
    /// The link is cut for this kind.
    Cut,
    /// The receiver is not running.
    Dead,
    /// The link has too many messages or bytes in flight.
    Full,
}

impl Delivery {
    /// Returns the decision's name in traces.
    pub const fn name(self) -> &'static str {
        match self {
            Delivery::Arrives(_) => "arrives",
            Delivery::ArrivesTwice(_) => "twice",
            Delivery::Lost => "lost",
            Delivery::Cut => "cut",
            Delivery::Dead => "dead",
            Delivery::Full => "full",
        }
    }
}

/// Something for a member's inbox.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Arrival {
    /// A message.
    Message {
        /// The message's ID.
        id: u64,
        /// The sender.
        from: NodeId,
        /// The receiver.
        to: NodeId,
        /// Its kind.
        kind: MessageKind,
        /// Its bytes.
        bytes: Bytes,
    },
    /// The request or the response of a peer RPC.
    Question {
        /// The message's ID.
        id: u64,
        /// The sender.
        from: NodeId,
        /// The receiver.
        to: NodeId,
        /// The RPC's ID, which the request and the response share.
        ticket: u64,
        /// Whether this is the response.
        answers: bool,
        /// Its bytes.
        bytes: Bytes,
    },
    /// A notification that messages from `to` do not reach `peer`.
    Down {
        /// The member that is notified.
        to: NodeId,
        /// The unreachable peer.
        peer: NodeId,
    },
    /// A notification that the process of `peer`, which was connected, is gone.
    Reset {
        /// The member that is notified.
        to: NodeId,
        /// The peer that is reported as gone.
        peer: NodeId,
        /// Whether the notification is false, because the process is still running.
        wrongly: bool,
    },
}

/// How the end of a process appears to its peers and clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// The machine keeps running and refuses connections, so connected peers learn that the process is gone.
    Refused,
    /// The machine is down too, and does not respond.
    Silent,
}

/// A message that the link has accepted but not yet transmitted.
struct Outgoing {
    from: NodeId,
    to: NodeId,
    kind: MessageKind,
    len: usize,
    flight: Flight,
    /// The receiver's process incarnation at the time of sending.
    life: Incarnation,
    arrival: Arrival,
}

struct InFlight {
    due: Duration,
    seq: u64,
    /// The receiver's process incarnation at the time of sending.
    life: Incarnation,
    arrival: Arrival,
}

impl PartialEq for InFlight {
    fn eq(&self, other: &InFlight) -> bool {
        self.seq == other.seq
    }
}
impl Eq for InFlight {}
impl PartialOrd for InFlight {
    fn partial_cmp(&self, other: &InFlight) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}
impl Ord for InFlight {
    fn cmp(&self, other: &InFlight) -> Ordering {
        (self.due, self.seq).cmp(&(other.due, other.seq))
    }
}

struct Station {
    name: String,
    url: String,
    life: Option<Incarnation>,
    up_since: Duration,
}

/// The network of one cluster.
pub struct Router {
    draws: Draws,
    quality: Quality,
    stations: BTreeMap<NodeId, Station>,
    /// Maps a member's ID to its station, if the station was added under another ID.
    moved: BTreeMap<NodeId, NodeId>,
    /// The member that started last on each station.
    newest: BTreeMap<NodeId, NodeId>,
    links: BTreeMap<(NodeId, NodeId), Link>,
    /// The bandwidth limits between stations and their clients.
    client_bandwidths: BTreeMap<Path, u64>,
    /// The paths on which bytes are waiting for bandwidth.
    busy: BTreeMap<Path, Bottleneck<Queued>>,
    /// The writes to client connections that have been transmitted but not yet reported.
    segments: VecDeque<Segment>,
    under_way: BinaryHeap<Reverse<InFlight>>,
    counters: Counters,
    last_seq: u64,
    last_message: u64,
    last_life: u64,
    last_rule: u64,
}

impl Router {
    /// Creates a network whose links all have the given `quality`.
    pub fn new(draws: &Draws, quality: Quality) -> Router {
        Router {
            draws: draws.clone(),
            quality,
            stations: BTreeMap::new(),
            moved: BTreeMap::new(),
            newest: BTreeMap::new(),
            links: BTreeMap::new(),
            client_bandwidths: BTreeMap::new(),
            busy: BTreeMap::new(),
            segments: VecDeque::new(),
            under_way: BinaryHeap::new(),
            counters: Counters::default(),
            last_seq: 0,
            last_message: 0,
            last_life: 0,
            last_rule: 0,
        }
    }

    /// Adds a member; `name` is used in decision labels. It is not running yet.
    pub fn add(&mut self, id: NodeId, name: &str) {
        let station = Station { name: name.to_owned(), url: String::new(), life: None, up_since: Duration::ZERO };
        let before = self.stations.insert(id, station);
        assert!(before.is_none(), "{name} was already added to the network");
    }

    /// Sets the URL of station `id`, for callers that do not know its ID.
    pub fn listens(&mut self, id: NodeId, url: &str) {
        url.clone_into(&mut self.stations.get_mut(&id).expect("only stations that were added listen").url);
    }

    /// Returns the station that listens at `url`.
    pub fn at(&self, url: &str) -> Option<NodeId> {
        self.stations.iter().find(|(_, station)| station.url == url).map(|(id, _)| *id)
    }

    /// Records that member `id` now runs on `station`. This is needed because a member gets its ID only when it joins.
    pub fn moves(&mut self, id: NodeId, station: NodeId) {
        if id != station {
            self.moved.insert(id, station);
        }
        self.newest.insert(station, id);
    }

    /// The station on which member `id` runs.
    pub fn station(&self, id: NodeId) -> NodeId {
        self.moved.get(&id).copied().unwrap_or(id)
    }

    /// Returns the member that started last on `station`.
    pub fn member(&self, station: NodeId) -> NodeId {
        self.newest.get(&station).copied().unwrap_or(station)
    }

    /// Starts a new process incarnation of a member. Messages sent to an earlier incarnation never arrive.
    pub fn up(&mut self, now: Duration, id: NodeId) -> Incarnation {
        self.last_life += 1;
        let life = Incarnation(self.last_life);
        let station = self.stations.get_mut(&id).expect("only members that were added start");
        (station.life, station.up_since) = (Some(life), now);
        life
    }

    /// Records that a member's process is gone. With [`End::Refused`], each connected peer is notified after three
    /// one-way latencies: the connection closes, the peer reconnects, and that attempt is refused. A peer is not
    /// notified if its link is cut or the process has restarted by then.
    pub fn down(&mut self, now: Duration, id: NodeId, end: End) {
        if self.stations.get(&id).is_none_or(|station| station.life.is_none()) {
            return;
        }
        let others: Vec<NodeId> = self.stations.keys().copied().filter(|other| *other != id).collect();
        self.transmit(now);
        for other in &others {
            self.discard_queued(id, *other, if end == End::Refused { SOCKET_BYTES } else { 0 });
            self.discard_queued(*other, id, 0);
        }
        for other in others.into_iter().filter(|_| end == End::Refused) {
            if self.connected(now, other, id) {
                let draws = self.draws.clone();
                let there = self.link(other, id).travel(&draws);
                let back = self.link(id, other).travel(&draws);
                let life = self.stations[&other].life.expect("a connected member is running");
                let to = self.member(other);
                let peer = self.member(id);
                self.schedule(now + back + there + back, life, Arrival::Reset { to, peer, wrongly: false });
            }
        }
        self.stations.get_mut(&id).expect("the station was found above").life = None;
    }

    /// Returns whether both members have run long enough to connect, and neither direction is completely cut.
    pub fn connected(&mut self, now: Duration, from: NodeId, to: NodeId) -> bool {
        let round_trip = self.quality.latency.end * 2;
        let runs = |id: &NodeId| {
            let station = self.stations.get(&self.station(*id)).filter(|station| station.life.is_some());
            station.is_some_and(|station| station.up_since + round_trip <= now)
        };
        runs(&from) && runs(&to) && !self.link(from, to).is_dead() && !self.link(to, from).is_dead()
    }

    /// Breaks the connections from `from` to `to` and re-establishes them immediately. Messages in flight are lost, and
    /// neither member is notified.
    pub fn break_connection(&mut self, from: NodeId, to: NodeId) {
        let broken = (self.station(from), self.station(to));
        self.discard_queued(broken.0, broken.1, 0);
        for Reverse(under_way) in std::mem::take(&mut self.under_way).into_vec() {
            match &under_way.arrival {
                Arrival::Message { from, to, bytes, .. } | Arrival::Question { from, to, bytes, .. }
                    if (self.station(*from), self.station(*to)) == broken =>
                {
                    self.link(*from, *to).arrived(bytes.len());
                }
                _ => self.under_way.push(Reverse(under_way)),
            }
        }
    }

    /// Falsely notifies `from` that the process of `to` is gone, as if a reconnection attempt had been refused. Does
    /// nothing if the two are not connected.
    pub fn refuse_connection(&mut self, now: Duration, from: NodeId, to: NodeId) {
        if !self.connected(now, from, to) {
            return;
        }
        let draws = self.draws.clone();
        let round_trip = self.link(from, to).travel(&draws) + self.link(to, from).travel(&draws);
        let life = self.stations[&self.station(from)].life.expect("a connected member is running");
        let arrival = Arrival::Reset { to: self.member(from), peer: self.member(to), wrongly: true };
        self.schedule(now + round_trip, life, arrival);
    }

    /// Returns whether the process incarnation `life` of member `id` is running.
    pub fn lives(&self, id: NodeId, life: Incarnation) -> bool {
        self.stations.get(&self.station(id)).is_some_and(|station| station.life == Some(life))
    }

    /// Sets the quality of one directed link.
    pub fn set_quality(&mut self, from: NodeId, to: NodeId, quality: Quality) {
        self.link(from, to).set_quality(quality);
        self.update_bandwidths();
    }

    /// Adds a fault rule to a link.
    pub fn add_rule(&mut self, rule: Rule) -> RuleId {
        self.last_rule += 1;
        let id = RuleId(self.last_rule);
        self.link(rule.from, rule.to).add(id, rule);
        self.update_bandwidths();
        id
    }

    /// Removes a fault rule. Returns false if it was already removed.
    pub fn remove_rule(&mut self, id: RuleId) -> bool {
        let found = self.links.values_mut().any(|link| link.remove(id));
        self.update_bandwidths();
        found
    }

    /// Returns a fault rule, unless it was removed.
    pub fn rule(&self, id: RuleId) -> Option<&Rule> {
        self.links.values().find_map(|link| link.rule(id))
    }

    /// Returns whether a link is cut for all traffic.
    pub fn is_cut(&mut self, from: NodeId, to: NodeId) -> bool {
        self.link(from, to).is_dead()
    }

    /// Returns whether a link has faults, none of which cuts it for all traffic.
    pub fn is_degraded(&mut self, from: NodeId, to: NodeId) -> bool {
        self.link(from, to).has_rules() && !self.is_cut(from, to)
    }

    /// Returns the time that faults add to every message on a link.
    pub fn least_delay(&mut self, from: NodeId, to: NodeId) -> Duration {
        self.link(from, to).least_delay()
    }

    /// Returns whether a link drops some of heartbeats, reads and peer RPCs, although they are small and share a connection.
    pub fn loses_small_requests(&mut self, from: NodeId, to: NodeId) -> bool {
        self.link(from, to).loses_small_requests()
    }

    /// Returns whether a fault limits the bandwidth of a link.
    pub fn is_throttled(&mut self, from: NodeId, to: NodeId) -> bool {
        self.link(from, to).is_throttled()
    }

    /// Draws the latency of `bytes` that a connection sends over a link. Returns `None` if the link drops them.
    pub fn travel(&mut self, from: NodeId, to: NodeId, bytes: usize) -> Option<Duration> {
        let draws = self.draws.clone();
        let link = self.link(from, to);
        (!link.is_dead() && !link.drops_size(bytes)).then(|| link.travel(&draws))
    }

    /// Decides whether and when a message arrives, and schedules its delivery.
    ///
    /// The sender is notified ([`Arrival::Down`]) promptly if the receiver is not running, and after two seconds in
    /// which a cut has blocked every message.
    pub fn send(&mut self, now: Duration, from: NodeId, to: NodeId, kind: MessageKind, bytes: Bytes) -> Delivery {
        let id = self.next_message();
        let len = bytes.len();
        self.pass(now, (from, to), kind, len, Arrival::Message { id, from, to, kind, bytes })
    }

    /// Sends the request or the response of a peer RPC, as a message of the kind [`MessageKind::Ask`].
    pub fn ask(
        &mut self,
        now: Duration,
        (from, to): (NodeId, NodeId),
        ticket: u64,
        answers: bool,
        bytes: Bytes,
    ) -> Delivery {
        let id = self.next_message();
        let len = bytes.len();
        self.pass(now, (from, to), MessageKind::Ask, len, Arrival::Question { id, from, to, ticket, answers, bytes })
    }

    /// Numbers a message that a connection will carry, and decides whether a fault drops it first.
    pub fn filter(&mut self, now: Duration, from: NodeId, to: NodeId, kind: MessageKind) -> (u64, Delivery) {
        let id = self.next_message();
        let draws = self.draws.clone();
        let link = self.link(from, to);
        match link.pass(now, kind, 0, &draws) {
            Passage::Lost => (id, Delivery::Lost),
            Passage::Cut if !link.is_dead() => (id, Delivery::Cut),
            _ => (id, Delivery::Arrives(now)),
        }
    }

    fn next_message(&mut self) -> u64 {
        self.last_message += 1;
        self.last_message
    }

    /// Returns the ID of the most recently sent message.
    pub fn last_message(&self) -> u64 {
        self.last_message
    }

    fn pass(
        &mut self,
        now: Duration,
        (from, to): (NodeId, NodeId),
        kind: MessageKind,
        len: usize,
        arrival: Arrival,
    ) -> Delivery {
        assert_ne!(from, to, "a member does not send to itself");
        self.transmit(now);
        let counters = self.counters.of_mut(kind);
        counters.sent += 1;
        counters.sent_bytes += len as u64;
        let life = self.stations.get(&self.station(to)).and_then(|station| station.life);
        let Some(life) = life else {
            self.counters.of_mut(kind).dead += 1;
            self.tell_down(now, from, to, true);
            return Delivery::Dead;
        };
        let draws = self.draws.clone();
        match self.link(from, to).pass(now, kind, len, &draws) {
            Passage::Arrives(flight) => {
                let path = Path::Link(self.station(from), self.station(to));
                let message = Outgoing { from, to, kind, len, flight, life, arrival };
                match self.bandwidth(path) {
                    Some(_) => self.enqueue(now, path, message),
                    None => self.depart(now, message),
                }
            }
            Passage::Lost => {
                self.counters.of_mut(kind).lost += 1;
                Delivery::Lost
            }
            Passage::Cut => {
                self.counters.of_mut(kind).lost += 1;
                self.tell_down(now, from, to, false);
                Delivery::Cut
            }
            Passage::Full => {
                self.counters.of_mut(kind).full += 1;
                self.tell_down(now, from, to, false);
                Delivery::Full
            }
        }
    }

    /// Schedules the arrival of a message whose last byte was transmitted at `at`.
    fn depart(&mut self, at: Duration, message: Outgoing) -> Delivery {
        let Outgoing { from, to, kind, len, flight, life, arrival } = message;
        let due = self.link(from, to).depart(at, kind, len, flight);
        if let Some(later) = flight.duplicate {
            self.counters.of_mut(kind).duplicated += 1;
            self.schedule(due + later, life, arrival.clone());
        }
        self.schedule(due, life, arrival);
        flight.arriving(due)
    }

    /// When the next arrival is due, or the next transmission ends.
    pub fn next_due(&self) -> Option<Duration> {
        self.next_arrival().into_iter().chain(self.next_transmitted()).min()
    }

    fn next_arrival(&self) -> Option<Duration> {
        self.under_way.peek().map(|Reverse(next)| next.due)
    }

    /// Removes and returns the next arrival that is due. Arrivals for a dead process are discarded.
    pub fn pop_due(&mut self, now: Duration) -> Option<Arrival> {
        self.transmit(now);
        while self.next_arrival().is_some_and(|due| due <= now) {
            let Reverse(InFlight { life, arrival, .. }) = self.under_way.pop().expect("an arrival is due");
            let to = match &arrival {
                Arrival::Message { from, to, bytes, .. } | Arrival::Question { from, to, bytes, .. } => {
                    self.link(*from, *to).arrived(bytes.len());
                    *to
                }
                Arrival::Down { to, .. } => *to,
                Arrival::Reset { to, peer, wrongly } => {
                    let returned =
                        self.stations.get(&self.station(*peer)).is_some_and(|station| station.life.is_some());
                    let cut = self.link(*to, *peer).is_dead() || self.link(*peer, *to).is_dead();
                    if (returned && !wrongly) || cut {
                        continue;
                    }
                    *to
                }
            };
            if self.lives(to, life) {
                return Some(arrival);
            }
            if let Arrival::Message { kind, .. } = arrival {
                self.counters.of_mut(kind).dead += 1;
            }
        }
        None
    }

    /// Counts a message as delivered, or as dropped if the inbox did not accept it.
    pub fn delivered(&mut self, kind: MessageKind, taken: bool) {
        let counters = self.counters.of_mut(kind);
        if taken {
            counters.delivered += 1;
        } else {
            counters.full += 1;
        }
    }

    /// Returns the counters of message outcomes.
    pub fn counters(&self) -> &Counters {
        &self.counters
    }

    fn tell_down(&mut self, now: Duration, from: NodeId, to: NodeId, dead: bool) {
        let sender = self.stations.get(&self.station(from)).and_then(|station| station.life);
        let delay = self.quality.latency.start;
        if let Some(life) = sender
            && self.link(from, to).should_report_down(now, dead)
        {
            self.schedule(now + delay, life, Arrival::Down { to: from, peer: to });
        }
    }

    fn schedule(&mut self, due: Duration, life: Incarnation, arrival: Arrival) {
        self.last_seq += 1;
        self.under_way.push(Reverse(InFlight { due, seq: self.last_seq, life, arrival }));
    }

    fn link(&mut self, from: NodeId, to: NodeId) -> &mut Link {
        let from = self.station(from);
        let to = self.station(to);
        let Router { links, stations, draws, quality, .. } = self;
        let name = |id: NodeId| stations.get(&id).map_or_else(|| id.to_string(), |station| station.name.clone());
        links.entry((from, to)).or_insert_with(|| Link::new(&name(from), &name(to), quality.clone(), draws))
    }
}
