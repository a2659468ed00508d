//! Compares a replayed run with its repro file: whether the events are identical, and whether the failure is the same.

use evenkeel_sim_base::record::RunReport;
use evenkeel_sim_base::record::signature::Signature;
use evenkeel_sim_base::record::trace::CHECKPOINT_EVENTS;

use crate::runner::repro_file::{Chain, MARK_LINES, Repro, Today, mark};

/// How a replayed run compares with the recorded one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Sameness {
    /// The runs are identical up to the last event.
    Same,
    /// The runs diverge within this range of events.
    Diverged {
        /// The first event that is not known to be identical.
        from: u64,
        /// The runs have diverged by this event at the latest.
        to: u64,
    },
}

/// Compares a run, replayed with its complete event log, with the hashes in the repro file.
pub fn compare(recorded: &Chain, report: &RunReport) -> Sameness {
    let now = &report.chain;
    if recorded.hash == now.hash && recorded.events == now.events {
        return Sameness::Same;
    }
    let last = recorded.events.max(now.events);
    if let Some(marks) = recorded.marks() {
        // If all marks match, the runs diverge after the last mark, or where the shorter run ends.
        let reach = marks.reach(&now.marks);
        let (from, end) = marks.divergence(&now.marks).unwrap_or((reach, last));
        return Sameness::Diverged { from, to: end.min(last).max(1) - 1 };
    }
    let marks: Vec<&str> = recorded.marks.split_whitespace().collect();
    let lines: Vec<String> = report.window.chunks(MARK_LINES).map(mark).collect();
    if !marks.is_empty() && !lines.is_empty() {
        let same = marks.iter().zip(&lines).take_while(|(recorded, now)| **recorded == now.as_str()).count();
        if same < marks.len().max(lines.len()) {
            let from = (same * MARK_LINES) as u64;
            return Sameness::Diverged { from, to: (from + MARK_LINES as u64 - 1).min(last.max(1) - 1) };
        }
    }
    let same = recorded.checkpoints.iter().zip(&now.checkpoints).take_while(|(a, b)| a == b).count() as u64;
    let from = same * CHECKPOINT_EVENTS;
    Sameness::Diverged { from, to: (from + CHECKPOINT_EVENTS - 1).min(last.max(1) - 1) }
}

/// Whether the run ended as the `today` key of the repro file says it should.
pub fn as_expected(repro: &Repro, report: &RunReport) -> bool {
    let signature = Signature::of(&report.verdict);
    match repro.today {
        Today::Fails => signature.as_ref() == Some(&repro.signature),
        Today::Passes => report.verdict.passed(),
    }
}
