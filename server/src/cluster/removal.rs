//! Detects that this member was removed from the cluster, and stops it.
//!
//! Either the member applies the entry that removes it, or it asks a peer after a long time without a leader. The query
//! is necessary because the other members send nothing to a removed member.

use std::sync::Arc;

use evenkeel_proto::peer::Query;

use super::{REMOVED, query};
use crate::member::Context;
use crate::state::shared::Shared;

/// Called after a membership change is applied. If this member was removed, stops it after a short delay.
pub fn stop_if_removed(context: &Arc<Context>, shared: &Arc<Shared>) {
    let (_, cluster) = shared.published().known_cluster();
    // With `--force-new-cluster`, a later entry undoes the removal, and the member is in the latest configuration.
    if cluster.removed.contains(&context.ids.member) && shared.published().outside_configuration() {
        let (context, shared) = (context.clone(), shared.clone());
        tokio::spawn(async move {
            // Allow one election timeout for sending pending responses and handing off leadership.
            if context.sleep(context.config.election_timeout).await.is_ok()
                && shared.published().outside_configuration()
            {
                removed(&context);
            }
        });
    }
}

/// Asks the member at `url` whether this member was removed, and stops it if so. A removed member may never receive the
/// entry that removes it.
pub fn ask_if_removed(context: &Arc<Context>, url: String) {
    let context = context.clone();
    tokio::spawn(async move {
        let query = Query { cluster_id: context.ids.cluster, from: context.ids.member, question: None };
        let asked = query::ask(&*context.env.network, &url, &query);
        let answer = tokio::select! {
            biased;
            () = context.lifecycle.stopped() => return,
            answer = asked => answer,
        };
        if answer.is_ok_and(|answer| answer.cluster_id == context.ids.cluster && answer.removed) {
            removed(&context);
        }
    });
}

/// Stops this member, which was removed.
pub(super) fn removed(context: &Context) {
    tracing::warn!(member = format!("{:x}", context.ids.member), "{REMOVED}");
    context.lifecycle.stop(Err(REMOVED.to_owned()));
}
