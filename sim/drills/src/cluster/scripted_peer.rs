//! A peer whose messages the drill writes itself.

use std::sync::Arc;

use bytes::Bytes;
use evenkeel::cluster::bootstrap::initial_members;
use evenkeel::env::{Ids, Inbound, Network, Peer, queue};
use evenkeel::peers::message::{self, Content};
use evenkeel_proto::peer::{Query, QueryAnswer};
use evenkeel_raft::NodeId;
use evenkeel_raft::message::Message;
use prost::Message as _;
use tokio::sync::oneshot;

use super::DrillCluster;
use crate::MustSucceed;

/// The limits of a scripted peer's inbox.
const INBOX: queue::Limits = queue::Limits { items: 1_024, bytes: 1 << 20 };

pub struct ScriptedPeer {
    ids: Ids,
    /// The peer URLs with which it introduces itself.
    pub urls: Vec<String>,
    target: NodeId,
    network: Arc<dyn Network>,
    inbox: queue::Receiver<Inbound>,
}

impl DrillCluster<'_> {
    /// Powers a member off. A scripted peer with this ID takes over its machine, and talks to the member `target`.
    pub fn replace_with_script(&mut self, member: usize, id: NodeId, target: usize) -> Result<ScriptedPeer, String> {
        self.power_off(member);
        self.log(member, "is replaced by a script");
        let cluster = initial_members(&self.members[member].config).must_succeed("computing the cluster ID")?.0.cluster;
        let network = self.side.net.plug(self.id(member));
        let (sender, inbox) = queue::queue(INBOX);
        network.start(id, cluster, sender);
        network.set_peers(vec![Peer { id: self.id(target), urls: self.peer_urls(target) }]);
        let ids = Ids { cluster, member: id.0 };
        Ok(ScriptedPeer { ids, urls: self.peer_urls(member), target: self.id(target), network, inbox })
    }
}

impl ScriptedPeer {
    pub fn send(&self, message: Message) {
        let (kind, bytes) = message::encode_raft(self.ids, &self.urls, self.target, message);
        self.network.send(self.target, kind, bytes);
    }

    /// Discards the target's messages until `select` accepts one.
    pub async fn receive<T>(&mut self, select: impl Fn(Content) -> Option<T>) -> Result<T, String> {
        loop {
            if let Inbound::Message { from, bytes } = self.inbox.recv().await.ok_or("a peer's inbox is closed")?
                && from == self.target
                // Messages for the machine's former member are not decoded.
                && let Ok((_, content)) = message::decode(&bytes, self.ids, from)
                && let Some(selected) = select(content)
            {
                return Ok(selected);
            }
        }
    }

    /// Collects the queries that arrive until `end`, and discards all other messages.
    pub async fn queries_until(&mut self, end: impl Future<Output = ()>) -> Vec<PendingQuery> {
        let mut end = std::pin::pin!(end);
        let mut queries = Vec::new();
        loop {
            tokio::select! {
                biased;
                () = &mut end => return queries,
                Some(inbound) = self.inbox.recv() => if let Inbound::Query { reply, .. } = inbound {
                    queries.push(PendingQuery(reply));
                },
            }
        }
    }

    /// Asks the member at `url` what it knows about this peer.
    pub async fn query(&self, url: &str) -> Result<QueryAnswer, String> {
        let query = Query { cluster_id: self.ids.cluster, from: self.ids.member, ..Query::default() };
        let response = self.network.query(url.to_owned(), query.encode_to_vec().into()).await?;
        let response = QueryAnswer::decode(response).must_succeed("decoding the response to a query")?;
        if response.error.is_empty() { Ok(response) } else { Err(response.error) }
    }
}

/// A query that a scripted peer has received.
pub struct PendingQuery(oneshot::Sender<Bytes>);

impl PendingQuery {
    pub fn respond(self, response: &QueryAnswer) {
        // The caller may have timed out.
        _ = self.0.send(response.encode_to_vec().into());
    }
}
