//! The state of the entire cluster, and its transitions.
//!
//! A step gives one input to one member and processes all of the resulting output. Messages are sent, a write is
//! submitted to the disk, committed entries are applied and reads complete. The disk finishes the write either
//! immediately or in a later step.
//!
//! Stopped members and partitions are not modelled separately, because not delivering messages has the same effect.

use std::fmt;
use std::sync::Arc;

use evenkeel_raft::*;

use crate::hash::fingerprint;
use crate::history::History;
use crate::member::Member;
use crate::network::{Delivery, Network, Packet};
use crate::scope::{Budget, EventKind, Scope};
use crate::show;

/// A transition from one state to the next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// See [`EventKind::Campaign`].
    Campaign(NodeId),
    /// See [`EventKind::Beat`].
    Beat(NodeId),
    /// See [`EventKind::Lapse`].
    Lapse(NodeId),
    /// See [`EventKind::Propose`].
    Propose(NodeId),
    /// See [`EventKind::Read`].
    Read(NodeId),
    /// See [`EventKind::Compact`].
    Compact(NodeId),
    /// The member's oldest pending write becomes durable, and the member is notified.
    Persist(NodeId),
    /// See [`EventKind::Crash`]. The number says how many pending writes still reach the disk.
    Crash(NodeId, u8),
    /// See [`EventKind::Unreachable`].
    Unreachable(NodeId, NodeId),
    /// See [`EventKind::Change`]. The number is an index into the scope's changes.
    Change(NodeId, u8),
    /// See [`EventKind::Transfer`].
    Transfer(NodeId, NodeId),
    /// See [`EventKind::Suspect`].
    Suspect(NodeId),
    /// The message at this position arrives.
    Deliver(u8, Delivery),
}

/// A state of the cluster.
#[derive(Clone, Debug)]
pub struct World {
    members: Vec<Arc<Member>>,
    network: Network,
    budget: Budget,
    history: Arc<History>,
    /// n2 and n3 are still interchangeable, because no step has involved either of them.
    is_symmetric: bool,
}

/// The result of a step.
#[derive(Debug, Default)]
pub struct Outcome {
    /// The first violated property.
    pub violation: Option<String>,
    /// The trace lines, if tracing is enabled.
    pub story: Option<Vec<String>>,
}

impl Outcome {
    /// Creates an outcome that records a trace.
    pub fn told() -> Outcome {
        Outcome { violation: None, story: Some(Vec::new()) }
    }

    fn trace(&mut self, what: impl FnOnce() -> String) {
        if let Some(story) = &mut self.story {
            story.push(what());
        }
    }

    fn record_check(&mut self, claim: Result<(), String>) {
        if let Err(violation) = claim {
            self.violation.get_or_insert(violation);
        }
    }
}

impl World {
    /// Returns the initial state of a scope.
    pub fn new(scope: &Scope) -> World {
        let member = |id| Arc::new(Member::new(scope.config(id), scope.known_to(id)));
        let mut world = World {
            members: (1..=scope.members()).map(NodeId).map(member).collect(),
            network: Network::default(),
            budget: Budget::of(&[(EventKind::Campaign, 1)]),
            history: Arc::default(),
            is_symmetric: false,
        };
        if let Some(leader) = scope.leader {
            let mut outcome = Outcome::default();
            world.act(scope, Action::Campaign(leader), &mut outcome);
            world.settle(scope, &mut outcome);
            assert_eq!(world.member(leader).role(), Role::Leader);
            assert_eq!(outcome.violation, None, "a property is violated in the initial state");
        }
        world.budget = scope.budget;
        world.is_symmetric = scope.is_symmetric();
        world
    }

    /// Delivers messages and completes writes until none is left. Returns false if the step limit is reached first.
    pub fn settle(&mut self, scope: &Scope, outcome: &mut Outcome) -> bool {
        const STEPS_MAX: usize = 2000;
        for _ in 0..STEPS_MAX {
            let writes = |id: &NodeId| !self.member(*id).writes.is_empty();
            let action = match self.ids().find(writes) {
                Some(id) => Action::Persist(id),
                None if self.network.is_empty() => return true,
                None => Action::Deliver(0, Delivery::InOrder),
            };
            self.act(scope, action, outcome);
        }
        false
    }

    /// One member.
    pub fn member(&self, id: NodeId) -> &Member {
        &self.members[at(id)]
    }

    /// All members.
    pub fn ids(&self) -> impl Iterator<Item = NodeId> + use<> {
        (1..=self.members.len() as u64).map(NodeId)
    }

    /// Returns the remaining budget.
    pub fn budget(&self) -> Budget {
        self.budget
    }

    /// Replaces the remaining budget.
    pub fn set_budget(&mut self, budget: Budget) {
        self.budget = budget;
    }

    /// Returns a fingerprint that is equal for states with the same possible futures and the same [`History`].
    pub fn fingerprint(&self) -> u64 {
        let mut words = [0; 12];
        words[0] = self.network.fingerprint();
        words[1] = fingerprint(&(&*self.history, self.budget));
        for (word, member) in words[2..].iter_mut().zip(&self.members) {
            *word = member.fingerprint;
        }
        fingerprint(&words[..2 + self.members.len()])
    }

    /// Returns whether this state subsumes its successor `next`: the members and the history are unchanged, and no new
    /// message is in flight.
    pub fn includes(&self, next: &World) -> bool {
        let mut pairs = self.members.iter().zip(&next.members);
        pairs.all(|(ours, theirs)| ours.fingerprint == theirs.fingerprint)
            && next.network.is_part_of(&self.network)
            && *self.history == *next.history
    }

    /// Returns the actions that are enabled in this state.
    pub fn actions(&self, scope: &Scope) -> Vec<Action> {
        let mut actions = Vec::new();
        let may = |kind| self.budget.left(kind) > 0;
        for at in 0..self.network.len() {
            if self.network.has_equal_before(at) {
                continue;
            }
            actions.push(Action::Deliver(at as u8, Delivery::InOrder));
            if may(EventKind::Repeat) {
                actions.push(Action::Deliver(at as u8, Delivery::Repeats));
            }
            if may(EventKind::Overtake) && self.network.has_older(at) {
                actions.push(Action::Deliver(at as u8, Delivery::Overtakes));
            }
        }
        // The members are initially interchangeable, so only n1 needs to be the first candidate.
        let is_untouched = scope.leader.is_none() && self.budget == scope.budget;
        for id in self.ids() {
            let member = self.member(id);
            let is_leader = member.role() == Role::Leader;
            let mut offer = |kind: EventKind, action: Action| {
                if may(kind) {
                    actions.push(action);
                }
            };
            if is_leader {
                offer(EventKind::Beat, Action::Beat(id));
                offer(EventKind::Propose, Action::Propose(id));
                for peer in self.ids().filter(|&peer| peer != id) {
                    offer(EventKind::Unreachable, Action::Unreachable(id, peer));
                    offer(EventKind::Transfer, Action::Transfer(id, peer));
                }
                (0..scope.changes.len() as u8).for_each(|which| offer(EventKind::Change, Action::Change(id, which)));
            } else if !is_untouched || id == NodeId(1) {
                offer(EventKind::Campaign, Action::Campaign(id));
                offer(EventKind::Lapse, Action::Lapse(id));
                offer(EventKind::Suspect, Action::Suspect(id));
            }
            offer(EventKind::Read, Action::Read(id));
            offer(EventKind::Compact, Action::Compact(id));
            if may(EventKind::Crash) {
                let writes = member.writes.len() as u8;
                (0..=writes).for_each(|survive| offer(EventKind::Crash, Action::Crash(id, survive)));
            }
            if !member.writes.is_empty() {
                actions.push(Action::Persist(id));
            }
        }
        if self.is_symmetric {
            actions.retain(|&action| !self.names(action, NodeId(3)));
        }
        actions
    }

    /// Returns whether an action involves the member `id`.
    fn names(&self, action: Action, id: NodeId) -> bool {
        match action {
            Action::Deliver(at, _) => {
                let packet = self.network.get(at.into());
                packet.from == id || packet.to == id
            }
            Action::Unreachable(member, other) | Action::Transfer(member, other) => member == id || other == id,
            Action::Campaign(member)
            | Action::Beat(member)
            | Action::Lapse(member)
            | Action::Propose(member)
            | Action::Read(member)
            | Action::Compact(member)
            | Action::Persist(member)
            | Action::Crash(member, _)
            | Action::Change(member, _)
            | Action::Suspect(member) => member == id,
        }
    }

    /// Executes an action.
    pub fn act(&mut self, scope: &Scope, action: Action, outcome: &mut Outcome) {
        outcome.trace(|| format!("{}", ActionTitle(self, action)));
        self.is_symmetric &= !self.names(action, NodeId(2)) && !self.names(action, NodeId(3));
        let mut step = Step { scope, outcome, network: &mut self.network, history: Arc::make_mut(&mut self.history) };
        let id = match action {
            Action::Deliver(position, delivery) => {
                let (packet, lost) = step.network.deliver(position.into(), delivery);
                match delivery {
                    Delivery::InOrder => {}
                    Delivery::Overtakes => self.budget.spend(EventKind::Overtake),
                    Delivery::Repeats => self.budget.spend(EventKind::Repeat),
                }
                for lost in lost.iter().filter(|lost| is_snapshot(lost)) {
                    let sender = Arc::make_mut(&mut self.members[at(lost.from)]);
                    let input = Input::SnapshotDone { peer: lost.to };
                    step.input(lost.from, sender, input);
                }
                let receiver = Arc::make_mut(&mut self.members[at(packet.to)]);
                let message = packet.message.clone();
                // Relaying preserves the sender, so only the mutant needs a route. After the initial election, n2
                // relays from n3 to n1 until the route changes.
                let is_relayed =
                    (packet.from, packet.to) == (NodeId(3), NodeId(1)) && 0 < self.budget.left(EventKind::Unreachable);
                let is_misattributed = is_relayed && scope.mutants.has(Mutant::RelayCountsAsSender);
                let from = if is_misattributed { NodeId(2) } else { packet.from };
                step.input(packet.to, receiver, Input::Message { from, message });
                if is_snapshot(&packet) {
                    let sender = Arc::make_mut(&mut self.members[at(packet.from)]);
                    step.input(packet.from, sender, Input::SnapshotDone { peer: packet.to });
                }
                packet.to
            }
            Action::Campaign(id)
            | Action::Beat(id)
            | Action::Lapse(id)
            | Action::Propose(id)
            | Action::Read(id)
            | Action::Compact(id)
            | Action::Persist(id)
            | Action::Crash(id, _)
            | Action::Change(id, _)
            | Action::Transfer(id, _)
            | Action::Suspect(id)
            | Action::Unreachable(id, _) => {
                let member = Arc::make_mut(&mut self.members[at(id)]);
                if let Some(kind) = event_kind(action) {
                    self.budget.spend(kind);
                }
                let nth = |kind| u64::from(scope.budget.left(kind) - self.budget.left(kind));
                match action {
                    Action::Campaign(_) => step.input(id, member, Input::Campaign),
                    Action::Beat(_) => step.input(id, member, Input::Tick),
                    Action::Lapse(_) => {
                        member.lapse();
                        step.drain(id, member);
                    }
                    Action::Propose(_) => {
                        let value = [b'a' - 1 + nth(EventKind::Propose) as u8];
                        let _ = member.raft.propose(Data::from(value), false);
                        step.drain(id, member);
                    }
                    Action::Read(_) => {
                        let context = ReadContext(nth(EventKind::Read));
                        step.history.read_began(id, context);
                        step.input(id, member, Input::Read { context });
                    }
                    Action::Compact(_) => {
                        member.compact();
                        step.drain(id, member);
                    }
                    Action::Persist(_) => {
                        step.persist(id, member);
                        step.drain(id, member);
                    }
                    Action::Crash(_, survive) => {
                        step.history.crashed(id);
                        member.crash(survive.into());
                        step.drain(id, member);
                    }
                    Action::Unreachable(_, peer) => step.input(id, member, Input::Unreachable { peer }),
                    Action::Change(_, which) => {
                        let changes = scope.changes[usize::from(which)];
                        let _ = member.raft.propose_change(changes, Data::from([]));
                        step.drain(id, member);
                    }
                    Action::Transfer(_, to) => step.input(id, member, Input::Transfer { to }),
                    Action::Suspect(_) => {
                        let peer = member.raft.soft_state().leader.unwrap_or_default();
                        step.input(id, member, Input::Suspect { peer });
                    }
                    Action::Deliver(..) => unreachable!("deliveries are handled above"),
                }
                id
            }
        };
        let Step { outcome, history, .. } = step;
        outcome.record_check(history.changed(&self.members, at(id), scope.consequences_only));
        self.network.forget_stale(&self.members);
    }
}

fn at(id: NodeId) -> usize {
    id.0 as usize - 1
}

fn is_snapshot(packet: &Packet) -> bool {
    matches!(packet.message.body, Body::Snapshot { .. })
}

fn event_kind(action: Action) -> Option<EventKind> {
    match action {
        Action::Campaign(_) => Some(EventKind::Campaign),
        Action::Beat(_) => Some(EventKind::Beat),
        Action::Lapse(_) => Some(EventKind::Lapse),
        Action::Propose(_) => Some(EventKind::Propose),
        Action::Read(_) => Some(EventKind::Read),
        Action::Compact(_) => Some(EventKind::Compact),
        Action::Crash(..) => Some(EventKind::Crash),
        Action::Unreachable(..) => Some(EventKind::Unreachable),
        Action::Change(..) => Some(EventKind::Change),
        Action::Transfer(..) => Some(EventKind::Transfer),
        Action::Suspect(_) => Some(EventKind::Suspect),
        Action::Persist(_) | Action::Deliver(..) => None,
    }
}

/// The parts of the world that a member's output affects during a step.
struct Step<'a> {
    scope: &'a Scope,
    outcome: &'a mut Outcome,
    network: &'a mut Network,
    history: &'a mut History,
}

impl Step<'_> {
    fn input(&mut self, id: NodeId, member: &mut Member, input: Input) {
        member.raft.step(input);
        self.drain(id, member);
    }

    fn drain(&mut self, id: NodeId, member: &mut Member) {
        while let Some(ready) = member.raft.take_ready() {
            if let Some(standing) = ready.standing {
                self.outcome.trace(|| format!("  n{id} {}", show::standing(&standing)));
            }
            if let Some(configuration) = ready.configuration {
                self.outcome.trace(|| format!("  n{id} uses configuration {}", show::configuration(&configuration)));
            }
            for (to, message) in ready.messages {
                self.send(id, to, message, member);
            }
            if let Some(write) = ready.write {
                let is_slow = self.scope.slow_disks.contains(&id.0);
                self.outcome.trace(|| {
                    format!("  n{id} {} {}", if is_slow { "begins to write" } else { "writes" }, show::write(&write))
                });
                member.writes.push_back(write);
                if !is_slow {
                    self.persist(id, member);
                }
            }
            if let Some(last) = ready.committed.last().map(|entry| entry.index) {
                self.outcome.trace(|| format!("  n{id} applies {}", show::entries(&ready.committed)));
                member.raft.step(Input::Applied { index: last });
            }
            for read in ready.reads {
                self.outcome.trace(|| format!("  n{id} {}", show::read(&read)));
                self.outcome.record_check(self.history.read_ended(id, read));
            }
            for peer in ready.snapshots_wanted {
                let term = member.term();
                let meta = member.snapshot();
                self.send(id, peer, Message { term, body: Body::Snapshot { meta } }, member);
            }
        }
        member.seal();
    }

    fn persist(&mut self, id: NodeId, member: &mut Member) {
        let Some(write) = member.writes.pop_front() else { return };
        member.disk.perform(&write);
        for (to, message) in write.messages {
            self.send(id, to, message, member);
        }
        member.raft.step(Input::Persisted { write: write.seq });
    }

    fn send(&mut self, from: NodeId, to: NodeId, message: Message, member: &Member) {
        let packet = Packet { from, to, message };
        self.outcome.trace(|| format!("  {}", show::packet(&packet)));
        let only = self.scope.consequences_only;
        self.outcome.record_check(self.history.sends(from, to, &packet.message, &member.disk, only));
        if at(to) < self.scope.members() as usize {
            self.network.send(packet, self.scope.link_max);
        }
    }
}

/// Formats an action as a sentence.
struct ActionTitle<'a>(&'a World, Action);

impl fmt::Display for ActionTitle<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ActionTitle(world, action) = self;
        match action {
            Action::Campaign(id) => write!(f, "n{id} times out and campaigns"),
            Action::Beat(id) => write!(f, "n{id}'s clock ticks"),
            Action::Lapse(id) => write!(f, "n{id}'s leader lease expires"),
            Action::Propose(id) => write!(f, "a client writes to n{id}"),
            Action::Read(id) => write!(f, "a client reads from n{id}"),
            Action::Compact(id) => write!(f, "n{id} creates a checkpoint and compacts its log"),
            Action::Persist(id) => write!(f, "n{id}'s oldest write is durable"),
            Action::Crash(id, 0) => write!(f, "n{id} crashes and starts again"),
            Action::Crash(id, survive) => {
                write!(f, "n{id} crashes with {survive} more write(s) done, and starts again")
            }
            Action::Unreachable(id, peer) => write!(f, "n{id} hears that n{peer} cannot be reached"),
            Action::Change(id, which) => write!(f, "n{id} is asked for change {which}"),
            Action::Transfer(id, to) => write!(f, "n{id} is asked to transfer leadership to n{to}"),
            Action::Suspect(id) => write!(f, "n{id} gets a leader-down hint"),
            Action::Deliver(at, delivery) => {
                let how = match delivery {
                    Delivery::InOrder => "arrives",
                    Delivery::Overtakes => "arrives before older ones",
                    Delivery::Repeats => "arrives and is duplicated",
                };
                write!(f, "{how}: {}", show::packet(world.network.get((*at).into())))
            }
        }
    }
}
