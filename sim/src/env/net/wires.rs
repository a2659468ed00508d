//! All connections to the members' client ports, and the effects of faults on them.
//!
//! | Event | What the other end sees |
//! |---|---|
//! | A process ends | The bytes already written, then end of stream. New connections are refused. |
//! | A machine loses power | Silence, also for new connections. After the restart, a reset if it has sent anything. |
//! | A process is paused | The kernel keeps accepting connections, and bytes until the buffers are full. |
//! | A direction is cut | Silence. The bytes that were held back arrive when the cut is healed. |
//! | Connections are lost | Silence until they are reset. New connections work. |
//!
//! One random draw per write (`net/clients>n1/bytes`) decides its latency and how many bytes it accepts. There is no
//! delivery task: a write sets the reader's alarm.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::task::{Poll, Waker};
use std::time::Duration;

use evenkeel_raft::NodeId;
use evenkeel_scenario::Label;
use tokio::io::ReadBuf;

use super::pipe::{Ending, NEVER, Pipe};
use super::router::End;
use crate::env::rng::{Draws, spread};
use crate::env::timer::SimTime;

/// The one-way latency in either direction.
const LATENCY: Range<Duration> = Duration::from_micros(200)..Duration::from_millis(2);
/// On average, one in this many writes is a short write.
const SHORT_WRITES: u64 = 16;

/// An end of a connection, and the direction in which that end writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// The end that dialled.
    Client,
    /// The end that accepted.
    Member,
}

impl Side {
    /// Both ends.
    pub const BOTH: [Side; 2] = [Side::Client, Side::Member];

    fn other(self) -> Side {
        Side::BOTH[1 - self as usize]
    }
}

/// A fault between a member and its clients.
#[derive(Clone, Debug, PartialEq)]
pub enum ClientFault {
    /// The bytes that this side writes are held back.
    Cut(Side),
    /// The bytes that this side writes are delayed by a duration in this range.
    Slow(Side, Range<Duration>),
    /// The existing connections silently stop carrying data. They are reset when the fault ends.
    Lost,
}

struct Machine {
    labels: [Label; 2],
    has_power: bool,
    troubles: Vec<(u64, ClientFault)>,
}

impl Machine {
    fn is_cut(&self, from: Side) -> bool {
        self.troubles.iter().any(|(_, trouble)| *trouble == ClientFault::Cut(from))
    }

    /// Returns the arrival time of bytes that `from` sends now.
    fn due(&self, from: Side, now: Duration, drawn: u64) -> Duration {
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
    member: NodeId,
    sockets: [Socket; 2],
    /// The ID of the [`ClientFault::Lost`] fault that affects this connection, if any.
    lost: Option<u64>,
}

pub(super) struct Connections {
    time: SimTime,
    draws: Draws,
    machines: BTreeMap<NodeId, Machine>,
    wires: BTreeMap<u64, Wire>,
    /// The latest ID. Connections and faults share one sequence.
    last_id: u64,
}

impl Connections {
    pub fn new(time: SimTime, draws: Draws) -> Connections {
        Connections { time, draws, machines: BTreeMap::new(), wires: BTreeMap::new(), last_id: 0 }
    }

    pub fn add(&mut self, id: NodeId, name: &str) {
        let ways = [format!("net/clients>{name}/bytes"), format!("net/{name}>clients/bytes")];
        let labels = ways.map(|label| self.draws.label(&label));
        self.machines.insert(id, Machine { labels, has_power: true, troubles: Vec::new() });
    }

    fn due(&self, member: NodeId, from: Side, now: Duration) -> Duration {
        let machine = &self.machines[&member];
        machine.due(from, now, self.draws.draw(machine.labels[from as usize]))
    }

    /// Returns the time at which a connection attempt gets its response, or `None` if the machine is unreachable.
    pub fn handshake(&self, member: NodeId) -> Option<Duration> {
        let machine = &self.machines[&member];
        let is_open = machine.has_power && !Side::BOTH.into_iter().any(|side| machine.is_cut(side));
        is_open.then(|| self.due(member, Side::Member, self.due(member, Side::Client, self.time.now())))
    }

    pub fn open(&mut self, from: Option<NodeId>, member: NodeId) -> u64 {
        self.last_id += 1;
        let sockets = [from, Some(member)].map(|machine| Socket { machine, ..Socket::default() });
        self.wires.insert(self.last_id, Wire { member, sockets, lost: None });
        self.last_id
    }

    pub fn read(&mut self, id: u64, side: Side, waker: &Waker, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let now = self.time.now();
        let socket = &mut held(&mut self.wires, id, side)?.sockets[side as usize];
        let read = if now < socket.incoming.next_due() {
            if !socket.reader.as_ref().is_some_and(|(known, alarm)| now < *alarm && known.will_wake(waker)) {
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
        let (machine, to) = (&self.machines[&wire.member], &mut wire.sockets[side.other() as usize]);
        // The write succeeds even on a closed connection. The writer detects the closure when it reads.
        if to.gone == Some(End::Refused) || to.incoming.has_ended() || bytes.is_empty() {
            return Poll::Ready(Ok(bytes.len()));
        }
        if to.incoming.room() == 0 {
            to.writer = Some(waker.clone());
            return Poll::Pending;
        }
        let drawn = self.draws.draw(machine.labels[side as usize]);
        let count = taken(drawn, bytes.len().min(to.incoming.room()));
        let due = if wire.lost.is_some() { NEVER } else { machine.due(side, self.time.now(), drawn) };
        to.incoming.write(due, &bytes[..count]);
        to.ring(&self.time);
        if to.gone.is_some() {
            self.disown(id, side.other());
        }
        Poll::Ready(Ok(count))
    }

    /// Ends the stream that `side` writes.
    pub fn end(&mut self, id: u64, side: Side, ending: Ending) {
        let Some(wire) = self.wires.get(&id).filter(|wire| wire.lost.is_none()) else { return };
        if wire.sockets[side as usize].gone != Some(End::Silent) {
            let due = self.due(wire.member, side, self.time.now());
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
            End::Silent => self.change(id, side.other(), |to| to.incoming.lose(now)),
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
        for wire in self.wires.values_mut().filter(|wire| wire.member == member && wire.lost.is_none()) {
            match trouble {
                ClientFault::Cut(side) => wire.sockets[side.other() as usize].incoming.put_off(now, NEVER),
                ClientFault::Slow(..) => {}
                ClientFault::Lost => {
                    wire.lost = Some(self.last_id);
                    wire.sockets.iter_mut().for_each(|socket| socket.incoming.put_off(now, NEVER));
                }
            }
        }
        let id = self.last_id;
        self.machine(member).troubles.push((id, trouble));
        id
    }

    /// Ends the member's faults whose IDs satisfy `meant`. Returns false if there were none.
    pub fn end_faults(&mut self, member: NodeId, meant: impl Fn(u64) -> bool) -> bool {
        let now = self.time.now();
        let ended: Vec<_> = self.machine(member).troubles.extract_if(.., |(id, _)| meant(*id)).collect();
        let ids: Vec<u64> = self.wires.iter().filter(|(_, wire)| wire.member == member).map(|(id, _)| *id).collect();
        for ((name, trouble), id) in ended.iter().flat_map(|ended| ids.iter().map(move |id| (ended, *id))) {
            let lost = &mut self.wires.get_mut(&id).expect("the ID was collected above").lost;
            match trouble {
                ClientFault::Cut(side) | ClientFault::Slow(side, _) if lost.is_none() => {
                    let due = self.due(member, *side, now);
                    self.change(id, side.other(), |to| to.incoming.put_off(now, due));
                }
                ClientFault::Lost if *lost == Some(*name) => {
                    *lost = None;
                    for side in Side::BOTH {
                        let due = self.due(member, side, now);
                        self.change(id, side.other(), |to| {
                            to.incoming.lose(now);
                            to.incoming.end(due, Ending::Reset);
                        });
                    }
                }
                _ => {}
            }
        }
        !ended.is_empty()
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

/// Returns the connection, or an error if the socket of `side` is closed.
fn held(wires: &mut BTreeMap<u64, Wire>, id: u64, side: Side) -> io::Result<&mut Wire> {
    let wire = wires.get_mut(&id).filter(|wire| wire.sockets[side as usize].gone.is_none());
    wire.ok_or_else(|| io::ErrorKind::NotConnected.into())
}

/// Returns how many of `bytes` a write accepts. Uses the low bits of `drawn`, because the high bits decide the latency.
fn taken(drawn: u64, bytes: usize) -> usize {
    if drawn % SHORT_WRITES == 1 { 1 + (drawn / SHORT_WRITES) as u32 as usize % bytes } else { bytes }
}
