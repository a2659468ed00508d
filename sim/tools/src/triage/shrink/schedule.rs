//! The last shrinking pass, which simplifies the schedule. It overrides the random choices that decide how long
//! something takes (a message, an fsync, a stall) with the shortest time, many at once, and keeps the overrides if the
//! run still fails. The repro file lists the overrides by label. The choices that were tried and still come from the
//! seed are those that the failure depends on.
//!
//! If the failure depends on no particular delay, an earlier pass has already set a fixed latency, and no choices are
//! left. Election timeouts are not covered, because each member samples them from its own RNG.

use evenkeel_sim_base::record::trace_reader;

use super::{Case, Shrinker};
use crate::runner::pool::Extras;
use crate::triage::draws;

/// The maximum number of choices to consider, counting back from the failure. Each override is a line in the repro
/// file.
const DRAWS_MAX: usize = 128;
/// The maximum number of runs for this pass.
const RUNS_MAX: u64 = 96;
/// Choices are recorded at this interval, so one recorded this soon after the failure may have been made before it.
const LATE_NS: u64 = 50_000_000;
/// The random value that yields the shortest time.
const SHORTEST: u64 = 0;

/// Whether the random choices with this label decide how long something takes.
fn is_time(label: &str) -> bool {
    match label.split('/').collect::<Vec<_>>()[..] {
        ["net", _, kind] => [".drop", ".dup", ".reorder"].iter().all(|fate| !kind.contains(fate)),
        ["disk", _, "sync"] => true,
        ["step", .., "by" | "down" | "stagger"] => true,
        _ => false,
    }
}

impl Shrinker<'_> {
    /// Minimizes delays: first all of them, then halves, and then ever smaller chunks.
    pub(super) fn plain_schedule(&mut self) -> bool {
        let mut drawn = self.times_drawn();
        let mut helped = false;
        let mut chunk = drawn.len();
        let before = self.runs;
        self.tries = 1;
        while 0 < chunk && !drawn.is_empty() {
            let mut left = Vec::new();
            for part in drawn.chunks(chunk) {
                if self.is_late() || before + RUNS_MAX <= self.runs {
                    return helped;
                }
                let mut case = self.best.clone();
                for (label, occurrence) in part {
                    case.decisions.set_override(label, *occurrence, SHORTEST);
                }
                match self.improve("shorter delays", vec![case]) {
                    true => helped = true,
                    false => left.extend_from_slice(part),
                }
            }
            drawn = left;
            chunk = if chunk == 1 { 0 } else { chunk.div_ceil(2) };
        }
        helped
    }

    /// Returns the label and occurrence of each delay before the failure that is not yet overridden, latest first.
    fn times_drawn(&self) -> Vec<(String, u64)> {
        let Ok(traced) = tempfile::NamedTempFile::new() else { return Vec::new() };
        let extras = Extras { trace: Some(traced.path().to_owned()), ..Extras::default() };
        let Case { decisions, .. } = &self.best;
        self.best.attempt(&self.file, decisions.seed()).run(&extras, self.world);
        let Ok(lines) = trace_reader::read(traced.path()) else { return Vec::new() };
        let replaced = |label: &str, occurrence: u64| {
            decisions.overrides().any(|(known, at, _)| (known, at) == (label, occurrence))
        };
        let drawn = draws::drawn(&lines);
        let before =
            drawn.iter().rev().filter(|it| it.at_ns <= self.at_ns + LATE_NS).flat_map(|it| it.new.iter().rev());
        let times = before.filter(|(label, occurrence)| is_time(label) && !replaced(label, *occurrence));
        times.take(DRAWS_MAX).cloned().collect()
    }
}
