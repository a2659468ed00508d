//! What members tell the cluster about themselves, through the log: their attributes.

use std::sync::Arc;

use evenkeel_proto::{etcdserverpb as pb, membershippb};

use crate::env::point;
use crate::env::space::Room;
use crate::member::Member;

/// It says so again after so many election timeouts without an answer.
const PATIENCE_ELECTIONS: u32 = 2;

/// Publishes this member's name and client URLs; resolves once the cluster knows them or the member stops.
pub async fn attributes(member: &Arc<Member>) {
    loop {
        tokio::select! {
            biased;
            () = member.stopping() => return,
            () = member.leader_known() => {}
        }
        // Who has no room for what came last does not learn of it, but its name is older than that.
        let is_current = member.read_barrier().await.is_ok() || member.space().room() == Room::None;
        if is_current && published(member) {
            return;
        }
        let config = member.config();
        let request = pb::InternalRaftRequest {
            cluster_member_attr_set: Some(membershippb::ClusterMemberAttrSetRequest {
                member_id: member.ids().member,
                member_attributes: Some(membershippb::Attributes {
                    name: config.name.clone(),
                    client_urls: config.advertise_client_urls.clone(),
                }),
            }),
            ..Default::default()
        };
        point!(member.env(), "publish.before_propose");
        // One lost message is not to keep it from its clients for a request's whole time: saying it twice does no harm.
        let is_known = tokio::select! {
            biased;
            answer = member.propose(request) => answer.is_ok(),
            () = member.env().clock.sleep(PATIENCE_ELECTIONS * config.election_timeout) => false,
        };
        if is_known {
            return;
        }
        if member.ended().is_some() {
            return;
        }
        member.env().clock.sleep(config.heartbeat_interval).await;
    }
}

fn published(member: &Member) -> bool {
    let state = member.state();
    let known = state.cluster().members.get(&member.ids().member);
    known.is_some_and(|info| {
        info.name == member.config().name && info.client_urls == member.config().advertise_client_urls
    })
}
