//! The liveness check of `quiesce` in generated runs, and the faults that last through it.
//!
//! The check has priority over the features that conflict with it. [`super::exclusions`] lists those.

use evenkeel_scenario::Selector::{Leader, Minority, Others, Random, RandomFollower};
use evenkeel_scenario::Word;
use evenkeel_scenario::verb::Liveness;

use super::choice::Choices;
use super::draft::{Draft, Table, table};
use super::faults;
use super::knobs::Frame;
use super::profile::Family;
use super::value::{bound, decimal, fraction, ms, ms_range, one_way, two_way};
use super::verb::Verb;

/// The kinds of checks with their weights.
const KINDS: [(Liveness, f64); 3] =
    [(Liveness::LastingFaults, 14.0), (Liveness::MinorityLoss, 1.0), (Liveness::Relayed, 1.0)];
/// After these faults and operations, a quorum may need the data of another member.
const NEED_OTHERS: [Family; 4] = [Family::Membership, Family::Releases, Family::Rot, Family::Corruption];
/// The name of the members that keep their faults, and the ID of the step that chooses them.
const FAULTY: &str = "faulty";
const CHOICE: &str = "faulty_chosen";
/// The most lasting faults that are added to those which happen to be active at `quiesce`.
const FAULTS_MAX: u64 = 3;

/// Chooses the check of a run, unless its cluster tolerates no failure.
pub(super) fn plan(frame: &mut Frame, choices: &mut Choices) {
    frame.liveness = (3 <= frame.nodes).then(|| choices.weighted("liveness/kind", &KINDS));
    if frame.has_lasting_faults() {
        frame.families.retain(|family| !NEED_OTHERS.contains(family));
        frame.families.extend(frame.families.is_empty().then_some(Family::Cuts));
    }
}

/// Adds the planned check to a run, which must end early once the cluster has recovered.
pub(super) fn add(draft: &mut Draft, frame: &Frame, liveness: Liveness, choices: &mut Choices) {
    let check_ms = Liveness::CHECK_MAX.to_std().as_millis() as f64;
    let quiesce = draft.steps.iter_mut().find(|step| step.does(Verb::Quiesce)).expect("every run has this step");
    quiesce.set("liveness", liveness.name());
    if frame.has_lasting_faults() {
        quiesce.set("faulty", bound(FAULTY));
        draft.steps.splice(0..0, lasting_faults(frame, choices));
    }
    draft.run.set("for", ms(draft.run.millis("for").expect("generated times are in milliseconds") + check_ms));
    draft.mention("liveness");
}

/// Returns the steps that choose a minority, and give it faults without an end.
fn lasting_faults(frame: &Frame, choices: &mut Choices) -> Vec<Table> {
    let at = frame.moment("lasting/at", choices);
    let members = choices.weighted("lasting/members", &[(Leader, 5.0), (Minority, 3.0), (RandomFollower, 1.0)]);
    let mut steps = vec![Table::step(at, Verb::Bind).with("id", CHOICE).with(FAULTY, members)];
    for number in 0..choices.range("lasting/count", 1, FAULTS_MAX) {
        let label = format!("lasting/{number}");
        let delay = choices.log(&format!("{label}/delay"), 1.0, (frame.until_ms - at) / 2.0 + 1.0);
        let step = table! { after = CHOICE, delay = ms(delay) };
        let make = choices.weighted(&format!("{label}/part"), &[(of_link as Fault, 3.0), (of_machine, 2.0)]);
        steps.push(make(step, frame, &|what| format!("{label}/{what}"), choices));
    }
    steps
}

/// Completes a step. The function turns a word into the label of a choice.
type Fault = fn(Table, &Frame, &dyn Fn(&str) -> String, &mut Choices) -> Table;

fn of_link(step: Table, frame: &Frame, label: &dyn Fn(&str) -> String, choices: &mut Choices) -> Table {
    let peers = choices.weighted(&label("peers"), &[(Others, 3.0), (Random(frame.nodes / 2 + 1), 1.0)]);
    let outwards = one_way(bound(FAULTY), peers.clone());
    let inwards = one_way(peers.clone(), bound(FAULTY));
    let link =
        choices.weighted(&label("link"), &[(two_way(bound(FAULTY), peers), 2.0), (outwards, 1.0), (inwards, 1.0)]);
    let verb = choices.weighted(&label("verb"), &[(Verb::Cut, 4.0), (Verb::Slow, 1.0), (Verb::Drop, 1.0)]);
    let step = step.with("do", verb).with("link", link);
    match verb {
        Verb::Cut if choices.chance(&label("gray"), 0.35) => faults::gray(step, frame, &label("gray"), choices),
        Verb::Cut => faults::kinds(step, &label("kinds"), 0.3, choices),
        Verb::Slow => {
            let late = choices.log(&label("late"), frame.election_ms / 10.0, 3.0 * frame.election_ms);
            step.with("add", ms_range(late / 2.0, late))
        }
        _ => step.with("share", fraction(choices.log(&label("share"), 0.05, 0.9))),
    }
}

fn of_machine(step: Table, frame: &Frame, label: &dyn Fn(&str) -> String, choices: &mut Choices) -> Table {
    // A pause and a restart need a duration, but do not end while the check keeps the member's faults.
    let until_check = ms(frame.until_ms);
    let step = step.with("node", bound(FAULTY));
    let verbs =
        [(Verb::Pause, 1.0), (Verb::Restart, 1.0), (Verb::Disk, 2.0), (Verb::Clock, 1.5), (Verb::CutClients, 1.0)];
    let verb = choices.weighted(&label("verb"), &verbs);
    let step = step.with("do", verb);
    match verb {
        Verb::Pause => step.with("for", until_check),
        Verb::Restart => {
            step.with("kind", choices.pick(&label("kind"), &["kill", "power_loss"])).with("down", until_check)
        }
        Verb::Disk if choices.chance(&label("full"), 0.4) => step.with("error", "enospc"),
        Verb::Disk if choices.chance(&label("hangs"), 0.6) => step.with("hangs", true),
        Verb::Disk => step.with("fsync", ms(frame.election_ms * choices.log(&label("fsync"), 0.2, 3.0))),
        Verb::Clock => step.with("drift", decimal(choices.log(&label("pace"), 0.01, 0.7) - 1.0, 4)),
        _ => step.with("way", choices.pick(&label("way"), &["both", "requests", "responses"])),
    }
}
