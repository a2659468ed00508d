//! Keeps the reason of a failure the same, by requiring that a case passes once its cause is removed.
//!
//! A signature alone cannot do that. An expectation also fails if nothing is left to measure, or if the run has become too short.

use evenkeel_scenario::expr::{Expr, ExprNode, STEP_EVENT};
use evenkeel_scenario::verb::{Mark, Name};
use evenkeel_scenario::{Action, Cluster, EventFilter, Expect, ExpectKind, MutantList, Resolved, Trigger};

use super::needed::is_fault;

/// What must be removed for the original run to pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Control {
    Mutants,
    /// The faults still fire and last as long, but do nothing.
    Faults,
    /// In addition, the cluster has the default settings.
    FaultsAndSettings,
}

impl Control {
    pub fn apply(self, resolved: &mut Resolved) {
        if self == Control::Mutants {
            resolved.cluster.mutants = MutantList::default();
            return;
        }
        neutralize_faults(resolved);
        if self == Control::FaultsAndSettings {
            let Cluster { nodes, sites, release, build, .. } = resolved.cluster.clone();
            let defaults = Cluster::defaults().expect("every key of the cluster has a default");
            resolved.cluster = Cluster { nodes, sites, release, build, ..defaults };
        }
    }
}

/// Turns each fault into a marker. What referred to its action then refers to the first marker of that kind.
fn neutralize_faults(resolved: &mut Resolved) {
    let mut replaced: Vec<(&str, String)> = Vec::new();
    for step in resolved.steps.iter_mut().filter(|step| is_fault(&step.action)) {
        replaced.push((step.action.verb(), step.id.clone()));
        let hold = Some(step.action.busy()).filter(|busy| 0 < busy.0);
        step.action = Action::Mark(Mark { name: Name("removed_fault".to_owned()), hold });
    }
    let redirect = |filter: &mut EventFilter| {
        let is_meant =
            |(verb, id): &&(&str, String)| filter.step.as_ref().map_or(*verb == filter.name, |step| step == id);
        if let Some((_, id)) = replaced.iter().find(is_meant) {
            *filter = EventFilter { step: Some(id.clone()), ..EventFilter::named(STEP_EVENT) };
        }
    };
    for step in &mut resolved.steps {
        match &mut step.trigger {
            Trigger::After(filter, _) => redirect(filter),
            Trigger::When { condition, .. } => redirect_in(condition, &redirect),
            Trigger::At(_) => {}
        }
    }
    for expect in &mut resolved.expects {
        if let ExpectKind::Within { after, .. } = &mut expect.kind {
            redirect(after);
        }
        expect.expressions_mut().into_iter().for_each(|expr| redirect_in(expr, &redirect));
    }
    resolved.swarm = None;
}

fn redirect_in(expr: &mut Expr, redirect: &dyn Fn(&mut EventFilter)) {
    *expr = expr.rewrite(&|part| {
        let mut part = part.clone();
        match &mut part.node {
            ExprNode::Event(filter) | ExprNode::Count(filter) => redirect(filter),
            ExprNode::TimeTo { to, from } => from.iter_mut().chain([to]).for_each(redirect),
            _ => return None,
        }
        Some(part)
    });
}

/// Whether an expectation measures the client group with this ID.
pub(super) fn measures(expect: &Expect, group: &str) -> bool {
    let mut is_measured = false;
    for expr in expect.expressions() {
        expr.walk(&mut |part| {
            if let ExprNode::Probe(call) = &part.node {
                is_measured |= call.client().is_some_and(|named| named.is_none_or(|named| named == group));
            }
        });
    }
    is_measured
}
