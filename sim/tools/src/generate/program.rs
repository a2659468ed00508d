//! Generates the faults for a program under test, without any knowledge of what the program is for.
//!
//! [`random`] chooses a few faults for a seed, so that a failure is easy to understand. [`aimed`] tries each fault at each
//! kind of call that a [`clean`] run has shown.

use evenkeel_scenario::Selector::{All, Any, Follower, Leader, Others};
use evenkeel_sim_base::record::program::{CallGroup, ProgramSummary};

use super::choice::Choices;
use super::draft::{Draft, Table, table};
use super::value::{Unit, ms, secs, two_way};
use super::verb::Verb;

/// The time that a scenario continues after its last fault, so that a new leader can be elected.
const TAIL_MS: f64 = 500.0;
/// The longest period in which a run of the usual number of faults takes place.
const USUAL_WINDOW_MS: f64 = 6_000.0;
/// The maximum number of faults in one run.
const FAULTS_MAX: u64 = 40;

/// The age of the backup that is restored, and the revision bump, which exceeds the revisions of that time.
const RESTORE: (f64, u64) = (1_000.0, 20_000);
/// A program whose work begins later than this has a slow start.
const PROMPT_MS: f64 = 2_000.0;

/// When faults can meet the program.
#[derive(Clone, Copy, Debug)]
pub struct Window {
    /// The time at which the program begins its work.
    pub start_ms: f64,
    /// How long after that faults may begin.
    pub length_ms: f64,
    /// The number of members.
    pub nodes: u64,
    /// Whether the cluster can be restored from a backup.
    pub restores: bool,
}

impl Default for Window {
    fn default() -> Window {
        Window { start_ms: 0.0, length_ms: USUAL_WINDOW_MS, nodes: 3, restores: true }
    }
}

impl Window {
    /// Fits the window to a run without faults. It begins with the program's work, and covers the start of each repeated call.
    pub fn fitted(self, clean: &ProgramSummary) -> Window {
        if let Some(ms) = clean.exited_after_ms {
            return Window { length_ms: ms as f64, ..self };
        }
        let late = |ms: Option<u64>| {
            ms.map(|ms| ms as f64).filter(|ms| self.start_ms + PROMPT_MS < *ms).unwrap_or(self.start_ms)
        };
        let starts = || clean.groups.iter().filter(|it| it.kind != "get" || 3 <= it.count).map(|it| it.sent_ms.0);
        let start_ms = late(starts().min());
        let last_ms = late(starts().max());
        Window { start_ms, length_ms: self.length_ms + last_ms - start_ms, ..self }
    }
}

fn restore(at_ms: f64) -> Table {
    step(at_ms, Verb::Restore).with("node", Leader).with("age", ms(RESTORE.0)).with("bump_revision", RESTORE.1)
}

fn draft(name: String, about: &str, seed: u64, window: Window, end_ms: f64, steps: Vec<Table>) -> Draft {
    let run = table! { for = ms(end_ms + TAIL_MS) };
    let cluster = table! { nodes = window.nodes };
    Draft { name, about: about.to_owned(), seed, run, cluster, steps, ..Draft::default() }
}

fn step(at_ms: f64, verb: Verb) -> Table {
    table! { at = Unit::Millis.of(at_ms.round()), do = verb }
}

/// Returns a scenario without faults.
pub fn clean(window: Window) -> Draft {
    draft(
        "no-faults".to_owned(),
        "The program runs without faults.",
        0,
        window,
        window.start_ms + window.length_ms,
        Vec::new(),
    )
}

/// Returns the scenario with the random faults of a seed.
pub fn random(seed: u64, window: Window) -> Draft {
    let choices = &mut Choices::new(seed, "program");
    let rounds = (window.length_ms / USUAL_WINDOW_MS).ceil().max(1.0) as u64;
    let mut steps = Vec::new();
    let mut end_ms = window.start_ms + window.length_ms;
    for _ in 0..(choices.range("faults", 2, 4) * rounds).min(FAULTS_MAX) {
        let at = window.start_ms + window.length_ms * choices.unit("at");
        let lasts = choices.log("for", 500.0, 6_000.0);
        let (new, ends) =
            if choices.chance("aimed", 0.55) { on_calls(choices, at, lasts) } else { on_processes(choices, at, lasts) };
        steps.extend(new);
        end_ms = end_ms.max(ends);
    }
    if 3 <= window.nodes && choices.chance("isolation", 0.2) {
        steps.push(
            step(window.start_ms + window.length_ms * choices.unit("at"), Verb::Cut).with("link", two_way(Any, Others)),
        );
    } else if window.restores && choices.chance("restore", 0.2) {
        steps.push(restore(end_ms));
        end_ms += 2.0 * RESTORE.0;
    }
    let mut draft =
        draft(format!("random-{seed}"), "The program runs under random faults.", seed, window, end_ms, steps);
    if choices.chance("short tokens", 0.5) {
        draft.cluster.set("auth_token_ttl", secs(3.0));
    }
    draft
}

/// Returns a fault that is aimed at a call, a lease or a watch, and the time at which it should have ended.
fn on_calls(choices: &mut Choices, at: f64, lasts: f64) -> (Vec<Table>, f64) {
    let skip = choices.weighted("skip", &[(0, 3.0), (1, 2.0), (2, 1.0)]);
    // Many calls are made only at startup.
    let armed = if choices.chance("at startup", 0.4) { 0.0 } else { at };
    let (step, lasts) = match choices.weighted("call fault", &[(0, 2.0), (1, 4.0), (2, 2.0), (3, 3.0)]) {
        0 => {
            let call = choices.weighted("lost", &[("write", 4.0), ("any", 1.0)]);
            (step(armed, Verb::LoseResponse).with("call", call).with("skip", skip), 0.0)
        }
        1 => {
            let call = choices.pick("delayed", &["write", "write", "get", "watch", "any"]);
            let step = step(if call == "write" { at } else { armed }, Verb::DelayRequest)
                .with("call", call)
                .with("skip", skip);
            (step.with("by", ms(lasts)).with("end_lease", choices.chance("with lease", 0.6)), lasts)
        }
        2 => (step(at, Verb::EndLease), 0.0),
        _ if choices.chance("compacted", 0.5) => {
            (step(at, Verb::EndWatch).with("silence", ms(lasts)).with("compact", true), lasts)
        }
        _ if choices.chance("broken", 0.5) => {
            let call = choices.pick("stream", &["watch", "watch", "keep_alive"]);
            (step(0.0, Verb::LoseResponse).with("call", call).with("responses", choices.range("responses", 0, 3)), 0.0)
        }
        _ => (step(at, Verb::EndWatch), 0.0),
    };
    (vec![step], at + lasts)
}

/// Returns a fault of an instance, a member or the network, and the time at which it ends.
fn on_processes(choices: &mut Choices, at: f64, lasts: f64) -> (Vec<Table>, f64) {
    let node = choices.pick("node", &[Leader, Any]);
    let way = choices.pick("way", &["both", "both", "requests", "responses"]);
    let long = lasts + 3_000.0;
    let kind = choices.pick("kind", &["kill", "clean"]);
    let (first, lasts) = match choices.range("process fault", 0, 10) {
        0 => (step(at, Verb::CutInstance).with("way", way).with("for", ms(lasts)), lasts),
        1 => (step(at, Verb::PauseInstance).with("for", ms(lasts)), lasts),
        2 => (step(at, Verb::RestartInstance).with("down", ms(lasts / 4.0)), lasts / 4.0),
        3 => (step(at, Verb::Restart).with("node", node).with("kind", kind).with("down", ms(lasts)), lasts),
        4 => (step(at, Verb::Restart).with("node", All).with("down", ms(long)), long),
        5 | 6 => (step(at, Verb::Cut).with("link", two_way(node, Others)).with("for", ms(long)), long),
        7 => (step(at, Verb::CutClients).with("node", node).with("way", way).with("for", ms(lasts)), lasts),
        8 => (step(at, Verb::ResetClients).with("node", All), 0.0),
        9 => (step(at, Verb::Pause).with("node", node).with("for", ms(lasts)), lasts),
        _ => (step(at, Verb::Transfer).with("to", Follower), 0.0),
    };
    let compaction = choices.chance("compaction", 0.3).then(|| step(at + 0.9 * lasts, Verb::Compact).with("keep", 0));
    ([first].into_iter().chain(compaction).collect(), at + lasts)
}

/// Returns one scenario for each kind of call and each fault that can be aimed at it.
pub fn aimed(groups: &[CallGroup], window: Window) -> Vec<Draft> {
    const DELAY_MS: f64 = 2_000.0;
    let mut drafts = Vec::new();
    let (writes, others): (Vec<_>, Vec<_>) = groups.iter().partition(|group| group.is_write);
    for CallGroup { program, kind, prefix, is_write, count, sent_ms } in writes.into_iter().chain(others) {
        let has_leases = groups.iter().any(|it| it.program == *program && it.kind == "lease_grant");
        let later = (count - 1).min(2);
        let aimed = |at: f64, verb: Verb| {
            let step = step(at, verb).with("instance", program.as_str());
            if prefix.is_empty() { step } else { step.with("key", prefix.as_str()) }
        };
        let lose = |skip: u64| aimed(0.0, Verb::LoseResponse).with("call", kind.as_str()).with("skip", skip);
        let delay = |skip: u64| {
            aimed(0.0, Verb::DelayRequest).with("call", kind.as_str()).with("skip", skip).with("by", ms(DELAY_MS))
        };
        let soon = window.start_ms + (window.length_ms / 4.0).min(1_000.0);
        let mut faults = Vec::new();
        let unsent = ("lose", lose(0).with("executed", false));
        match kind.as_str() {
            "watch" => {
                let compacted = aimed(soon, Verb::EndWatch).with("silence", ms(DELAY_MS)).with("compact", true);
                faults.extend([("delay", delay(0)), ("end", aimed(soon, Verb::EndWatch)), ("compact", compacted)]);
                faults.extend([unsent, ("lose the response to", lose(0))]);
                faults.push(("lose the first event of", lose(0).with("responses", 1)));
                faults.push(("lose the second event of", lose(0).with("responses", 2)));
            }
            "keep_alive" => {
                faults.extend([("lose the response to", lose(0)), ("delay", delay(later.min(1))), unsent]);
                faults.extend((0 < later).then(|| ("lose a later response to", lose(later))));
            }
            "lease_grant" => {
                faults.extend([("lose the response to", lose(0)), ("revoke the lease of", aimed(soon, Verb::EndLease))])
            }
            _ if *is_write => {
                faults.extend([("lose the response to", lose(later)), ("delay", delay(later))]);
                let fenced = ("delay, and revoke the leases during,", delay(later).with("end_lease", true));
                faults.extend(has_leases.then_some(fenced));
                // Similar calls can come from different places of the program, such as a claim and its release.
                faults.extend(
                    ["lose the first response to", "lose the second response to"].into_iter().zip((0..later).map(lose)),
                );
                // A lock whose release is lost stays held.
                faults.extend((has_leases && kind == "delete").then_some(unsent));
            }
            // The second request of a kind is often the second page of a list.
            _ => faults.extend([("lose the response to", lose(0)), ("delay", delay(later.min(1)))]),
        }
        let end_ms = (window.start_ms + window.length_ms).max(sent_ms.1 as f64 + DELAY_MS);
        for (what, fault) in faults {
            let on = if prefix.is_empty() { String::new() } else { format!(" on {prefix}") };
            let name = format!("aimed-{}", drafts.len() + 1);
            let about = format!("{what} a {kind}{on} of {program}");
            drafts.push(draft(name, &about, 0, window, end_ms, vec![fault]));
        }
    }
    if window.restores && !drafts.is_empty() {
        let name = format!("aimed-{}", drafts.len() + 1);
        let at = window.start_ms + window.length_ms / 2.0;
        drafts.push(draft(name, "restore a backup", 0, window, at + 2.0 * RESTORE.0, vec![restore(at)]));
    }
    drafts
}
