//! Backups, restores and injected corruption in generated runs.
//!
//! A member whose state has diverged is repaired once a majority outvotes it. That majority may not exist if another
//! member is so far behind that it needs a Raft snapshot. A run with such a fault therefore restarts no other member,
//! and keeps the whole Raft log in memory.

use super::choice::{Choices, ms};
use super::draft::{Draft, Table};
use super::knobs::Frame;
use super::operations::moment;
use super::profile::Family;
use super::users;

/// The fractions of runs with a backup, with a restore, and with a corrupt Raft snapshot.
const BACKUPS: f64 = 0.04;
const RESTORES: f64 = 0.08;
const BAD_SNAPSHOTS: f64 = 0.1;
/// The fraction of runs that rehearse disaster recovery on copied disks, and the maximum number of copies.
const RECOVERS: f64 = 0.1;
const RECOVERIES_MAX: u64 = 4;
/// The fraction of replaced members that rejoin automatically instead of being started with an empty disk.
const REJOINS: f64 = 0.4;
/// The time that a restore may take on slow disks.
const RESTORE_MS: f64 = 10_000.0;
/// The fraction of the runs with three or more members in which the data of one member is corrupted.
const DIVERGES: f64 = 0.1;
/// The families that never end a member's process.
const KEEP_RUNNING: [Family; 10] = {
    use Family::*;
    [Cuts, Mess, Pause, SlowDisk, Clock, Transfer, Maintenance, Stalls, Clients, Partial]
};

/// Decides whether one member's data is corrupted, and if so disables the families that end processes.
pub(super) fn plan_divergence(frame: &mut Frame, choices: &mut Choices) -> bool {
    let diverges = 3 <= frame.nodes && choices.chance("diverges", DIVERGES);
    if diverges {
        frame.families.retain(|family| KEEP_RUNNING.contains(family));
        frame.families.extend(frame.families.is_empty().then_some(Family::Transfer));
    }
    diverges
}

/// Adds the steps to some runs.
pub(super) fn add(draft: &mut Draft, frame: &Frame, diverges: bool, choices: &mut Choices) {
    let mut steps = Vec::new();
    if diverges {
        let kinds = [("key", 1.0), ("write", 1.0), ("lease", 1.0), ("role", 1.0), ("value", 2.0)];
        let what = choices.weighted("diverges/what", &kinds);
        if what == "role" {
            users::add_always(draft, frame, choices);
        }
        let at = frame.from_ms + (frame.until_ms - frame.from_ms) * choices.unit("diverges/at") / 2.0;
        let step = Table::new().with("at", ms(at)).text("do", "corrupt").text("what", what);
        let step = step.text("node", choices.pick("diverges/node", &["leader", "random(follower)"]));
        steps.push(step.with("restart", choices.chance("diverges/restart", 0.6)));
        draft.cluster.set("corrupt_check", ms(choices.log("diverges/check", 200.0, 1_000.0)));
        // A lock cannot be exclusive while a member serves wrong data.
        draft.clients.retain(|client| client.get_text("id") != Some("l"));
        draft.steps.retain(|step| step.get_text("client") != Some("l"));
        draft.mention("divergence");
    } else if 1 < frame.nodes && choices.chance("bad-snapshot", BAD_SNAPSHOTS) {
        steps.push(
            moment(frame, "bad-snapshot", choices).text("do", "corrupt").text("what", "snapshot").text("node", "all"),
        );
    }
    // A backup is worth more with users in it.
    let (backs_up, restores) = (choices.chance("backup", BACKUPS), choices.chance("restore", RESTORES));
    // A restored cluster has the newest storage version, which an older release cannot open.
    let restores = restores && !diverges && !frame.has(Family::Releases);
    if (backs_up || restores) && choices.chance("backup/users", 0.3) {
        users::add_always(draft, frame, choices);
    }
    if backs_up {
        steps.push(moment(frame, "backup", choices).text("do", "backup"));
        draft.mention("backup");
    }
    if restores {
        let step = moment(frame, "restore", choices).text("do", "restore");
        let step = step.with("age", ms(choices.log("restore/age", 1.0, 1_500.0)));
        steps.push(step.with("bump_revision", choices.pick("restore/bump", &[0, 0, 1_000_000_000])));
        super::scenario::wait_for_operator(draft, RESTORE_MS);
        draft.mention("restore");
    }
    if choices.chance("recover", RECOVERS) {
        for number in 0..choices.range("recover/count", 1, RECOVERIES_MAX) {
            let label = format!("recover/{number}");
            let step = moment(frame, &label, choices).text("do", "recover");
            let faults = [("", 1.0), ("flip", 3.0), ("zero", 2.0), ("truncate", 1.0), ("delete", 1.0)];
            steps.push(match choices.weighted(&format!("{label}/fault"), &faults) {
                "" => step,
                fault => step.text("fault", fault),
            });
        }
        draft.mention("recovery");
    }
    for step in draft.steps.iter_mut().filter(|step| step.get_text("change") == Some("replace")) {
        if choices.chance("rejoin", REJOINS) {
            step.set("rejoin", true);
        }
    }
    draft.steps.splice(0..0, steps);
}

/// Keeps a divergence repairable, also in a draft that was mutated: see the module's documentation.
pub(super) fn keep_repairable(cluster: &mut Table, steps: &mut Vec<Table>) {
    let diverges = |step: &Table| step.get_text("do") == Some("corrupt") && step.get_text("what") != Some("snapshot");
    let ends_process = |step: &Table| {
        let verb = step.get_text("do").unwrap_or_default();
        ["restart", "attrition", "stop", "roll", "member", "restore"].contains(&verb)
            || ["error", "rot", super::corruption::KEY].iter().any(|key| step.get(key).is_some())
    };
    if steps.iter().any(ends_process) {
        steps.retain(|step| !diverges(step));
    }
    if steps.iter().any(diverges) {
        ["snapshot_catchup", "raft_log_bytes"].into_iter().for_each(|key| cluster.remove(key));
    }
}
