//! Finds the conditions and triggers that are valid, but that can never become true.

use super::Findings;
use crate::expect::{ExpectKind, ExpectKindSpec};
use crate::expr::{EventFilter, Expr, ExprNode, Op};
use crate::step::{StepSpec, TriggerSpec};
use crate::tree::Node;

/// The actions that send no request, and therefore have neither `STEP.done` nor `STEP.rejected`.
const WITHOUT_OUTCOME: &[&str] =
    &["cut", "slow", "drop", "dup", "reorder", "restart", "pause", "stop", "clock", "bind", "mark", "quiesce"];

pub(super) fn check(found: &mut Findings<'_>) {
    let scenario = found.scenario;
    for (step, table) in scenario.steps.iter().zip(found.tables("step")) {
        check_time(found, step, table);
        match &step.trigger {
            TriggerSpec::At(_) => {}
            TriggerSpec::After(event, _) => check_event(found, event, table, "after"),
            TriggerSpec::When { condition, .. } => check_condition(found, condition, table, "when"),
        }
    }
    for (expect, table) in scenario.expects.iter().zip(found.tables("expect")) {
        let ExpectKindSpec::Run { kind, .. } = &expect.kind else { continue };
        let key = match kind {
            ExpectKind::Always(_) => "always",
            ExpectKind::Never(_) => "never",
            ExpectKind::AtEnd(_) => "at_end",
            ExpectKind::Sometimes(_) => "sometimes",
            ExpectKind::Ratio { .. } => "ratio",
            ExpectKind::Within { after, .. } => {
                check_event(found, after, table, "after");
                "that"
            }
        };
        for condition in kind.expressions() {
            check_condition(found, condition, table, key);
        }
    }
}

fn warn(found: &mut Findings<'_>, table: &Node, key: &str, message: String) {
    if let Some(entry) = table.entry(key) {
        found.warn(entry, message);
    }
}

fn check_time(found: &mut Findings<'_>, step: &StepSpec, table: &Node) {
    let (TriggerSpec::At(at), Some(end)) = (&step.trigger, &found.scenario.run_for) else { return };
    if end.extremes().into_iter().max() < at.extremes().into_iter().min() {
        warn(found, table, "at", "the run ends before this step: raise `for` in `[run]`".to_owned());
    }
}

fn check_event(found: &mut Findings<'_>, event: &EventFilter, table: &Node, key: &str) {
    let Some(step) = found.scenario.steps.iter().find(|step| Some(&step.id) == event.step.as_ref()) else { return };
    let verb = step.action.verb();
    if ["done", "refused"].contains(&event.name.as_str()) && WITHOUT_OUTCOME.contains(&verb) {
        let advice = "use the step's ID, or an event such as `heal` or `boot`";
        warn(found, table, key, format!("`{event}` never occurs, because `{verb}` sends no request: {advice}"));
    }
}

fn check_condition(found: &mut Findings<'_>, condition: &Expr, table: &Node, key: &str) {
    let is_probe = |expr: &Expr, name: &str| matches!(&expr.node, ExprNode::Probe(call) if call.name == name);
    let is_role_and_name = |role: &Expr, name: &Expr| is_probe(role, "role") && is_probe(name, "leader");
    condition.walk(&mut |part| match &part.node {
        ExprNode::Event(event) | ExprNode::Count(event) | ExprNode::TimeTo { to: event, .. } => {
            check_event(found, event, table, key);
        }
        ExprNode::Binary(Op::Eq | Op::Ne, a, b) if is_role_and_name(a, b) || is_role_and_name(b, a) => {
            let message =
                "`leader` is a member's name, such as 'n2', and never equals a role: write 'leader' in quotes";
            warn(found, table, key, message.to_owned());
        }
        _ => {}
    });
}
