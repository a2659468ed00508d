//! The page `/reachability`, which shows one member's knowledge of the links between all members.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_raft::NodeId;
use serde::{Deserialize, Serialize};

use crate::member::Context;
use crate::state::shared::Shared;

/// The page. IDs are hexadecimal, as in logs and metrics.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Reachability {
    /// The cluster's ID.
    pub cluster_id: String,
    /// The ID of the member that has responded.
    pub member_id: String,
    /// Whether all members have agreed to relaying.
    pub relaying_enabled: bool,
    /// All members, by ID.
    pub members: BTreeMap<String, Member>,
}

/// One member of [`Reachability`].
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Member {
    /// Its name, which is empty until it has started.
    pub name: String,
    /// Its client URLs.
    #[serde(rename = "clientURLs")]
    pub client_urls: Vec<String>,
    /// Whether it is known to run an older release or with `--peer-indirect-paths=false`. It then sends no probes.
    pub lacks_support: bool,
    /// The members whose messages reach it directly, if that is known.
    pub hears: Option<BTreeSet<String>>,
}

impl Reachability {
    pub(super) fn of(context: &Context, shared: &Shared) -> Reachability {
        let me = NodeId(context.ids.member);
        let known = context.links().map(|links| (links.is_agreed(), links.heard(), links.objectors()));
        let (relaying_enabled, heard, objectors) = known.unwrap_or_else(|| (false, BTreeMap::new(), [me].into()));
        let members = shared.members().into_iter().map(|member| {
            let id = NodeId(member.id);
            let hears = heard.get(&id).map(|senders| senders.iter().map(NodeId::to_string).collect());
            let name = member.name;
            let client_urls = member.client_urls;
            let lacks_support = objectors.contains(&id);
            (id.to_string(), Member { name, client_urls, lacks_support, hears })
        });
        Reachability {
            cluster_id: format!("{:x}", context.ids.cluster),
            member_id: me.to_string(),
            relaying_enabled,
            members: members.collect(),
        }
    }
}
