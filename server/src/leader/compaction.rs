//! History that is compacted by itself: `--auto-compaction-mode` and `--auto-compaction-retention`.
//!
//! Every member notes which revision was the newest when, and the one that leads asks the cluster to compact: so whoever
//! leads next knows as much, and goes on where the last one stopped. [`plan`] decides when and up to where.
//!
//! Nothing is stored: a member that starts keeps all history for one retention before it compacts for the first time.

use std::sync::Arc;

use evenkeel_mvcc::Revision;
use evenkeel_proto::etcdserverpb as pb;

use super::reign::Reign;
use crate::config::Keep;
use crate::consensus::Consensus;
use crate::env::{Context, Event, point};
use crate::error::RequestError;
use crate::state::shared::Shared;

pub mod plan;

use plan::Plan;

/// Compacts for as long as the member runs.
pub async fn run(context: Arc<Context>, shared: Arc<Shared>, consensus: Arc<Consensus>, keep: Keep) {
    let mut plan = Plan::new(keep, context.now(), history(&shared).0.0);
    loop {
        let Ok(()) = context.sleep(plan.pause()).await else { return };
        let (newest, compacted) = history(&shared);
        plan.note(context.now(), newest.0);
        let Some(reign) = Reign::current(&consensus) else { continue };
        let Some(revision) = plan.due(context.now(), compacted.0) else { continue };
        tracing::info!(revision, ?keep, "starting auto {} compaction", keep.mode());
        let began = context.now();
        let outcome = tokio::select! {
            biased;
            outcome = compact(&context, &reign, keep, revision) => outcome,
            () = reign.ended() => Err(RequestError::LeaderChanged),
            () = context.life.stopped() => return,
        };
        match outcome {
            // Or somebody else was faster.
            Ok(()) | Err(RequestError::Compacted) => {
                plan.done(context.now(), revision);
                let took = context.now() - began;
                tracing::info!(revision, ?took, "completed auto {} compaction", keep.mode());
            }
            Err(error) => {
                let retry_in = plan.pause();
                tracing::warn!(revision, %error, ?retry_in, "failed auto {} compaction", keep.mode());
            }
        }
    }
}

/// The newest revision, and the oldest that can be read.
fn history(shared: &Shared) -> (Revision, Revision) {
    let state = shared.state();
    (state.store.revision(), state.store.compacted())
}

async fn compact(context: &Context, reign: &Reign, keep: Keep, revision: i64) -> Result<(), RequestError> {
    context.observe(Event::Compacting { revision, keep });
    let compaction = Some(pb::CompactionRequest { revision, physical: false });
    let request = pb::InternalRaftRequest { compaction, ..Default::default() };
    point!(context, "compaction.before_propose");
    let reply = reign.propose(request).await?;
    reply.result.map(|_| ()).map_err(RequestError::from)
}
