//! Determines what a case must keep when one of the scenario's own expectations fails: the steps that the expectation
//! refers to, and at least one fault of a kind that the original run had. Without them the expectation often fails for
//! an unrelated reason, and the shrunk run is misleading.
//!
//! The exception is an expectation that also fails without any faults. Then no fault has to be kept, and the shrinker
//! reports that first.

use std::collections::BTreeSet;

use evenkeel_scenario::expr::{Expr, ExprNode};
use evenkeel_scenario::{Action, Expect, Resolved};

use crate::triage::placeholder::is_placeholder;

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Network,
    Process,
    Disk,
    Clock,
}

/// The steps and faults that shrinking must preserve.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Needed {
    steps: BTreeSet<String>,
    verbs: BTreeSet<String>,
    faults: BTreeSet<Kind>,
}

fn kind(action: &Action) -> Option<Kind> {
    Some(match action {
        Action::Cut(_)
        | Action::Slow(_)
        | Action::Drop(_)
        | Action::Dup(_)
        | Action::Reorder(_)
        | Action::Reset(_)
        | Action::CutClients(_)
        | Action::SlowClients(_)
        | Action::ResetClients(_)
        | Action::Swizzle(_) => Kind::Network,
        Action::Restart(_) | Action::Pause(_) | Action::Stall(_) | Action::Stop(_) | Action::Attrition(_) => {
            Kind::Process
        }
        Action::DiskStep(_) => Kind::Disk,
        Action::ClockStep(_) => Kind::Clock,
        _ => return None,
    })
}

pub(super) fn is_fault(action: &Action) -> bool {
    kind(action).is_some()
}

impl Needed {
    /// Returns the parts of `resolved` that the expectation `claim` needs.
    pub fn by(claim: &Expect, resolved: &Resolved) -> Needed {
        let mut needed = Needed {
            faults: resolved.steps.iter().filter_map(|step| kind(&step.action)).collect(),
            ..Needed::default()
        };
        let mut name = |filter: &evenkeel_scenario::EventFilter| match &filter.step {
            Some(step) => _ = needed.steps.insert(step.clone()),
            None => _ = needed.verbs.insert(filter.name.clone()),
        };
        claim.starts_after().into_iter().for_each(&mut name);
        for expr in claim.expressions() {
            expr.walk(&mut |part: &Expr| match &part.node {
                ExprNode::Event(filter) | ExprNode::Count(filter) => name(filter),
                ExprNode::TimeTo { to, from } => [Some(to), from.as_ref()].into_iter().flatten().for_each(&mut name),
                _ => {}
            });
        }
        needed.steps.retain(|id| resolved.steps.iter().any(|step| step.id == *id));
        needed.verbs.retain(|verb| resolved.steps.iter().any(|step| step.action.verb() == verb));
        needed
    }

    /// Whether the expectation refers to a fault, which makes it meaningless in a fault-free run.
    pub fn names_a_fault(&self, resolved: &Resolved) -> bool {
        let mut faults = resolved.steps.iter().filter(|step| kind(&step.action).is_some());
        faults.any(|step| self.steps.contains(&step.id) || self.verbs.contains(step.action.verb()))
    }

    /// Whether a case contains everything that is needed.
    pub fn is_in(&self, resolved: &Resolved) -> bool {
        let steps = || resolved.steps.iter();
        self.steps.iter().all(|id| steps().any(|step| step.id == *id && !is_placeholder(step)))
            && self.verbs.iter().all(|verb| steps().any(|step| step.action.verb() == verb))
            && (self.faults.is_empty()
                || steps().filter_map(|step| kind(&step.action)).any(|kind| self.faults.contains(&kind)))
    }
}

/// Removes all faults from a scenario.
pub(super) fn remove_faults(resolved: &mut Resolved) {
    resolved.steps.retain(|step| kind(&step.action).is_none());
    resolved.swarm = None;
}

#[cfg(test)]
mod tests {
    use evenkeel_scenario::{Decisions, Scenario};

    use super::*;

    #[test]
    fn a_claim_keeps_what_it_names_and_one_fault_of_the_kinds_there_were() {
        let text = r#"scn = 1
name = "x"
[[client]]
id = "w"
[[step]]
id = "cable"
at = "1s"
do = "cut"
link = "n1 -/- others"
[[step]]
id = "other"
at = "2s"
do = "restart"
node = "n2"
[[step]]
id = "third"
at = "3s"
do = "pause"
node = "n3"
for = "1s"
[[expect]]
id = "named"
at_end = "max_unavail(w) < 1s during cable"
[[expect]]
id = "unnamed"
at_end = "max_unavail(w) < 1s"
"#;
        let scenario = Scenario::parse(text, "x.toml").expect("a valid scenario");
        let whole = scenario.resolve(&scenario.cells()[0], &mut Decisions::new(0));
        let with = |ids: &[&str]| {
            let mut resolved = whole.clone();
            resolved.steps.retain(|step| ids.contains(&step.id.as_str()));
            resolved
        };
        let needed = |place: usize| Needed::by(&whole.expects[place], &whole);
        for (ids, named, unnamed) in [
            (&["cable", "other"][..], true, true),
            (&["cable"], true, true),
            (&["third"], false, true),
            (&[], false, false),
        ] {
            let case = with(ids);
            assert_eq!((needed(0).is_in(&case), needed(1).is_in(&case)), (named, unnamed), "{ids:?}");
        }
        let mut still = whole.clone();
        remove_faults(&mut still);
        assert!(still.steps.is_empty());
    }
}
