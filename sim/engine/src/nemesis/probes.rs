//! Evaluates the probes in a scenario's expressions from what members and clients have reported.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_raft::ready::Role;
use evenkeel_scenario::client::{Client, Mix, Operation};
use evenkeel_scenario::{EvalError, Event, EventFilter, Nanos, Occurrence, ProbeCall, Probes, Selector, Value, Window};

use crate::cluster::{ActiveCluster, ActiveMachine, Cluster, Host};
use crate::observe::run_log::{GOES_ON, GROUP, MISSED, OF_LOCK, RunLog};
use crate::observe::stats::Group;
use crate::workload::bindings::Bindings;
use crate::workload::users::Users;

/// Supplies the probe values and the events of a run to expressions.
#[derive(Clone)]
pub struct RunProbes {
    /// The members.
    pub cluster: Arc<ActiveCluster>,
    /// The record of the run.
    pub run_log: RunLog,
    /// The names defined by `bind`.
    pub bound: Arc<Bindings>,
    /// The IDs of the client groups, in order.
    pub groups: Arc<Vec<String>>,
    /// The client groups, in order.
    pub clients: Arc<Vec<Client>>,
    /// The users of those groups.
    pub(crate) users: Arc<Users>,
    /// Whether one successful operation is enough for `served` in a group that has a user.
    pub tolerates_denials: bool,
}

impl RunProbes {
    /// Returns the probes for the expectation `id`. `heals` checks that the cluster has recovered, so it does not require
    /// the kinds of request that a user's permissions may deny.
    pub fn for_expectation(&self, id: &str) -> Cow<'_, RunProbes> {
        if id == "heals" {
            Cow::Owned(RunProbes { tolerates_denials: true, ..self.clone() })
        } else {
            Cow::Borrowed(self)
        }
    }

    /// Returns whether the client group `id`, or else every group, is still waiting for its `start` at this time.
    pub fn waits_for_start(&self, id: Option<&str>, at: Nanos) -> bool {
        // A workload also begins when all faults end.
        let has_faults = self.run_log.lock().healed().is_none_or(|healed| at < Nanos::from(healed));
        let mut groups = self.clients.iter().filter(|group| id.is_none_or(|id| id == group.id)).peekable();
        has_faults && groups.peek().is_some() && groups.all(|group| group.knobs.start.is_some_and(|start| at < start))
    }

    fn served(&self, call: &ProbeCall, from: Duration, to: Duration) -> Value {
        let now = self.run_log.now();
        let authenticated = self.run_log.lock().stats.authenticated_from(to, now);
        let since = from.max(authenticated);
        let denied = self.groups_with("denied", from, to, |_| true);
        let locked_out = self.groups_with("denied", since, to, |event| event.fields.contains_key(OF_LOCK));
        let holders = self.groups_with("lock_acquired", since, to, |_| true);
        self.of_clients_by_index(call, |index, group| {
            let Client { id, knobs, .. } = &self.clients[index];
            let Some(user) = &knobs.user else { return Value::Bool(group.is_served(from, to)) };
            if self.tolerates_denials {
                let may_succeed = || {
                    knobs.mix.includes(Mix::UNRESTRICTED)
                        || self.users.may_access(
                            &user.0,
                            knobs.mix.includes(Mix::READING),
                            knobs.mix.includes(Mix::WRITING),
                        )
                };
                return Value::Bool(group.is_partly_served(from, to) || denied.contains(id) && !may_succeed());
            }
            // Leases need no permission, so their requests succeed even if all others are denied.
            let needs_keys = knobs.ops.0.is_empty() && knobs.mix.includes(Mix::PERMISSIONED);
            let has_access =
                holders.contains(id) || !locked_out.contains(id) && (!needs_keys || group.has_accessed_keys(since, to));
            Value::Bool(has_access && !group.is_denied(since, to) && group.is_served_since(authenticated, from, to))
        })
    }

    /// Returns the IDs of the client groups that had a matching event with this name in a period.
    fn groups_with(&self, name: &str, from: Duration, to: Duration, matches: fn(&Event) -> bool) -> BTreeSet<String> {
        let inner = self.run_log.lock();
        let events = inner.happenings.named(name).rev().take_while(|event| from <= event.at.to_std());
        let group = |event: &Event| match event.fields.get(GROUP) {
            Some(Value::Text(id)) if event.at.to_std() <= to && matches(event) => Some(id.clone()),
            _ => None,
        };
        events.filter_map(group).collect()
    }

    fn has_occurred(&self, event: &str) -> bool {
        !self.events(&EventFilter::named(event), Window::ALL).is_empty()
    }

    /// Returns the member of the latest event that matches `filter`.
    pub fn last_at(&self, filter: &EventFilter) -> Option<u64> {
        let inner = self.run_log.lock();
        let meant = EventFilter { name: alias(&filter.name).to_owned(), ..filter.clone() };
        let mut named = inner.happenings.meant_by(&meant.name).rev();
        let found = named.find(|event| meant.matches(event, |selector| self.members(selector)));
        found.and_then(|event| event.node)
    }

    fn members(&self, selector: &Selector) -> Vec<u64> {
        let all: Vec<u64> = self.cluster.numbers().collect();
        let leader = self.cluster.leader();
        let followers = || all.iter().copied().filter(|n| Some(*n) != leader).collect::<Vec<u64>>();
        match selector {
            // A member that is added only in other matrix cells has no machine.
            Selector::Node(number) => {
                Vec::from_iter((*number <= self.cluster.machines().len() as u64).then_some(*number))
            }
            Selector::Leader => leader.into_iter().collect(),
            Selector::Follower | Selector::RandomFollower => followers().into_iter().take(1).collect(),
            Selector::Followers | Selector::Others => followers(),
            Selector::Bound(bound) => self.bound.get(&bound.name, &all, leader).unwrap_or_default(),
            Selector::Several(parts) => parts.iter().flat_map(|part| self.members(part)).collect(),
            Selector::All | Selector::Any | Selector::Random(_) | Selector::Minority | Selector::SelfNode => all,
        }
    }

    /// Returns a list with one value per running member for a plural probe, and a single value otherwise.
    fn of_members(&self, call: &ProbeCall, value: impl Fn(&ActiveMachine) -> Value) -> Value {
        let members = self.members(call.nodes().unwrap_or(&Selector::All));
        let mut values = members.into_iter().map(|n| self.cluster.machine(n)).filter(|m| m.is_up()).map(value);
        if call.is_plural() { Value::List(values.collect()) } else { values.next().unwrap_or(Value::Missing) }
    }

    fn of_clients(&self, call: &ProbeCall, value: impl Fn(&Group) -> Value) -> Value {
        self.of_clients_by_index(call, |_, group| value(group))
    }

    fn of_clients_by_index(&self, call: &ProbeCall, value: impl Fn(usize, &Group) -> Value) -> Value {
        let inner = self.run_log.lock();
        let wanted = call.client().flatten();
        let mut values = (self.groups.iter().enumerate())
            .filter(|(_, id)| wanted.is_none_or(|wanted| wanted == id.as_str()))
            .map(|(index, _)| value(index, inner.stats.group(index)));
        if wanted.is_none() { Value::List(values.collect()) } else { values.next().unwrap_or(Value::Missing) }
    }

    /// Counts the boots in the window that are not the first boot of their machine.
    fn restarts(&self, window: Window) -> usize {
        let inner = self.run_log.lock();
        let mut booted = BTreeSet::new();
        inner.happenings.named("boot").filter(|boot| !booted.insert(boot.node) && window.contains(boot.at)).count()
    }

    fn no_violation_of(&self, oracle: &str) -> Value {
        let inner = self.run_log.lock();
        Value::Bool(!inner.oracles.violations().iter().any(|violation| violation.oracle == oracle))
    }
}

fn std(nanos: Nanos) -> Duration {
    Duration::from_nanos(nanos.0.max(0) as u64)
}

fn duration(value: Duration) -> Value {
    Value::Duration(Nanos(value.as_nanos() as i64))
}

fn number(value: impl TryInto<i64>) -> Value {
    Value::Number(value.try_into().unwrap_or(i64::MAX) as f64)
}

/// The probes that would be wrong for a window whose first responses are no longer kept. A probe that only asks whether
/// there was any response is not affected.
const COUNTED: [&str; 6] = ["stall", "max_unavail", "latency", "reads", "writes", "acks"];
/// The probes in `COUNTED` that are still correct for a window that starts at the beginning of the run.
const GAPS: [&str; 2] = ["stall", "max_unavail"];

/// The cluster version before one is agreed on.
const UNDECIDED: &str = "3.0";

/// Converts a version to a value. A member that is still booting has not reported one, and gets the lowest version.
fn version(release: Option<&str>) -> Value {
    Value::Text(release.unwrap_or(UNDECIDED).to_owned())
}

impl Probes for RunProbes {
    fn now(&self) -> Nanos {
        self.run_log.nanos()
    }

    fn value(&self, call: &ProbeCall) -> Result<Value, EvalError> {
        let now = self.run_log.now();
        let window = call.window.unwrap_or(Window { from: Nanos::ZERO, to: self.now() });
        let from = std(window.from);
        let to = std(window.to).min(now);
        let known: Option<fn(&Group, Duration) -> bool> = match call.name {
            "errors" => Some(Group::knows_errors_from),
            name if GAPS.contains(&name) && from.is_zero() => None,
            name => COUNTED.contains(&name).then_some(Group::knows_from),
        };
        if let Some(known) = known {
            let inner = self.run_log.lock();
            if !(0..self.groups.len()).all(|index| known(inner.stats.group(index), from)) {
                return Err(EvalError::Forgotten(format!("{} in {}..", call.name, window.from)));
            }
        }
        Ok(match call.name {
            "leader" if !call.tests.is_empty() => {
                let release =
                    self.cluster.leader().and_then(|n| self.cluster.machine(n).observer.with(|seen| seen.release));
                let release = release.map(|release| Value::Text(release.to_owned()));
                Value::Bool(release.is_some_and(|release| call.tests.iter().all(|test| test.holds(&release))))
            }
            "release" => self.of_members(call, |m| version(m.observer.with(|seen| seen.release))),
            "storage_version" => self.of_members(call, |m| version(m.observer.with(|seen| seen.storage))),
            "cluster_version" => {
                let agreed = self.run_log.lock().agreed.version.clone();
                Value::Text(agreed.unwrap_or_else(|| UNDECIDED.to_owned()))
            }
            "downgrade.enabled" => Value::Bool(self.run_log.lock().agreed.downgrade),
            "who" => {
                let members = self.members(call.nodes().unwrap_or(&Selector::All));
                let mut names = members.into_iter().map(|number| Value::Text(format!("n{number}")));
                if call.is_plural() { Value::List(names.collect()) } else { names.next().unwrap_or(Value::Missing) }
            }
            "leader" => self.cluster.leader().map_or(Value::Missing, |n| Value::Text(format!("n{n}"))),
            "term" => self.of_members(call, |m| number(m.observer.standing().term.0)),
            "role" => self.of_members(call, |m| {
                let role = match m.observer.standing().role {
                    Role::Follower if self.cluster.names().is_learner(m.number) => "learner",
                    Role::Follower => "follower",
                    Role::PreCandidate => "pre_candidate",
                    Role::Candidate => "candidate",
                    Role::Leader => "leader",
                };
                Value::Text(role.into())
            }),
            "commit" => self.of_members(call, |m| number(m.observer.with(|seen| seen.committed))),
            "applied" => self.of_members(call, |m| number(m.observer.with(|seen| seen.applied))),
            "revision" => self.of_members(call, |m| match m.observer.with(|seen| seen.revision) {
                // A restored member has not loaded its data yet.
                0 if self.has_occurred("rolled_back") => Value::Missing,
                revision => number(revision),
            }),
            "log_entries" => self.of_members(call, |m| number(m.observer.with(|seen| seen.log_entries))),
            "log_bytes" => self.of_members(call, |m| number(m.observer.with(|seen| seen.log_bytes))),
            "metrics.problems" => {
                self.of_members(call, |m| self.cluster.problems(m.number).map_or(Value::Missing, number))
            }
            "disk_bytes" => self.of_members(call, |m| number(m.disk_bytes())),
            "wal_appends" => self.of_members(call, |m| number(m.observer.with(|seen| seen.appended.between(from, to)))),
            "fsyncs" => {
                self.cluster.sample_disk();
                if !self.cluster.machines().iter().all(|m| m.observer.with(|seen| seen.syncs.is_exact(from, to))) {
                    return Err(EvalError::Forgotten(format!("fsyncs in {}..{}", window.from, window.to)));
                }
                self.of_members(call, |m| number(m.observer.with(|seen| seen.syncs.between(from, to))))
            }
            "snapshots_sent" => {
                let sent = |m: &ActiveMachine| m.observer.with(|seen| seen.snapshots_sent.between(from, to));
                number(self.cluster.machines().iter().map(sent).sum::<u64>())
            }
            "snapshots_installed" => number(self.events(&EventFilter::named("snapshot"), window).len() as u64),
            "restarts" => number(self.restarts(window)),
            "progress" => self.of_clients(call, |group| Value::Bool(!group.acks(from, to).is_empty())),
            "served" => self.served(call, from, to),
            "stall" | "max_unavail" => self.of_clients(call, |group| duration(group.longest_gap(from, to))),
            "watch_stall" => self.of_clients(call, |group| duration(group.watch_stall(now))),
            "latency" => {
                let share = match call.word() {
                    Some("p90") => 0.9,
                    Some("p99") => 0.99,
                    Some("max") => 1.0,
                    _ => 0.5,
                };
                self.of_clients(call, |group| group.latency(share, from, to).map_or(Value::Missing, duration))
            }
            "errors" => {
                let inner = self.run_log.lock();
                let wanted = call.client().flatten();
                let kinds = (self.groups.iter().enumerate())
                    .filter(|(_, id)| wanted.is_none_or(|wanted| wanted == id.as_str()))
                    .flat_map(|(index, _)| inner.stats.group(index).errors(from, to));
                Value::List(kinds.map(|kind| Value::Text(kind.into())).collect())
            }
            "reads" => self.of_clients(call, |g| number(g.acks(from, to).iter().filter(|a| a.read).count() as u64)),
            "writes" => self.of_clients(call, |g| number(g.acks(from, to).iter().filter(|a| a.changed).count() as u64)),
            "acks" => self.of_clients(call, |group| number(group.acks(from, to).len() as u64)),
            "leaders_per_term" => {
                let two = self.run_log.lock().oracles.violations().iter().any(|v| v.oracle == "raft");
                Value::Number(if two { 2.0 } else { 1.0 })
            }
            "log_match" | "committed_never_lost" => self.no_violation_of(evenkeel_check::raft::NAME),
            "linearizable" => self.no_violation_of(evenkeel_check::linearizable::NAME),
            "watch_ok" => self.no_violation_of(evenkeel_check::watch::NAME),
            "lease_ok" => self.no_violation_of(evenkeel_check::lease::NAME),
            "hash_agree" => self.no_violation_of(evenkeel_check::state_hash::NAME),
            "ledger" => self.no_violation_of(evenkeel_check::durability::NAME),
            "converged" => Value::Bool(self.cluster.converged()),
            other => return Err(EvalError::Unsupported(other.to_owned())),
        })
    }

    fn events(&self, filter: &EventFilter, window: Window) -> Vec<Occurrence> {
        let inner = self.run_log.lock();
        let meant = EventFilter { name: alias(&filter.name).to_owned(), ..filter.clone() };
        // Selectors are evaluated only after the record's lock is released.
        let named = inner.happenings.named(&meant.name);
        // A step that affected no member does not count as an event.
        let happened = |event: &&Event| window.contains(event.at) && !event.fields.contains_key(MISSED);
        let candidates: Vec<_> = named.filter(happened).cloned().collect();
        let healed = inner.healed().map(Nanos::from);
        drop(inner);
        let found = candidates.into_iter().filter(|event| meant.matches(event, |selector| self.members(selector)));
        let until = |event: &Event| match event.fields.get(GOES_ON) {
            Some(Value::Bool(true)) => None,
            Some(Value::Duration(ended)) => Some(*ended),
            Some(_) => healed,
            None => event.until,
        };
        found.map(|event| Occurrence { at: event.at, until: until(&event) }).collect()
    }

    fn why_unmeasured(&self, call: &ProbeCall) -> Option<&'static str> {
        let has_watched = || match self.of_clients(call, |group| Value::Bool(group.has_watched())) {
            Value::List(groups) => groups.iter().any(Value::is_true),
            group => group.is_true(),
        };
        if call.name == "watch_stall" && !has_watched() {
            return Some("no watch of these clients was ever created");
        }
        let wanted = call.client()?;
        let end = call.window.map_or(Nanos::MAX, |window| window.to).min(self.now());
        let mut groups = self.clients.iter().filter(|group| wanted.is_none_or(|wanted| wanted == group.id)).peekable();
        let only_reads = |group: &Client| group.knobs.ops.0.is_empty() && !group.knobs.mix.includes(Mix::WRITING);
        if call.name == "writes" && groups.peek().is_some() && groups.all(only_reads) {
            return Some("these clients have no write in their mix");
        }
        self.waits_for_start(wanted, end).then_some("the period ends before the `start` of these clients")
    }

    fn why_impossible(&self, event: &str) -> Option<&'static str> {
        let sends = |operations: &[Operation]| {
            self.clients.iter().any(|group| !group.knobs.ops.0.is_empty() || group.knobs.mix.includes(operations))
        };
        let (is_possible, why) = match event {
            "denied" | "login" => {
                (self.clients.iter().any(|group| group.knobs.user.is_some()), "no client group has a `user`")
            }
            "lock_acquired" | "session_lost" => {
                (sends(Mix::LOCKING), "no client group has `lock` or `election` in its mix")
            }
            "watch_resumed" | "watch_compacted" | "watch_cancelled" | "watch_fragment" => {
                (sends(&[Operation::Watch]), "no client group has `watch` in its mix")
            }
            "rolled_back" => (self.has_occurred(event), "no step restored the cluster"),
            _ => return None,
        };
        (!is_possible).then_some(why)
    }
}

/// Resolves the event name `leader`, which is an alias of `elected`.
fn alias(name: &str) -> &str {
    if name == "leader" { "elected" } else { name }
}
