//! Whether a member may start from a WAL whose end is lost. The server and the offline tools share this decision.
//!
//! | Loss | With other voters | As the only voter |
//! |---|---|---|
//! | the last batch, which may be a torn write | starts, and votes as if it had the batch | starts without the batch |
//! | the last batch, which had been durable | the same | refuses, if the batch had entries |
//! | entries of the checkpoint, without a sign of corruption | starts, and catches up | refuses |
//! | more than the last batch, or values of the checkpoint | refuses, or [rejoins](super::rejoin) | refuses |
//!
//! It also refuses if an older segment with values of the checkpoint is missing, or is an outdated copy.

use std::collections::BTreeMap;

use evenkeel_raft::{Configuration, NodeId};
use evenkeel_storage::wal::{LossKind, Survey, segment_path};
use evenkeel_storage::{ValueLocation, ValueRequest, WalError};

use crate::disk::checkpoint::Loaded;
use crate::state::State;
use crate::state::values::wanted;

/// Whether any member other than `own` votes. A member that has just joined knows no configuration yet, and has peers.
pub fn has_other_voters(configuration: &Configuration, own: u64) -> bool {
    let mut voters = configuration.voters.union(&configuration.outgoing);
    configuration.voters.is_empty() || voters.any(|voter| *voter != NodeId(own))
}

/// The last value that a checkpoint needs from each segment.
pub fn last_values(checkpoint: &State) -> Vec<ValueRequest> {
    let mut last = BTreeMap::new();
    checkpoint.store.each_value(|at| {
        let known = last.entry(at.segment).or_insert(at);
        if known.offset < at.offset {
            *known = at;
        }
    });
    last.values().map(wanted).collect()
}

/// Why the member must not start from this WAL and this checkpoint, if it must not.
pub async fn refusal(survey: &Survey, checkpoint: &Loaded, has_other_voters: bool) -> Option<WalError> {
    if let Some(error) = lost_end(survey, checkpoint, has_other_voters) {
        return Some(error);
    }
    for value in last_values(&checkpoint.state) {
        if let Err(error) = survey.check_segment(value).await {
            return Some(error);
        }
    }
    None
}

fn lost_end(survey: &Survey, checkpoint: &Loaded, has_other_voters: bool) -> Option<WalError> {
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
    checkpoint.state.store.each_value(|at| {
        let place = ValueLocation { segment: at.segment, offset: at.offset, len: at.len };
        lost += u64::from(0 < at.len && !survey.reaches(place));
    });
    if 0 < lost {
        return Some(at_end(format!(
            "the WAL ends here, but the checkpoint has {lost} values that were written later"
        )));
    }
    if checkpoint.follows_wal && survey.is_superseded() && survey.loss().is_none() && !has_other_voters {
        return Some(at_end("the WAL ends here, before the checkpoint, so it is probably an outdated copy".to_owned()));
    }
    let missing = survey.missing_entries().filter(|missing| missing.is_certain && !has_other_voters)?;
    let first = survey.last().index.next();
    let last = missing.last.index;
    Some(at_end(format!("entries {first} to {last} were lost to corruption, and no other member has sent them again")))
}
