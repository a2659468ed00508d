//! Converts a recorded run into an explicit scenario. The scenario lists every operation, and gives each step the time
//! at which it fired, the members that it selected and, for a restart, the downtime.
//!
//! These values come from the event log, while the random choices of the runtime and the network still come from the
//! seed. The new run is therefore similar to the original but not identical, and the shrinker has to find the same
//! failure in it again.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_scenario::client::ClientKnobs;
use evenkeel_scenario::ops::{CompareTarget, Guard, Op, Ops, Relation, RevisionSpec, ScriptedRequest, Txn};
use evenkeel_scenario::step::{Step, Trigger};
use evenkeel_scenario::verb::{Boot, Restart};
use evenkeel_scenario::{Action, Client, Link, Nanos, Resolved, Selector, Spread};
use evenkeel_sim_base::record::events::Event;

/// Replaces the workload with one client group that lists every recorded operation. Returns `None` if the scenario has
/// no client group or the run has no operations.
pub fn listed(resolved: &Resolved, events: &[Event]) -> Option<Resolved> {
    let mut client: Client = resolved.clients.first()?.clone();
    let ops = operations(events);
    if ops.is_empty() {
        return None;
    }
    let plain = ClientKnobs::defaults().expect("every key of a client has a default");
    let balanced = client.knobs.user.is_none() && ops.iter().any(|op| op.on == Selector::Any);
    client.knobs = ClientKnobs {
        timeout: client.knobs.timeout,
        user: client.knobs.user.clone(),
        balanced,
        gateway: resolved.clients.iter().find_map(|group| group.knobs.gateway).filter(|_| !balanced),
        ops: Ops(ops),
        ..plain
    };
    Some(Resolved { clients: vec![client], ..resolved.clone() })
}

/// Returns the member that an operation was sent to. A load-balancing client does not record one.
fn asked(event: &Event) -> Selector {
    match event.number("node") {
        0 => Selector::Any,
        number => Selector::Node(number),
    }
}

fn operations(events: &[Event]) -> Vec<Op> {
    let answers: BTreeMap<u64, &Event> =
        events.iter().filter(|event| event.kind == "return").map(|event| (event.number("op"), event)).collect();
    let mut lister = Lister::default();
    for event in events {
        match event.kind.as_str() {
            "return" => lister.newest = lister.newest.max(event.signed("revision")),
            "call" if event.number("client") > 0 => {
                let answer = answers.get(&event.number("op")).map_or("", |answer| answer.text("answer"));
                lister.call(event, answer);
            }
            "watch" if event.number("resumes") == 0 => lister.add(event),
            _ => {}
        }
    }
    lister.ops.into_iter().flatten().collect()
}

#[derive(Default)]
struct Lister {
    /// The operations listed so far.
    ops: Vec<Option<Op>>,
    newest: i64,
    /// Maps the lease IDs of the recorded run to the lease names of the new scenario.
    leases: BTreeMap<String, String>,
    /// The last request of each client, with its index in `ops`.
    last: BTreeMap<u64, (usize, ScriptedRequest)>,
}

impl Lister {
    fn add(&mut self, event: &Event) {
        if let Some(ask) = ScriptedRequest::parse(event.text("what")).ok().and_then(|ask| self.renamed(ask)) {
            let at = Nanos(event.at_ns as i64);
            let on = asked(event);
            self.ops.push(Some(Op { at, on, ask }));
        }
    }

    fn call(&mut self, event: &Event, answer: &str) {
        let client = event.number("client");
        let Ok(ask) = ScriptedRequest::parse(event.text("what")) else { return };
        let before = self.last.remove(&client);
        // A read and the transaction that depends on it form one compare-and-swap operation.
        if let Some((key, delete)) = swap(&ask)
            && let Some((place, ScriptedRequest::Read(read))) = before
            && read.keys.is_one()
            && read.keys.from == key
            && let Some(op) = &mut self.ops[place]
        {
            op.ask = ScriptedRequest::Cas { key, delete };
            return;
        }
        if let ScriptedRequest::Grant { ttl, id: wished, .. } = &ask {
            let told = answer.strip_prefix("lease ").and_then(|answer| answer.split(' ').next()).map(str::to_owned);
            let number = if *wished == 0 { told } else { Some(format!("L{wished}")) };
            let Some(number) = number else { return };
            let next = format!("lease{}", self.leases.len() + 1);
            let name = self.leases.entry(number).or_insert(next).clone();
            let at = Nanos(event.at_ns as i64);
            let on = asked(event);
            self.ops.push(Some(Op { at, on, ask: ScriptedRequest::Grant { name, ttl: *ttl, id: *wished } }));
            return;
        }
        let place = self.ops.len();
        self.add(event);
        if self.ops.len() > place {
            self.last.insert(client, (place, ask));
        }
    }

    /// Replaces lease IDs with their new names, and makes revisions relative to the latest revision.
    fn renamed(&self, ask: ScriptedRequest) -> Option<ScriptedRequest> {
        let lease = |name: &str| self.leases.get(name).cloned();
        Some(match ask {
            ScriptedRequest::Put { key, lease: name, size, prev_kv } => {
                ScriptedRequest::Put { key, lease: name.as_deref().and_then(lease), size, prev_kv }
            }
            ScriptedRequest::Read(mut read) => {
                read.when = self.relative(read.when);
                ScriptedRequest::Read(read)
            }
            ScriptedRequest::Watch(mut watch) => {
                watch.when = self.relative(watch.when);
                ScriptedRequest::Watch(watch)
            }
            ScriptedRequest::Compact(when) => ScriptedRequest::Compact(self.relative(when)),
            ScriptedRequest::Grant { .. } => return None,
            ScriptedRequest::KeepAlive(name) => ScriptedRequest::KeepAlive(lease(&name)?),
            ScriptedRequest::Revoke(name) => ScriptedRequest::Revoke(lease(&name)?),
            ScriptedRequest::TimeToLive(name) => ScriptedRequest::TimeToLive(lease(&name)?),
            ScriptedRequest::Txn(txn) => ScriptedRequest::Txn(self.renamed_txn(txn)),
            other @ (ScriptedRequest::Delete { .. } | ScriptedRequest::Cas { .. } | ScriptedRequest::Leases) => other,
        })
    }

    fn renamed_txn(&self, txn: Txn) -> Txn {
        let each = |asks: Vec<ScriptedRequest>| asks.into_iter().filter_map(|ask| self.renamed(ask)).collect();
        Txn { guards: txn.guards, then: each(txn.then), otherwise: each(txn.otherwise) }
    }

    fn relative(&self, when: RevisionSpec) -> RevisionSpec {
        match when {
            RevisionSpec::Revision(revision) if revision <= self.newest => RevisionSpec::Back(self.newest - revision),
            RevisionSpec::Revision(revision) => RevisionSpec::Ahead(revision - self.newest),
            when => when,
        }
    }
}

/// If the request is a compare-and-swap transaction, returns its key and whether it deletes the key.
fn swap(ask: &ScriptedRequest) -> Option<(Vec<u8>, bool)> {
    let ScriptedRequest::Txn(Txn { guards, then, .. }) = ask else { return None };
    let [Guard { key, of: CompareTarget::Modified, relation: Relation::Equal, .. }] = guards.as_slice() else {
        return None;
    };
    match then.as_slice() {
        [ScriptedRequest::Put { .. }] => Some((key.clone(), false)),
        [ScriptedRequest::Delete { .. }] => Some((key.clone(), true)),
        _ => None,
    }
}

/// Selects the steps that are unrolled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Taken {
    /// All steps.
    All,
    /// Only steps with a fixed start time. The other steps keep their triggers.
    Timed,
}

/// Unrolls the steps: returns a scenario with one step for each firing and for each member or link that it affected.
pub fn unrolled(resolved: &Resolved, events: &[Event], taken: Taken) -> Resolved {
    let mut steps = Vec::new();
    let mut ids: BTreeSet<String> = resolved.steps.iter().map(|step| step.id.clone()).collect();
    for step in &resolved.steps {
        if taken == Taken::Timed && !matches!(step.trigger, Trigger::At(_)) {
            steps.push(step.clone());
            continue;
        }
        let mut first = true;
        for (at, action) in firings(step, events) {
            let id = if std::mem::take(&mut first) { step.id.clone() } else { free(&step.id, &ids) };
            ids.insert(id.clone());
            steps.push(Step { id, trigger: Trigger::At(Nanos(at as i64)), repeat: None, action });
        }
    }
    Resolved { steps, ..resolved.clone() }
}

/// Whether unrolling would leave the step's time and members as they are.
pub fn is_explicit(step: &Step) -> bool {
    let is_pinned = match &step.action {
        Action::Restart(restart) => matches!(restart.node, Selector::Node(_)),
        Action::Attrition(_) => false,
        action => pinned(action, &[]).len() == 1,
    };
    is_pinned && step.repeat.is_none() && matches!(step.trigger, Trigger::At(_))
}

fn free(id: &str, taken: &BTreeSet<String>) -> String {
    let mut names = (2..).map(|number| format!("{id}_{number}"));
    names.find(|name| !taken.contains(name)).expect("some number is free")
}

/// Returns the time and the concrete action of each firing of a step.
fn firings(step: &Step, events: &[Event]) -> Vec<(u64, Action)> {
    let own: Vec<&Event> = events.iter().filter(|event| event.text("step") == step.id).collect();
    let starts: Vec<usize> = (0..own.len()).filter(|at| own[*at].kind == "acts").collect();
    let mut firings = Vec::new();
    for (place, start) in starts.iter().enumerate() {
        let end = starts.get(place + 1).copied().unwrap_or(own.len());
        let at = own[*start].at_ns;
        let during = &own[*start..end];
        if let Some(restart) = as_restart(&step.action) {
            for down in during.iter().filter(|event| event.kind == "down") {
                let mut restart = restart.clone();
                restart.node = Selector::Node(down.number("node"));
                restart.down = Spread::fixed(Nanos(down.number("down_ns") as i64));
                restart.stagger = Spread::fixed(Nanos::ZERO);
                firings.push((down.at_ns, Action::Restart(restart)));
            }
            continue;
        }
        let chosen: Vec<Vec<u64>> =
            during.iter().filter(|event| event.kind == "chosen").map(|event| members(event.text("members"))).collect();
        firings.extend(pinned(&step.action, &chosen).into_iter().map(|action| (at, action)));
    }
    firings
}

fn as_restart(action: &Action) -> Option<Restart> {
    match action {
        Action::Restart(restart) => Some(restart.clone()),
        Action::Attrition(it) => {
            let node = it.node.clone();
            let zero = Spread::fixed(Nanos::ZERO);
            Some(Restart { node, kind: it.kind, down: zero.clone(), stagger: zero, boot: Boot::Same, build: None })
        }
        _ => None,
    }
}

fn members(text: &str) -> Vec<u64> {
    text.split_whitespace().filter_map(|name| name.strip_prefix('n')?.parse().ok()).collect()
}

/// One action for each member or link that was chosen.
fn pinned(action: &Action, chosen: &[Vec<u64>]) -> Vec<Action> {
    let mut action = action.clone();
    let of = |place: usize| chosen.get(place).map_or(&[][..], Vec::as_slice);
    let mut each = Vec::new();
    if let Some(Link { from, to, both }) = link_of(&mut action).cloned() {
        let (first, second) = if from == Selector::Others { (1, 0) } else { (0, 1) };
        for from in pin(&from, of(first)) {
            for to in pin(&to, of(second)) {
                let link = link_of(&mut action).expect("it has a link");
                *link = Link { from: from.clone(), to, both };
                each.push(action.clone());
            }
        }
        return each;
    }
    let Some(node) = node_of(&mut action).cloned() else { return vec![action] };
    for selector in pin(&node, of(0)) {
        *node_of(&mut action).expect("it is about members") = selector;
        each.push(action.clone());
    }
    each
}

/// Returns the link that an action affects, if it has one.
pub fn link_of(action: &mut Action) -> Option<&mut Link> {
    match action {
        Action::Cut(cut) => Some(&mut cut.link),
        Action::Slow(slow) => Some(&mut slow.link),
        Action::Drop(drop) => Some(&mut drop.link),
        Action::Dup(dup) => Some(&mut dup.link),
        Action::Reorder(reorder) => Some(&mut reorder.link),
        Action::Reset(reset) => Some(&mut reset.link),
        _ => None,
    }
}

/// Returns the member selector of an action that affects each selected member independently.
pub fn node_of(action: &mut Action) -> Option<&mut Selector> {
    match action {
        Action::Restart(restart) => Some(&mut restart.node),
        Action::CutClients(cut) => Some(&mut cut.node),
        Action::SlowClients(slow) => Some(&mut slow.node),
        Action::ResetClients(reset) => Some(&mut reset.node),
        Action::Pause(pause) => Some(&mut pause.node),
        Action::DiskStep(disk) => Some(&mut disk.node),
        Action::ClockStep(clock) => Some(&mut clock.node),
        Action::Stop(stop) => Some(&mut stop.node),
        Action::Backup(backup) => Some(&mut backup.node),
        Action::Recover(recover) => Some(&mut recover.node),
        Action::LimitClients(limit) => Some(&mut limit.node),
        Action::Misbehave(misbehave) => Some(&mut misbehave.node),
        Action::Defrag(defrag) => Some(&mut defrag.node),
        Action::Transfer(transfer) => Some(&mut transfer.to),
        _ => None,
    }
}

fn pin(selector: &Selector, chosen: &[u64]) -> Vec<Selector> {
    match selector {
        Selector::Node(_) | Selector::All | Selector::Others => vec![selector.clone()],
        _ => chosen.iter().map(|number| Selector::Node(*number)).collect(),
    }
}
