//! Aborts a search when the simulator cannot finish many consecutive runs.
//!
//! A search normally continues after a failure. If no process can be started, or every process exits without a result,
//! the machine or the build is at fault and not the seeds, and the search would continue without ever making progress.

use evenkeel_sim_base::error::Error;
use evenkeel_sim_base::record::{RunReport, Verdict};

/// The number of consecutive unfinished runs that aborts a search.
const IN_A_ROW_MAX: u32 = 20;

/// Counts the unfinished runs since the last run that finished, whether it passed or failed.
#[derive(Debug, Default)]
pub struct Unfinished {
    in_a_row: u32,
    /// Seed and message of the last.
    last: Option<(u64, String)>,
}

impl Unfinished {
    /// Records a run that has ended.
    pub fn note(&mut self, seed: u64, report: &RunReport) {
        match &report.verdict {
            // A run that was still in progress when the search was aborted does not reset the count.
            _ if self.is_hopeless() => {}
            Verdict::Error { message } => {
                self.in_a_row += 1;
                self.last = Some((seed, message.clone()));
            }
            _ => *self = Unfinished::default(),
        }
    }

    /// Whether the search should start no more runs.
    pub fn is_hopeless(&self) -> bool {
        IN_A_ROW_MAX <= self.in_a_row
    }

    /// Returns an error if the search must be aborted. `what` describes the runs, for the message.
    pub fn give_up(&self, what: &str) -> Result<(), Error> {
        match &self.last {
            Some((seed, message)) if self.is_hopeless() => Err(Error::GaveUp(format!(
                "ABORTED: {} runs of {what} in a row could not be finished, so the machine or build is at fault. The \
                 last one was seed {seed}: {message}\n\
                 Check free memory (free -m), process and file limits (ulimit -u, ulimit -n) and temporary space \
                 (df ${{TMPDIR:-/tmp}}), then repeat the command",
                self.in_a_row,
            ))),
            _ => Ok(()),
        }
    }
}
