//! Determines which parts of a scenario can run against real processes, and gives a reason for each part that is
//! skipped.
//!
//! With real processes, the simulator does not drop single messages, slow down disks, skew clocks or cut power, and it
//! cannot inspect a member's Raft log. Steps that need any of these are skipped. An expectation is not evaluated if it
//! depends on state that cannot be observed or on a skipped step. For `always` and `never`, the operands that can be
//! evaluated are kept.

use std::collections::BTreeSet;

use evenkeel_scenario::client::Mix;
use evenkeel_scenario::cluster::Cluster;
use evenkeel_scenario::expr::{ExprNode, Op, STEP_EVENT};
use evenkeel_scenario::registry::POINT;
use evenkeel_scenario::step::{Step, Trigger};
use evenkeel_scenario::verb::{Action, Cut, MemberChange, RestartKind, Slow};
use evenkeel_scenario::{EventFilter, Expect, ExpectKind, Expr, Resolved};
use evenkeel_sim_base::record::real_outcome::{Part, Skipped};

use crate::cluster::process::members::ProcessEnv;
use crate::program::Spec;

/// The part of a scenario that can run against real processes, and what was removed from it.
pub struct Fit {
    /// The scenario to run.
    pub resolved: Resolved,
    /// The `at_end` expectations of a scenario with skipped steps or settings. They are evaluated, but cannot fail the
    /// run.
    pub doubtful: Vec<Expect>,
    /// The skipped steps, settings and expectations.
    pub skipped: Vec<Skipped>,
}

/// Removes everything that cannot be executed or evaluated with real processes.
pub fn fit(mut resolved: Resolved, env: &ProcessEnv, programs: Option<&Spec>) -> Fit {
    let mut skipped = settings(&resolved.cluster, env);
    if programs.is_some() {
        Spec::replace_clients(&mut resolved);
    }
    resolved.opt_out.extend(env.store.lacks.iter().filter(|name| !evenkeel_scenario::verb::is_verb(name)).cloned());
    skipped.extend(clients(&mut resolved));
    for group in resolved.clients.iter_mut().filter(|group| group.knobs.proxy && env.store.proxy_binary().is_none()) {
        group.knobs.proxy = false;
        let why = "it needs the program `evenkeel` on the PATH".to_owned();
        skipped.push(Skipped::new(Part::Proxy(group.id.clone()), why));
    }
    for step in &mut resolved.steps {
        if let Action::Quiesce(quiesce) = &mut step.action
            && quiesce.liveness.take().is_some()
        {
            let why = "locks can be checked only inside the members".to_owned();
            skipped.push(Skipped::new(Part::Expectation("liveness".to_owned()), why));
        }
    }
    let mut missing = Missing::default();
    let all = std::mem::take(&mut resolved.steps);
    // A step may wait for one that comes later in the file, so repeat until nothing changes.
    loop {
        let before = missing.steps.len();
        for step in &all {
            if !missing.steps.contains(&step.id)
                && let Some(why) = why_not(step, &missing, env, programs)
            {
                missing.steps.insert(step.id.clone());
                skipped.push(Skipped::new(Part::Step(step.id.clone()), why));
            }
        }
        if missing.steps.len() == before {
            break;
        }
    }
    resolved.steps = all.iter().filter(|step| !missing.steps.contains(&step.id)).cloned().collect();
    let played: BTreeSet<&str> = resolved.steps.iter().map(|step| step.action.verb()).collect();
    missing.verbs = all.iter().map(|step| step.action.verb()).filter(|verb| !played.contains(verb)).collect();

    // Skipped settings also change the scenario.
    let whole = missing.steps.is_empty();
    let exact = skipped.is_empty();
    for default in resolved.default_expects() {
        let reason = default.expressions().into_iter().find_map(|expr| missing.of(expr));
        if let Some(why) = reason {
            skipped.push(Skipped::new(Part::Expectation(default.id.clone()), why));
            resolved.opt_out.push(default.id);
        }
    }
    let mut doubtful = Vec::new();
    for expect in std::mem::take(&mut resolved.expects) {
        let id = expect.id.clone();
        match judged(expect, &missing) {
            (Some(expect), why) => {
                skipped.extend(why.map(|why| Skipped::new(Part::Conditions(id.clone()), why)));
                match expect.kind {
                    ExpectKind::Sometimes(_) | ExpectKind::Ratio { .. } if !whole => {
                        let why = "some steps of the scenario are skipped".to_owned();
                        skipped.push(Skipped::new(Part::Expectation(id), why));
                    }
                    ExpectKind::AtEnd(_) if !exact => doubtful.push(expect),
                    _ => resolved.expects.push(expect),
                }
            }
            (None, why) => {
                skipped.push(Skipped::new(Part::Expectation(id), why.expect("a skipped expectation has a reason")))
            }
        }
    }
    Fit { resolved, doubtful, skipped }
}

/// The skipped steps, which triggers and expectations cannot refer to.
#[derive(Default)]
struct Missing {
    steps: BTreeSet<String>,
    /// The verbs all of whose steps are skipped.
    verbs: BTreeSet<&'static str>,
}

/// The probes and events that cannot be observed from outside a member, each with the reason.
const UNSEEN: &[(&str, &str)] = &[
    ("log_match", "a real server does not expose its Raft log"),
    ("committed_never_lost", "a real server does not expose its Raft log"),
    ("ledger", "a real server does not expose its messages or its durable state"),
    ("log_entries", "a real server does not expose its in-memory state"),
    ("log_bytes", "a real server does not expose its in-memory state"),
    ("metrics.problems", "real runs do not read these counters"),
    ("unexplained_exit", "real runs do not know the faults of each process"),
    ("net.sent", "a real server does not expose its messages"),
    ("log.warning", "real runs do not parse the servers' logs"),
    ("snapshots_sent", "a real server does not report snapshots"),
    ("snapshots_installed", "a real server does not report snapshots"),
    ("snapshot", "a real server does not report snapshots"),
    ("snapshot_begin", "a real server does not report snapshots"),
    ("login", "clients do not authenticate in real runs"),
    ("denied", "clients do not authenticate in real runs"),
    ("checkpoint", "a real server does not report checkpoints"),
    ("storage.migrate", "a real server does not report migrations"),
    ("fault.power_loss", "killing a process loses no data, because the page cache survives"),
    (POINT, "a release build has no failpoints"),
];

impl Missing {
    /// Returns the reason why an expression cannot be evaluated, if there is one.
    fn of(&self, expr: &Expr) -> Option<String> {
        let mut found = None;
        expr.walk(&mut |part| {
            let why = match &part.node {
                ExprNode::Probe(call) => unseen(call.name),
                ExprNode::Event(filter) | ExprNode::Count(filter) => self.event(filter),
                ExprNode::TimeTo { to, from } => self.event(to).or(from.as_ref().and_then(|from| self.event(from))),
                _ => None,
            };
            found = found.take().or(why);
        });
        found
    }

    fn event(&self, filter: &EventFilter) -> Option<String> {
        let gone = |what: &str| format!("{what} is skipped");
        match &filter.step {
            Some(step) if self.steps.contains(step) => return Some(gone(&format!("step {step}"))),
            None if filter.name != STEP_EVENT && self.verbs.contains(filter.name.as_str()) => {
                return Some(gone(&format!("every step `{}`", filter.name)));
            }
            _ => {}
        }
        unseen(&filter.name)
    }
}

fn unseen(name: &str) -> Option<String> {
    UNSEEN.iter().find(|(unseen, _)| *unseen == name).map(|(name, why)| format!("{name}: {why}"))
}

/// Removes from the client groups what real runs do not have.
fn clients(resolved: &mut Resolved) -> Vec<Skipped> {
    let mut skipped = Vec::new();
    resolved.clients.retain_mut(|group| {
        let mut skip = |why: &str| skipped.push(Skipped::new(Part::Client(group.id.clone()), why.to_owned()));
        if group.knobs.location.is_some() {
            skip("`location` is ignored, because all real clients reach the members directly");
        }
        if group.knobs.gateway.take().is_some() {
            skip("`gateway` is ignored, because all real clients use gRPC");
        }
        if group.knobs.mix.includes(Mix::LOCKING) {
            skip("locks and elections can be checked only inside the members");
            group.knobs.mix.0.retain(|(operation, _)| !Mix::LOCKING.contains(operation));
        }
        !group.knobs.mix.0.is_empty()
    });
    skipped
}

/// Returns the reason why a step must be skipped, if there is one.
fn why_not(step: &Step, missing: &Missing, env: &ProcessEnv, programs: Option<&Spec>) -> Option<String> {
    let trigger = match &step.trigger {
        Trigger::At(_) => None,
        Trigger::After(filter, _) => missing.event(filter),
        Trigger::When { condition, .. } => missing.of(condition),
    };
    unsupported(&step.action, env, programs).or(trigger.map(|why| format!("its trigger cannot fire: {why}")))
}

/// Returns the reason why an action cannot be carried out on real processes, if there is one.
pub fn unsupported(action: &Action, env: &ProcessEnv, programs: Option<&Spec>) -> Option<String> {
    let store = &env.store;
    let why = match action {
        _ if store.lacks.iter().any(|verb| verb == action.verb()) => Some("the store does not support it"),
        _ if action.instance().is_some() && programs.is_none() => Some("it needs a program under test"),
        Action::Cut(Cut { connections: Some(_), .. }) => Some("the proxies act on all connections of a link"),
        Action::Cut(Cut { matching: Some(_), .. } | Cut { larger_than: Some(_), .. })
        | Action::Slow(Slow { matching: Some(_), .. })
        | Action::Drop(_)
        | Action::Dup(_)
        | Action::Reorder(_) => Some("the proxies act on connections, not on single messages"),
        Action::Roll(_) | Action::Downgrade(_) if !store.uses("release") && env.old.is_none() => {
            Some("the store cannot behave as another release, and no older binary is given")
        }
        Action::Member(step) if step.change == MemberChange::Replace && !store.uses("replace") => {
            Some("the store cannot replace a member in one step")
        }
        Action::DiskStep(step) if step.wiped == Some(true) => Some("the disk of a real server cannot be wiped"),
        Action::Users(_) if programs.is_some() => Some("a program gets its users from --user or --setup"),
        Action::Restore(_) if programs.is_some() => {
            store.restore_binary().is_none().then_some("the program of the store's `restore_command` was not found")
        }
        Action::Users(_) | Action::Permit(_) => {
            Some("a real server does not report at which revision its users change")
        }
        Action::Archive(_)
        | Action::Backup(_)
        | Action::Restore(_)
        | Action::Recover(_)
        | Action::Drill(_)
        | Action::Operate(_) => Some("real runs do not start a second cluster"),
        Action::Member(step) if step.rejoin == Some(true) => Some("real runs do not corrupt files"),
        Action::Move(_) => Some("real runs do not change a member's program"),
        Action::LimitClients(_) => Some("real runs have no file of limits"),
        Action::Misbehave(_) => Some("real runs have no misbehaving client"),
        Action::Corrupt(_) => Some("a release build cannot be made to corrupt its data"),
        Action::PauseClients(_) => Some("the clients run in the simulator's own process"),
        Action::Stall(_) => Some("a release build has no failpoints"),
        Action::DiskStep(_) => Some("the behavior of real disks cannot be controlled"),
        Action::ClockStep(_) => Some("processes share the machine's clock"),
        Action::Restart(restart) if restart.build.is_some() => Some("real runs use an older binary only in a `roll`"),
        Action::Restart(restart) if restart.kind == RestartKind::PowerLoss => {
            Some("the page cache survives a killed process")
        }
        Action::Attrition(attrition) if attrition.kind == RestartKind::PowerLoss => {
            Some("the page cache survives a killed process")
        }
        _ => None,
    };
    why.map(str::to_owned).or_else(|| programs?.obstacle(action))
}

/// Returns the part of an expectation that can be evaluated, and the reason if that is not all of it.
fn judged(mut expect: Expect, missing: &Missing) -> (Option<Expect>, Option<String>) {
    let split = match &expect.kind {
        ExpectKind::Always(expr) => Some((Op::And, expr)),
        ExpectKind::Never(expr) => Some((Op::Or, expr)),
        _ => None,
    };
    if let Some((op, expr)) = split {
        let mut why = None;
        let Some(rest) = keep(op, expr, missing, &mut why) else { return (None, why) };
        expect.kind = if op == Op::And { ExpectKind::Always(rest) } else { ExpectKind::Never(rest) };
        return (Some(expect), why);
    }
    let after = expect.starts_after().and_then(|filter| missing.event(filter));
    let why = after.or_else(|| expect.expressions().into_iter().find_map(|expr| missing.of(expr)));
    if why.is_some() { (None, why) } else { (Some(expect), None) }
}

/// Keeps the operands of `op` that can be evaluated.
fn keep(op: Op, expr: &Expr, missing: &Missing, why: &mut Option<String>) -> Option<Expr> {
    if let ExprNode::Binary(found, left, right) = &expr.node
        && *found == op
    {
        return match (keep(op, left, missing, why), keep(op, right, missing, why)) {
            (Some(left), Some(right)) => {
                let node = ExprNode::Binary(op, Box::new(left), Box::new(right));
                Some(Expr { node, ..expr.clone() })
            }
            (left, right) => left.or(right),
        };
    }
    match missing.of(expr) {
        Some(reason) => {
            why.get_or_insert(reason);
            None
        }
        None => Some(expr.clone()),
    }
}

/// Returns the settings that differ from their defaults and cannot be applied to a real server.
fn settings(cluster: &Cluster, env: &ProcessEnv) -> Vec<Skipped> {
    /// The settings that a store has if its description uses the placeholder.
    const PLACEHOLDERS: &[(&str, &str)] = &[
        ("tick", "heartbeat_ms"),
        ("heartbeat_ticks", "heartbeat_ms"),
        ("election_ticks", "election_ms"),
        ("pre_vote", "pre_vote"),
        ("tick_advance", "tick_advance"),
        ("snapshot_count", "snapshot_count"),
        ("checkpoint_every", "snapshot_count"),
        ("snapshot_catchup", "snapshot_catchup"),
        ("snapshot_rate", "snapshot_rate"),
        ("quota", "quota"),
        ("watch_progress", "watch_progress_ms"),
        ("auth_token_ttl", "auth_token_ttl_s"),
        ("release", "release"),
    ];
    const UNSUPPORTED_SETTINGS: &[(&str, &str)] = &[
        ("build", "real runs use an older binary only in a `roll`"),
        ("check_quorum", "a release build always has check-quorum enabled"),
        ("segment_bytes", "real runs use the server's built-in value"),
        ("snapshot_piece", "real runs use the server's built-in value"),
        ("raft_log_bytes", "real runs use the server's built-in value"),
        ("lease_checkpoint", "real runs use the server's built-in value"),
        ("corrupt_check", "real runs use the server's built-in value"),
        ("auto_compaction", "the watch checker cannot observe when a real server compacts"),
        ("auto_compaction_revisions", "the watch checker cannot observe when a real server compacts"),
        ("watch_fragment", "real runs use the server's built-in value"),
        ("watch_batch", "real runs use the server's built-in value"),
        ("watch_log", "real runs use the server's built-in value"),
        ("limits", "real runs use the server's built-in values"),
        ("net", "the loopback interface has no loss and almost no latency"),
        ("round_trips", "the loopback interface has almost no latency"),
        ("disk", "the behavior of real disks cannot be controlled"),
        ("clock", "processes share the machine's clock"),
        ("mutants", "a release build has no mutants"),
        ("switches", "a release build cannot switch mechanisms off"),
    ];
    let normal = Cluster::defaults().expect("every key has a default").literals();
    let differs = |(name, value): &(&'static str, Option<String>)| normal.iter().all(|(n, v)| n != name || v != value);
    let told = cluster.literals().into_iter().filter(differs);
    told.filter_map(|(name, value)| {
        let is_lacking = PLACEHOLDERS.iter().any(|(key, placeholder)| *key == name && !env.store.uses(placeholder));
        let unsupported = UNSUPPORTED_SETTINGS.iter().find(|(key, _)| *key == name).map(|(_, why)| *why);
        let why = unsupported.or(is_lacking.then_some("the store has no such setting"))?;
        Some(Skipped::new(Part::Setting(name.to_owned(), value.unwrap_or_default()), why.to_owned()))
    })
    .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_scenario::{Decisions, Scenario};

    const STORY: &str = r#"
scn = 1
name = "story"
about = "Some of it needs a simulated world."

[cluster]
segment_bytes = 65536

[[client]]
id = "w"

[[step]]
id = "power"
at = "1s"
do = "restart"
node = "leader"
kind = "power_loss"

[[step]]
id = "next"
after = "power"
do = "transfer"

[[step]]
id = "killed"
at = "5s"
do = "restart"
node = "leader"

[[expect]]
id = "safe"
always = "log_match && leaders_per_term <= 1 && linearizable(kv)"

[[expect]]
id = "after it"
within = "5s"
after = "next.done"
that = "all(progress)"

[[expect]]
id = "changes"
at_end = "count(elected) >= 9"
"#;

    #[test]
    fn what_needs_a_simulated_world_is_named_and_the_rest_is_played() {
        let scenario = Scenario::parse(STORY, "story.toml").expect("a valid file");
        let mut decisions = Decisions::new(0);
        let env = ProcessEnv::of(crate::cluster::process::store::Store::evenkeel("evenkeel".as_ref()));
        let fit = fit(scenario.resolve(&scenario.cells()[0], &mut decisions), &env, None);
        let told: Vec<String> =
            fit.skipped.iter().map(|skipped| format!("{}: {}", skipped.what, skipped.why)).collect();
        let unseen = "a real server does not expose its Raft log";
        assert_eq!(
            told,
            [
                "setting segment_bytes = 65536: real runs use the server's built-in value".to_owned(),
                "step power: the page cache survives a killed process".to_owned(),
                "step next: its trigger cannot fire: step power is skipped".to_owned(),
                format!("expectation log_match: log_match: {unseen}"),
                format!("expectation committed_never_lost: committed_never_lost: {unseen}"),
                "expectation ledger: ledger: a real server does not expose its messages or its durable state"
                    .to_owned(),
                format!("expectation safe, in part: log_match: {unseen}"),
                "expectation after it: step next is skipped".to_owned(),
            ]
        );
        assert_eq!(fit.resolved.steps.iter().map(|step| step.id.as_str()).collect::<Vec<_>>(), ["killed"]);
        assert_eq!(fit.resolved.expects.iter().map(|expect| expect.id.as_str()).collect::<Vec<_>>(), ["safe"]);
        let ExpectKind::Always(safe) = &fit.resolved.expects[0].kind else { panic!("it was an always") };
        assert_eq!(safe.to_string(), "leaders_per_term <= 1 && linearizable(kv)");
        assert_eq!(fit.doubtful.iter().map(|expect| expect.id.as_str()).collect::<Vec<_>>(), ["changes"]);
    }
}
