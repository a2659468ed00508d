//! Compares what a member holds with what is due.
//!
//! Four lists are checked completely: the member's [inventory](evenkeel::member::resources), its gauges, its tasks and its files.
//! An item must be zero on an idle member unless this module or [`rules`] says otherwise, so a new feature is checked without any
//! change here. [`data`] recomputes the size of the store and its indexes from the reference model, and [`metrics`] checks a scrape.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use evenkeel::env::Event;
use evenkeel::integrity::rejoin::ASIDE;
use evenkeel::member::resources::Usage;
use evenkeel::service::Inspector;
use evenkeel::service::inspect::Inspect;
use evenkeel_raft::{Index, Role, Term};
use evenkeel_types::limits::Limits;
use madsim::runtime::Handle;

use super::members::SimHost;
use crate::cluster::machine::name;
use crate::cluster::{Host, Machine};
use crate::observe::run_log::RunLog;

mod data;
mod disk;
mod metrics;
mod rules;

pub use disk::compare_with_disk;

/// The name of the resource that garbage collection releases.
pub const GARBAGE: &str = "mostly dead WAL segments";

/// A segment must be gone once it has been unused during this many complete intervals between checkpoints.
const UNUSED_INTERVALS_MAX: u32 = 2;

/// What the clients are doing while a member is checked.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Clients {
    /// They are connected, but have no calls or watches. Only what those would hold is checked.
    Idle,
    /// They have disconnected.
    Gone,
}

/// A resource whose value is not what is due.
pub struct Excess {
    member: u64,
    /// The name of the resource.
    pub resource: String,
    value: String,
    due: String,
}

impl fmt::Display for Excess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "n{} has {} = {}, but {} is due", self.member, self.resource, self.value, self.due)
    }
}

/// The excesses of one member.
struct Findings {
    member: u64,
    found: Vec<Excess>,
}

impl Findings {
    fn add(&mut self, resource: impl fmt::Display, value: impl fmt::Display, due: impl fmt::Display) {
        let resource = resource.to_string();
        let value = value.to_string();
        let due = due.to_string();
        self.found.push(Excess { member: self.member, resource, value, due });
    }

    fn exactly<T: PartialEq + fmt::Display>(&mut self, resource: impl fmt::Display, value: T, due: T) {
        if value != due {
            self.add(resource, value, due);
        }
    }

    fn at_most(&mut self, resource: impl fmt::Display, value: usize, most: usize) {
        match most {
            0 => self.exactly(resource, value, 0),
            _ if most < value => self.add(resource, value, format_args!("at most {most}")),
            _ => {}
        }
    }
}

/// Access to the running process of one machine.
#[derive(Default)]
pub struct Probe(Mutex<Process>, Mutex<metrics::Tally>);

#[derive(Default)]
struct Process {
    inspector: Weak<Inspector>,
    /// The WAL segments that the last checkpoint does not need. Each has the number of intervals between checkpoints in which
    /// it was already unused and no hold prevented its release.
    unused: BTreeMap<u32, u32>,
    /// The number of holds that had been taken at the last checkpoint, unless one was active.
    holds_taken: Option<u64>,
    /// The applied index at the time when the last checkpoint became durable.
    applied_at_checkpoint: u64,
}

impl Probe {
    /// Called when a process has started.
    pub(super) fn attach(&self, inspector: &Arc<Inspector>) {
        *self.0.lock().expect("one thread") = Process { inspector: Arc::downgrade(inspector), ..Process::default() };
    }

    /// Called when a process starts whose resources cannot be inspected.
    pub(super) fn detach(&self) {
        *self.0.lock().expect("one thread") = Process::default();
    }

    /// Called for each event that the member reports.
    pub(super) fn note(&self, event: &Event<'_>, now: impl FnOnce() -> Duration) {
        self.1.lock().expect("one thread").note(event, now);
    }

    /// Called when a checkpoint is durable, before the member releases segments.
    pub(super) fn checkpointed(&self, index: Index) {
        let mut process = self.0.lock().expect("one thread");
        let Some(inspector) = process.inspector.upgrade() else { return };
        let log = inspector.shared().values().log();
        let (active, taken) = log.holds();
        let start = log.log_start(index, Term(0)).segment;
        let was_free = u32::from(process.holds_taken == Some(taken));
        let unused =
            log.segments().into_iter().filter(|it| it.live_bytes == 0 && it.segment < start && it.last_index <= index);
        let intervals = |segment| process.unused.get(&segment).map_or(0, |before| before + was_free);
        process.unused = unused.map(|it| (it.segment, intervals(it.segment))).collect();
        process.holds_taken = (active == 0).then_some(taken);
        process.applied_at_checkpoint = inspector.shared().applied_index().0;
    }

    fn is_overdue(&self, segment: u32) -> bool {
        self.0
            .lock()
            .expect("one thread")
            .unused
            .get(&segment)
            .is_some_and(|intervals| UNUSED_INTERVALS_MAX <= *intervals)
    }
}

/// Returns the view of a member that is running.
pub fn inspector(machine: &Machine<SimHost>) -> Option<Arc<Inspector>> {
    machine.observer.resources.0.lock().expect("one thread").inspector.upgrade().filter(|_| machine.is_up())
}

/// Returns a resource of which the member uses more than its limit.
pub fn over_limit(machine: &Machine<SimHost>) -> Option<Excess> {
    let mut findings = Findings { member: machine.number, found: Vec::new() };
    for Usage { name, value, limit } in inspector(machine)?.resources() {
        findings.at_most(name, value, limit.unwrap_or(usize::MAX));
    }
    findings.found.into_iter().next()
}

/// Returns everything that is not at its due value. A member that is not running holds nothing.
pub fn excesses(machine: &Machine<SimHost>, clients: Clients, run_log: &RunLog) -> Vec<Excess> {
    let Some(inspector) = inspector(machine) else { return Vec::new() };
    let mut findings = Findings { member: machine.number, found: Vec::new() };
    inspector.request_recount();
    let usage = inspector.resources();
    if clients == Clients::Idle {
        let of_calls = usage.iter().filter(|usage| rules::HELD_BY_CALLS.contains(&usage.name));
        of_calls.for_each(|usage| findings.exactly(usage.name, usage.value, 0));
        findings.exactly("calls_in_flight", inspector.metrics().limits.calls_in_flight.used.get(), 0);
        return findings.found;
    }
    let state = inspector.shared().state();
    let is_leader = inspector.standing().role == Role::Leader;
    check_inventory(&mut findings, &usage, machine, if is_leader { state.store.lease_count() } else { 0 });
    // It would block every later membership change.
    findings.exactly("a joint configuration", is_leader && state.cluster().configuration.is_joint(), false);
    for (name, labels, value) in inspector.metrics().gauges(&inspector.facts()) {
        if value != 0.0 && !rules::is_exempt_gauge(&name, &labels) {
            findings.add(format_args!("the gauge {name}{labels:?}"), value, 0);
        }
    }
    let mut files = machine.disk.files();
    // A member that has rejoined keeps its corrupt files for the operator.
    files.retain(|(path, _)| !(path.ends_with(ASIDE) && machine.rejoins()));
    let start_records = data::check_files(&mut findings, &files, &inspector, &state, &machine.observer.resources);
    data::check_required_files(&mut findings, &files, machine, &state);
    data::check_garbage(&mut findings, &files, machine, &inspector, &state);
    // A member queries its peers periodically if it does not relay, and until all have agreed on an incarnation.
    let loses_queries =
        machine.has_lossy_links && (!machine.config.peer_indirect_paths || inspector.lacks_incarnation());
    for (file, count) in tasks(machine.number) {
        findings.at_most(
            format_args!("tasks spawned in {file}"),
            count,
            rules::tasks_due(
                &file,
                loses_queries,
                is_leader,
                state.cluster().members.len().saturating_sub(1),
                start_records,
            ),
        );
    }
    data::check_store(&mut findings, &state.store, run_log.lock().oracles.model());
    findings.found
}

/// Scrapes a member's metrics, and returns one that differs from the member's state. The clients must be gone.
pub fn wrong_metric(machine: &Machine<SimHost>) -> Option<Excess> {
    let inspector = inspector(machine)?;
    let mut findings = Findings { member: machine.number, found: Vec::new() };
    let tally = *machine.observer.resources.1.lock().expect("one thread");
    metrics::check(&mut findings, machine, &inspector, tally);
    findings.found.into_iter().next()
}

/// Returns the sum of the counters with which a running member reports failed, slow or throttled work.
pub fn problems(machine: &Machine<SimHost>) -> Option<u64> {
    Some(metrics::problems(inspector(machine)?.metrics()))
}

/// `timed_leases` is the number of leases whose deadlines the member must track.
fn check_inventory(findings: &mut Findings, usage: &[Usage], machine: &Machine<SimHost>, timed_leases: usize) {
    for &Usage { name, value, limit } in usage {
        match name {
            "lease_deadlines" | "lease_expiry_queue" => findings.exactly(name, value, timed_leases),
            "lease_checkpoint_queue" => findings.at_most(name, value, timed_leases),
            "raft_log_entries" => findings.at_most(name, value, machine.config.snapshot_catchup_entries as usize),
            _ if rules::is_listed(rules::ONLY_BOUNDED, name) => findings.at_most(name, value, limit.unwrap_or(0)),
            _ => findings.exactly(name, value, 0),
        }
    }
    let limits = Limits::all().into_iter().map(|limit| limit.name);
    let expected = limits
        .filter(|name| !rules::is_listed(rules::LIMITS_WITHOUT_RESOURCE, name))
        .chain(["miscounted_raft_log_bytes"]);
    // The driver reports at its next tick. Until then, this also keeps the member from passing.
    for name in expected.filter(|name| usage.iter().all(|usage| usage.name != *name)) {
        findings.add(name, "unreported", "a value in the member's inventory");
    }
}

/// Counts a member's tasks by the file that spawned them. The runtime provides them only as formatted text.
fn tasks(number: u64) -> BTreeMap<String, usize> {
    let all = Handle::current().metrics().num_tasks_by_node_by_spawn();
    let heading = format!("{:?}: {{", name(number));
    let lines = all.lines().map(str::trim).skip_while(|line| *line != heading).skip(1).take_while(|line| *line != "},");
    let mut tasks = BTreeMap::new();
    for line in lines {
        let (place, count) = line.trim_matches(['"', ',']).split_once("\": ").expect("a location and a count");
        let file = place.split(':').next().unwrap_or(place);
        *tasks.entry(file.to_owned()).or_default() += count.parse::<usize>().expect("a count");
    }
    assert!(!tasks.is_empty(), "a running member has tasks");
    tasks
}
