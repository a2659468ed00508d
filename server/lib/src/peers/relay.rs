//! Sends messages to peers, through other members where the direct link is broken. [`Links`] chooses the routes.
//!
//! # Safety
//!
//! Raft is unchanged. It tolerates a network that loses, delays and reorders messages, and relaying does no more than
//! that, because of three rules:
//!
//! 1. **A message keeps its sender.** The original envelope travels unchanged, and the receiver handles it as a message
//!    from the first member of the route. A relay never responds in another member's place, so a vote or an
//!    acknowledgement counts only for the member that has made it durable.
//! 2. **A message arrives at most once.** The sender chooses one route, and each relay passes the message on once. This
//!    matters for forwarded proposals, which must not be duplicated.
//! 3. **A message cannot loop.** Its route is complete from the start, names no member twice and has a limited length.
//!    A relay accepts it only from the member before it, and sends it directly to the member after it.
//!
//! An outdated route therefore costs only messages; the Raft model's scope `routes` explores what a route change does
//! to them. A member with an outdated log that is the only one to reach a quorum needs no special rule either: the
//! other members elect one of themselves through it.
//!
//! A relayed message waits in the same bounded queues as any other, and only members may pass one on. Like Raft itself,
//! relaying trusts every member that the peer port has authenticated.
//!
//! # Behavior
//!
//! Every member that reaches a quorum through at most three others keeps serving. Requests that were on a link when it
//! broke may time out. A slow link is bypassed only if it delivers no heartbeat for half an election timeout.
//!
//! Relayed entries and snapshot chunks share a connection with the relay's own entries, in the order of sending. While a relayed
//! member catches up, a commit that needs the relay therefore waits until the link has carried the data in flight.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use evenkeel_proto::peer as pb;
use evenkeel_raft::ready::{Input, Role};
use evenkeel_raft::{NodeId, SoftState, mutant};
use prost::Message as _;

use super::message;
use crate::env::MessageKind;
use crate::member::Context;
#[cfg(doc)]
use crate::member::links::Links;
use crate::member::links::{RELAYS_MAX, Routes};

/// The message kinds, by their number in [`pb::Relayed`].
const KINDS: [MessageKind; 7] = [
    MessageKind::Vote,
    MessageKind::Heartbeat,
    MessageKind::Append,
    MessageKind::Read,
    MessageKind::Propose,
    MessageKind::Snapshot,
    MessageKind::Ask,
];

/// Sends an encoded envelope to a peer.
pub fn send(context: &Context, to: NodeId, kind: MessageKind, mut envelope: Bytes) {
    let Some(mut links) = context.links() else { return send_directly(context, to, kind, envelope) };
    let Some(relays) = links.routes().get(&to) else {
        if kind == MessageKind::Heartbeat {
            links.sent_heartbeat(to);
            let mut marked = Vec::from(envelope);
            pb::RelaySupport { supports_relaying: true }.encode(&mut marked).expect("a vector grows");
            envelope = marked.into();
        }
        drop(links);
        return send_directly(context, to, kind, envelope);
    };
    let next = relays[0];
    let route = [context.ids.member].into_iter().chain(relays.iter().map(|id| id.0)).chain([to.0]).collect();
    drop(links);
    let envelope = context.incarnation.append_trailer(to, envelope);
    mutant!(context.config.mutants, RelayAlsoSendsDirectly => context.env.network.send(to, kind, envelope.clone()));
    let number = KINDS.iter().position(|known| *known == kind).expect("every kind is listed") as u32;
    let relayed = pb::Relayed { route, kind: number, envelope };
    context.env.network.send(next, kind, message::encode_relayed(context.ids, next, relayed));
}

fn send_directly(context: &Context, to: NodeId, kind: MessageKind, envelope: Bytes) {
    context.env.network.send(to, kind, context.incarnation.append_trailer(to, envelope));
}

/// Records a heartbeat or a response to one that has arrived directly in `envelope`.
pub fn received_heartbeat(context: &Context, from: NodeId, envelope: &[u8]) {
    if let Some(mut links) = context.links() {
        links.received_heartbeat(from, pb::RelaySupport::decode(envelope).is_ok_and(|it| it.supports_relaying));
    }
}

/// Handles a relayed message that `from` has passed to this member. If this member is its receiver, returns the original
/// sender and envelope.
pub fn received(
    context: &Context,
    from: NodeId,
    relayed: pb::Relayed,
) -> Result<Option<(NodeId, Bytes)>, &'static str> {
    let links = context.links().ok_or("a relayed message, although --peer-indirect-paths is false")?;
    if links.peers().all(|peer| peer != from) {
        return Err("a relayed message from a sender that is not a member of this cluster");
    }
    drop(links);
    let kind = *KINDS.get(relayed.kind as usize).ok_or("a relayed message of an unknown kind")?;
    let Some(next) = next_member(&relayed.route, from.0, context.ids.member)? else {
        return Ok(Some((NodeId(relayed.route[0]), relayed.envelope)));
    };
    context.metrics.relayed_messages.inc();
    context.env.network.send(next, kind, message::encode_relayed(context.ids, next, relayed));
    Ok(None)
}

/// Validates a route on which `me` has received a message from `from`. Returns `None` if the route ends here.
fn next_member(route: &[u64], from: u64, me: u64) -> Result<Option<NodeId>, &'static str> {
    if !(3..=RELAYS_MAX + 2).contains(&route.len()) || (1..route.len()).any(|at| route[..at].contains(&route[at])) {
        return Err("a relayed message whose route has a loop or an invalid length");
    }
    let at = route.windows(2).position(|link| link == [from, me]).ok_or("a relayed message that has left its route")?;
    Ok(route.get(at + 2).copied().map(NodeId))
}

/// Sends the probes, and reports the routes in the log and the metrics.
#[derive(Default)]
pub struct Prober {
    routes: Routes,
    /// Since when each peer has been relayed, or `None` once that has been logged.
    unlogged_since: BTreeMap<NodeId, Option<Duration>>,
}

impl Prober {
    /// Called once per heartbeat interval. Returns what the Raft core should learn: the peers whose route has changed,
    /// which may have lost messages, and a leader that has stepped down.
    pub fn tick(
        &mut self,
        context: &Context,
        members: impl Iterator<Item = NodeId> + Clone,
        raft: SoftState,
    ) -> Vec<Input> {
        let Some(mut links) = context.links() else { return Vec::new() };
        let follower_term = matches!(raft.role, Role::Follower | Role::PreCandidate).then_some(raft.term);
        let has_new_members = links.set_members(members);
        let probes = links.tick(follower_term);
        let lost_leader = raft.leader.filter(|leader| links.has_stepped_down(*leader, raft.term));
        let mut inputs = Vec::from_iter(lost_leader.map(|peer| Input::Suspect { peer }));
        if has_new_members || self.routes != *links.routes() {
            let before = std::mem::replace(&mut self.routes, links.routes().clone());
            let changed = links.peers().filter(|peer| before.get(peer) != self.routes.get(peer));
            inputs.extend(changed.map(|peer| Input::Unreachable { peer }));
            context.metrics.peer_relayed.reset();
            for peer in links.peers() {
                let gauge = context.metrics.peer_relayed.with_label_values(&[peer.to_string()]);
                gauge.set(self.routes.contains_key(&peer).into());
            }
        }
        context.metrics.relaying_enabled.set(links.is_agreed().into());
        drop(links);
        for (to, probe) in probes {
            // As a heartbeat, it tests the connection that heartbeats use.
            let probe = pb::Ask { id: 0, question: Some(pb::ask::Question::LinkProbe(probe)) };
            send_directly(context, to, MessageKind::Heartbeat, message::encode_ask(context.ids, to, probe));
        }
        self.log(context);
        inputs
    }

    /// Logs the routes that last for an election timeout. Shorter ones are common while members start or reconnect.
    fn log(&mut self, context: &Context) {
        for (peer, since) in self.unlogged_since.extract_if(.., |peer, _| !self.routes.contains_key(peer)) {
            if since.is_none() {
                let heard = context.links().and_then(|links| links.heard().remove(&peer));
                match heard.is_some_and(|senders| senders.contains(&NodeId(context.ids.member))) {
                    true => tracing::info!(%peer, "the link to a peer works again"),
                    false => tracing::warn!(%peer, "messages to a peer can no longer be relayed"),
                }
            }
        }
        for (peer, relays) in &self.routes {
            let since = self.unlogged_since.entry(*peer);
            let now = context.now();
            if since.or_insert(Some(now)).take_if(|since| *since + context.config.election_timeout <= now).is_some() {
                tracing::warn!(
                    local_member_id = %NodeId(context.ids.member),
                    %peer,
                    via = Vec::from_iter(relays.iter().map(NodeId::to_string)).join(","),
                    "the link to a peer is broken; relaying messages through other members. `evenkeel util \
                     reachability` shows all links"
                );
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[cfg(not(madsim))]
    #[tokio::test]
    async fn only_members_may_pass_a_message_on() {
        use crate::config::Config;
        use crate::env::real::{clock::RealClock, secrets::RealSecrets};
        use crate::env::{Env, Ids, NoopObserver};
        use std::sync::Arc;

        let dir = tempfile::tempdir().unwrap();
        let context = |peer_indirect_paths| {
            let config = Config { listen_peer_urls: Vec::new(), peer_indirect_paths, ..Config::default() };
            let env = Env {
                disk: Arc::new(
                    evenkeel_storage::real::RealDisk::open(dir.path().join(format!("{peer_indirect_paths}")), true)
                        .unwrap(),
                ),
                network: Arc::new(crate::ports::peers::RealNetwork::bind(&config).unwrap()),
                clock: Arc::new(RealClock::new()),
                seed: 1,
                secrets: Arc::new(RealSecrets::open(&Default::default()).unwrap()),
                observer: Arc::new(NoopObserver),
            };
            Context::new(Ids { cluster: 7, member: 2 }, crate::member::incarnation::Record::unknown(7), config, env)
        };
        let on = context(true);
        let off = context(false);
        on.links().unwrap().set_members([1, 2, 3].map(NodeId).into_iter());
        let relayed = |route: [u64; 3], kind| pb::Relayed { route: route.into(), kind, envelope: "inner".into() };
        assert!(received(&on, NodeId(9), relayed([9, 2, 3], 0)).unwrap_err().contains("not a member"));
        assert!(received(&on, NodeId(9), relayed([1, 9, 2], 0)).unwrap_err().contains("not a member"));
        assert!(received(&on, NodeId(1), relayed([1, 2, 3], 7)).unwrap_err().contains("unknown kind"));
        assert!(received(&off, NodeId(1), relayed([1, 2, 3], 0)).unwrap_err().contains("--peer-indirect-paths"));
        assert_eq!(received(&on, NodeId(3), relayed([1, 3, 2], 0)), Ok(Some((NodeId(1), "inner".into()))));
        assert_eq!(on.metrics.relayed_messages.get(), 0);
        assert_eq!(received(&on, NodeId(1), relayed([1, 2, 3], 0)), Ok(None));
        assert_eq!(on.metrics.relayed_messages.get(), 1);
    }

    #[test]
    fn a_message_moves_only_forward_on_a_valid_route() {
        assert_eq!(next_member(&[1, 2, 3], 1, 2), Ok(Some(NodeId(3))));
        assert_eq!(next_member(&[1, 2, 3, 4, 5], 3, 4), Ok(Some(NodeId(5))));
        assert_eq!(next_member(&[1, 2, 3], 2, 3), Ok(None));
        for (route, from, me, reason) in [
            (&[][..], 1, 2, "length"),
            (&[1, 2], 1, 2, "length"),
            (&[1, 2, 3, 4, 5, 6], 1, 2, "length"),
            (&[1, 2, 1], 1, 2, "loop"),
            (&[1, 2, 3, 2, 4], 1, 2, "loop"),
            (&[1, 2, 3], 3, 2, "left its route"),
            (&[1, 2, 3], 1, 3, "left its route"),
            (&[1, 2, 3], 3, 1, "left its route"),
        ] {
            assert!(next_member(route, from, me).is_err_and(|error| error.contains(reason)), "{route:?} {from} {me}");
        }
    }
}
