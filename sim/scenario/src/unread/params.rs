//! Finds the matrix parameters whose values give identical runs, and the conditions that select no cell.
//!
//! A parameter has an effect if it is a setting, or if a step or the condition of an expectation reads it. The `only`,
//! `where` and `across` of an expectation merely select runs, which would all be the same.

use super::Findings;
use crate::decision::Decisions;
use crate::expect::ExpectKindSpec;
use crate::expr::{Expr, ExprNode};
use crate::flags;
use crate::matrix::{Cell, Param, ParamValue};
use crate::resolve::Resolved;
use crate::scenario::Scenario;
use crate::step::TriggerSpec;
use crate::tree::{Node, Tree};

pub(super) fn check(found: &mut Findings<'_>) {
    let scenario = found.scenario;
    let entries = found.section("matrix").map_or(&[][..], Node::entries);
    for (param, entry) in scenario.params.iter().zip(entries) {
        if scenario.matrix.is_setting(&param.name) || crate::paths::is_path(&param.name) {
            continue;
        }
        let name = &param.name;
        if let Some(why) = scenario.matrix.flag_problems.get(name) {
            found.warn(entry, format!("the matrix parameter `{name}` does not set the server's flag: {why}"));
        } else if !is_read(found, name) {
            let advice = advice(name);
            found.warn(entry, format!("the matrix parameter `{name}` has no effect on the runs: {advice}"));
        } else if let Some((a, b)) = equivalent_values(scenario, param) {
            let a = a.plain();
            let b = b.plain();
            let advice = "remove one value, or tell them apart in the `only` of a step";
            found.warn(entry, format!("{name}={a} and {name}={b} give the same runs: {advice}"));
        }
    }
    check_conditions(found);
}

fn advice(name: &str) -> String {
    let misspelled = || flags::nearest_setting(name).map(|near| format!("did you mean \"{near}\"?"));
    let general = || "it is not a key of [cluster], so use it in the `only` or `link.by` of a step".to_owned();
    flags::not_simulated(name).or_else(misspelled).unwrap_or_else(general)
}

/// Returns whether a step, or the condition of an expectation, refers to the parameter.
fn is_read(found: &Findings<'_>, name: &str) -> bool {
    let mut expressions: Vec<Expr> = Vec::new();
    for step in &found.scenario.steps {
        expressions.extend(step.only.clone());
        if let TriggerSpec::When { condition, .. } = &step.trigger {
            expressions.push(condition.clone());
        }
    }
    for expect in &found.scenario.expects {
        match &expect.kind {
            ExpectKindSpec::Run { kind, .. } => expressions.extend(kind.expressions().into_iter().cloned()),
            ExpectKindSpec::Across(comparison) => expressions.push(comparison.compare.clone()),
        }
    }
    let mut is_named = false;
    for expr in &expressions {
        expr.walk(&mut |part| is_named |= matches!(&part.node, ExprNode::Name(it) if it == name));
    }
    let chooses_link = |step: &Node| {
        let by = step.entry("link").and_then(|link| link.value.entry("by"));
        by.is_some_and(|by| matches!(&by.value.tree, Tree::Text(it) if flags::with_underscores(it) == name))
    };
    is_named || found.tables("step").iter().any(chooses_link)
}

/// Returns two values of the parameter that give the same runs, whatever the other parameters are.
fn equivalent_values<'p>(scenario: &Scenario, param: &'p Param) -> Option<(&'p ParamValue, &'p ParamValue)> {
    let cells = scenario.cells();
    let runs_with = |value: &ParamValue| -> Vec<Resolved> {
        let cells = cells.iter().filter(|cell| cell.get(&param.name) == Some(value));
        cells.map(|cell| scenario.resolve(cell, &mut Decisions::new(0))).collect()
    };
    let runs: Vec<Vec<Resolved>> = param.values.iter().map(runs_with).collect();
    let mut pairs = (0..runs.len()).flat_map(|second| (0..second).map(move |first| (first, second)));
    let (first, second) =
        pairs.find(|(first, second)| runs[*first].iter().zip(&runs[*second]).all(|(a, b)| is_same(scenario, a, b)))?;
    Some((&param.values[first], &param.values[second]))
}

/// Returns whether two runs have the same steps, and agree in the expectations and metrics that both have.
fn is_same(scenario: &Scenario, a: &Resolved, b: &Resolved) -> bool {
    let metrics_a = scenario.metrics(a);
    let metrics_b = scenario.metrics(b);
    a.steps == b.steps
        && a.expects.iter().all(|one| b.expects.iter().all(|other| one.id != other.id || one == other))
        && metrics_a.iter().all(|one| metrics_b.iter().all(|other| one.0 != other.0 || one == other))
}

/// Reports the steps and expectations that apply in no cell.
fn check_conditions(found: &mut Findings<'_>) {
    const NO_CELL: &str = "no cell meets this condition, so";
    let scenario = found.scenario;
    let cells = found.scenario.cells();
    let selects_none = |conditions: &[Option<&Expr>]| {
        let meets = |cell: &Cell| conditions.iter().all(|only| Scenario::takes_part(*only, cell));
        !cells.iter().any(meets)
    };
    for (step, table) in scenario.steps.iter().zip(found.tables("step")) {
        if let Some(only) = table.entry("only").filter(|_| selects_none(&[step.only.as_ref()])) {
            found.warn(only, format!("{NO_CELL} the step never runs: change the condition, or remove the step"));
        }
    }
    for (expect, table) in scenario.expects.iter().zip(found.tables("expect")) {
        let among = match &expect.kind {
            ExpectKindSpec::Across(comparison) => comparison.only.as_ref(),
            ExpectKindSpec::Run { .. } => None,
        };
        let entry = table.entry("where").or(table.entry("only"));
        if let Some(entry) = entry.filter(|_| selects_none(&[expect.only.as_ref(), among])) {
            found.warn(entry, format!("{NO_CELL} the expectation is never checked: change the condition"));
        }
    }
}
