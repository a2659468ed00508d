//! Whether a member may start from a WAL whose end is lost. The server and the offline tools share this decision.
//!
//! | Loss | With other voters | As the only voter |
//! |---|---|---|
//! | the last batch, which may be a torn write | starts, and votes as if it had the batch | starts without the batch |
//! | the last batch, which had been durable | the same | refuses, if the batch had entries |
//! | more than that, or values of the checkpoint | refuses, or [rejoins](super::rejoin) | refuses |

use evenkeel_raft::{Configuration, NodeId};
use evenkeel_storage::wal::{LossKind, Survey, segment_path};
use evenkeel_storage::{ValueLocation, WalError};

use crate::state::State;

/// Whether any member other than `own` votes. A member that has just joined knows no configuration yet, and has peers.
pub fn has_other_voters(configuration: &Configuration, own: u64) -> bool {
    let mut voters = configuration.voters.union(&configuration.outgoing);
    configuration.voters.is_empty() || voters.any(|voter| *voter != NodeId(own))
}

/// Why the member must not start from this WAL and this checkpoint, if it must not.
pub fn refusal(survey: &Survey, checkpoint: &State, has_other_voters: bool) -> Option<WalError> {
    let (segment, offset) = survey.end();
    let at_end = |what: String| WalError::Damaged { file: segment_path(segment), offset: offset.into(), what };
    if let Some(loss) = survey.loss() {
        let has_entries = loss.last.is_some_and(|last| survey.last() < last);
        let is_repairable = match loss.kind {
            LossKind::Uncertain => true,
            LossKind::LastBatch => has_other_voters || !has_entries,
            LossKind::Unbounded => false,
        };
        if !is_repairable {
            return Some(loss.error());
        }
    }
    // The end file may be older than the checkpoint, so even a WAL that it shows to be complete can lack these values.
    let mut lost = 0_u64;
    checkpoint.store.each_value(|at| {
        let place = ValueLocation { segment: at.segment, offset: at.offset, len: at.len };
        lost += u64::from(0 < at.len && !survey.reaches(place));
    });
    if 0 < lost {
        return Some(at_end(format!(
            "the WAL ends here, but the checkpoint has {lost} values that were written later"
        )));
    }
    let missing = survey.missing_entries().filter(|missing| missing.is_certain && !has_other_voters)?;
    let (first, last) = (survey.last().index.next(), missing.last.index);
    Some(at_end(format!("entries {first} to {last} were lost to corruption, and no other member has sent them again")))
}
