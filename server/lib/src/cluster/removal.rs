//! Detects that this member was removed from the cluster, and stops it.
//!
//! Either the member applies the entry that removes it, or [`super::peer_check`] learns of the removal from a peer.

use std::sync::Arc;

use super::REMOVED;
use crate::member::Context;
use crate::state::shared::Shared;

/// Called after a membership change is applied. If this member was removed, stops it after a short delay.
pub fn stop_if_removed(context: &Arc<Context>, shared: &Arc<Shared>) {
    let (_, cluster) = shared.published().known_cluster();
    // With `--force-new-cluster`, a later entry undoes the removal, and the member is in the latest configuration.
    if cluster.removed.contains(&context.ids.member) && shared.published().outside_configuration() {
        let context = context.clone();
        let shared = shared.clone();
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

/// Stops this member, which was removed.
pub(super) fn removed(context: &Context) {
    tracing::warn!(member = format!("{:x}", context.ids.member), "{REMOVED}");
    context.lifecycle.stop(Err(REMOVED.to_owned()));
}
