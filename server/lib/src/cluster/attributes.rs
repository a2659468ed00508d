//! Publishes a member's attributes (its name and client URLs) through the Raft log.

use evenkeel_proto::{etcdserverpb as pb, membershippb};

use crate::consensus::Consensus;
use crate::member::space::FreeSpace;
use crate::member::{Context, failpoint};
use crate::state::shared::Shared;

/// The proposal is repeated after this many election timeouts without a result.
const RETRY_AFTER_ELECTIONS: u32 = 2;

/// Publishes this member's name and client URLs. Resolves once they are applied or the member stops.
pub async fn publish(context: &Context, shared: &Shared, consensus: &Consensus) {
    loop {
        tokio::select! {
            biased;
            () = context.lifecycle.stopped() => return,
            () = consensus.leader_known() => {}
        }
        // A member with a full disk cannot apply the latest entries, but its name was published before those.
        let is_current = consensus.read_barrier().await.is_ok() || context.space.room() == FreeSpace::None;
        if is_current && published(context, shared) {
            return;
        }
        let config = &context.config;
        let request = pb::InternalRaftRequest {
            cluster_member_attr_set: Some(membershippb::ClusterMemberAttrSetRequest {
                member_id: context.ids.member,
                member_attributes: Some(membershippb::Attributes {
                    name: config.name.clone(),
                    client_urls: config.advertise_client_urls.clone(),
                }),
            }),
            ..Default::default()
        };
        failpoint!(context, "publish.before_propose");
        // Retry before the request timeout, so that one lost message does not delay serving clients for that long. The
        // request is idempotent.
        let is_known = tokio::select! {
            biased;
            answer = consensus.propose(request) => answer.is_ok(),
            () = context.timer(RETRY_AFTER_ELECTIONS * config.election_timeout) => false,
        };
        if is_known {
            return;
        }
        if context.lifecycle.outcome().is_some() {
            return;
        }
        context.timer(config.heartbeat_interval).await;
    }
}

fn published(context: &Context, shared: &Shared) -> bool {
    let state = shared.state();
    let known = state.cluster().members.get(&context.ids.member);
    known.is_some_and(|info| {
        info.name == context.config.name && info.client_urls == context.config.advertise_client_urls
    })
}
