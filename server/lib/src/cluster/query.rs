//! Peer RPCs that are addressed by URL instead of member ID. They are used by a member that is joining, or that is
//! checking whether it was removed. A query that has a sender ID but no question also reports that the sender is
//! running ([`super::started`]).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use evenkeel_history::peer;
use evenkeel_proto::peer::query::Question;
use evenkeel_proto::peer::{Query, QueryAnswer, Replace};
use evenkeel_proto::{membershippb, store as pb};
use evenkeel_raft::ready::Role;
use evenkeel_raft::{Index, Payload, Position, Raft, Term, mutant};
use prost::Message;
use tokio::sync::oneshot;

use super::change::Membership;
use super::{Change, apply, forward, member_id, rules, sorted, started, urls_are_valid};
use crate::env::Env;
use crate::member::incarnation::{self, Record};
use crate::member::{Context, Ids, address};
use crate::state::shared::Shared;
use crate::state::{Cluster, format};

/// How long a response waits for a read barrier. After that, it is built from the local, unconfirmed state.
const FRESHNESS_TIMEOUT: Duration = Duration::from_secs(1);

/// The query with which a running member introduces itself.
pub fn from_member(context: &Context) -> Query {
    let incarnation = Some(context.incarnation.record().shared());
    Query { cluster_id: context.ids.cluster, from: context.ids.member, question: None, incarnation }
}

/// Sends a query to the member at `url`. The response may report an error.
pub async fn exchange(env: &Env, url: &str, query: &Query, timeout: Duration) -> Result<QueryAnswer, String> {
    let answer = tokio::select! {
        biased;
        answer = env.network.query(url.to_owned(), query.encode_to_vec().into()) => answer?,
        () = env.clock.sleep(timeout) => return Err(format!("no response within {timeout:?}")),
    };
    let mut answer = QueryAnswer::decode(answer).map_err(|error| error.to_string())?;
    if (format::USERS..=format::NEWEST).contains(&answer.data_format) {
        answer.cluster_version = std::mem::take(&mut answer.true_cluster_version);
    }
    Ok(answer)
}

/// Like [`exchange`], but fails if the response reports an error.
pub async fn ask_within(env: &Env, url: &str, query: &Query, timeout: Duration) -> Result<QueryAnswer, String> {
    let answer = exchange(env, url, query, timeout).await?;
    if answer.error.is_empty() { Ok(answer) } else { Err(answer.error) }
}

/// Like [`exchange`], for a peer that may run etcd. If no response describes the peer, the error has its member list, if any.
pub async fn ask_either_program(
    env: &Env,
    url: &str,
    query: &Query,
    (timeout, page_timeout): (Duration, Duration),
) -> Result<QueryAnswer, Vec<pb::Member>> {
    let page = async {
        tokio::select! {
            biased;
            page = env.network.members_page(url.to_owned()) => page,
            () = env.clock.sleep(page_timeout) => None,
        }
    };
    match futures_util::future::join(exchange(env, url, query, timeout), page).await {
        (Ok(answer), _) if answer.cluster_id != 0 => Ok(answer),
        (_, page) => Err(page.and_then(|page| members_in(&page)).unwrap_or_default()),
    }
}

fn members_in(page: &str) -> Option<Vec<pb::Member>> {
    let member = |member: &serde_json::Value| {
        let urls = |key| {
            member[key].as_array().into_iter().flatten().filter_map(|url| Some(url.as_str()?.to_owned())).collect()
        };
        Some(pb::Member {
            id: member["id"].as_u64()?,
            peer_urls: urls("peerURLs"),
            client_urls: urls("clientURLs"),
            ..Default::default()
        })
    };
    page.parse::<serde_json::Value>().ok()?.as_array()?.iter().map(member).collect()
}

/// The membership according to the Raft log, including unapplied entries. Those may be committed, but they are not
/// applied while there is no leader, for example after a restart.
struct Log {
    /// Term and index of the newest entry.
    end: Position,
    /// The newest entry that may count towards a commit.
    counted: Position,
    /// The cluster metadata after all entries in the log.
    cluster: Cluster,
    /// The member names that unapplied entries publish.
    names: BTreeMap<u64, String>,
    /// A snapshot has replaced entries but is not applied yet, so the state and the log do not connect.
    has_gap: bool,
    /// The term in which this member led when the log was read.
    leads_in: Option<u64>,
}

impl Log {
    fn of(raft: &Raft, shared: &Shared) -> Log {
        // Read the applied index first, so that the known cluster includes all changes up to it.
        let applied = shared.applied_index();
        let (known_upto, known) = shared.published().known_cluster();
        let last = raft.last_index();
        let entries = || (applied.next().0..=last.0).filter_map(|index| raft.entry(Index(index)));
        Log {
            end: raft.reported_position(),
            counted: raft.counted_position(),
            cluster: apply::logged((known_upto, &*known), entries())
                .last()
                .expect("the applied cluster is always yielded"),
            names: names(entries().map(|entry| &entry.payload)),
            has_gap: applied.next() < raft.first_index(),
            leads_in: (raft.soft_state().role == Role::Leader).then_some(raft.soft_state().term.0),
        }
    }
}

fn names<'a>(payloads: impl Iterator<Item = &'a Payload>) -> BTreeMap<u64, String> {
    /// The only field of `InternalRaftRequest` that is needed here. Decoding skips the others.
    #[derive(Clone, PartialEq, prost::Message)]
    struct Request {
        #[prost(message, optional, tag = "1301")]
        set: Option<membershippb::ClusterMemberAttrSetRequest>,
    }
    let published = payloads.filter_map(|payload| {
        let Payload::Data(data) = payload else { return None };
        let set = Request::decode(&data[..]).ok()?.set?;
        Some((set.member_id, set.member_attributes?.name))
    });
    published.collect()
}

/// The members according to the whole Raft log, with the names that it publishes. A member without a leader can have many
/// unapplied entries, so they are read again only after a change.
#[derive(Default)]
pub(super) struct LoggedMembers {
    read_at: Option<Progress>,
    members: Arc<[pb::Member]>,
}

/// The positions that determine the result of [`LoggedMembers::get`].
#[derive(PartialEq)]
struct Progress {
    applied: Index,
    cluster_known_upto: Index,
    last: Index,
    last_term: Option<Term>,
}

impl LoggedMembers {
    pub fn get(&mut self, raft: &Raft, shared: &Shared) -> Arc<[pb::Member]> {
        let progress = Some(Progress {
            applied: shared.applied_index(),
            cluster_known_upto: shared.published().known_cluster().0,
            last: raft.last_index(),
            last_term: raft.term_at(raft.last_index()),
        });
        if self.read_at != progress {
            let log = Log::of(raft, shared);
            self.members = listed(&log.cluster, &log.names).into();
            self.read_at = progress;
        }
        self.members.clone()
    }
}

/// Responds to a query in a background task.
pub fn answer(membership: &Arc<Membership>, raft: &Raft, bytes: Bytes, reply: oneshot::Sender<Bytes>) {
    let membership = membership.clone();
    let log = Log::of(raft, &membership.shared);
    tokio::spawn(async move {
        let answer = match Query::decode(bytes) {
            Ok(Query { question: Some(Question::Forward(request)), .. }) => {
                match forward::pass_on(&membership.context, &log.cluster, request).await {
                    Ok(response) => return drop(reply.send(response)),
                    Err(error) => Err(error),
                }
            }
            Ok(query) => respond(&membership, query, log).await,
            Err(error) => Err(error.to_string()),
        };
        let answer = answer.unwrap_or_else(|error| QueryAnswer { error, ..QueryAnswer::default() });
        let _ = reply.send(answer.encode_to_vec().into());
    });
}

/// The error for a caller of another cluster, or of another incarnation.
fn mismatch(context: &Arc<Context>, query: &Query, theirs: Option<&Record>) -> Option<String> {
    let cluster = context.ids.cluster;
    if query.cluster_id != 0 && query.cluster_id != cluster {
        return Some(format!(
            "cluster ID mismatch: the peer is a member of cluster {cluster:x}, not of {:x}",
            query.cluster_id
        ));
    }
    let theirs = theirs.filter(|theirs| !incarnation::admits(context, query.from, theirs.id()))?;
    Some(format!("cluster incarnation mismatch: the peer's is {}, not {theirs}", context.incarnation.record()))
}

async fn respond(membership: &Arc<Membership>, mut query: Query, log: Log) -> Result<QueryAnswer, String> {
    let context = &membership.context;
    let theirs = query.incarnation.take().map(Record::from);
    let Ids { cluster, member: own } = context.ids;
    let mismatch = mismatch(context, &query, theirs.as_ref());
    let is_running = mismatch.is_none() && query.question.is_none() && query.from != 0 && query.from != own;
    let is_listed = log.cluster.members.contains_key(&query.from);
    // A member that has proposed its name has had its start recorded by a quorum already.
    if is_running && !log.names.contains_key(&query.from) {
        let recorded = started::record(&membership.context, &membership.shared, query.from, is_listed).await;
        recorded.map_err(|error| format!("cannot record the start of member {:x}: {error}", query.from))?;
    }
    // Confirm the member list if there is a leader, and use the local one otherwise. A running member that is listed
    // needs no confirmation, and the leader may be unable to get one until that member takes part.
    let mut confirmed = mismatch.is_none()
        && !(is_running && is_listed)
        && membership.consensus.standing().leader.is_some()
        && tokio::select! {
            biased;
            read = membership.consensus.read_barrier() => read.is_ok(),
            () = membership.context.timer(FRESHNESS_TIMEOUT) => false,
        };
    if let Some(Question::Replace(Replace { peer_urls })) = query.question.filter(|_| mismatch.is_none()) {
        // The response includes the replacement that was just applied, and no process can have started under the new ID
        // yet.
        confirmed |= replace(membership, &peer_urls, query.from).await?;
    }
    // Read before the state, because a record is removed when the state has the name.
    let started = started::recorded(&membership.context).await;
    let mut started = started.map_err(|error| format!("cannot list the data directory: {error}"))?;
    let state = membership.shared.state();
    let known = state.cluster();
    let record = context.incarnation.record();
    // Names do not show who has started, because etcdutl sets them too. Client URLs are only in the applied state.
    if mismatch.is_some() {
        let published = known.members.iter().filter(|(_, info)| !info.client_urls.is_empty()).map(|(id, _)| id);
        started.extend(published.chain(log.names.keys()));
    }
    let may_adopt = query.cluster_id == cluster && peer::may_adopt(&record, &started, query.from);
    if let Some(theirs) = theirs.filter(|_| mismatch.is_some())
        && peer::reports_caller(&record, log.end, &theirs, may_adopt)
    {
        incarnation::report_mismatch(context, query.from, &theirs);
    }
    let mut names = log.names.clone();
    names
        .extend(known.members.iter().filter(|(_, info)| info.has_started()).map(|(id, info)| (*id, info.name.clone())));
    let mut members = listed(if confirmed { known } else { &log.cluster }, &names);
    let mutants = context.config.mutants;
    for member in members.iter_mut().filter(|member| !log.names.contains_key(&member.id)) {
        peer::hide_given_name(&record, member, mutants);
    }
    let advertised = if mismatch.is_some() { address::advertised_peer_urls(&context.config) } else { &[] };
    let knows_nothing = log.has_gap || known.configuration.members().is_empty();
    let (end, counted) = if log.has_gap { Default::default() } else { (log.end, log.counted) };
    mutant!(membership.context.config.mutants, LossAwaitsUnsynced => let counted = end);
    // Every entry that can still be committed is in the log of a confirmed leader.
    let still_leads = confirmed && log.leads_in.is_some() && log.leads_in == membership.consensus.leader_term();
    let was_added = is_listed || known.members.contains_key(&query.from) || known.removed.contains(&query.from);
    let version = known.version.map(|version| version.to_string()).unwrap_or_default();
    let (data_format, cluster_version, true_cluster_version) = match state.format() {
        format::FIRST => (0, version, String::new()),
        newer => (newer, format::fence(newer), version),
    };
    Ok(QueryAnswer {
        taken_over_urls: if mismatch.is_some() { record.taken_over_urls().to_vec() } else { Vec::new() },
        error: mismatch.unwrap_or_default(),
        incarnation: Some(record.shared()),
        is_in_use: peer::is_in_use(&record, log.end),
        may_adopt,
        cluster_id: cluster,
        cluster_version,
        data_format,
        true_cluster_version,
        members,
        peer_urls: peer::claimed_urls(advertised, mutants),
        removed: known.removed.contains(&query.from),
        unknown: is_running && still_leads && !was_added,
        started: started.into_iter().collect(),
        from: if log.has_gap || knows_nothing && !is_running { 0 } else { own },
        confirmed,
        log_is_empty: log.end.index == Index(0),
        last_term: end.term.0,
        last_index: end.index.0,
        counted_term: Some(counted.term.0),
        counted_index: Some(counted.index.0),
    })
}

/// The members, with the names from `names` filled in for those that have none.
fn listed(cluster: &Cluster, names: &BTreeMap<u64, String>) -> Vec<pb::Member> {
    let named = |mut record: pb::Member| {
        if let Some(name) = names.get(&record.id).filter(|_| record.name.is_empty()) {
            record.name.clone_from(name);
        }
        record
    };
    cluster.records().into_iter().map(named).collect()
}

/// Adds a successor for the newest member with these URLs, and returns whether it did. The successor starts as a
/// learner and ends in the role of the member that it replaces.
///
/// Nothing is done when that member is not `expected`: the request is a repetition. Older builds send 0, and their
/// repetitions are recognized by a learner that has not started. Nothing is done either for an unnamed voter without
/// which there is no quorum, such as the second of two. The caller then checks whether it may start under that ID.
async fn replace(membership: &Arc<Membership>, urls: &[String], expected: u64) -> Result<bool, String> {
    if !urls_are_valid(urls) {
        return Err("these are no peer URLs".into());
    }
    // The request must not wait for an election: by then the caller may have started under the old ID.
    if membership.consensus.standing().leader.is_none() {
        return Err("the cluster has no leader".into());
    }
    let urls = sorted(urls);
    let state = membership.shared.state();
    let members = &state.cluster().members;
    let candidates = || members.iter().filter(|(id, _)| !state.cluster().has_successor(**id));
    // Prefer a literal match, because a stale DNS record may resolve a name to another member's address.
    let mut found = candidates().find(|(_, info)| address::same(&info.peer_urls, &urls));
    for (id, info) in candidates() {
        if found.is_none() && address::resolve_to_same(&membership.context.env, &info.peer_urls, &urls).await {
            found = Some((id, info));
        }
    }
    let Some((old, info)) = found else {
        return Err(format!("no member has the peer URLs {}; add it with `etcdctl member add`", urls.join(",")));
    };
    let is_repeated = match expected {
        0 => {
            let started = started::recorded(&membership.context).await.map_err(|error| error.to_string())?;
            info.is_learner && !info.has_started() && !started.contains(old)
        }
        expected => expected != *old,
    };
    mutant!(membership.context.config.mutants, UnnamedVoterNotReplaced, when !info.has_started() => return Ok(false));
    if is_repeated || !info.has_started() && !rules::has_quorum_without(state.cluster(), *old) {
        return Ok(false);
    }
    let id = member_id(&urls, "", Some(membership.context.env.clock.wall()));
    let promote_when_ready = info.is_meant_to_vote();
    mutant!(membership.context.config.mutants, ReplacedLearnerVotes,
        when !promote_when_ready => let promote_when_ready = true);
    let new = pb::Member {
        id,
        peer_urls: urls,
        is_learner: true,
        promote_when_ready,
        // This is only for queries that arrive before the entry is applied. Applying the entry computes it again.
        replaces: if info.is_learner { info.replaces.unwrap_or(0) } else { *old },
        ..pb::Member::default()
    };
    let change = Change::Replace(pb::Replacement { old: *old, new: Some(new) });
    membership.change(change).await.map(|_| true).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use evenkeel_proto::etcdserverpb;
    use evenkeel_raft::{ConfigEntry, Data};

    use super::*;
    use crate::state::MemberInfo;

    #[test]
    fn everybody_is_listed_once_with_the_newest_name() {
        let record = |id, name: &str| pb::Member { id, name: name.into(), ..pb::Member::default() };
        let known = [(1, "a"), (2, "")].map(|(id, name)| MemberInfo::from_proto(record(id, name)));
        let names = [(1, "z".to_owned()), (2, "b".to_owned()), (3, "c".to_owned())].into();
        assert_eq!(listed(&Cluster::bootstrap(known.into()), &names), [record(1, "a"), record(2, "b")]);
    }

    #[test]
    fn names_are_found_in_entries_that_nobody_has_applied() {
        let data = |request: etcdserverpb::InternalRaftRequest| Payload::Data(Data::from(request.encode_to_vec()));
        let named = |member_id, name: &str| {
            let attributes = membershippb::Attributes { name: name.into(), client_urls: Vec::new() };
            let set = membershippb::ClusterMemberAttrSetRequest { member_id, member_attributes: Some(attributes) };
            data(etcdserverpb::InternalRaftRequest { cluster_member_attr_set: Some(set), ..Default::default() })
        };
        let put = etcdserverpb::PutRequest { key: b"k".to_vec().into(), ..Default::default() };
        let payloads = [
            Payload::Empty,
            named(3, "c"),
            data(etcdserverpb::InternalRaftRequest { put: Some(put), ..Default::default() }),
            Payload::Config(ConfigEntry::default().into()),
            Payload::Data(Data::from(vec![0xff; 3])),
            named(2, "b"),
        ];
        assert_eq!(names(payloads.iter()), [(2, "b".to_owned()), (3, "c".to_owned())].into());
    }
}
