//! `util check`: reports what is corrupt in a data directory, what data is lost as a result, and how to recover.

use std::path::Path;
use std::time::{Duration, Instant};

use crate::cli::table::{Align, printable, table};
use evenkeel_server::offline::check::{Report, Verdict};
use evenkeel_server::offline::older_copy::OlderCopy;
use evenkeel_server::offline::{Directory, NO_WAL, auth_warning};
use evenkeel_storage::wal::LossKind;
use evenkeel_storage::without_advice;
use serde_json::json;

use super::directory::{fields, open};
use super::status::Format;
use super::{print, print_stderr};

const PROGRESS_EVERY: Duration = Duration::from_secs(3);
const REPLACE: &str =
    "move the data directory aside and start the member with --initial-cluster-state existing --replace";
const RESTORE: &str = "keep the directory, and run `evenkeel util salvage DIR --output FILE`. Restore that file, or a backup \
     if that loses less";
const FORCE_NEW: &str =
    "find the newest directory with `evenkeel util status`, and start its member with --force-new-cluster";
/// `-L` follows the link to a separate `--wal-dir`.
const COPY: &str = "copy the directory with `cp -aL`";

/// Prints the report. Fails if anything is corrupt.
pub async fn run(dir: &Path, format: Format) -> Result<(), String> {
    let disk = open(dir, false)?;
    let (report, advice) = match Directory::read(disk.clone()).await {
        Ok(directory) => {
            let mut told = Instant::now();
            let progress = |line: &dyn Fn() -> String| {
                if PROGRESS_EVERY <= told.elapsed() {
                    told = Instant::now();
                    print_stderr(&line());
                }
            };
            let mut report = directory.check(progress).await.map_err(|why| format!("{}: {why}", dir.display()))?;
            let advice = match OlderCopy::find(&disk, &directory).await {
                None => advice(&report, &directory).await,
                Some(copy) => {
                    let advice = copy.advice();
                    report.verdict = Verdict::Unusable;
                    report.lost_entries = Some((copy.loss.last.index.0 + 1, copy.loss.highest.0));
                    report.lost_auth_changes = copy.loss.auth_changes;
                    format!("The member does not start, because {advice}. {}", auth_warning(&report.lost_auth_changes))
                }
            };
            (report, advice)
        }
        Err(why) => {
            let report =
                Report { verdict: Verdict::Unusable, problems: vec![without_advice(&why)], ..Report::default() };
            let advice = format!(
                "The member cannot start without a checkpoint that this build can use. If the checkpoint is corrupt and other \
                 members have a quorum, start this member, which normally rejoins by itself. If it refuses to start, \
                 {REPLACE}. If the others have no quorum, {FORCE_NEW}. If there are no other members, {RESTORE}."
            );
            (report, advice)
        }
    };
    let verdict = match report.verdict {
        Verdict::Intact => "intact",
        Verdict::Harmless => "harmless corruption",
        Verdict::Degraded => "data lost",
        Verdict::Unusable => "cannot start",
    };
    let keys = report.lost_keys.iter().map(|(key, revision)| json!({"key": printable(key), "revision": revision.0}));
    let object = json!({
        "dataDir": dir.to_string_lossy(),
        "verdict": verdict,
        "recordsChecked": report.records,
        "valuesChecked": report.values,
        "problems": report.problems,
        "lostEntries": report.lost_entries.map(|(first, last)| json!({"first": first, "last": last})),
        "lostAuthChanges": report.lost_auth_changes,
        "lostValues": report.lost_values,
        "lostKeys": keys.collect::<Vec<_>>(),
        "advice": advice,
    });
    print(&match format {
        Format::Json => object.to_string(),
        Format::Fields => fields(&object),
        Format::Simple | Format::Table => text(&report, verdict, &advice),
    })?;
    if report.verdict == Verdict::Intact { Ok(()) } else { Err(format!("{}: {verdict}", dir.display())) }
}

async fn advice(report: &Report, directory: &Directory) -> String {
    if let Some(why) = directory.contradiction {
        return format!("The member does not start, because {why}.");
    }
    let has_other_voters = directory.has_other_voters();
    let loss = directory.wal.as_ref().ok().and_then(|survey| survey.loss());
    let has_uncertain_loss = loss.is_some_and(|loss| loss.kind == LossKind::Uncertain);
    let lacks_wal = directory.lacks_wal().await;
    let may_be_complete = !lacks_wal && report.lost_entries.is_none();
    let main = match report.verdict {
        Verdict::Intact if report.awaits_entries => "Start the member.".to_owned(),
        Verdict::Intact if has_uncertain_loss && !has_other_voters => {
            "The member starts without its last write. After a power loss, that write was probably never acknowledged. If \
             only the process was killed, it may have been acknowledged and then corrupted, so check the disk."
                .to_owned()
        }
        Verdict::Intact => "No action is needed.".to_owned(),
        Verdict::Harmless => "Nothing that the member needs is affected. Check the disk.".to_owned(),
        Verdict::Degraded if has_other_voters => {
            "Start the member; it recovers the lost data from the other members. Check the disk.".to_owned()
        }
        Verdict::Degraded => {
            format!("The member starts, but it has no peer to repair it from. To recover what is readable, {RESTORE}.")
        }
        Verdict::Unusable if has_other_voters => format!(
            "If the other members have a quorum, start this member, which normally rejoins by itself. If it refuses to start, \
             {REPLACE}. If the others have no quorum, {FORCE_NEW}. If this directory is the newest one, or the only one, first \
             {COPY} and run `evenkeel util accept-loss --force` on the original."
        ),
        Verdict::Unusable if directory.has_other_members() => format!(
            "A learner may have what this member has lost: {FORCE_NEW}. Otherwise {COPY}, run `evenkeel util accept-loss \
             --force` on the original, and replace the learners."
        ),
        Verdict::Unusable if may_be_complete && report.lost_values == 0 => format!(
            "No entry or value is known to be lost. To repair the WAL, {COPY}, and run `evenkeel util accept-loss` on the \
             original. Restore a backup only if its revision is higher than the one that `accept-loss` prints."
        ),
        Verdict::Unusable => format!(
            "To recover what is readable, {RESTORE}. To continue in place without the lost data, {COPY}, and run `evenkeel util \
             accept-loss` on the original."
        ),
    };
    let is_unusable = report.verdict == Verdict::Unusable;
    let sentences = [
        (lacks_wal, NO_WAL),
        (true, &main),
        (is_unusable && may_be_complete, "Accepting the loss keeps the intact entries that follow the corruption."),
        (
            report.awaits_entries && !is_unusable,
            "If no leader is elected, start all voters. If some are permanently gone or have lost the same entries, run \
             `evenkeel util accept-loss --force` on every member that waits for entries.",
        ),
        (is_unusable && report.lost_entries.is_some(), &auth_warning(&report.lost_auth_changes)),
        (
            0 < report.lost_values && !has_other_voters,
            "To get rid of a lost value, overwrite or delete its key and then compact.",
        ),
    ];
    sentences.into_iter().filter_map(|(applies, text)| applies.then_some(text)).collect::<Vec<_>>().join(" ")
}

fn text(report: &Report, verdict: &str, advice: &str) -> String {
    let entries =
        report.lost_entries.map_or("none known".to_owned(), |(first, last)| format!("{first} to at least {last}"));
    let counts = [report.records, report.values].map(|count| count.to_string());
    let row = [&[verdict.to_owned()][..], &counts, &[entries, report.lost_values.to_string()]].concat();
    let heads = ["VERDICT", "RECORDS CHECKED", "VALUES CHECKED", "LOST ENTRIES", "LOST VALUES"];
    let mut lines = vec![table(&heads, &[row], Align::Right)];
    lines.extend(report.problems.iter().map(|problem| format!("- {problem}")));
    if !report.lost_keys.is_empty() {
        let rows = report.lost_keys.iter().map(|(key, revision)| vec![printable(key), revision.0.to_string()]);
        lines.push(table(&["KEY WITH A LOST VALUE", "REVISION"], &rows.collect::<Vec<_>>(), Align::Left));
    }
    let unnamed = report.lost_values - report.lost_keys.len() as u64;
    lines.extend((0 < unnamed).then(|| format!("... and {unnamed} more")));
    lines.push(advice.to_owned());
    lines.join("\n")
}
