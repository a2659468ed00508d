//! Passes the queries of a joining member through another member, if a direct link is broken.
//!
//! A new learner needs responses from a majority of the voters before it takes part in Raft, and only then are its messages
//! relayed (`peers/relay.rs`). A response keeps its sender, so it counts for the member that gave it. Only queries that may be
//! repeated are forwarded, only once, and only to a URL in the member list.

use std::time::Duration;

use bytes::Bytes;
use evenkeel_proto::peer::query::Question;
use evenkeel_proto::peer::{Forward, Query, QueryAnswer};
use evenkeel_raft::mutant;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use prost::Message;

use super::query;
use crate::env::Env;
use crate::member::Context;
use crate::state::Cluster;

/// A release that cannot forward rejects this cluster ID, instead of responding in the other member's place.
const NO_CLUSTER: u64 = u64::MAX;

/// Sends `question` to `url` through each of `relays`, and returns the first response.
pub(super) async fn ask(
    env: &Env,
    relays: &[String],
    url: &str,
    question: &Query,
    timeout: Duration,
) -> Option<QueryAnswer> {
    let forward = Forward { url: url.to_owned(), query: question.encode_to_vec().into() };
    let outer = Query { cluster_id: NO_CLUSTER, question: Some(Question::Forward(forward)), ..Query::default() };
    let mut attempts = FuturesUnordered::new();
    for relay in relays {
        attempts.push(query::ask_within(env, relay, &outer, timeout));
    }
    loop {
        if let Ok(answer) = attempts.next().await? {
            return Some(answer);
        }
    }
}

/// Passes a query on, and returns the encoded response.
pub(super) async fn pass_on(context: &Context, cluster: &Cluster, forward: Forward) -> Result<Bytes, String> {
    let inner = Query::decode(forward.query.clone()).map_err(|error| error.to_string())?;
    let is_listed = cluster.members.values().any(|info| info.peer_urls.contains(&forward.url));
    mutant!(context.config.mutants, JoinNotForwarded => let is_listed = false);
    if !context.config.peer_indirect_paths
        || !is_listed
        || !matches!(inner.question, None | Some(Question::WhoIsThere(_)))
    {
        return Err("this query cannot be forwarded".into());
    }
    context.env.network.query(forward.url, forward.query).await
}
