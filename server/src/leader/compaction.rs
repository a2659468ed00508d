//! History that is compacted by itself: `--auto-compaction-mode` and `--auto-compaction-retention`.
//!
//! Every member notes which revision was the newest when, and the one that leads asks the cluster to compact: so whoever
//! leads next knows as much, and goes on where the last one stopped. [`plan`] decides when and up to where.
//!
//! Nothing is stored: a member that starts keeps all history for one retention before it compacts for the first time.

use std::sync::Arc;

use evenkeel_mvcc::Revision;
use evenkeel_proto::etcdserverpb as pb;

use crate::config::Keep;
use crate::env::{Event, point};
use crate::error::RequestError;
use crate::member::Member;

pub mod plan;

use plan::Plan;

/// Compacts for as long as the member runs.
pub async fn run(member: Arc<Member>, keep: Keep) {
    let mut plan = Plan::new(keep, member.now(), history(&member).0.0);
    loop {
        tokio::select! {
            biased;
            () = member.stopping() => return,
            () = member.env().clock.sleep(plan.pause()) => {}
        }
        let (newest, compacted) = history(&member);
        plan.note(member.now(), newest.0);
        let Some(term) = member.reign() else { continue };
        let Some(revision) = plan.due(member.now(), compacted.0) else { continue };
        tracing::info!(revision, ?keep, "starting auto {} compaction", keep.mode());
        let began = member.now();
        let outcome = tokio::select! {
            biased;
            outcome = compact(&member, keep, revision, term) => outcome,
            () = member.reign_ended(term) => Err(RequestError::LeaderChanged),
            () = member.stopping() => return,
        };
        match outcome {
            // Or somebody else was faster.
            Ok(()) | Err(RequestError::Compacted) => {
                plan.done(member.now(), revision);
                let took = member.now() - began;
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
fn history(member: &Member) -> (Revision, Revision) {
    let state = member.state();
    (state.store.revision(), state.store.compacted())
}

async fn compact(member: &Member, keep: Keep, revision: i64, term: u64) -> Result<(), RequestError> {
    member.env().observer.observe(Event::Compacting { revision, keep });
    let compaction = Some(pb::CompactionRequest { revision, physical: false });
    let request = pb::InternalRaftRequest { compaction, ..Default::default() };
    point!(member.env(), "compaction.before_propose");
    let reply = member.propose_in(request, Some(term)).await?;
    reply.result.map(|_| ()).map_err(RequestError::from)
}
