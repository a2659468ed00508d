//! Finds the keys that are valid in their table, but that the simulator ignores because of the file's other keys.
//!
//! The rules mirror what the simulator's workload and steps read. A new key that depends on another one needs a rule here.

use super::Findings;
use crate::client::{ClientKnobsSpec, Operation};
use crate::cluster::{Cluster, ClusterSpec, Transport};
use crate::field::{Field, Scalar, Setting, Share, Word};
use crate::flags::Section;
use crate::select::Selector;
use crate::step::{StepSpec, TriggerSpec};
use crate::time::Nanos;
use crate::tree::{Entry, Node, Tree};
use crate::verb::{ActionSpec, DiskError, DowngradeAction, Liveness, MemberChange, OperatorAction};

/// The client keys that only some operations of the random workload read, each with those operations.
const KEYS_OF_OPERATIONS: &[(&[&str], &[Operation])] = {
    use Operation::*;
    &[
        (&["leases", "lease_keep_alives", "lease_keep_alive_at", "lease_hedge"], &[Lease]),
        (&["lease_ids"], &[Lease, LeaseAny]),
        (&["lease_ttl"], &[Lease, LeaseAny, Lock, Election]),
        (&["lock_services"], &[Lock, Election]),
        (&["txn_range_deletes"], &[TxnAny]),
        (&["watch_cancels", "watch_pause", "watch_ahead"], &[Watch]),
        (&["serializable", "retry"], &[Get, Range, TxnAny, Watch, Lease, Compact, Lock, Election, Inspect]),
        (&["value_size", "value_padding", "attach"], &[Put, Txn, TxnCas, TxnAny, Lease, Lock, Election, Invalid]),
    ]
};

/// The client keys that only the random workload reads.
const KEYS_OF_RANDOM_WORKLOAD: &[&str] = &[
    "mix",
    "rate",
    "recovered_rate",
    "key_shape",
    "serializable",
    "retry",
    "leases",
    "lease_ttl",
    "lease_keep_alives",
    "lease_keep_alive_at",
    "lease_hedge",
    "lease_ids",
    "lock_services",
    "attach",
    "txn_range_deletes",
];

const WITHOUT_QUIESCE: &str = "without a `quiesce` step: add one, or remove the key";
const WITHOUT_CONNECTIONS: &str = "without `transport = \"connections\"`: add that to `[cluster]`";

pub(super) fn check(found: &mut Findings<'_>) {
    let scenario = found.scenario;
    let has_step = |verb: &str| scenario.steps.iter().any(|step| step.action.verb() == verb);
    check_cluster(found);
    let tables = ["cluster", "run"].map(|name| found.section(name)).into_iter().flatten().chain(found.tables("client"));
    for entry in tables.flat_map(Node::entries) {
        check_sign(found, entry, &entry.value);
    }
    if let Some(run) = found.section("run").filter(|_| !has_step("quiesce")) {
        found.ignored(run, "settle", WITHOUT_QUIESCE);
    }
    for (client, table) in scenario.clients.iter().zip(found.tables("client")) {
        check_client(found, &client.knobs, table);
        if client.knobs.ops.0.is_empty() && !has_step("quiesce") {
            found.ignored(table, "recovered_rate", WITHOUT_QUIESCE);
        }
    }
    let has_connections = scenario.cells().iter().any(|cell| {
        scenario
            .cluster_in(cell)
            .transport
            .is_some_and(|transport| can_be(&transport, &[Transport::Connections, Transport::Proxied]))
    });
    if !has_connections {
        ignored_setting(found, "port_linger", WITHOUT_CONNECTIONS);
    }
    for (step, table) in scenario.steps.iter().zip(found.tables("step")) {
        check_step(found, &step.action, table);
        if matches!(step.action, ActionSpec::Cut(_)) && !has_connections {
            found.ignored(table, "connections", WITHOUT_CONNECTIONS);
        }
        check_liveness(found, step, table);
        if matches!(step.action, ActionSpec::Restart(_)) && !has_step("roll") {
            found.ignored(table, "boot", "without a `roll` step: add one, or remove the key");
        }
    }
}

/// Reports the negative durations in `value`, which is a part of `entry`. Only a clock's offset can be negative.
fn check_sign(found: &mut Findings<'_>, entry: &Entry, value: &Node) {
    if entry.key == "offset" {
        return;
    }
    match &value.tree {
        Tree::Text(text) if text.split("..").flat_map(Nanos::parse).any(|time| time < Nanos::ZERO) => {
            found.warn(entry, format!("`{}` has a negative duration: remove the minus sign", entry.key));
        }
        Tree::List(values) => values.iter().for_each(|value| check_sign(found, entry, value)),
        Tree::Table(entries) => entries.iter().for_each(|inner| check_sign(found, inner, &inner.value)),
        _ => {}
    }
}

/// Returns whether some seed can choose one of these values.
fn can_be<T: Scalar>(setting: &Setting<T>, values: &[T]) -> bool {
    setting.extremes().into_iter().any(|value| values.contains(value))
}

fn check_cluster(found: &mut Findings<'_>) {
    let scenario = found.scenario;
    let clusters: Vec<ClusterSpec> = scenario.cells().iter().map(|cell| scenario.cluster_in(cell)).collect();
    if clusters.iter().all(|cluster| !can_be(&cluster.indirect_paths, &[true])) {
        ignored_setting(found, "direct_only", "while `indirect_paths` is false: remove one of the two");
    }
    // `[swarm]` can lower either key.
    if scenario.swarm.as_ref().is_some_and(|swarm| can_be(&swarm.knobs, &[true])) {
        return;
    }
    let count: (&str, Interval) = ("snapshot_count", |cluster| &cluster.snapshot_count);
    let every: (&str, Interval) = ("checkpoint_every", |cluster| &cluster.checkpoint_every);
    for ((key, own), (other_key, cap)) in [(count, every), (every, count)] {
        if is_capped(&clusters, own, cap) {
            let why = format!("above `{other_key}`, because the smaller of the two is used: raise `{other_key}` too");
            ignored_setting(found, key, &why);
        }
    }
}

/// Selects one of the two intervals between checkpoints.
type Interval = fn(&ClusterSpec) -> &Setting<u64>;

/// Returns whether `cap` makes two values of `own` equivalent, or all its values equivalent to its default.
fn is_capped(clusters: &[ClusterSpec], own: Interval, cap: Interval) -> bool {
    let reaches = |value: &Setting<u64>, cluster: &ClusterSpec| {
        cap(cluster).extremes().into_iter().max() <= value.extremes().into_iter().min()
    };
    let is_always_cap =
        |value: &&Setting<u64>| clusters.iter().filter(|it| own(it) == *value).all(|it| reaches(value, it));
    let capped: Vec<&Setting<u64>> = clusters.iter().map(own).filter(is_always_cap).collect();
    let defaults = Cluster::defaults().expect("every key of the cluster has a default").open();
    let is_futile = |it: &ClusterSpec| own(it) != cap(it) && reaches(own(it), it) && reaches(own(&defaults), it);
    capped.iter().any(|value| *value != capped[0]) || clusters.iter().all(is_futile)
}

/// Reports a key of `[cluster]`, wherever and under whichever name the file sets it.
fn ignored_setting(found: &mut Findings<'_>, key: &str, why: &str) {
    for section in ["cluster", "matrix"].map(|name| found.section(name)).into_iter().flatten() {
        for entry in section.entries().iter().filter(|entry| Section(section).key_of(&entry.key) == key) {
            found.ignored(section, &entry.key, why);
        }
    }
}

fn check_client(found: &mut Findings<'_>, knobs: &ClientKnobsSpec, table: &Node) {
    found.ignored(table, "api", "because every operation exists in all releases: remove it");
    if !knobs.ops.0.is_empty() {
        for key in KEYS_OF_RANDOM_WORKLOAD {
            found.ignored(table, key, "with `ops`, which replace the random workload: remove it");
        }
        return;
    }
    for (keys, operations) in KEYS_OF_OPERATIONS.iter().filter(|(_, operations)| !knobs.mix.includes(operations)) {
        let why = format!("on the operations in `mix`: add one that uses it, such as `{}`", operations[0].name());
        keys.iter().for_each(|key| found.ignored(table, key, &why));
    }
}

fn check_liveness(found: &mut Findings<'_>, step: &StepSpec, table: &Node) {
    let ActionSpec::Quiesce(quiesce) = &step.action else { return };
    let start = match &step.trigger {
        TriggerSpec::At(at) => at.extremes().into_iter().min().copied(),
        TriggerSpec::After(..) | TriggerSpec::When { .. } => None,
    };
    match quiesce.faulty {
        Some(Selector::All | Selector::Others) => found.ignored(table, "faulty", "with all members: select a minority"),
        Some(Selector::SelfNode) if start.is_some() => {
            found.ignored(table, "faulty", "with `self`, because no member triggers this step: name the member");
        }
        _ => {}
    }
    // A quorum fails the check only after a whole phase without service.
    let end = found.scenario.run_for.as_ref().and_then(|end| end.extremes().into_iter().max().copied());
    if end.is_some_and(|end| end <= start.unwrap_or_default() + Liveness::PHASE_MAX) {
        found.ignored(table, "liveness", "because the run ends before the check can fail: raise `for` in `[run]`");
    }
}

fn check_step(found: &mut Findings<'_>, action: &ActionSpec, table: &Node) {
    let mut needs = |key: &str, is_met: bool, what: &str| {
        if !is_met {
            found.ignored(table, key, &format!("in this step, because it needs {what}"));
        }
    };
    match action {
        ActionSpec::DiskStep(disk) => {
            let fails = disk.error.as_ref().is_some_and(|error| can_be(error, &[DiskError::Eio]));
            needs("fraction", fails, "`error = \"eio\"`");
        }
        ActionSpec::Cut(cut) => {
            let is_zero = |share: &Setting<Share>| share.extremes().iter().all(|share| share.0 == 0.0);
            needs("connections", !cut.connections.as_ref().is_some_and(is_zero), "a fraction above 0");
        }
        ActionSpec::ClockStep(clock) => needs("for", clock.drift.is_some(), "`drift`; an `offset` is permanent"),
        ActionSpec::Restart(restart) => needs("stagger", !restart.node.is_single(), "several members in `node`"),
        ActionSpec::Move(step) => needs("stagger", !step.node.is_single(), "several members in `node`"),
        ActionSpec::Users(users) => needs("gap", users.hold.is_some(), "`for`"),
        ActionSpec::Downgrade(downgrade) => {
            let has_target = can_be(&downgrade.action, &[DowngradeAction::Validate, DowngradeAction::Enable]);
            needs("to", has_target, "the action `validate` or `enable`");
        }
        ActionSpec::Member(member) => {
            use MemberChange::*;
            let changes_a_member = can_be(&member.change, &[Promote, Remove, Update, Replace]);
            needs("node", changes_a_member, "an existing member; a new one gets the next free number");
            needs("start", can_be(&member.change, &[Add, AddLearner]), "the change `add` or `add-learner`");
            needs("rejoin", can_be(&member.change, &[Replace]), "the change `replace`");
        }
        ActionSpec::Operate(operate) => {
            use OperatorAction::*;
            let restores = can_be(&operate.action, &[Restore, RestoreAnyFile, RestoreSubset, Rehearse]);
            needs("etcdutl", restores, "an action that restores a snapshot file");
        }
        _ => {}
    }
}
