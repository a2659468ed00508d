//! The driver's view of the peers: which ones the network connects to, how long each has been in contact, and whose
//! messages are rejected.
//!
//! - The network connects to all members of the latest configuration in the Raft log and all members in the applied
//!   state, because a member that is being removed may be needed to commit its removal.
//! - Messages from removed members are rejected, but those from unknown members are not. A lagging member must be able
//!   to vote for and follow a leader that was added without its knowledge. Such a sender is an *unknown peer*. Vote
//!   requests and heartbeats include the sender's URLs, which are used for responses until the log identifies it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use evenkeel_proto::store as pb;
use evenkeel_raft::ready::Role;
use evenkeel_raft::{Index, NodeId, Payload, Raft, mutant};
use prost::Message;

use super::{Change, MembershipChange};
use crate::consensus::Consensus;
use crate::consensus::input::Health;
use crate::env::Peer;
use crate::member::{Context, address};
use crate::peers::contacts::Contacts;
use crate::state::published::Published;

/// The maximum number of unknown peers. A new one evicts the one that has been silent longest.
const UNKNOWN_PEERS_MAX: usize = 16;
/// An unknown peer heard within this time is not evicted, so that competing peers do not cause connection churn.
const EVICTION_DELAY: Duration = Duration::from_secs(5);
/// An unknown peer that is silent for this long is dropped.
const UNKNOWN_PEER_TIMEOUT: Duration = Duration::from_secs(60);
/// The maximum number of URLs accepted from an unknown peer.
const UNKNOWN_PEER_URLS_MAX: usize = 8;
/// How long responses can still be sent to a removed member.
const REMOVAL_GRACE: Duration = Duration::from_secs(5);
/// The minimum interval between log lines about rejected messages.
const REFUSAL_LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The peers that get responses although they are in neither the Raft log nor the state.
#[derive(Default)]
struct UnknownPeers(BTreeMap<NodeId, UnknownPeer>);

struct UnknownPeer {
    urls: Vec<String>,
    heard: Duration,
}

#[derive(Debug, PartialEq, Eq)]
enum Admission {
    /// The peer is already recorded, and the message gives no new URLs for it.
    Known,
    /// The peer is new or has new URLs. `instead_of` is the peer that it evicted, if any.
    New {
        instead_of: Option<NodeId>,
    },
    Refused,
}

impl UnknownPeers {
    fn record_contact(&mut self, from: NodeId, urls: &[String], now: Duration) -> Admission {
        let valid = urls.len() <= UNKNOWN_PEER_URLS_MAX && super::urls_are_valid(urls);
        if let Some(unknown_peer) = self.0.get_mut(&from) {
            unknown_peer.heard = now;
            if !valid || unknown_peer.urls == urls {
                return Admission::Known;
            }
            unknown_peer.urls = urls.to_vec();
            return Admission::New { instead_of: None };
        }
        if !valid {
            return Admission::Refused;
        }
        let mut instead_of = None;
        if UNKNOWN_PEERS_MAX <= self.0.len() {
            let longest = self.0.iter().min_by_key(|(id, unknown_peer)| (unknown_peer.heard, **id)).expect("not empty");
            if now < longest.1.heard + EVICTION_DELAY {
                return Admission::Refused;
            }
            instead_of = Some(*longest.0);
        }
        instead_of.iter().for_each(|unknown_peer| _ = self.0.remove(unknown_peer));
        self.0.insert(from, UnknownPeer { urls: urls.to_vec(), heard: now });
        Admission::New { instead_of }
    }

    /// Removes the peers that have been silent for too long, and returns their IDs.
    fn expire(&mut self, now: Duration) -> Vec<NodeId> {
        let silent = self.0.extract_if(.., |_, unknown_peer| unknown_peer.heard + UNKNOWN_PEER_TIMEOUT <= now);
        silent.map(|(id, _)| id).collect()
    }
}

/// The peers and their URLs.
#[derive(Default)]
pub struct Roster {
    /// The peer list that was last passed to the network.
    peers: Vec<Peer>,
    /// The members in the Raft log or the state, with their URLs.
    known: BTreeMap<NodeId, Vec<String>>,
    unknown: UnknownPeers,
    contacts: Contacts,
    /// Since when a connection to each peer has been up. Followers send nothing to each other, so this is all that a
    /// new leader knows about their past.
    connected: BTreeMap<NodeId, Duration>,
    /// The time of the last tick at which this member was not the leader.
    followed: Duration,
    /// URLs that members advertise but that differ from the membership, because their machines have moved or their
    /// flags are outdated.
    elsewhere: BTreeMap<NodeId, Vec<String>>,
    /// Recently removed members, with their URLs and the time until which messages are still sent to them.
    leaving: BTreeMap<NodeId, (Vec<String>, Duration)>,
    removed: BTreeSet<u64>,
    /// The `membership_version` at the last refresh.
    version: Option<u64>,
    refusal_logged: Option<Duration>,
}

impl Roster {
    /// Creates an empty roster. A member that is silent for `silence_max` is out of contact.
    pub fn new(silence_max: Duration) -> Roster {
        Roster { contacts: Contacts::new(silence_max), ..Roster::default() }
    }

    /// How long each peer has been in contact.
    pub fn contacts(&self) -> &Contacts {
        &self.contacts
    }

    /// The members in the Raft log or the state that have not been removed.
    pub fn members(&self) -> impl Iterator<Item = NodeId> + Clone {
        self.known.keys().copied().filter(|id| !self.removed.contains(&id.0))
    }

    /// Recomputes the peers if the applied membership has changed, or if the log's configuration has (`reconfigured`).
    pub fn refresh(&mut self, raft: &Raft, context: &Context, published: &Published, reconfigured: bool) {
        let version = published.membership_version();
        let unchanged = !reconfigured && self.version == Some(version);
        if unchanged && self.leaving.is_empty() && self.unknown.0.is_empty() {
            return;
        }
        let now = context.now();
        let farewells = self.leaving.len();
        self.leaving.retain(|_, (_, until)| now < *until);
        let silent = self.unknown.expire(now);
        silent.iter().for_each(|unknown_peer| self.contacts.lost(*unknown_peer));
        if unchanged {
            if self.leaving.len() < farewells || !silent.is_empty() {
                self.publish_peers(context);
            }
            return;
        }
        self.version = Some(version);
        let (applied_upto, cluster) = published.known_cluster();
        self.removed.clone_from(&cluster.removed);
        self.removed.iter().for_each(|id| context.incarnation.forget_peer(NodeId(*id)));
        let in_force = raft.configuration().members();
        published.set_outside_configuration(!in_force.is_empty() && !in_force.contains(&NodeId(context.ids.member)));
        let applied = cluster.members.iter().map(|(id, info)| (NodeId(*id), info.peer_urls.clone()));
        let before = std::mem::take(&mut self.known);
        self.known = in_force.into_iter().map(|id| (id, Vec::new())).chain(applied).collect();
        // The last membership change may be millions of entries old. The entries since then that are no longer in
        // memory are not needed.
        let first = applied_upto.next().max(raft.first_index());
        let log = (first.0..=raft.last_index().0).map(Index);
        for said in log.filter_map(|index| raft.entry(index)).filter_map(|entry| announced(&entry.payload)) {
            if let Some(urls) = self.known.get_mut(&NodeId(said.id)) {
                urls.clone_from(&said.peer_urls);
            }
        }
        // A snapshot's configuration takes effect before its member list is applied. Keep the known URLs until then, so
        // that the snapshot's sender gets responses.
        for (id, urls) in self.known.iter_mut().filter(|(_, urls)| urls.is_empty()) {
            let unknown_peer = || self.unknown.0.get(id).map(|unknown_peer| &unknown_peer.urls);
            if let Some(heard) = before.get(id).or_else(unknown_peer) {
                urls.clone_from(heard);
            }
        }
        let gone = before.into_iter().filter(|(id, _)| self.removed.contains(&id.0) && !self.known.contains_key(id));
        self.leaving.extend(gone.map(|(id, urls)| (id, (urls, now + REMOVAL_GRACE))));
        self.unknown.0.retain(|id, _| !self.known.contains_key(id) && !self.removed.contains(&id.0));
        let known = &self.known;
        self.elsewhere.retain(|id, urls| known.get(id).is_some_and(|known| !is_part(urls, known)));
        self.publish_peers(context);
    }

    fn publish_peers(&mut self, context: &Context) {
        let leaving = self.leaving.iter().map(|(id, (urls, _))| (id, urls));
        let unknown = self.unknown.0.iter().map(|(id, unknown_peer)| (id, &unknown_peer.urls));
        let others = self.known.iter().chain(unknown).chain(leaving).filter(|(id, _)| id.0 != context.ids.member);
        let peer = |(id, urls): (&NodeId, &Vec<String>)| {
            let elsewhere = self.elsewhere.get(id).into_iter().flatten().filter(|url| !urls.contains(url));
            Peer { id: *id, urls: urls.iter().chain(elsewhere).cloned().collect() }
        };
        let peers: Vec<Peer> = others.map(peer).collect();
        if self.peers != peers {
            context.env.network.set_peers(peers.clone());
            self.peers = peers;
        }
    }

    /// Whether to accept a message from `from`, which advertises the peer URLs `urls`.
    pub fn admits(&mut self, context: &Context, consensus: &Consensus, from: NodeId, urls: &[String]) -> bool {
        if self.removed.contains(&from.0) {
            // A removed leader still needs to transfer its leadership.
            return consensus.standing().leader == Some(from);
        }
        if self.known.contains_key(&from) {
            if self.moved(from, urls) {
                self.publish_peers(context);
            }
            return true;
        }
        match self.unknown.record_contact(from, urls, context.now()) {
            Admission::Refused => false,
            Admission::Known => true,
            Admission::New { instead_of } => {
                tracing::info!(
                    peer = %from,
                    ?urls,
                    "received a message from a member that is not in the local membership yet"
                );
                instead_of.into_iter().for_each(|unknown_peer| self.contacts.lost(unknown_peer));
                self.publish_peers(context);
                true
            }
        }
    }

    /// Records additional URLs that a known member advertises. Returns whether its URLs have changed.
    fn moved(&mut self, from: NodeId, urls: &[String]) -> bool {
        let Some(known) = self.known.get(&from).filter(|known| !known.is_empty()) else { return false };
        // Most messages include no URLs.
        if urls.is_empty() || UNKNOWN_PEER_URLS_MAX < urls.len() {
            return false;
        }
        if is_part(urls, known) {
            return self.elsewhere.remove(&from).is_some();
        }
        if self.elsewhere.get(&from).is_some_and(|told| told == urls) || !super::urls_are_valid(urls) {
            return false;
        }
        tracing::info!(peer = %from, ?urls, "a member advertises peer URLs that differ from those in the membership");
        self.elsewhere.insert(from, urls.to_vec());
        true
    }

    /// Whether a rejected message should be logged now.
    pub fn may_log_refusal(&mut self, now: Duration) -> bool {
        let due = self.refusal_logged.is_none_or(|at| at + REFUSAL_LOG_INTERVAL <= now);
        if due {
            self.refusal_logged = Some(now);
        }
        due
    }

    /// Notes which connections are up. Called with every tick.
    pub fn tick(&mut self, raft: &Raft, context: &Context) {
        let now = context.now();
        let up = self.peers.iter().map(|peer| peer.id).filter(|id| context.env.network.is_connected(*id));
        self.connected = up.map(|id| (id, self.connected.get(&id).copied().unwrap_or(now))).collect();
        if raft.soft_state().role != Role::Leader {
            self.followed = now;
        }
    }

    /// Records that the process of `peer` has exited.
    pub fn lost(&mut self, peer: NodeId) {
        self.contacts.lost(peer);
        self.connected.remove(&peer);
    }

    /// Builds the health report that the checks of membership changes use.
    pub fn health(&self, raft: &Raft, context: &Context) -> Health {
        let now = context.now();
        let config = &context.config;
        let heard_for = |id: NodeId| {
            let heard = self.contacts.since(id, now)?;
            let connected = self.connected.get(&id);
            mutant!(config.mutants, ElectionResetsContact, when connected.is_some() => let connected = None);
            Some((id, now.saturating_sub(connected.map_or(heard, |connected| heard.min(*connected)))))
        };
        let heard_for: BTreeMap<_, _> = self.peers.iter().filter_map(|peer| heard_for(peer.id)).collect();
        let is_new_leader = raft.soft_state().role == Role::Leader && now < self.followed + config.election_timeout;
        let is_awaited = |id: &NodeId| raft.configuration().is_voter(*id) && !heard_for.contains_key(id);
        Health {
            term: raft.soft_state().term.0,
            own: context.ids.member,
            configuration_index: raft.configuration_index(),
            persisted: raft.persisted(),
            matched: raft.progress().map(|(id, progress)| (id, progress.matched)).collect(),
            awaits_responses: is_new_leader && self.connected.keys().any(is_awaited),
            heard_for,
            links: context.links().filter(|links| links.is_agreed()).map(|links| links.heard()).unwrap_or_default(),
            mutants: config.mutants,
        }
    }

    /// The URLs of peer `id`.
    pub fn urls_of(&self, id: NodeId) -> Vec<String> {
        self.peers.iter().find(|peer| peer.id == id).map(|peer| peer.urls.clone()).unwrap_or_default()
    }

    /// Whether two members have the same peer URLs, which only a member and its successor can.
    pub fn share_urls(&self, one: NodeId, other: NodeId) -> bool {
        let urls = |id| self.known.get(&id).filter(|urls| !urls.is_empty());
        urls(one).zip(urls(other)).is_some_and(|(one, other)| address::same(one, other))
    }

    /// Each URL of each peer, and whether the membership lists the peer at that URL.
    pub fn peer_urls(&self) -> impl Iterator<Item = (NodeId, &String, bool)> {
        let is_listed = |id, url| self.known.get(id).is_some_and(|urls| urls.contains(url));
        self.peers.iter().flat_map(move |Peer { id, urls }| urls.iter().map(move |url| (*id, url, is_listed(id, url))))
    }

    /// Whether the applied state has removed this member.
    pub fn is_removed(&self, id: NodeId) -> bool {
        self.removed.contains(&id.0)
    }
}

fn is_part(urls: &[String], known: &[String]) -> bool {
    urls.iter().all(|url| known.contains(url))
}

/// The member record in a configuration entry, if it has one.
fn announced(payload: &Payload) -> Option<pb::Member> {
    let Payload::Config(config) = payload else { return None };
    match MembershipChange::decode(&config.data[..]).unwrap_or_default().change {
        Some(Change::Add(member) | Change::Update(member)) => Some(member),
        Some(Change::Replace(pb::Replacement { new, .. })) => new,
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn url(id: u64) -> Vec<String> {
        vec![format!("http://10.0.0.{id}:2380")]
    }

    /// Returns a full peer table, in which the first peer has been silent longest.
    fn full() -> UnknownPeers {
        let mut unknown = UnknownPeers::default();
        for id in 1..=UNKNOWN_PEERS_MAX as u64 {
            assert_eq!(unknown.record_contact(NodeId(id), &url(id), at(id)), Admission::New { instead_of: None });
        }
        unknown
    }

    #[test]
    fn a_new_unknown_peer_evicts_the_longest_silent_one() {
        let mut unknown = full();
        let one_more = NodeId(99);
        // An unknown peer's responses include no URLs.
        assert_eq!(unknown.record_contact(NodeId(1), &[], at(17)), Admission::Known);
        assert_eq!(
            unknown.record_contact(one_more, &url(99), at(6)),
            Admission::Refused,
            "all were heard a moment ago"
        );
        assert_eq!(unknown.record_contact(one_more, &[], at(17)), Admission::Refused, "it could not be answered");
        assert_eq!(unknown.record_contact(one_more, &url(99), at(17)), Admission::New { instead_of: Some(NodeId(2)) });
        assert_eq!(unknown.record_contact(NodeId(2), &url(2), at(17)), Admission::New { instead_of: Some(NodeId(3)) });
        assert_eq!(unknown.0.len(), UNKNOWN_PEERS_MAX);
    }

    #[test]
    fn a_change_of_urls_evicts_no_peer() {
        let mut unknown = full();
        assert_eq!(unknown.record_contact(NodeId(1), &url(200), at(1)), Admission::New { instead_of: None });
        assert_eq!(unknown.0[&NodeId(1)].urls, url(200));
    }

    #[test]
    fn the_silent_are_sent_nothing_more() {
        let mut unknown = full();
        assert_eq!(unknown.expire(at(60)), []);
        assert_eq!(unknown.expire(at(62)), [NodeId(1), NodeId(2)]);
        assert_eq!(unknown.0.len(), UNKNOWN_PEERS_MAX - 2);
    }
    #[test]
    fn a_member_that_moved_is_looked_for_at_both_places_until_the_cluster_knows() {
        let mut roster = Roster::default();
        let two = NodeId(2);
        roster.known.insert(two, url(2));
        let both = [url(2), url(9)].concat();
        assert!(!roster.moved(two, &url(2)) && !roster.moved(two, &[]), "that is known");
        assert!(!roster.moved(two, &["nonsense".into()]) && !roster.moved(NodeId(3), &url(3)));
        assert!(roster.moved(two, &both) && !roster.moved(two, &both), "once");
        assert_eq!(roster.elsewhere[&two], both);
        roster.known.insert(two, both.clone());
        assert!(roster.moved(two, &both) && roster.elsewhere.is_empty());
    }
}
