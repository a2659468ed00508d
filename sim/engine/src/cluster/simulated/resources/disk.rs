//! Compares the state in a member's memory with the one that its checkpoint and its WAL imply.
//!
//! A member reads its files only when it starts, so without this check, wrong files would show only after a restart.
//!
//! A WAL that lacks an applied entry fails the check. The replay is skipped while a file is corrupt, or if entries are
//! still unapplied.

use evenkeel::offline::Directory;
use evenkeel::offline::check::Verdict;
use evenkeel_check::excuses::Cause;
use evenkeel_proto::store::CheckpointMeta;
use evenkeel_raft::{HardState, Role};

use super::{Machine, SimHost, inspector};
use crate::env::disk::SimDisk;
use crate::observe::copies::Contents;

/// `copy` must be a copy of the member's disk at this moment. Returns the excuse if the two cannot be compared.
pub async fn compare_with_disk(machine: &Machine<SimHost>, copy: SimDisk) -> Result<Option<Cause>, String> {
    let Some(inspector) = inspector(machine) else { return Ok(Some(Cause::Fault)) };
    if machine.disk.has_corrupt_file() {
        return Ok(Some(Cause::Corruption));
    }
    let memory = evenkeel::state::State::clone(&inspector.shared().state());
    let standing = inspector.standing();
    let directory = Directory::read(copy.mount()).await?;
    let last = directory.last().await?.index.0;
    let applied = memory.store.applied().0;
    if last < applied {
        return Err(format!("the WAL ends at i{last}, but the member has applied i{applied}"));
    }
    let HardState { term, vote } = directory.wal.as_ref().map_err(ToString::to_string)?.hard_state();
    let is_own_vote = term == standing.term && vote.is_some_and(|vote| vote.0 == directory.ids.member);
    if standing.term < term || standing.role == Role::Leader && !is_own_vote {
        return Err(format!(
            "the WAL has term {term} and the vote {vote:?}, but the member is in the state {standing:?}"
        ));
    }
    if applied < last {
        return Ok(Some(Cause::UnappliedEntry));
    }
    let report = directory.check(|_| {}).await?;
    if Verdict::Harmless < report.verdict {
        return Err(report.problems.join("; "));
    }
    // The replay skips the configuration entries.
    let mut stored = directory.replay().await?;
    let logged = directory.cluster();
    stored.change_cluster(|cluster| (cluster.configuration, cluster.removed) = (logged.configuration, logged.removed));
    let [ours, theirs] = [&stored, &memory].map(|state| {
        // The hash that a compaction records covers the configuration at that time.
        CheckpointMeta { compaction: None, ..state.cluster().to_proto() }
    });
    match Contents::of_state(&stored).difference(&Contents::of_state(&memory), false) {
        Some(difference) => Err(format!("the stored state {difference}")),
        None if ours != theirs => Err(format!("the stored cluster is {ours:?} instead of {theirs:?}")),
        None if stored.data_hash() != memory.data_hash() => Err("the stored state has another hash".to_owned()),
        None => Ok(None),
    }
}
