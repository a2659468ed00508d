//! The simulated implementation of the server's `Network` trait: a switchboard and one task that delivers messages.

mod sidecar;
mod transport;

use std::collections::BTreeMap;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use evenkeel::env::queue::Sender;
use evenkeel::env::{Accepted, Inbound, MessageKind, Network, Peer, QUERY_TIMEOUT};
use evenkeel_client::Connector;
use evenkeel_raft::NodeId;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, oneshot};

use super::counters::Counters;
use super::router::{Arrival, Delivery, End, Incarnation, Router};
use super::rule::{Effect, Kinds, Quality, Rule, RuleId};
use super::streams::Streams;
use crate::env::rng::Draws;
use crate::env::timer::{Alarm, SimTime};

/// An event that the network reports to its observer, the tap.
#[derive(Clone, Copy, Debug)]
pub enum NetEvent<'a> {
    /// A member sent a message.
    Sent {
        /// The time of the event.
        at: Duration,
        /// The message's ID.
        id: u64,
        /// The sender.
        from: NodeId,
        /// The receiver.
        to: NodeId,
        /// Its kind.
        kind: MessageKind,
        /// Its bytes.
        bytes: &'a Bytes,
        /// The delivery decision.
        delivery: Delivery,
    },
    /// A message reached its receiver's inbox.
    Arrived {
        /// The time of the event.
        at: Duration,
        /// The message's ID.
        id: u64,
        /// The sender.
        from: NodeId,
        /// The receiver.
        to: NodeId,
        /// Its kind.
        kind: MessageKind,
        /// Its bytes.
        bytes: &'a Bytes,
        /// False when the inbox was full.
        taken: bool,
    },
    /// A member was notified that a peer's process is gone.
    Reset {
        /// The time of the event.
        at: Duration,
        /// The member that was notified.
        member: NodeId,
        /// The peer that was reported as gone.
        peer: NodeId,
        /// False when the inbox was full.
        taken: bool,
    },
    /// A fault rule was added to a link.
    Troubled {
        /// The rule's ID.
        id: RuleId,
        /// The rule.
        rule: &'a Rule,
    },
    /// A fault rule was removed.
    Relieved {
        /// The rule's ID.
        id: RuleId,
    },
}

/// A peer RPC that is in flight.
struct Open {
    reply: oneshot::Sender<Result<Bytes, String>>,
    /// Whether the request has arrived. Duplicates of it are then ignored.
    asked: bool,
}

type Tap = Box<dyn Fn(&NetEvent<'_>) + Send + Sync>;

struct State {
    board: Router,
    inboxes: BTreeMap<NodeId, Sender<Inbound>>,
    questions: BTreeMap<u64, Open>,
    last_question: u64,
    /// The messages that peer transports have taken and not delivered. It is `None` if members use no connections.
    undelivered: Option<transport::Undelivered>,
    /// The time at which the delivery task next wakes up.
    armed: Option<Duration>,
    pump: Option<Waker>,
}

impl State {
    /// Returns the delivery task's waker if an arrival is due before the task would wake up.
    fn wakes_pump(&mut self) -> Option<Waker> {
        let earlier = match (self.board.next_due(), self.armed) {
            (Some(due), Some(armed)) => due < armed,
            (due, None) => due.is_some(),
            (None, _) => false,
        };
        if earlier { self.pump.take() } else { None }
    }
}

/// Gives client connections access to the router.
pub(super) struct SharedRouter(Arc<Mutex<State>>);

impl SharedRouter {
    /// Calls `f`, and wakes the delivery task if it now has earlier work.
    pub fn with<T>(&self, f: impl FnOnce(&mut Router) -> T) -> T {
        // Ignore poisoning, because streams are also dropped while a panic unwinds.
        let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let before = state.board.next_due();
        let result = f(&mut state.board);
        let waker = if state.board.next_due() == before { None } else { state.wakes_pump() };
        drop(state);
        waker.into_iter().for_each(Waker::wake);
        result
    }
}

struct Shared {
    time: SimTime,
    state: Arc<Mutex<State>>,
    streams: Streams,
    tap: Tap,
}

impl Shared {
    fn with<T>(&self, f: impl FnOnce(&mut State, Duration) -> T) -> T {
        f(&mut self.state.lock().expect("no panic while the network is locked"), self.time.now())
    }
}

/// The simulator's handle to the network of one cluster.
#[derive(Clone)]
pub struct SimNet(Arc<Shared>);

impl SimNet {
    /// Creates a network whose links all have the given `quality`, and spawns its delivery task. Every event is
    /// reported to `tap`.
    pub fn start(draws: &Draws, quality: Quality, tap: Tap) -> SimNet {
        let board = Router::new(draws, quality);
        let state = State {
            board,
            inboxes: BTreeMap::new(),
            questions: BTreeMap::new(),
            last_question: 0,
            undelivered: None,
            armed: None,
            pump: None,
        };
        let state = Arc::new(Mutex::new(state));
        let streams = Streams::new(draws, SharedRouter(state.clone()));
        let shared = Arc::new(Shared { time: SimTime::current(), state, streams, tap });
        tokio::spawn(pump(shared.clone()));
        SimNet(shared)
    }

    /// Adds a member; see [`Router::add`].
    pub fn add(&self, id: NodeId, name: &str) {
        self.0.with(|state, _| state.board.add(id, name));
        self.0.streams.wires().add(id, name);
    }

    /// The connections of clients.
    pub fn streams(&self) -> &Streams {
        &self.0.streams
    }

    /// See [`Router::listens`].
    pub fn listens(&self, id: NodeId, url: &str) {
        self.0.with(|state, _| state.board.listens(id, url));
    }

    /// Connects a starting process of member `id`, and returns its view of the network.
    pub fn plug(&self, id: NodeId) -> Arc<dyn Network> {
        self.socket(id)
    }

    fn socket(&self, id: NodeId) -> Arc<Socket> {
        let life = self.0.with(|state, now| {
            state.inboxes.remove(&id);
            state.board.up(now, id)
        });
        self.0.streams.wires().up(id);
        let member = Mutex::new(id);
        Arc::new(Socket { net: self.0.clone(), id, member, life, peers: Mutex::new(Vec::new()) })
    }

    /// Disconnects the process of member `id`. `end` determines what its peers and clients observe.
    pub fn unplug(&self, id: NodeId, end: End) {
        self.0.streams.down(id, end);
        let waker = self.0.with(|state, now| {
            state.inboxes.remove(&id);
            state.board.down(now, id, end);
            state.wakes_pump()
        });
        waker.into_iter().for_each(Waker::wake);
    }

    /// See [`Router::member`].
    pub fn member(&self, station: NodeId) -> NodeId {
        self.0.with(|state, _| state.board.member(station))
    }

    /// See [`Router::break_connection`]. The client connections that use the link are reset.
    pub fn break_connection(&self, from: NodeId, to: NodeId) {
        self.change(|router| router.break_connection(from, to));
        self.0.streams.wires().reset_link(from, to);
    }

    /// See [`Router::refuse_connection`].
    pub fn refuse_connection(&self, from: NodeId, to: NodeId) {
        let waker = self.0.with(|state, now| {
            state.board.refuse_connection(now, from, to);
            state.wakes_pump()
        });
        waker.into_iter().for_each(Waker::wake);
    }

    /// See [`Router::set_quality`].
    pub fn set_quality(&self, from: NodeId, to: NodeId, quality: Quality) {
        self.change(|router| router.set_quality(from, to, quality));
    }

    /// See [`Router::add_rule`].
    pub fn add_rule(&self, rule: Rule) -> RuleId {
        let id = self.change(|router| router.add_rule(rule.clone()));
        if rule.kinds == Kinds::ALL && rule.effect == Effect::Cut {
            self.0.streams.wires().reschedule_link(rule.from, rule.to);
        }
        if let Effect::Hang(fraction) = rule.effect {
            self.0.streams.wires().hang(id, (rule.from, rule.to), fraction);
        }
        (self.0.tap)(&NetEvent::Troubled { id, rule: &rule });
        id
    }

    /// Returns whether a rule is active on a link from or to `station`.
    pub fn rule_affects(&self, id: RuleId, station: NodeId) -> bool {
        self.0.with(|state, _| state.board.rule(id).is_some_and(|rule| [rule.from, rule.to].contains(&station)))
    }

    /// See [`Router::is_cut`].
    pub fn is_cut(&self, from: NodeId, to: NodeId) -> bool {
        self.0.with(|state, _| state.board.is_cut(from, to))
    }

    /// See [`Router::is_degraded`].
    pub fn is_degraded(&self, from: NodeId, to: NodeId) -> bool {
        self.0.with(|state, _| state.board.is_degraded(from, to))
    }

    /// See [`Router::least_delay`].
    pub fn least_delay(&self, from: NodeId, to: NodeId) -> Duration {
        self.0.with(|state, _| state.board.least_delay(from, to))
    }

    /// See [`Router::loses_small_requests`].
    pub fn loses_small_requests(&self, from: NodeId, to: NodeId) -> bool {
        self.0.with(|state, _| state.board.loses_small_requests(from, to))
    }

    /// See [`Router::is_throttled`].
    pub fn is_throttled(&self, from: NodeId, to: NodeId) -> bool {
        self.0.with(|state, _| state.board.is_throttled(from, to))
    }

    /// See [`Router::remove_rule`].
    pub fn remove_rule(&self, id: RuleId) -> bool {
        let Some(rule) = self.0.with(|state, _| state.board.rule(id).cloned()) else { return false };
        self.change(|router| router.remove_rule(id));
        if rule.kinds == Kinds::ALL && matches!(rule.effect, Effect::Cut | Effect::CutLarge(_) | Effect::Slow(_)) {
            self.0.streams.wires().reschedule_link(rule.from, rule.to);
        }
        self.0.streams.wires().end_hang(id);
        (self.0.tap)(&NetEvent::Relieved { id });
        true
    }

    /// Changes a link, after transmitting what its old bandwidth allowed until now.
    fn change<T>(&self, change: impl FnOnce(&mut Router) -> T) -> T {
        let now = self.0.time.now();
        SharedRouter(self.0.state.clone()).with(|router| {
            router.transmit(now);
            change(router)
        })
    }

    /// Returns the counters of message outcomes.
    pub fn counters(&self) -> Counters {
        self.0.with(|state, _| *state.board.counters())
    }
}

/// One process's end of the network.
struct Socket {
    net: Arc<Shared>,
    /// The ID of the machine (the station).
    id: NodeId,
    /// The ID of the member on that machine. A joining member's ID is known only once it calls `start`.
    member: Mutex<NodeId>,
    life: Incarnation,
    peers: Mutex<Vec<NodeId>>,
}

impl Network for Socket {
    fn start(&self, me: NodeId, _cluster: u64, inbox: Sender<Inbound>) {
        *self.member.lock().expect("one thread") = me;
        self.net.with(|state, _| {
            state.board.moves(me, self.id);
            if state.board.lives(self.id, self.life) {
                state.inboxes.insert(self.id, inbox);
            }
        });
    }

    fn set_peers(&self, peers: Vec<Peer>) {
        *self.peers.lock().expect("no panic while the peers are locked") =
            peers.into_iter().map(|peer| peer.id).collect();
    }

    fn active_peers(&self) -> usize {
        let peers = self.peers.lock().expect("no panic while the peers are locked").clone();
        self.net.with(|state, now| peers.iter().filter(|peer| state.board.connected(now, self.id, **peer)).count())
    }

    fn is_connected(&self, peer: NodeId) -> bool {
        self.net.with(|state, now| {
            let runs_there = state.board.member(state.board.station(peer)) == peer;
            runs_there && state.board.station(peer) != self.id && state.board.connected(now, self.id, peer)
        })
    }

    fn send(&self, to: NodeId, kind: MessageKind, bytes: Bytes) {
        let me = *self.member.lock().expect("one thread");
        if to == me || !self.peers.lock().expect("no panic while the peers are locked").contains(&to) {
            return;
        }
        let sent = self.net.with(|state, now| {
            if !state.board.lives(self.id, self.life) {
                return None;
            }
            let delivery = state.board.send(now, me, to, kind, bytes.clone());
            Some((now, state.board.last_message(), delivery, state.wakes_pump()))
        });
        if let Some((at, id, delivery, waker)) = sent {
            waker.into_iter().for_each(Waker::wake);
            (self.net.tap)(&NetEvent::Sent { at, id, from: me, to, kind, bytes: &bytes, delivery });
        }
    }

    fn listen(&self, url: &str) -> Option<mpsc::Receiver<Accepted>> {
        Some(self.net.streams.listen(self.id, url))
    }

    fn connector(&self) -> Option<Arc<dyn Connector>> {
        Some(self.net.streams.connector(Some(self.id), None))
    }

    fn query(&self, url: String, bytes: Bytes) -> Pin<Box<dyn Future<Output = Result<Bytes, String>> + Send>> {
        let (reply, answer) = oneshot::channel();
        let me = *self.member.lock().expect("one thread");
        let id = self.id;
        let life = self.life;
        let found = self.net.with(|state, _| {
            let to = state.board.at(&url).filter(|to| *to != id && state.board.lives(id, life))?;
            state.questions.retain(|_, open| !open.reply.is_closed());
            state.last_question += 1;
            state.questions.insert(state.last_question, Open { reply, asked: false });
            Some((to, state.last_question))
        });
        if let Some((to, ticket)) = found {
            self.net.ask((me, to), ticket, false, bytes);
        }
        let net = self.net.clone();
        Box::pin(async move {
            tokio::select! {
                biased;
                answer = answer => answer.unwrap_or_else(|_| Err(format!("nobody listens at {url}"))),
                () = net.time.sleep(QUERY_TIMEOUT) => Err(format!("no answer from {url} within {QUERY_TIMEOUT:?}")),
            }
        })
    }
}

impl Shared {
    /// Sends the request of a peer RPC, or its response if `answers` is true.
    fn ask(&self, (from, to): (NodeId, NodeId), ticket: u64, answers: bool, bytes: Bytes) {
        let (at, id, delivery, waker) = self.with(|state, now| {
            let delivery = state.board.ask(now, (from, to), ticket, answers, bytes.clone());
            if delivery == Delivery::Dead {
                state.questions.remove(&ticket);
            }
            (now, state.board.last_message(), delivery, state.wakes_pump())
        });
        waker.into_iter().for_each(Waker::wake);
        (self.tap)(&NetEvent::Sent { at, id, from, to, kind: MessageKind::Ask, bytes: &bytes, delivery });
    }

    /// Delivers the request of a peer RPC, or its response if `answers` is true. Returns whether it was accepted.
    fn asked(self: &Arc<Self>, (from, to): (NodeId, NodeId), ticket: u64, answers: bool, bytes: Bytes) -> bool {
        let (question, inbox) = self.with(|state, _| {
            if answers {
                let open = state.questions.remove(&ticket);
                return (open.map(|open| open.reply), None);
            }
            let first = state.questions.get_mut(&ticket).is_some_and(|open| !std::mem::replace(&mut open.asked, true));
            let inbox = if first { state.inboxes.get(&state.board.station(to)).cloned() } else { None };
            if first && inbox.is_none() {
                state.questions.remove(&ticket); // The process runs but is not listening yet.
            }
            (None, inbox)
        });
        if let Some(reply) = question {
            return reply.send(Ok(bytes)).is_ok();
        }
        let Some(inbox) = inbox else { return false };
        let (reply, answer) = oneshot::channel();
        let net = self.clone();
        tokio::spawn(async move {
            if let Ok(answer) = answer.await {
                net.ask((to, from), ticket, true, answer);
            }
        });
        match inbox.try_send(Inbound::Query { bytes, reply }) {
            Ok(()) => true,
            Err(TrySendError::Full(_)) => false,
            Err(TrySendError::Closed(_)) => {
                // The listener has ended, so its port is closed.
                self.with(|state, _| state.questions.remove(&ticket));
                false
            }
        }
    }
}

/// The delivery task, which never ends. Only its latest alarm matters; an outdated one just causes a spurious wake-up.
async fn pump(net: Arc<Shared>) {
    let mut alarm: Option<Alarm> = None;
    poll_fn(|cx| {
        loop {
            deliver(&net);
            match arm(&net, cx) {
                Arm::Now => {}
                Arm::Kept => return Poll::<()>::Pending,
                Arm::At(due) => {
                    let alarm = alarm.insert(net.time.alarm(due));
                    if Pin::new(alarm).poll(cx).is_pending() {
                        return Poll::Pending;
                    }
                }
            }
        }
    })
    .await;
}

enum Arm {
    Now,
    Kept,
    At(Duration),
}

fn arm(net: &Shared, cx: &mut Context<'_>) -> Arm {
    net.with(|state, now| {
        state.pump = Some(cx.waker().clone());
        let armed = state.armed.filter(|armed| now < *armed);
        match (state.board.next_due(), armed) {
            (Some(due), _) if due <= now => Arm::Now,
            (Some(due), None) => {
                state.armed = Some(due);
                Arm::At(due)
            }
            (Some(due), Some(armed)) if due < armed => {
                state.armed = Some(due);
                Arm::At(due)
            }
            (_, armed) => {
                state.armed = armed;
                Arm::Kept
            }
        }
    })
}

fn deliver(net: &Arc<Shared>) {
    while let Some(segment) = net.with(|state, now| state.board.pop_segment(now)) {
        net.streams.wires().transmitted(segment);
    }
    while let Some((at, arrival, inbox)) = net.with(|state, now| {
        let arrival = state.board.pop_due(now)?;
        let (Arrival::Message { to, .. }
        | Arrival::Question { to, .. }
        | Arrival::Down { to, .. }
        | Arrival::Reset { to, .. }) = &arrival;
        let inbox = state.inboxes.get(&state.board.station(*to)).cloned();
        Some((now, arrival, inbox))
    }) {
        match arrival {
            Arrival::Message { id, from, to, kind, bytes } => {
                let inbound = Inbound::Message { from, bytes: bytes.clone() };
                let taken = inbox.is_some_and(|inbox| inbox.try_send(inbound).is_ok());
                net.with(|state, _| state.board.delivered(kind, taken));
                (net.tap)(&NetEvent::Arrived { at, id, from, to, kind, bytes: &bytes, taken });
            }
            Arrival::Question { id, from, to, ticket, answers, bytes } => {
                let taken = net.asked((from, to), ticket, answers, bytes.clone());
                net.with(|state, _| state.board.delivered(MessageKind::Ask, taken));
                (net.tap)(&NetEvent::Arrived { at, id, from, to, kind: MessageKind::Ask, bytes: &bytes, taken });
            }
            Arrival::Down { peer, .. } => {
                // If the inbox is full, the notification is lost. A later send triggers another one.
                let _ = inbox.map(|inbox| inbox.try_send(Inbound::Down { peer }));
            }
            // A peer transport finds that out for itself.
            Arrival::Reset { .. } if net.with(|state, _| state.undelivered.is_some()) => {}
            Arrival::Reset { to, peer, .. } => {
                let taken = inbox.is_some_and(|inbox| inbox.try_send(Inbound::Reset { peer }).is_ok());
                (net.tap)(&NetEvent::Reset { at, member: to, peer, taken });
            }
        }
    }
}
