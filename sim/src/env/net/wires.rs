//! All connections to members' client ports, and what faults do to them.
//!
//! | What happens | What the other end sees |
//! |---|---|
//! | a process ends | what it had written, then the end; new connections are refused |
//! | a machine loses power | silence, also for new connections; once it is back, a reset for whoever has sent something |
//! | a process is paused | its kernel goes on accepting, and taking bytes until the buffers are full |
//! | a way is cut | silence; what was held back comes when it is healed |
//! | connections are lost | silence, until they are reset; new ones work |
//!
//! One labelled decision for each write (`net/clients>n1/bytes`) says how long it takes, and how much of it is taken.
//! No task delivers: a write sets the reader's alarm.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::task::{Poll, Waker};
use std::time::Duration;

use evenkeel_raft::NodeId;
use evenkeel_scenario::Label;
use tokio::io::ReadBuf;

use super::pipe::{Ending, NEVER, Pipe};
use super::switchboard::End;
use crate::env::rng::{Draws, spread};
use crate::env::timer::SimTime;

/// How long bytes take, either way.
const LATENCY: Range<Duration> = Duration::from_micros(200)..Duration::from_millis(2);
/// One write in so many is taken only in part.
const SHORT_WRITES: u64 = 16;

/// An end of a connection, and the direction in which that end writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// Who dialled.
    Client,
    /// Who accepted.
    Member,
}

impl Side {
    /// Both.
    pub const BOTH: [Side; 2] = [Side::Client, Side::Member];

    fn other(self) -> Side {
        Side::BOTH[1 - self as usize]
    }
}

/// What is wrong between a member and its clients.
#[derive(Clone, Debug, PartialEq)]
pub enum Trouble {
    /// What this side writes is held back.
    Cut(Side),
    /// What this side writes takes so much longer.
    Slow(Side, Range<Duration>),
    /// The connections that there are carry nothing any more. Their ends are told when the trouble ends.
    Lost,
}

struct Machine {
    labels: [Label; 2],
    has_power: bool,
    troubles: Vec<(u64, Trouble)>,
}

impl Machine {
    fn is_cut(&self, from: Side) -> bool {
        self.troubles.iter().any(|(_, trouble)| *trouble == Trouble::Cut(from))
    }

    /// When something arrives that leaves now.
    fn due(&self, from: Side, now: Duration, drawn: u64) -> Duration {
        self.troubles.iter().fold(now + spread(drawn, &LATENCY), |due, (_, trouble)| match trouble {
            Trouble::Cut(side) if *side == from => NEVER,
            Trouble::Slow(side, add) if *side == from => due.saturating_add(spread(drawn, add)),
            _ => due,
        })
    }
}

#[derive(Default)]
struct Socket {
    /// None for the clients' machine, to which nothing happens.
    machine: Option<NodeId>,
    /// How it has gone.
    gone: Option<End>,
    incoming: Pipe,
    /// Who waits to read, and when its alarm goes off.
    reader: Option<(Waker, Duration)>,
    /// Who waits for room in `incoming`.
    writer: Option<Waker>,
}

impl Socket {
    /// Sets the alarms of those who wait, after any change.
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
    /// By this trouble.
    lost: Option<u64>,
}

pub(super) struct Wires {
    time: SimTime,
    draws: Draws,
    machines: BTreeMap<NodeId, Machine>,
    wires: BTreeMap<u64, Wire>,
    /// Of wires and troubles.
    last_id: u64,
}

impl Wires {
    pub fn new(time: SimTime, draws: Draws) -> Wires {
        Wires { time, draws, machines: BTreeMap::new(), wires: BTreeMap::new(), last_id: 0 }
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

    /// When the answer to an attempt to connect is back, if there is one.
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
        // The writer learns of it by reading.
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

    /// `side` writes no more.
    pub fn end(&mut self, id: u64, side: Side, ending: Ending) {
        let Some(wire) = self.wires.get(&id).filter(|wire| wire.lost.is_none()) else { return };
        if wire.sockets[side as usize].gone != Some(End::Silent) {
            let due = self.due(wire.member, side, self.time.now());
            self.change(id, side.other(), |to| to.incoming.end(due, ending));
        }
    }

    /// The socket of `side` is gone.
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

    /// A machine that has its power back knows nothing of a connection for which bytes come.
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

    /// Its process is gone.
    pub fn down(&mut self, machine: NodeId, end: End) {
        self.machine(machine).has_power = end == End::Refused;
        self.sockets_on(machine).into_iter().for_each(|(id, side)| self.close(id, side, end));
    }

    /// Begins a trouble, and names it.
    pub fn trouble(&mut self, member: NodeId, trouble: Trouble) -> u64 {
        self.last_id += 1;
        let now = self.time.now();
        for wire in self.wires.values_mut().filter(|wire| wire.member == member && wire.lost.is_none()) {
            match trouble {
                Trouble::Cut(side) => wire.sockets[side.other() as usize].incoming.put_off(now, NEVER),
                Trouble::Slow(..) => {}
                Trouble::Lost => {
                    wire.lost = Some(self.last_id);
                    wire.sockets.iter_mut().for_each(|socket| socket.incoming.put_off(now, NEVER));
                }
            }
        }
        let id = self.last_id;
        self.machine(member).troubles.push((id, trouble));
        id
    }

    /// Ends those troubles of a member that are `meant`, by their names; false when there were none.
    pub fn relieve(&mut self, member: NodeId, meant: impl Fn(u64) -> bool) -> bool {
        let now = self.time.now();
        let ended: Vec<_> = self.machine(member).troubles.extract_if(.., |(id, _)| meant(*id)).collect();
        let ids: Vec<u64> = self.wires.iter().filter(|(_, wire)| wire.member == member).map(|(id, _)| *id).collect();
        for ((name, trouble), id) in ended.iter().flat_map(|ended| ids.iter().map(move |id| (ended, *id))) {
            let lost = &mut self.wires.get_mut(&id).expect("it was just seen").lost;
            match trouble {
                Trouble::Cut(side) | Trouble::Slow(side, _) if lost.is_none() => {
                    let due = self.due(member, *side, now);
                    self.change(id, side.other(), |to| to.incoming.put_off(now, due));
                }
                Trouble::Lost if *lost == Some(*name) => {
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
        self.machines.get_mut(&id).expect("only machines that were added")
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

/// The connection, unless the process at this end was declared gone.
fn held(wires: &mut BTreeMap<u64, Wire>, id: u64, side: Side) -> io::Result<&mut Wire> {
    let wire = wires.get_mut(&id).filter(|wire| wire.sockets[side as usize].gone.is_none());
    wire.ok_or_else(|| io::ErrorKind::NotConnected.into())
}

/// How many of so many bytes one write takes. From the low bits: the high ones say how long it is under way.
fn taken(drawn: u64, bytes: usize) -> usize {
    if drawn % SHORT_WRITES == 1 { 1 + (drawn / SHORT_WRITES) as u32 as usize % bytes } else { bytes }
}
