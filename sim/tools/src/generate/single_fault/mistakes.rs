//! Generates a random sequence of an operator's actions and of faults, regardless of any procedure.

use evenkeel_scenario::Word;
use evenkeel_scenario::verb::{Drill, OperatorAction};

use super::super::choice::Choices;
use super::super::value::ms;
use super::super::verb::Verb;
use super::{Fault, Run, START};

pub(super) const SITUATIONS: [(&str, Fault); 1] = [("an operator makes mistakes", operator_makes_mistakes)];

const ACTIONS: (u64, u64) = (4, 12);
/// The probability with which a run may use each kind of action.
const ENABLED: f64 = 0.6;

fn operator_makes_mistakes(run: &mut Run, choices: &mut Choices) {
    run.draft.cluster.set("nodes", 1);
    run.draft.clients[0].set("rate", 1);
    run.draft.clients[0].set("count", 1);
    let size = choices.pick("mistakes/size", &[3, 3, 3, 5]);
    let etcdutl = choices.chance("mistakes/etcdutl", 0.6);
    // Most mistakes go unnoticed only while some members are down.
    let mut actions = vec![("stop", 2.0), ("start", 1.0)];
    let enabled = OperatorAction::ALL.iter().filter(|_| choices.chance("mistakes/enabled", ENABLED));
    actions.extend(enabled.map(|(name, _)| (*name, 1.0)));
    let last = choices.range("mistakes/actions", ACTIONS.0, ACTIONS.1);
    for number in 0..=last {
        let action = if number == 0 { "backup" } else { choices.weighted("mistakes/action", &actions) };
        let step = run.step(START + number as f64 / 100.0, Verb::Operate).with("action", action);
        let mut step = step.with("machine", choices.range("mistakes/machine", 1, size));
        step.set("count", choices.pick("mistakes/count", &[1, 1, size / 2 + 1, size - 1, size]));
        step.set("wait", ms(choices.log("mistakes/wait", 200.0, 8_000.0)));
        for (key, _) in [("five", size == 5), ("etcdutl", etcdutl)].into_iter().filter(|(_, is_set)| *is_set) {
            step.set(key, true);
        }
        run.last_step_ms += Drill::TIMEOUT.to_std().as_millis() as f64;
        if number < last { run.add(step.with("id", format!("action{number}"))) } else { run.end_with(step) }
    }
}
