//! Automatic compaction: `--auto-compaction-mode` and `--auto-compaction-retention`.
//!
//! Every member samples the current revision over time, but only the leader proposes compactions. A new leader
//! therefore has the samples that it needs to continue the schedule. [`plan`] decides when to compact and to which
//! revision.
//!
//! The samples are not persisted. In periodic mode, a restarted member waits for one full retention period before its
//! first compaction.

use std::sync::Arc;

use evenkeel_mvcc::Revision;
use evenkeel_proto::etcdserverpb as pb;

use super::leader_term::LeaderTerm;
use crate::config::CompactionRetention;
use crate::consensus::Consensus;
use crate::env::Event;
use crate::error::RequestError;
use crate::member::{Context, failpoint};
use crate::state::shared::Shared;

pub mod plan;

use plan::Plan;

/// Runs automatic compaction until the member stops.
pub async fn run(context: Arc<Context>, shared: Arc<Shared>, consensus: Arc<Consensus>, keep: CompactionRetention) {
    let mut plan = Plan::new(keep, context.now(), history(&shared).0.0);
    loop {
        let Ok(()) = context.sleep(plan.pause()).await else { return };
        let (newest, compacted) = history(&shared);
        plan.note(context.now(), newest.0);
        let Some(leader_term) = LeaderTerm::current(&consensus) else { continue };
        let Some(revision) = plan.due(context.now(), compacted.0) else { continue };
        tracing::info!(revision, ?keep, "starting auto {} compaction", keep.mode());
        let began = context.now();
        let outcome = tokio::select! {
            biased;
            outcome = compact(&context, &leader_term, keep, revision) => outcome,
            () = leader_term.ended() => Err(RequestError::LeaderChanged),
            () = context.lifecycle.stopped() => return,
        };
        match outcome {
            // `Compacted` means that a client or another leader has already compacted this far.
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

/// Returns the current revision and the compact revision.
fn history(shared: &Shared) -> (Revision, Revision) {
    let state = shared.state();
    (state.store.revision(), state.store.compacted())
}

async fn compact(
    context: &Context,
    leader_term: &LeaderTerm,
    keep: CompactionRetention,
    revision: i64,
) -> Result<(), RequestError> {
    context.observe(Event::Compacting { revision, keep });
    let compaction = Some(pb::CompactionRequest { revision, physical: false });
    let request = pb::InternalRaftRequest { compaction, ..Default::default() };
    failpoint!(context, "compaction.before_propose");
    let reply = leader_term.propose(request).await?;
    reply.result.map(|_| ()).map_err(RequestError::from)
}
