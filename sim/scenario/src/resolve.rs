//! Resolves a scenario to one run: one matrix cell and one seed, with a value picked for every range and choice. The
//! printed form of a resolved run is itself a scenario, which repro files use.
//!
//! Values that the simulator picks during the run stay unresolved: spreads (such as latencies and clock offsets) and
//! selectors. Comparisons between cells involve several runs, so they are omitted.

use crate::client::Client;
use crate::cluster::Cluster;
use crate::decision::Decisions;
use crate::defaults;
use crate::expect::{Expect, ExpectKindSpec};
use crate::expr::{EventFilter, Expr, ExprNode, STEP_EVENT};
use crate::field::{Field, ResolveContext, Scalar, quote};
use crate::flags;
use crate::matrix::Cell;
use crate::renamed::{KEYS, PROBES, current_line};
use crate::scenario::{Scenario, VERSION, constants};
use crate::step::{Step, Trigger};
use crate::swarm::Swarm;
use crate::time::Nanos;
use crate::value::Value;
use crate::verb::{Action, Drill};
use std::collections::BTreeMap;
use std::fmt::Write;
use std::time::Duration;

/// The duration of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunLength {
    /// A fixed duration.
    For(Nanos),
    /// Until some time after the last step. This is used when steps wait for events whose time is not known in advance.
    Settled {
        /// The time to continue after the last step has fired and its fault has ended.
        after_last: Nanos,
        /// The minimum duration, which covers the time windows of the expectations.
        at_least: Nanos,
        /// The maximum duration, which applies even if steps are still waiting for their triggers.
        at_most: Nanos,
    },
}

impl RunLength {
    /// Returns the maximum duration of the run.
    pub fn at_most(self) -> Duration {
        let (RunLength::For(length) | RunLength::Settled { at_most: length, .. }) = self;
        Duration::from_nanos(u64::try_from(length.0).unwrap_or(0))
    }
}

/// The time that a run continues after its last step.
const AFTER_LAST_STEP: Nanos = Nanos::from_secs(10);
/// The time that a run continues after `quiesce`, unless the default expectations need longer.
const AFTER_QUIESCE: Nanos = Nanos::from_secs(15);
/// The margin added to the time that the expectations need.
const SLACK: Nanos = Nanos::from_secs(1);
/// The duration of a run without steps.
const WITHOUT_STEPS: Nanos = Nanos::from_secs(30);
/// How long steps may wait for their triggers.
const TRIGGER_TIMEOUT: Nanos = Nanos::from_secs(300);

/// One run of a scenario, with all per-seed random values resolved.
#[derive(Clone, Debug, PartialEq)]
pub struct Resolved {
    /// The scenario's name.
    pub name: String,
    /// The scenario's description.
    pub about: String,
    /// The seed.
    pub seed: u64,
    /// The matrix cell.
    pub cell: Cell,
    /// The default expectations to disable.
    pub opt_out: Vec<String>,
    /// The cluster's settings.
    pub cluster: Cluster,
    /// The client groups.
    pub clients: Vec<Client>,
    /// The steps that apply in this cell.
    pub steps: Vec<Step>,
    /// The settings for random fault injection.
    pub swarm: Option<Swarm>,
    /// The file's own expectations that apply in this cell.
    pub expects: Vec<Expect>,
    /// The duration of the run.
    pub run: RunLength,
    /// The run may end this long after `quiesce`, once no expectation is pending.
    pub settle: Option<Nanos>,
}

impl Scenario {
    /// Picks every value that is chosen once per seed. `cell` must be one of `cells()`.
    pub fn resolve(&self, cell: &Cell, decisions: &mut Decisions) -> Resolved {
        if let Some(variant) = self.variant(cell) {
            let mut resolved = variant.resolve(cell, decisions);
            let added = self.cluster.mutants.0.iter().skip(self.variants[0].cluster.mutants.0.len());
            resolved.cluster.mutants.0.extend(added.cloned());
            return resolved;
        }
        let seed = decisions.seed();
        let mut dice = ResolveContext { decisions, cell };
        let cluster = self.cluster_in(cell).draw(&mut dice, "cluster");
        let clients: Vec<Client> = self
            .clients
            .iter()
            .map(|client| Client {
                id: client.id.clone(),
                knobs: client.knobs.draw(&mut dice, &format!("client.{}", client.id)),
            })
            .collect();
        let mut values = constants(&cluster);
        values.extend(cell.values());
        // A step's values are drawn even in cells that exclude it, so that they are the same in all cells that include
        // it.
        let mut steps = Vec::new();
        for spec in &self.steps {
            let mut step = spec.draw(&mut dice);
            if let Trigger::When { condition, .. } = &mut step.trigger {
                *condition = condition.substitute(&values);
            }
            if Scenario::takes_part(spec.only.as_ref(), cell) {
                steps.push(step);
            }
        }
        // The events of a step that is excluded from this cell never occur.
        let is_absent =
            |event: &EventFilter| event.step.as_ref().is_some_and(|id| !steps.iter().any(|step: &Step| step.id == *id));
        let settled = |part: &Expr| {
            let value = match &part.node {
                ExprNode::Event(event) if is_absent(event) => Value::Bool(false),
                ExprNode::Count(event) if is_absent(event) => Value::Number(0.0),
                _ => return None,
            };
            Some(Expr { node: ExprNode::Literal(value), at: part.at })
        };
        let mut expects = Vec::new();
        for spec in &self.expects {
            if let Some(mut expect) = spec.draw(&mut dice)
                && Scenario::takes_part(spec.only.as_ref(), cell)
                && !expect.starts_after().is_some_and(is_absent)
            {
                for expr in expect.expressions_mut() {
                    *expr = expr.substitute(&values).rewrite(&settled);
                }
                expects.push(expect);
            }
        }
        let swarm = self.swarm.as_ref().map(|swarm| swarm.draw(&mut dice, "swarm"));
        let run = match &self.run_for {
            Some(length) => RunLength::For(Nanos::draw(length, &mut dice, "run.for")),
            None => run_length(&steps, &expects, &cluster, &clients),
        };
        let settle = self.settle.as_ref().map(|settle| Nanos::draw(settle, &mut dice, "run.settle"));
        Resolved {
            name: self.name.clone(),
            about: self.about.clone(),
            seed,
            cell: cell.clone(),
            opt_out: self.opt_out.clone(),
            cluster,
            clients,
            steps,
            swarm,
            expects,
            run,
            settle,
        }
    }

    /// Returns the named expressions that this run must measure for comparisons between cells. The caller evaluates
    /// them at the end of the run and passes the values to `campaign::judge` under these names.
    pub fn metrics(&self, resolved: &Resolved) -> Vec<(String, crate::expr::Expr)> {
        let mut values = constants(&resolved.cluster);
        values.extend(resolved.cell.values());
        let mut metrics = BTreeMap::new();
        for spec in &self.variant(&resolved.cell).unwrap_or(self).expects {
            let ExpectKindSpec::Across(comparison) = &spec.kind else { continue };
            let wanted = [spec.only.as_ref(), comparison.only.as_ref()];
            if wanted.into_iter().all(|only| Scenario::takes_part(only, &resolved.cell)) {
                for metric in comparison.metrics() {
                    metrics.insert(metric.to_string(), metric.substitute(&values));
                }
            }
        }
        metrics.into_iter().collect()
    }
}

/// Returns the time at which each step first fires, or `None` for a step whose time is not known in advance.
fn start_times(steps: &[Step]) -> Vec<Option<Nanos>> {
    let mut times: Vec<Option<Nanos>> = vec![None; steps.len()];
    // Each pass determines the time of at least one more step in a chain of `after` triggers.
    for _ in 0..steps.len() {
        for (i, step) in steps.iter().enumerate() {
            times[i] = match &step.trigger {
                Trigger::At(at) => Some(*at),
                Trigger::After(event, delay) => caused_at(event, steps, &times).map(|at| at + *delay),
                Trigger::When { .. } => None,
            };
        }
    }
    times
}

/// Returns the time of a step's event, if the event occurs as soon as the step fires and that time is known.
fn caused_at(event: &EventFilter, steps: &[Step], times: &[Option<Nanos>]) -> Option<Nanos> {
    let instant = |action: &Action| {
        !matches!(action, Action::Roll(_) | Action::Member(_) | Action::Downgrade(_) | Action::Disarm(_))
    };
    let causes = steps.iter().zip(times).filter(|(step, _)| match &event.step {
        Some(id) => event.name == STEP_EVENT && step.id == *id,
        None => step.action.verb() == event.name,
    });
    let mut first: Option<Nanos> = None;
    for (step, time) in causes {
        let time = time.filter(|_| instant(&step.action))?;
        first = Some(first.map_or(time, |first| first.min(time)));
    }
    first
}

fn run_length(steps: &[Step], expects: &[Expect], cluster: &Cluster, clients: &[Client]) -> RunLength {
    let calls = defaults::slowest_calls(clients.iter().map(|group| &group.knobs)).unwrap_or(Nanos::ZERO);
    let heal = (defaults::heal_time(cluster, calls) + SLACK).max(AFTER_QUIESCE);
    let windows = expects.iter().flat_map(Expect::expressions).filter_map(crate::expr::Expr::last_moment).max();
    let windows = windows.map_or(Nanos::ZERO, |end| end + SLACK);
    let times = start_times(steps);
    let mut end = if steps.is_empty() { WITHOUT_STEPS } else { Nanos::ZERO }.max(windows);
    for (step, start) in steps.iter().zip(&times) {
        let again = step.repeat.as_ref().map_or(Nanos::ZERO, |repeat| repeat.every.times((repeat.times - 1) as f64));
        let after = if matches!(step.action, Action::Quiesce(_)) { heal } else { AFTER_LAST_STEP };
        end = end.max(start.unwrap_or(Nanos::ZERO) + again + step.action.busy() + after);
    }
    let drills = steps.iter().filter(|step| matches!(step.action, Action::Drill(_) | Action::Operate(_)));
    let drills: f64 = drills.map(|step| step.repeat.as_ref().map_or(1.0, |repeat| repeat.times as f64)).sum();
    if steps.iter().any(|step| matches!(&step.action, Action::Quiesce(it) if it.liveness.is_some())) {
        end = end + crate::verb::Liveness::CHECK_MAX;
    } else if times.iter().all(Option::is_some) && drills == 0.0 {
        return RunLength::For(end);
    }
    let quiesces = steps.iter().any(|step| matches!(step.action, Action::Quiesce(_)));
    let after_last = if quiesces { heal } else { AFTER_LAST_STEP };
    RunLength::Settled { after_last, at_least: windows, at_most: end + TRIGGER_TIMEOUT + Drill::TIMEOUT.times(drills) }
}

impl Resolved {
    /// Returns the default expectations of this run, except those that the file replaces with one of the same name.
    pub fn default_expects(&self) -> Vec<Expect> {
        let calls = defaults::slowest_calls(self.clients.iter().map(|group| &group.knobs));
        let mut defaults = defaults::expects(&self.cluster, &self.opt_out, calls);
        defaults.retain(|default| !self.expects.iter().any(|own| own.id == default.id));
        defaults
    }

    /// Returns the time at which each step first fires, or `None` for a step whose time is not known in advance.
    pub fn start_times(&self) -> Vec<Option<Nanos>> {
        start_times(&self.steps)
    }

    /// Returns whether an expectation or a trigger refers to an event with this name.
    pub fn mentions(&self, event: &str) -> bool {
        let is_it = |filter: &EventFilter| filter.name == event;
        let speaks = |expr: &Expr| expr.mentions(event);
        let triggered = |step: &Step| match &step.trigger {
            Trigger::At(_) => false,
            Trigger::After(filter, _) => is_it(filter),
            Trigger::When { condition, .. } => speaks(condition),
        };
        self.expects
            .iter()
            .any(|expect| expect.starts_after().is_some_and(is_it) || expect.expressions().into_iter().any(speaks))
            || self.steps.iter().any(triggered)
    }

    /// Returns whether only behavior that clients can observe is checked.
    pub fn is_black_box(&self) -> bool {
        self.opt_out.iter().any(|out| out == defaults::WHITE_BOX)
    }

    /// Returns the run as a scenario file with one cell and one seed.
    pub fn to_toml(&self) -> String {
        let mut out = String::new();
        let mut line = |text: &str| {
            out.push_str(text);
            out.push('\n');
        };
        line(&format!("scn = {VERSION}"));
        line(&format!("name = {}", quote(&self.name)));
        line(&format!("about = {}", quote(&self.about)));
        if !self.opt_out.is_empty() {
            let names: Vec<String> = self.opt_out.iter().map(|name| quote(PROBES.current(name))).collect();
            line(&format!("opt_out = [{}]", names.join(", ")));
        }
        line("\n[cluster]");
        for (key, value) in self.cluster.literals() {
            if let Some(value) = value
                && (flags::TABLE_KEYS.contains(&key)
                    || self.cell.get(key).or(self.cell.get(KEYS.current(key))).is_none())
            {
                line(&current_line(key, &value));
            }
        }
        // A flag or a path is omitted, because the other sections have the values that it has set.
        let is_kept = |name: &str| flags::is_key(name) || flags::find(name).is_none() && !crate::paths::is_path(name);
        let params = Vec::from_iter(self.cell.0.iter().filter(|(name, _)| is_kept(name)));
        if !params.is_empty() {
            line("\n[matrix]");
            for (name, value) in params {
                line(&format!("{name} = [{}]", value.literal));
            }
        }
        line(&format!("\n[seeds]\nfirst = {}\ncount = 1", self.seed));
        if let RunLength::For(length) = self.run {
            line(&format!("\n[run]\nfor = {}", length.toml()));
            if let Some(settle) = self.settle {
                line(&format!("settle = {}", settle.toml()));
            }
        }
        if let Some(swarm) = &self.swarm {
            line("\n[swarm]");
            for (key, value) in swarm.literals() {
                line(&current_line(key, &value.unwrap_or_default()));
            }
        }
        for client in &self.clients {
            line(&format!("\n[[client]]\nid = {}", quote(&client.id)));
            for (key, value) in client.knobs.literals() {
                if let Some(value) = value {
                    line(&current_line(key, &value));
                }
            }
        }
        for step in &self.steps {
            line(&format!("\n[[step]]\n{}", step_toml(step)));
        }
        for expect in &self.expects {
            line(&format!("\n[[expect]]\nid = {}", quote(&expect.id)));
            for (key, value) in expect.literals() {
                line(&format!("{key} = {value}"));
            }
        }
        out
    }
}

fn step_toml(step: &Step) -> String {
    let mut out = format!("id = {}\n", quote(&step.id));
    let mut key = |name: &str, value: &str| writeln!(out, "{name} = {value}").expect("writing to a String cannot fail");
    match &step.trigger {
        Trigger::At(at) => key("at", &at.toml()),
        Trigger::After(event, delay) => {
            key("after", &quote(&event.to_string()));
            key("delay", &delay.toml());
        }
        Trigger::When { condition, nth, delay } => {
            key("when", &quote(&condition.to_string()));
            key("nth", &nth.to_string());
            key("delay", &delay.toml());
        }
    }
    if let Some(repeat) = &step.repeat {
        key("repeat", &repeat.literal().expect("a repeat has keys"));
    }
    key("do", &quote(step.action.verb()));
    for (name, value) in step.action.current_literals() {
        key(&name, &value);
    }
    out.truncate(out.trim_end().len());
    out
}
