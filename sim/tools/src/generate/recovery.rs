//! Backups, restores and injected corruption in generated runs.
//!
//! A member whose state has diverged is repaired once a majority outvotes it. That majority may not exist if another
//! member is so far behind that it needs a Raft snapshot. A run with such a fault therefore restarts no other member,
//! and keeps the whole Raft log in memory.

use evenkeel_scenario::Selector::{All, Leader, Node, RandomFollower};

use super::choice::Choices;
use super::draft::{Draft, Table};
use super::knobs::Frame;
use super::operations::moment;
use super::profile::Family;
use super::users;
use super::value::ms;
use super::verb::Verb;

/// The fractions of runs with a backup, with a restore, and with a corrupt Raft snapshot.
const BACKUPS: f64 = 0.04;
const RESTORES: f64 = 0.08;
const BAD_SNAPSHOTS: f64 = 0.1;
/// The fraction of runs with a continuous backup.
const ARCHIVES: f64 = 0.06;
/// The fraction of the suitable runs in which backups are requested from a member with a full disk.
const FULL_DISK_BACKUPS: f64 = 0.25;
/// A run has too few writes to fill larger WAL segments.
const FILLED_SEGMENT_BYTES: f64 = 8_192.0;
/// The fraction of the runs with a timed restart in which a bit flips in every member's checkpoint.
const FLIPPED_CHECKPOINTS: f64 = 0.3;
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
    let diverges = 3 <= frame.nodes && !frame.has_lasting_faults() && choices.chance("diverges", DIVERGES);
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
        let step = Table::step(at, Verb::Corrupt).with("what", what);
        let step = step.with("node", choices.pick("diverges/node", &[Leader, RandomFollower]));
        steps.push(step.with("restart", choices.chance("diverges/restart", 0.6)));
        draft.cluster.set("corrupt_check", ms(choices.log("diverges/check", 200.0, 1_000.0)));
        // A lock cannot be exclusive while a member serves wrong data.
        draft.clients.retain(|client| !client.is("id", "l"));
        draft.steps.retain(|step| !step.is("client", "l"));
        draft.mention("divergence");
    } else if 1 < frame.nodes && choices.chance("bad-snapshot", BAD_SNAPSHOTS) {
        steps.push(
            moment(frame, "bad-snapshot", choices).with("do", Verb::Corrupt).with("what", "snapshot").with("node", All),
        );
    }
    // A backup is worth more with users in it.
    let backs_up = choices.chance("backup", BACKUPS);
    let restores = choices.chance("restore", RESTORES);
    // A restored cluster has the newest storage version, which an older release cannot open.
    let restores = restores && !diverges && !frame.has(Family::Releases) && !frame.has_lasting_faults();
    if (backs_up || restores) && choices.chance("backup/users", 0.3) {
        users::add_always(draft, frame, choices);
    }
    if backs_up {
        steps.push(moment(frame, "backup", choices).with("do", Verb::Backup));
        draft.mention("backup");
    }
    if restores {
        let step = moment(frame, "restore", choices).with("do", Verb::Restore);
        let step = step.with("age", ms(choices.log("restore/age", 1.0, 1_500.0)));
        steps.push(step.with("bump_revision", choices.pick("restore/bump", &[0, 0, 1_000_000_000])));
        super::scenario::wait_for_operator(draft, RESTORE_MS);
        draft.mention("restore");
    }
    if !diverges && choices.chance("archive", ARCHIVES) {
        let step = Table::step(frame.from_ms, Verb::Archive).with("for", ms(frame.until_ms - frame.from_ms));
        steps.push(step.with("retention", ms(choices.log("archive/retention", 300.0, 30_000.0))));
        draft.mention("archive");
    }
    if choices.chance("recover", RECOVERS) {
        for number in 0..choices.range("recover/count", 1, RECOVERIES_MAX) {
            let label = format!("recover/{number}");
            let step = moment(frame, &label, choices).with("do", Verb::Recover);
            let faults = [("", 1.0), ("flip", 3.0), ("zero", 2.0), ("truncate", 1.0), ("delete", 1.0)];
            steps.push(match choices.weighted(&format!("{label}/fault"), &faults) {
                "" => step,
                fault => step.with("fault", fault),
            });
        }
        draft.mention("recovery");
    }
    for step in draft.steps.iter_mut().filter(|step| step.is("change", "replace")) {
        if choices.chance("rejoin", REJOINS) {
            step.set("rejoin", true);
        }
    }
    draft.steps.splice(0..0, steps);
    if !diverges {
        back_up_full_disk(draft, frame, choices);
    }
    let restarts = draft.steps.iter().filter(|step| step.does(Verb::Restart) || step.does(Verb::Attrition));
    let times = Vec::from_iter(restarts.filter_map(|step| step.millis("at")));
    if !times.is_empty() && choices.chance("flipped-checkpoint", FLIPPED_CHECKPOINTS) {
        let at = choices.pick("flipped-checkpoint/at", &times);
        draft.steps.push(Table::step(at, Verb::Corrupt).with("what", "checkpoint").with("node", All));
    }
}

/// Fills a member's disk, and requests backups from it when it may have fallen behind.
fn back_up_full_disk(draft: &mut Draft, frame: &Frame, choices: &mut Choices) {
    let fills = draft.cluster.number("segment_bytes").is_some_and(|bytes| bytes <= FILLED_SEGMENT_BYTES);
    let others_write = 3 <= frame.nodes && !frame.has(Family::BadDisk);
    if fills && others_write && choices.chance("full-backup", FULL_DISK_BACKUPS) {
        let number = choices.range("full-backup/node", 1, frame.nodes);
        let span = frame.until_ms - frame.from_ms;
        let step = |part: f64, verb| Table::step(frame.from_ms + part * span, verb).with("node", Node(number));
        draft.steps.push(step(0.2, Verb::Disk).with("error", "enospc").with("for", ms(0.8 * span)));
        draft.steps.extend([0.7, 0.95].map(|part| step(part, Verb::Backup)));
        draft.mention("backup");
    }
}
