//! All connections to the members' ports, and the effects of faults on them.
//!
//! | Event | What the other end sees |
//! |---|---|
//! | A process ends | The bytes already written, then end of stream. New connections are refused, once the port has closed. |
//! | A machine loses power | Silence, also for new connections. After the restart, a reset if it has sent anything. |
//! | A process is paused | The kernel keeps accepting connections, and bytes until the buffers are full. |
//! | A direction is cut | Silence. The bytes that were held back arrive when the cut is healed. |
//! | A link drops large packets | Silence from the first large write on. New connections work until theirs. |
//! | Connections are lost | Silence until they are reset. New connections work. |
//!
//! One random draw per write (`net/clients>n1/bytes`) decides its latency and how many bytes it accepts. A write sets
//! the reader's alarm itself, unless it must first wait for bandwidth in the router. If both the member's client port
//! and a link limit the bandwidth, the write waits only for the narrower one.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::task::{Poll, Waker};
use std::time::Duration;

use evenkeel_raft::NodeId;
use evenkeel_scenario::Label;
use tokio::io::ReadBuf;

use super::pipe::{Ending, NEVER, Pipe};
use super::router::{End, Path, Segment};
use super::rule::{ClientFault, RuleId, Side};
use super::sim_net::SharedRouter;
use crate::env::rng::{Draws, spread};
use crate::env::timer::SimTime;

/// The time after which a member's TCP keepalive detects that the other end of a connection has lost power.
const TCP_KEEP_ALIVE: Duration = Duration::from_secs(30);

/// The one-way latency in either direction.
const LATENCY: Range<Duration> = Duration::from_micros(200)..Duration::from_millis(2);
/// On average, one in this many writes is a short write.
const SHORT_WRITES: u64 = 16;
/// The maximum size of a write that waits for bandwidth, so that a reader receives a long message gradually.
const SEGMENT_BYTES: usize = 16 << 10;

/// Where a connection comes from.
#[derive(Clone, Copy)]
pub(super) enum Origin {
    /// A client that uses none of the links between members.
    Outside,
    /// A client that shares the links of this machine: their latency, their bandwidth and their faults.
    Beside(NodeId),
    /// The member on this machine. It shares only the bandwidth of the machine's links.
    Member(NodeId),
    /// The peer transport of the member on this machine. The latency and the faults of the link in the direction of
    /// dialling apply to both directions, and those of the client port do not apply.
    Peer(NodeId),
}

impl Origin {
    /// Returns the link that carries the bytes that `from` writes on a connection to `member`, if there is one.
    fn link(self, member: NodeId, from: Side) -> Option<(NodeId, NodeId)> {
        let (Origin::Beside(machine) | Origin::Member(machine) | Origin::Peer(machine)) = self else { return None };
        (machine != member).then_some(if from == Side::Client { (machine, member) } else { (member, machine) })
    }

    /// Returns that link if its latency and its faults apply to the connection.
    fn exposed_to(self, member: NodeId, from: Side) -> Option<(NodeId, NodeId)> {
        match self {
            Origin::Beside(_) => self.link(member, from),
            Origin::Peer(_) => self.link(member, Side::Client),
            Origin::Outside | Origin::Member(_) => None,
        }
    }

    fn uses_client_port(self) -> bool {
        !matches!(self, Origin::Peer(_))
    }
}

impl Side {
    fn other(self) -> Side {
        Side::BOTH[1 - self as usize]
    }

    /// Returns the path through the client port of `member` on which this side writes.
    fn port(self, member: NodeId) -> Path {
        if self == Side::Client { Path::Requests(member) } else { Path::Responses(member) }
    }
}

struct Machine {
    labels: [Label; 2],
    has_power: bool,
    /// The bandwidth of its client port while there is no fault.
    bandwidth: Option<u64>,
    troubles: Vec<(u64, ClientFault)>,
}

impl Machine {
    fn is_cut(&self, from: Side) -> bool {
        self.troubles.iter().any(|(_, trouble)| *trouble == ClientFault::Cut(from))
    }

    /// Returns the lowest limit on the bytes per second that `from` writes.
    fn bandwidth(&self, from: Side) -> Option<u64> {
        let limit = |(_, trouble): &(u64, ClientFault)| match trouble {
            ClientFault::Throttle(side, bandwidth) if *side == from => Some(*bandwidth),
            _ => None,
        };
        self.troubles.iter().filter_map(limit).chain(self.bandwidth).min()
    }

    /// Returns the arrival time of bytes that `from` sends now.
    fn due(&self, origin: Origin, from: Side, now: Duration, drawn: u64) -> Duration {
        if !origin.uses_client_port() {
            return now;
        }
        self.troubles.iter().fold(now + spread(drawn, &LATENCY), |due, (_, trouble)| match trouble {
            ClientFault::Cut(side) if *side == from => NEVER,
            ClientFault::Slow(side, add) if *side == from => due.saturating_add(spread(drawn, add)),
            _ => due,
        })
    }
}

#[derive(Default)]
struct Socket {
    /// The socket's machine. `None` is the clients' machine, which never fails.
    machine: Option<NodeId>,
    /// How the socket was closed, if it was.
    gone: Option<End>,
    incoming: Pipe,
    /// The task that waits to read, and the time of its alarm.
    reader: Option<(Waker, Duration)>,
    /// The task that waits for free capacity in `incoming`.
    writer: Option<Waker>,
}

impl Socket {
    /// Schedules wake-ups for the waiting reader and writer. Call this after every change.
    fn ring(&mut self, time: &SimTime) {
        let due = self.incoming.next_due();
        if let Some((waker, alarm)) = self.reader.as_mut().filter(|(_, alarm)| due < *alarm) {
            *alarm = due;
            time.wake_at(due, waker);
        }
        if let Some(waker) = self.writer.take_if(|_| 0 < self.incoming.room()) {
            time.wake_at(Duration::ZERO, &waker);
        }
    }
}

struct Wire {
    origin: Origin,
    member: NodeId,
    sockets: [Socket; 2],
    /// The fault that has silenced this connection, if any.
    lost: Option<Loss>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Loss {
    /// The [`ClientFault::Lost`] with this ID.
    AtPort(u64),
    /// This rule of a link.
    OnLink(RuleId),
}

impl Wire {
    fn silence(&mut self, now: Duration, loss: Loss) {
        self.lost = Some(loss);
        self.sockets.iter_mut().for_each(|socket| socket.incoming.put_off(now, NEVER));
    }

    fn is_client_of(&self, member: NodeId) -> bool {
        self.member == member && self.origin.uses_client_port()
    }
}

pub(super) struct Connections {
    time: SimTime,
    draws: Draws,
    router: SharedRouter,
    machines: BTreeMap<NodeId, Machine>,
    wires: BTreeMap<u64, Wire>,
    /// The latest ID. Connections and faults share one sequence.
    last_id: u64,
}

impl Connections {
    pub fn new(time: SimTime, draws: Draws, router: SharedRouter) -> Connections {
        Connections { time, draws, router, machines: BTreeMap::new(), wires: BTreeMap::new(), last_id: 0 }
    }

    pub fn add(&mut self, id: NodeId, name: &str) {
        let ways = [format!("net/clients>{name}/bytes"), format!("net/{name}>clients/bytes")];
        let labels = ways.map(|label| self.draws.label(&label));
        self.machines.insert(id, Machine { labels, has_power: true, bandwidth: None, troubles: Vec::new() });
    }

    pub fn limit_bandwidth(&mut self, member: NodeId, bandwidth: Option<u64>) {
        self.machine(member).bandwidth = bandwidth;
        self.update_bandwidth(member);
    }

    fn update_bandwidth(&self, member: NodeId) {
        for side in Side::BOTH {
            let bandwidth = self.machines[&member].bandwidth(side);
            self.router.with(|router| router.set_client_bandwidth(self.time.now(), side.port(member), bandwidth));
        }
    }

    /// Draws the arrival time of a small packet that `from` sends at `now`.
    fn due(&self, origin: Origin, member: NodeId, from: Side, now: Duration) -> Duration {
        self.due_of(0, origin, member, from, now)
    }

    fn due_of(&self, bytes: usize, origin: Origin, member: NodeId, from: Side, now: Duration) -> Duration {
        let machine = &self.machines[&member];
        let due = machine.due(origin, from, now, self.draws.draw(machine.labels[from as usize]));
        across(&self.router, origin.exposed_to(member, from), due, bytes)
    }

    /// Returns the time at which a connection attempt gets its response, or `None` if the machine is unreachable.
    pub fn handshake(&self, origin: Origin, member: NodeId) -> Option<Duration> {
        let machine = &self.machines[&member];
        let link_is_cut = |(from, to)| self.router.with(|router| router.is_cut(from, to));
        let is_cut = |side| {
            origin.uses_client_port() && machine.is_cut(side)
                || origin.exposed_to(member, side).is_some_and(link_is_cut)
        };
        let is_open = machine.has_power && !Side::BOTH.into_iter().any(is_cut);
        is_open.then(|| Side::BOTH.into_iter().fold(self.time.now(), |now, side| self.due(origin, member, side, now)))
    }

    pub fn open(&mut self, origin: Origin, member: NodeId) -> u64 {
        let from = if let Origin::Member(machine) | Origin::Peer(machine) = origin { Some(machine) } else { None };
        self.last_id += 1;
        let sockets = [from, Some(member)].map(|machine| Socket { machine, ..Socket::default() });
        self.wires.insert(self.last_id, Wire { origin, member, sockets, lost: None });
        self.last_id
    }

    pub fn read(&mut self, id: u64, side: Side, waker: &Waker, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let now = self.time.now();
        let socket = &mut held(&mut self.wires, id, side)?.sockets[side as usize];
        let read = if now < socket.incoming.next_due() {
            if !socket.reader.as_ref().is_some_and(|(known, alarm)| now < *alarm && known.data() == waker.data()) {
                socket.reader = Some((waker.clone(), NEVER));
            }
            Poll::Pending
        } else {
            socket.reader = None;
            match socket.incoming.read(now, into.remaining(), |bytes| into.put_slice(bytes)) {
                Some(Ending::Reset) => Poll::Ready(Err(io::ErrorKind::ConnectionReset.into())),
                Some(Ending::Closed) | None => Poll::Ready(Ok(())),
            }
        };
        socket.ring(&self.time);
        read
    }

    pub fn write(&mut self, id: u64, side: Side, waker: &Waker, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let wire = held(&mut self.wires, id, side)?;
        let machine = &self.machines[&wire.member];
        let to = &mut wire.sockets[side.other() as usize];
        // The write succeeds even on a closed connection. The writer detects the closure when it reads.
        if to.gone == Some(End::Refused) || to.incoming.has_ended() || bytes.is_empty() {
            return Poll::Ready(Ok(bytes.len()));
        }
        if to.incoming.room() == 0 {
            to.writer = Some(waker.clone());
            return Poll::Pending;
        }
        let drawn = self.draws.draw(machine.labels[side as usize]);
        let port = machine
            .bandwidth(side)
            .filter(|_| wire.origin.uses_client_port())
            .map(|bandwidth| (bandwidth, side.port(wire.member)));
        let link = wire.origin.link(wire.member, side).map(|(from, to)| Path::Link(from, to));
        let link = link.and_then(|path| Some((self.router.with(|router| router.bandwidth(path))?, path)));
        let narrowest = port.into_iter().chain(link).min().map(|(_, path)| path);
        let most = if narrowest.is_some() { SEGMENT_BYTES } else { usize::MAX };
        let count = taken(drawn, bytes.len().min(to.incoming.room()).min(most));
        let now = self.time.now();
        let due = if wire.lost.is_some() { NEVER } else { machine.due(wire.origin, side, now, drawn) };
        let due = across(&self.router, wire.origin.exposed_to(wire.member, side), due, count);
        to.incoming.write(now, due, &bytes[..count]);
        match narrowest {
            Some(path) => {
                let segment = Segment { connection: id, is_request: side == Side::Client };
                self.router.with(|router| router.send_segment(now, path, segment, count));
            }
            None => while to.incoming.transmitted(now) {},
        }
        to.ring(&self.time);
        if to.gone.is_some() {
            self.disown(id, side.other());
        }
        Poll::Ready(Ok(count))
    }

    /// Records that a write no longer waits for bandwidth.
    pub fn transmitted(&mut self, Segment { connection, is_request }: Segment) {
        let now = self.time.now();
        let reader = if is_request { Side::Member } else { Side::Client };
        if self.wires.contains_key(&connection) {
            self.change(connection, reader, |to| _ = to.incoming.transmitted(now));
        }
    }

    /// Ends the stream that `side` writes.
    pub fn end(&mut self, id: u64, side: Side, ending: Ending) {
        let Some(wire) = self.wires.get(&id).filter(|wire| wire.lost.is_none()) else { return };
        if wire.sockets[side as usize].gone != Some(End::Silent) {
            let due = self.due(wire.origin, wire.member, side, self.time.now());
            self.change(id, side.other(), |to| to.incoming.end(due, ending));
        }
    }

    /// Closes the socket of `side`.
    pub fn close(&mut self, id: u64, side: Side, end: End) {
        if held(&mut self.wires, id, side).is_err() {
            return;
        }
        let now = self.time.now();
        match end {
            End::Refused => self.end(id, side, Ending::Closed),
            End::Silent => self.change(id, side.other(), |to| {
                to.incoming.lose(now);
                if side == Side::Client {
                    to.incoming.end(now + TCP_KEEP_ALIVE, Ending::Reset);
                }
            }),
        }
        self.change(id, side, |own| (own.gone, own.incoming, own.reader) = (Some(end), Pipe::default(), None));
        if self.wires[&id].sockets.iter().all(|socket| socket.gone.is_some()) {
            self.wires.remove(&id);
        }
    }

    /// Resets a connection if bytes arrive for it at a machine that has restarted after a power loss.
    fn disown(&mut self, id: u64, side: Side) {
        let socket = &self.wires[&id].sockets[side as usize];
        let is_back = socket.machine.is_some_and(|machine| self.machines[&machine].has_power);
        if socket.gone == Some(End::Silent) && is_back && !socket.incoming.is_empty() {
            self.change(id, side, |own| (own.gone, own.incoming) = (Some(End::Refused), Pipe::default()));
            self.end(id, side, Ending::Reset);
        }
    }

    /// A process starts on the machine.
    pub fn up(&mut self, machine: NodeId) {
        self.machine(machine).has_power = true;
        self.sockets_on(machine).into_iter().for_each(|(id, side)| self.disown(id, side));
    }

    /// Closes the sockets of a machine whose process has ended.
    pub fn down(&mut self, machine: NodeId, end: End) {
        self.machine(machine).has_power = end == End::Refused;
        self.sockets_on(machine).into_iter().for_each(|(id, side)| self.close(id, side, end));
    }

    /// Starts a fault and returns its ID.
    pub fn start_fault(&mut self, member: NodeId, trouble: ClientFault) -> u64 {
        self.last_id += 1;
        let now = self.time.now();
        for wire in self.wires.values_mut().filter(|wire| wire.is_client_of(member) && wire.lost.is_none()) {
            match trouble {
                ClientFault::Cut(side) => wire.sockets[side.other() as usize].incoming.put_off(now, NEVER),
                ClientFault::Slow(..) | ClientFault::Throttle(..) => {}
                ClientFault::Lost => wire.silence(now, Loss::AtPort(self.last_id)),
            }
        }
        let id = self.last_id;
        self.machine(member).troubles.push((id, trouble));
        self.update_bandwidth(member);
        id
    }

    /// Ends the member's faults whose IDs satisfy `meant`. Returns false if there were none.
    pub fn end_faults(&mut self, member: NodeId, meant: impl Fn(u64) -> bool) -> bool {
        let ended: Vec<_> = self.machine(member).troubles.extract_if(.., |(id, _)| meant(*id)).collect();
        let ids: Vec<u64> =
            self.wires.iter().filter(|(_, wire)| wire.is_client_of(member)).map(|(id, _)| *id).collect();
        for ((name, trouble), id) in ended.iter().flat_map(|ended| ids.iter().map(move |id| (ended, *id))) {
            let lost = &mut self.wires.get_mut(&id).expect("the ID was collected above").lost;
            match trouble {
                ClientFault::Cut(side) | ClientFault::Slow(side, _) if lost.is_none() => self.reschedule(id, *side),
                ClientFault::Lost if *lost == Some(Loss::AtPort(*name)) => {
                    *lost = None;
                    self.reset(id);
                }
                _ => {}
            }
        }
        self.update_bandwidth(member);
        !ended.is_empty()
    }

    /// Reschedules the bytes that are in flight on a link, after the link was cut or healed.
    pub fn reschedule_link(&mut self, from: NodeId, to: NodeId) {
        self.writers_on(from, to).into_iter().for_each(|(id, side)| self.reschedule(id, side));
    }

    /// Silences a fraction of the connections that use a link, until [`Connections::end_hang`].
    pub fn hang(&mut self, rule: RuleId, (from, to): (NodeId, NodeId), fraction: f64) {
        let ids = BTreeSet::from_iter(self.writers_on(from, to).into_iter().map(|(id, _)| id));
        let now = self.time.now();
        let label = self.draws.label("net/hang");
        for id in ids.into_iter().filter(|_| self.draws.chance(label, fraction)) {
            self.wires.get_mut(&id).expect("the ID was collected above").silence(now, Loss::OnLink(rule));
        }
    }

    /// Resets the connections that this rule has silenced.
    pub fn end_hang(&mut self, rule: RuleId) {
        let hung = self.wires.iter_mut().filter(|(_, wire)| wire.lost == Some(Loss::OnLink(rule)));
        let ids = Vec::from_iter(hung.map(|(id, wire)| {
            wire.lost = None;
            *id
        }));
        ids.into_iter().for_each(|id| self.reset(id));
    }

    pub fn is_cut(&self, member: NodeId) -> bool {
        Side::BOTH.into_iter().any(|side| self.machines[&member].is_cut(side))
    }

    /// Returns whether a client has not yet closed a connection whose other end was a process of `member`.
    pub fn has_dead_connection(&self, member: NodeId) -> bool {
        let is_dead = |wire: &Wire| wire.sockets[Side::Member as usize].gone.is_some();
        self.wires.values().any(|wire| wire.is_client_of(member) && is_dead(wire))
    }

    /// Resets the connections that use a link.
    pub fn reset_link(&mut self, from: NodeId, to: NodeId) {
        self.writers_on(from, to).into_iter().for_each(|(id, _)| self.reset(id));
    }

    /// Returns the ends of the working connections whose writes are exposed to the faults of a link.
    fn writers_on(&self, from: NodeId, to: NodeId) -> Vec<(u64, Side)> {
        let working = self.wires.iter().filter(|(_, wire)| wire.lost.is_none());
        let ends = working.flat_map(|(id, wire)| Side::BOTH.map(|side| (*id, wire, side)));
        let exposed = ends.filter(|(_, wire, side)| wire.origin.exposed_to(wire.member, *side) == Some((from, to)));
        exposed.map(|(id, _, side)| (id, side)).collect()
    }

    /// Draws a new arrival time for the bytes of `side` that are in flight.
    fn reschedule(&mut self, id: u64, side: Side) {
        let now = self.time.now();
        let wire = &self.wires[&id];
        let bytes = wire.sockets[side.other() as usize].incoming.largest_in_flight(now);
        let due = self.due_of(bytes, wire.origin, wire.member, side, now);
        self.change(id, side.other(), |to| to.incoming.put_off(now, due));
    }

    /// Discards the bytes in flight, and notifies both ends.
    fn reset(&mut self, id: u64) {
        let (now, Wire { origin, member, .. }) = (self.time.now(), &self.wires[&id]);
        let origin = *origin;
        let member = *member;
        for side in Side::BOTH {
            let due = self.due(origin, member, side, now);
            self.change(id, side.other(), |to| {
                to.incoming.lose(now);
                to.incoming.end(due, Ending::Reset);
            });
        }
    }

    fn machine(&mut self, id: NodeId) -> &mut Machine {
        self.machines.get_mut(&id).expect("the machine was added to the network")
    }

    fn sockets_on(&self, machine: NodeId) -> Vec<(u64, Side)> {
        let all = self.wires.keys().flat_map(|id| Side::BOTH.map(|side| (*id, side)));
        all.filter(|(id, side)| self.wires[id].sockets[*side as usize].machine == Some(machine)).collect()
    }

    fn change(&mut self, id: u64, side: Side, change: impl FnOnce(&mut Socket)) {
        let socket = &mut self.wires.get_mut(&id).expect("one of its ends is open").sockets[side as usize];
        change(socket);
        socket.ring(&self.time);
    }
}

/// Adds the latency of `link`, if there is one, to the arrival time `due` of `bytes`.
fn across(router: &SharedRouter, link: Option<(NodeId, NodeId)>, due: Duration, bytes: usize) -> Duration {
    let Some((from, to)) = link else { return due };
    router.with(|router| router.travel(from, to, bytes)).map_or(NEVER, |latency| due.saturating_add(latency))
}

/// Returns the connection, or an error if the socket of `side` is closed.
fn held(wires: &mut BTreeMap<u64, Wire>, id: u64, side: Side) -> io::Result<&mut Wire> {
    let wire = wires.get_mut(&id).filter(|wire| wire.sockets[side as usize].gone.is_none());
    wire.ok_or_else(|| io::ErrorKind::NotConnected.into())
}

/// Returns how many of `bytes` a write accepts. Uses the low bits of `drawn`, because the high bits decide the latency.
fn taken(drawn: u64, bytes: usize) -> usize {
    if drawn % SHORT_WRITES == 1 { 1 + (drawn / SHORT_WRITES) as u32 as usize % bytes } else { bytes }
}
