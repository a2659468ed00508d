//! How a member learns that it was removed, and stops.
//!
//! It applies the entry that says so; or, since nobody sends anything to who was removed, it asks when it has had no leader for
//! long.

use std::sync::Arc;

use evenkeel_proto::peer::Query;

use super::{REMOVED, query};
use crate::env::Context;
use crate::state::shared::Shared;

/// The applied members have changed: stops this one soon, if it is none of them any more.
pub fn stop_if_removed(context: &Arc<Context>, shared: &Arc<Shared>) {
    let (_, cluster) = shared.published().known_cluster();
    // Unless it begins anew: then the entry that removed it is followed by one that says so.
    if cluster.removed.contains(&context.ids.member) && shared.published().outside_configuration() {
        let (context, shared) = (context.clone(), shared.clone());
        tokio::spawn(async move {
            // What it still has to say (answers, the rest of its reign) gets an election timeout.
            if context.sleep(context.config.election_timeout).await.is_ok()
                && shared.published().outside_configuration()
            {
                removed(&context);
            }
        });
    }
}

/// Asks one of the others whether this member still belongs to the cluster: without a leader it may be that it does
/// not, and nobody sends it the entry that says so.
pub fn ask_if_removed(context: &Arc<Context>, url: String) {
    let context = context.clone();
    tokio::spawn(async move {
        let query = Query { cluster_id: context.ids.cluster, from: context.ids.member, question: None };
        let asked = query::ask(&*context.env.network, &url, &query);
        let answer = tokio::select! {
            biased;
            () = context.life.stopped() => return,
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
    context.life.stop(Err(REMOVED.to_owned()));
}
