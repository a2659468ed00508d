//! The deliberately wrong handling of checkpoints that `mutant!` statements call.

use evenkeel_raft::{Mutant, Mutants};
use evenkeel_storage::wal::Identity;

use super::checkpoint::seal_at;
use super::stored::Checkpoints;
use crate::state::State;

/// Alters a state that was just loaded from a checkpoint.
pub(super) fn alter_loaded_state(mut state: State, mutants: Mutants) -> State {
    if mutants.bites(Mutant::CheckpointHalfJoint, || state.cluster().configuration.is_joint()) {
        state.change_cluster(|cluster| cluster.configuration.outgoing.clear());
    }
    mutants.bites(Mutant::RevDecrease, || state.store.overlook_tombstones());
    state
}

/// Labels a state with a later applied index than that of its contents, before it is written to a checkpoint.
pub(super) async fn label_ahead(stored: &Checkpoints, state: &mut State) {
    let _ = stored.context.env.disk.sync_dir("").await;
    let (index, term) = stored.shared.view().applied();
    if stored.context.config.mutants.bites(Mutant::CiAhead, || (index, term) != state.store.applied()) {
        state.store.misname(index, term);
    }
}

/// Rewrites the newest checkpoint with the current state but the old log index.
pub(crate) async fn defragment(stored: &Checkpoints) {
    if let Err(error) = rewrite_newest(stored).await {
        tracing::warn!(error, "the newest checkpoint could not be rewritten");
    }
}

async fn rewrite_newest(stored: &Checkpoints) -> Result<(), String> {
    let _newest = stored.lock_newest().await;
    let disk = &stored.context.env.disk;
    let ids = stored.context.ids;
    let identity = Identity { cluster_id: ids.cluster, member_id: ids.member };
    let found = evenkeel_storage::checkpoint::newest(&**disk, identity).await.map_err(|e| e.to_string())?;
    let Some(start) = found.reader.map(|reader| reader.header().start) else { return Ok(()) };
    let (mut state, _) = stored.shared.checkpoint_state();
    let index = start.index.0;
    let term = start.term.0;
    if stored.context.config.mutants.bites(Mutant::DefragSkipsCi, || state.store.applied() != (index, term)) {
        state.store.misname(index, term);
        let level = stored.storage().level().max(state.cluster().level());
        let sealed = seal_at(disk, ids, &state, start, level).await.map_err(|e| e.to_string())?;
        sealed.publish().await.map_err(|e| e.to_string())?;
    }
    Ok(())
}
