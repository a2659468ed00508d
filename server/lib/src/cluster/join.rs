//! Startup with an empty data directory: decides whether the member may bootstrap a cluster from its flags, or which ID
//! it has in a running cluster.
//!
//! A member must never return under an ID whose votes and acknowledged entries were lost with its disk. It therefore
//! takes an ID only if the other members show that no process has taken part in Raft under that ID.
//!
//! Before a member takes part, its start is recorded by enough voters to form a quorum together with it
//! ([`super::first_start`]). Each keeps that record until it has applied the member's name. A voter that responds with
//! neither the record nor the name is a *witness*. An ID is unused if the witnesses overlap every quorum.
//!
//! One response, the *judge*, determines which members exist and vote, and only its member list is compared with the
//! flags. The judge is a response that the leader has confirmed. If there is none, it is the response with the most
//! up-to-date log in Raft's sense, and its list includes uncommitted entries, because the cluster may need this
//! member's vote to commit them.
//!
//! The overlap is guaranteed only if the voters are the same when the start is recorded and when it is looked up. A
//! leader therefore does not change the voters while a running voter has no name
//! ([`rules::unpublished_voter`](super::rules::unpublished_voter)). A committed name reaches every later voter through
//! the Raft log, and the record of a member that died without a name is passed on to all members ([`super::started`]).
//!
//! A used ID can still be taken again in three cases:
//!
//! - With `--initial-cluster-state new`, no member that has the record responds, and those that respond have empty
//!   logs. This is indistinguishable from the bootstrap of a cluster whose other members start later. The
//!   member begins another incarnation then, so those that knew its previous directory refuse it.
//! - The voters changed before the name was committed, and the members that have the record could neither pass it on
//!   nor respond.
//! - The lost member, or the voters that it reported to, ran a build that does not record starts, and the name was not
//!   committed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use evenkeel_proto::peer::query::Question;
use evenkeel_proto::peer::{Query, QueryAnswer, Replace, WhoIsThere};
use evenkeel_proto::store as pb;
use evenkeel_raft::mutant;
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;

use super::{bootstrap, forward, query};
use crate::config::Config;
use crate::env::Env;
use crate::error::ServeError;
use crate::member::incarnation::Record;
use crate::member::{Ids, address, failpoint};
use crate::release::Version;
use crate::state::{Cluster, MemberInfo, format};

/// The number of times that all peers are queried before the member gives up. They may still be starting too.
const ROUNDS: u32 = 5;
/// A replacement is tried for more rounds, because it needs a leader and the lost member may have been the leader.
const REPLACE_ROUNDS: u32 = 15;
/// How long a bootstrapping member waits for each peer, which may not be running yet.
const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(2);
/// A peer that is merely slow gets this long to send its member list.
const MEMBERS_PAGE_TIMEOUT: Duration = Duration::from_secs(5);
/// The first round of a joining member ends after this time, because a member may be down. Each later round waits this
/// much longer, because a member may be slow.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(2);
/// The delay between rounds.
const ROUND_PAUSE: Duration = Duration::from_secs(1);

/// The URLs of the other members in `--initial-cluster`.
pub(super) fn others(config: &Config) -> impl Iterator<Item = &String> {
    config.initial_cluster.iter().filter(|(name, _)| *name != config.name).flat_map(|(_, urls)| urls)
}

fn already_bootstrapped(id: u64) -> ServeError {
    ServeError::Refused(format!(
        "member {id:x} has already been bootstrapped, but its data directory is empty. Check --data-dir and its \
         mount. If the data is lost, it cannot rejoin under this ID: start it with --initial-cluster-state existing \
         --replace to replace it with a new member, or run `etcdctl member remove {id:x}` and `etcdctl member add` \
         first"
    ))
}

fn in_doubt(id: u64) -> ServeError {
    ServeError::Refused(format!(
        "member {id:x} may have been bootstrapped before: its data directory is empty, and too few voters respond to \
         rule that out. Start the other members first, and check that this one can reach them. If this member has had \
         data, start it with --initial-cluster-state existing --replace to replace it with a new member"
    ))
}

fn not_replaced(id: u64, reason: &str) -> ServeError {
    ServeError::Refused(format!(
        "--replace cannot replace member {id:x}: {reason}. The other voters must be a quorum without it: start them, \
         or, if they are lost too, start one that has data with --force-new-cluster. If they are running and one of them \
         logs that it may have lost acknowledged entries, follow the advice in that message first"
    ))
}

/// The response with the most up-to-date log in Raft's sense. Equal logs list the same members. Among responses that do
/// not report a log position, this picks the one with the most members.
pub(super) fn newest<'a>(answers: impl IntoIterator<Item = &'a QueryAnswer>) -> Option<&'a QueryAnswer> {
    answers.into_iter().max_by_key(|answer| (answer.last_term, answer.last_index, answer.members.len()))
}

/// The voter sets of the configuration that this member list implies. There are two during a joint configuration, when
/// both a replaced member and its successor are voters.
pub(super) fn deciding(members: &[pb::Member]) -> Vec<BTreeSet<u64>> {
    let voters: BTreeSet<u64> = members.iter().filter(|member| !member.is_learner).map(|member| member.id).collect();
    let but = |left: u64| voters.iter().copied().filter(|id| *id != left).collect();
    match members.iter().find(|member| !member.is_learner && voters.contains(&member.replaces)) {
        Some(successor) => vec![but(successor.id), but(successor.replaces)],
        None => vec![voters],
    }
}

/// Whether every quorum of the judge's voters includes one of these members.
pub(super) fn overlap_every_quorum(judge: &QueryAnswer, members: BTreeSet<u64>) -> bool {
    deciding(&judge.members).iter().all(|voters| {
        let majority = voters.len() / 2 + 1;
        voters.len().saturating_sub(majority) < voters.intersection(&members).count()
    })
}

/// Whether these responses come from a majority of the judge's voters.
fn is_majority<'a>(judge: &QueryAnswer, answers: impl IntoIterator<Item = &'a QueryAnswer>) -> bool {
    let members = BTreeSet::from_iter(answers.into_iter().map(|answer| answer.from));
    deciding(&judge.members).iter().all(|voters| voters.len() / 2 < voters.intersection(&members).count())
}

/// Whether so many voters have no record of a start of `own` that no quorum can have recorded one.
///
/// A voter that recorded the start may have been removed before it passed the record on. Only a majority is certain to include
/// another holder then. A new voter cannot insist on one, because it may be needed for the quorum, so it only waits for one.
fn never_started(judge: &QueryAnswer, answers: &[QueryAnswer], own: u64) -> bool {
    let is_witness = |it: &&QueryAnswer| is_same_cluster(judge, it) && !knows_start(it, own) && it.from != own;
    let witnesses = answers.iter().filter(is_witness);
    match judge.members.iter().any(|member| member.id == own && member.is_learner) {
        true => is_majority(judge, witnesses),
        false => overlap_every_quorum(judge, witnesses.map(|answer| answer.from).collect()),
    }
}

/// Whether the responses prove that the member `id`, which their newest log lists, has never taken part in Raft.
pub fn has_never_started(answers: &[QueryAnswer], id: u64) -> bool {
    !answers.iter().any(|answer| knows_start(answer, id))
        && newest(answers).is_some_and(|judge| lists(judge, id) && never_started(judge, answers, id))
}

pub(super) fn knows_start(answer: &QueryAnswer, id: u64) -> bool {
    answer.started.contains(&id) || answer.members.iter().any(|member| member.id == id && !member.name.is_empty())
}

pub(super) fn lists(answer: &QueryAnswer, id: u64) -> bool {
    answer.members.iter().any(|member| member.id == id)
}

fn incarnation_of(answer: &QueryAnswer) -> Option<Record> {
    answer.incarnation.clone().map(Record::from).filter(|record| !record.is_unknown())
}

/// Whether two responses come from one cluster and, as far as they show, from one incarnation.
fn is_same_cluster(one: &QueryAnswer, other: &QueryAnswer) -> bool {
    one.cluster_id == other.cluster_id
        && incarnation_of(one).zip(incarnation_of(other)).is_none_or(|(a, b)| a.agrees_with(&b))
}

/// The listed members without those that are being replaced: one for each machine.
fn current(answer: &QueryAnswer) -> impl Iterator<Item = &pb::Member> {
    answer.members.iter().filter(|member| answer.members.iter().all(|other| other.replaces != member.id))
}

/// What a bootstrapping member found when it queried its peers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Others {
    /// Members of the same cluster responded.
    There,
    /// No member of the same cluster responded.
    Silent,
}

/// Checks that this member may bootstrap. It may if no peer responds, if the peers' logs are all empty, or if enough
/// voters of the running cluster confirm that it has never started.
pub async fn may_bootstrap(config: &Config, env: &Env, ids: Ids) -> Result<Others, ServeError> {
    mutant!(config.mutants, WipedDiskAccepted => return Ok(Others::Silent));
    let question =
        Query { cluster_id: ids.cluster, from: ids.member, question: Some(membership_query()), incarnation: None };
    let ask = async |url: &String| {
        query::ask_either_program(env, url, &question, (BOOTSTRAP_TIMEOUT, MEMBERS_PAGE_TIMEOUT)).await
    };
    // The first member of a cluster that has grown, as under kubeadm, still has flags that name no peer.
    if others(config).next().is_none() && env.network.is_contacted().await {
        mutant!(config.mutants, BootstrapIgnoresCallers => return Ok(Others::Silent));
        return Err(ServeError::Refused(format!(
            "a cluster with a member at these peer URLs has already been bootstrapped and is running, but the data directory \
             {} is empty. Check --data-dir and its mount. To join that cluster, list its members in --initial-cluster and set \
             --initial-cluster-state existing, and add --replace if this member has lost its data. To create a new cluster \
             on purpose, stop the old one first",
            config.data_dir
        )));
    }
    for round in 0..ROUNDS {
        if 0 < round {
            env.clock.sleep(ROUND_PAUSE).await;
        }
        let (mut pending, mut answers): (FuturesUnordered<_>, _) = (others(config).map(ask).collect(), Vec::new());
        // Once a running cluster has confirmed that this member is new, a peer that does not respond must not delay it.
        while !is_confirmed_as_new(&answers, ids.member)
            && let Some(answer) = pending.next().await
        {
            match answer {
                Ok(answer) if answer.error.is_empty() => answers.push(answer),
                Ok(other) => check_never_served(config, ids, &other)?,
                Err(members) => check_never_served(config, ids, &QueryAnswer { members, ..Default::default() })?,
            }
        }
        mutant!(config.mutants, BootstrapAwaitsAllPeers => while pending.next().await.is_some() {});
        let judge = answers.iter().find(|answer| answer.confirmed).or_else(|| newest(&answers));
        if answers.iter().any(|answer| answer.removed) {
            return Err(initial_member_removed(config, judge.expect("there is a response"), &answers));
        }
        if answers.iter().any(|answer| knows_start(answer, ids.member)) {
            return Err(already_bootstrapped(ids.member));
        }
        answers.iter().try_for_each(|answer| check_never_served(config, ids, answer))?;
        let runs_already = answers.iter().any(|answer| answer.confirmed || !answer.log_is_empty);
        // A member that the newest log has removed may have started before its removal.
        let judge = judge.filter(|judge| lists(judge, ids.member));
        if !runs_already || judge.is_some_and(|judge| never_started(judge, &answers, ids.member)) {
            return Ok(if answers.is_empty() { Others::Silent } else { Others::There });
        }
        tracing::warn!("the cluster is running already; waiting until enough voters confirm that this member is new");
    }
    Err(in_doubt(ids.member))
}

/// Fails if a member list shows that this machine has served before, even in etcd or under other IDs.
fn check_never_served(config: &Config, ids: Ids, answer: &QueryAnswer) -> Result<(), ServeError> {
    let own_urls = bootstrap::own_urls(config)?;
    let is_own = |member: &&pb::Member| member.id == ids.member || address::overlap(&member.peer_urls, own_urls);
    let has_started = |member: &&pb::Member| !member.client_urls.is_empty() || answer.started.contains(&member.id);
    let Some(own) = answer.members.iter().filter(is_own).find(has_started) else { return Ok(()) };
    mutant!(config.mutants, BootstrapIgnoresOtherCluster => return Ok(()));
    Err(ServeError::Refused(format!(
        "member {:x} has already been bootstrapped at these peer URLs, according to a running peer, but the data directory {} \
         is empty. Check --data-dir and its mount. If the data is lost, replace the member. To create a new cluster on \
         purpose, stop all members of the old one first",
        own.id, config.data_dir
    )))
}

fn is_confirmed_as_new(answers: &[QueryAnswer], own: u64) -> bool {
    let judge = answers.iter().find(|answer| answer.confirmed);
    judge.is_some_and(|judge| lists(judge, own) && never_started(judge, answers, own) && is_majority(judge, answers))
}

/// Builds the error for a removed bootstrap ID. The machine may still belong to the cluster under a later ID.
fn initial_member_removed(config: &Config, judge: &QueryAnswer, answers: &[QueryAnswer]) -> ServeError {
    let own = bootstrap::own_urls(config).unwrap_or_default();
    match current(judge).find(|member| address::overlap(&member.peer_urls, own)).map(|member| member.id) {
        None => ServeError::Refused(super::REMOVED.into()),
        Some(id) if answers.iter().any(|answer| knows_start(answer, id)) => already_bootstrapped(id),
        Some(id) => ServeError::Refused(format!(
            "the cluster is running already and expects member {id:x} at this member's peer URLs; start it with \
             --initial-cluster-state existing"
        )),
    }
}

fn membership_query() -> Question {
    Question::WhoIsThere(WhoIsThere {})
}

/// Determines this member's ID in a running cluster by querying its peers. The member's Raft configuration stays empty
/// until its first snapshot. Until then it does not campaign, but it does vote, because a sole voter that added it may
/// need that vote.
///
/// Only members of the cluster `cluster_id` respond, or those of any cluster if it is 0.
pub async fn existing(config: &Config, env: &Env, cluster_id: u64) -> Result<(Ids, Cluster, Record), ServeError> {
    let (mut wants_replacement, mut round, mut adopted) = (config.replace, 0, None);
    loop {
        let config = adopted.as_ref().unwrap_or(config);
        let timeout = SURVEY_TIMEOUT * (round + 1);
        let survey = survey(config, env, cluster_id, timeout).await;
        if let Some(members) = survey.newer_members.filter(|_| config.replace && round < REPLACE_ROUNDS) {
            tracing::warn!(?members, "--initial-cluster is outdated; using the members that the cluster has now");
            (adopted, round) = (Some(Config { initial_cluster: members, ..config.clone() }), round + 1);
            continue;
        }
        let (has_leader, surveyed) = (!survey.confirmed_by.is_empty(), env.clock.monotonic());
        mutant!(config.mutants, SuccessorNeedsNoLeader,
            when !has_leader && matches!(survey.found, Ok(Found { start: Start::Never, .. })) =>
            wants_replacement = false);
        let error = match survey.found {
            Err(error) => error,
            Ok(found) if wants_replacement && has_leader && found.needs_replacement() => {
                match replace(config, env, found.ids, &survey.confirmed_by, timeout).await {
                    // The next survey finds the successor, and checks it like any other new member.
                    Ok(()) => {
                        wants_replacement = false;
                        continue;
                    }
                    Err(reason) => not_replaced(found.ids.member, &reason),
                }
            }
            Ok(found) if wants_replacement && !has_leader && found.must_wait_for_leader() => {
                // The others may be unable to elect a leader until each of them knows that this member's log is gone.
                let requests = found.lost().into_iter().flat_map(|lost| {
                    others(config).map(move |url| replace(config, env, lost, std::slice::from_ref(url), timeout))
                });
                tokio::select! {
                    biased;
                    _ = join_all(requests) => {}
                    () = env.clock.sleep(ROUND_PAUSE) => {}
                }
                not_replaced(found.ids.member, "the cluster has no leader")
            }
            Ok(Found { ids, cluster, start: Start::Never }) => {
                return Ok((ids, cluster, survey.incarnation.unwrap_or_else(|| Record::unknown(ids.cluster))));
            }
            Ok(Found { ids, start: Start::InDoubt, .. }) if config.replace => ServeError::Refused(format!(
                "the replacement cannot start as member {:x} yet, because too few voters respond. Check that the other \
                 members run and can be reached, and then start this member again",
                ids.member
            )),
            Ok(Found { ids, start: Start::InDoubt, .. }) => in_doubt(ids.member),
            Ok(Found { ids, start: Start::Known, .. }) if config.replace => {
                not_replaced(ids.member, "it has already been bootstrapped, and the cluster did not add a replacement")
            }
            Ok(Found { ids, start: Start::Known, .. }) => already_bootstrapped(ids.member),
        };
        round += 1;
        let waits_for_leader = config.replace && matches!(error, ServeError::Refused(_));
        if round >= if waits_for_leader { REPLACE_ROUNDS } else { ROUNDS } {
            return Err(error);
        }
        // A request that timed out has waited long enough, and the others may need the next one to elect a leader.
        env.clock.sleep(ROUND_PAUSE.saturating_sub(env.clock.monotonic() - surveyed)).await;
    }
}

/// Lists each URL of the other members in `--initial-cluster` once, because `etcdctl member add` prints the URLs of a member
/// twice while it is being replaced. A repetition of this member's own URL is a mistake, and stays so that it is rejected.
pub fn without_repeated_urls(config: &Config) -> Config {
    let (mut config, mut seen) = (config.clone(), BTreeSet::new());
    let others = config.initial_cluster.iter_mut().filter(|(name, _)| *name != config.name);
    others.for_each(|(_, urls)| urls.retain(|url| seen.insert(url.clone())));
    config.initial_cluster.retain(|(_, urls)| !urls.is_empty());
    config
}

/// The members of a response in the form of `--initial-cluster`. The one at `own_urls` gets this member's name.
pub fn initial_cluster(config: &Config, own_urls: &[String], answer: &QueryAnswer) -> Vec<(String, Vec<String>)> {
    let entry = |member: &pb::Member| {
        let is_own = address::same(own_urls, &member.peer_urls);
        (if is_own { config.name.clone() } else { format!("{:x}", member.id) }, member.peer_urls.clone())
    };
    current(answer).map(entry).collect()
}

/// The member that the cluster has at this machine's URLs.
#[derive(Debug)]
struct Found {
    ids: Ids,
    cluster: Cluster,
    start: Start,
}

/// Whether a process has run under an ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Start {
    Never,
    InDoubt,
    Known,
}

impl Found {
    /// A learner is replaced only when it is known to have started. Otherwise it may be the successor that an earlier
    /// process asked for. The next process may start under its ID, and a request that is still pending would remove it.
    fn needs_replacement(&self) -> bool {
        self.start == Start::Known || !self.cluster.is_learner(self.ids.member)
    }

    /// Without a leader, a replacement can only start as an unused voter, whose vote the election may need. A learner may
    /// be a successor whose addition is never committed. It would then exit, and have forgotten to replace its predecessor.
    fn must_wait_for_leader(&self) -> bool {
        self.start != Start::Never || self.cluster.is_learner(self.ids.member)
    }

    /// The member whose data this machine has lost, if that is known.
    fn lost(&self) -> Option<Ids> {
        let own = self.ids.member;
        let member = if self.needs_replacement() { own } else { self.cluster.predecessor(own)? };
        Some(Ids { member, ..self.ids })
    }
}

/// The result of querying the other members once.
struct Survey {
    found: Result<Found, ServeError>,
    /// The incarnation of that cluster, if a member has reported one.
    incarnation: Option<Record>,
    /// The URLs of the members whose responses a leader has confirmed.
    confirmed_by: Vec<String>,
    /// The members according to a judge, if they include this machine and do not match `--initial-cluster`.
    newer_members: Option<Vec<(String, Vec<String>)>>,
}

/// Queries all other members at once. It does not wait for slow ones once a leader has confirmed the members, a majority
/// has responded, and the start of this one is no longer in doubt.
async fn survey(config: &Config, env: &Env, cluster_id: u64, timeout: Duration) -> Survey {
    let question = &Query { cluster_id, from: 0, question: Some(membership_query()), incarnation: None };
    failpoint!(env, "membership.before_join_request");
    let mut queries = FuturesUnordered::new();
    for url in others(config).cloned() {
        queries.push(async move {
            mutant!(config.mutants, JoinQueryNotRepeated =>
                return (query::ask_within(env, &url, question, timeout).await, url));
            (ask_repeatedly(env, &url, question, timeout).await, url)
        });
    }
    let own_urls = bootstrap::own_urls(config).unwrap_or_default();
    let is_own = |member: &pb::Member| address::same(own_urls, &member.peer_urls);
    let (mut answers, mut confirmed_by) = (Vec::new(), Vec::new());
    let (mut reached, mut silent) = (Vec::new(), Vec::new());
    let mut reason = "--initial-cluster names no other member".to_owned();
    while let Some((answer, url)) = queries.next().await {
        failpoint!(env, "membership.join_response");
        match answer {
            Ok(answer) => {
                reached.push(url.clone());
                confirmed_by.extend(answer.confirmed.then(|| (url, answer.clone())));
                answers.push(normalize_urls(config, env, answer).await);
            }
            Err(error) => {
                tracing::warn!(url, %error, "failed to get cluster information");
                reason = format!("{url}: {error}");
                silent.push(url);
            }
        }
        // A confirmed list without this machine may come from a member that was bootstrapped alone by mistake.
        if answers.iter().any(|answer| answer.confirmed && current(answer).any(is_own) && is_majority(answer, &answers))
            && !matches!(identify(config, &answers), Some(Ok(Found { start: Start::InDoubt, .. })))
        {
            break;
        }
    }
    if !confirmed_by.is_empty() && matches!(identify(config, &answers), Some(Ok(Found { start: Start::InDoubt, .. }))) {
        let forwarded =
            join_all(silent.iter().map(|url| forward::ask(env, &reached, url, question, SURVEY_TIMEOUT))).await;
        for answer in forwarded.into_iter().flatten() {
            answers.push(normalize_urls(config, env, answer).await);
        }
    }
    let found = identify(config, &answers).unwrap_or_else(|| {
        Err(ServeError::Config(format!(
            "cannot fetch cluster info from peer urls: could not retrieve cluster information from the given URLs \
             ({reason}); check that the members in --initial-cluster run and can be reached"
        )))
    });
    let is_flagged = |urls: &[String]| config.initial_cluster.iter().any(|(_, flagged)| address::same(flagged, urls));
    // The others may be unable to elect a leader until a replacement has found its ID. If no leader has confirmed a
    // member list, the list of the most up-to-date log is therefore used.
    let is_only_cluster = |judge: &&QueryAnswer| answers.iter().all(|answer| is_same_cluster(judge, answer));
    let unconfirmed = newest(&answers).filter(|_| confirmed_by.is_empty()).filter(is_only_cluster);
    mutant!(config.mutants, ReplaceNeedsConfirmedList, when config.replace && unconfirmed.is_some() => let unconfirmed = None);
    let judges = answers.iter().filter(|answer| answer.confirmed).chain(unconfirmed);
    let mut lists = judges.map(|answer| initial_cluster(config, own_urls, answer));
    let newer_members = lists.find(|members| {
        let differs =
            members.len() != config.initial_cluster.len() || !members.iter().all(|(_, urls)| is_flagged(urls));
        // Without the comparison of the whole list, a typo in this member's entry must not replace another member.
        let is_advertised = address::same(own_urls, &config.initial_advertise_peer_urls);
        found.is_err() && differs && is_advertised && members.iter().any(|(name, _)| *name == config.name)
    });
    // A request to replace the member must not go to another cluster.
    let judge = judge(config, &answers);
    let is_judged = |answer: &QueryAnswer| judge.is_some_and(|judge| is_same_cluster(judge, answer));
    let confirmed_by = confirmed_by.into_iter().filter(|(_, answer)| is_judged(answer)).map(|(url, _)| url).collect();
    let reported = answers.iter().filter(|answer| answer.confirmed && is_judged(answer));
    let incarnation = judge.into_iter().chain(reported).find_map(incarnation_of);
    Survey { found, incarnation, confirmed_by, newer_members }
}

/// The first outcome within `timeout`. The query is repeated meanwhile, so that a lost one costs only [`ROUND_PAUSE`].
pub(crate) async fn ask_repeatedly(
    env: &Env,
    url: &str,
    question: &Query,
    timeout: Duration,
) -> Result<QueryAnswer, String> {
    let mut attempts = FuturesUnordered::new();
    loop {
        attempts.push(query::ask_within(env, url, question, timeout));
        tokio::select! {
            biased;
            Some(outcome) = attempts.next() => return outcome,
            () = env.clock.sleep(ROUND_PAUSE) => {}
        }
    }
}

/// Asks the members at `urls`, one after the other, to add a successor for `old`. The request includes the old ID, so
/// that a delayed duplicate cannot replace the successor.
async fn replace(config: &Config, env: &Env, old: Ids, urls: &[String], timeout: Duration) -> Result<(), String> {
    let peer_urls = bootstrap::own_urls(config).map_err(|error| error.to_string())?.to_vec();
    let question = Some(Question::Replace(Replace { peer_urls }));
    let question = Query { cluster_id: old.cluster, from: old.member, question, incarnation: None };
    let mut reason = String::new();
    // If the leader fails meanwhile, the others may be unable to elect a new one until the next round has told them.
    let deadline = env.clock.monotonic() + timeout;
    for url in urls {
        let Some(left) = deadline.checked_sub(env.clock.monotonic()).filter(|left| !left.is_zero()) else { break };
        match query::ask_within(env, url, &question, left).await {
            Ok(_) => return Ok(()),
            Err(error) => {
                tracing::warn!(url, %error, "failed to replace the member");
                reason = format!("{url}: {error}");
            }
        }
    }
    Err(reason)
}

/// Rewrites members' URLs to the spelling in the flags where both resolve to the same address, such as a host name and
/// its IP address.
async fn normalize_urls(config: &Config, env: &Env, mut answer: QueryAnswer) -> QueryAnswer {
    for member in &mut answer.members {
        let told = || config.initial_cluster.iter().map(|(_, told)| told);
        if told().any(|told| address::same(told, &member.peer_urls)) {
            continue;
        }
        for told in told() {
            if address::resolve_to_same(env, told, &member.peer_urls).await {
                member.peer_urls.clone_from(told);
                break;
            }
        }
    }
    answer
}

fn judge<'a>(config: &Config, answers: &'a [QueryAnswer]) -> Option<&'a QueryAnswer> {
    let confirmed = answers.iter().filter(|answer| answer.confirmed);
    confirmed.max_by_key(|answer| matched(config, answer).is_ok()).or_else(|| newest(answers))
}

/// Determines this member's ID and whether it has started before. Returns `None` if there are no responses.
fn identify(config: &Config, answers: &[QueryAnswer]) -> Option<Result<Found, ServeError>> {
    let judge = judge(config, answers)?;
    if let Some(other) = answers.iter().find(|answer| !judge.confirmed && !is_same_cluster(judge, answer)) {
        return Some(Err(ServeError::Config(format!(
            "the members in --initial-cluster belong to different clusters, {:x} and {:x}, or to different incarnations of one; \
             stop those whose data you do not want to keep",
            judge.cluster_id, other.cluster_id
        ))));
    }
    Some(matched(config, judge).map(|(ids, cluster)| {
        let start = if answers.iter().any(|answer| is_same_cluster(judge, answer) && knows_start(answer, ids.member)) {
            Start::Known
        } else if never_started(judge, answers, ids.member) {
            Start::Never
        } else {
            Start::InDoubt
        };
        mutant!(config.mutants, MinorityRulesOutStart,
            when start == Start::InDoubt && overlap_every_quorum(judge, answers.iter().map(|it| it.from).collect()) =>
            let start = Start::Never);
        mutant!(config.mutants, UnnamedVoterNotReplaced,
            when config.replace && !cluster.members[&ids.member].has_started() =>
            let start = Start::Never);
        Found { ids, cluster, start }
    }))
}

/// Matches the cluster with the flags by peer URLs, as etcd does.
fn matched(config: &Config, answer: &QueryAnswer) -> Result<(Ids, Cluster), ServeError> {
    let told: Vec<String> =
        config.initial_cluster.iter().map(|(name, urls)| format!("{name}={}", urls.join(","))).collect();
    let wrong = |why: &str| {
        Err(ServeError::Config(format!(
            "error validating peerURLs {{{}}}: {why}; --initial-cluster must list the members that `etcdctl member \
             list` shows, this one included, with their peer URLs",
            told.join(" ")
        )))
    };
    if current(answer).count() != config.initial_cluster.len() {
        return wrong("member count is unequal");
    }
    let mut own = None;
    for member in current(answer) {
        let Some((name, _)) = config.initial_cluster.iter().find(|(_, told)| address::same(told, &member.peer_urls))
        else {
            return wrong(&format!(
                "unmatched member while checking PeerURLs: no entry in --initial-cluster has the URLs of member {:x} \
                 ({})",
                member.id,
                member.peer_urls.join(",")
            ));
        };
        if *name == config.name {
            own = Some(member);
        }
    }
    let Some(own) = own else { return wrong("unmatched member while checking PeerURLs: this one is not a member") };
    format::known(answer.data_format).map_err(ServeError::Config)?;
    let ours = config.release.version();
    if answer.cluster_version.parse::<Version>().is_ok_and(|theirs| ours < theirs) {
        return Err(ServeError::Config(format!(
            "incompatible with current running cluster: it is at version {}, this member at {}; start the cluster's \
             release, or downgrade the cluster first",
            answer.cluster_version,
            config.release.cluster()
        )));
    }
    let ids = Ids { cluster: answer.cluster_id, member: own.id };
    let members: BTreeMap<u64, MemberInfo> = answer.members.iter().cloned().map(MemberInfo::from_proto).collect();
    Ok((ids, Cluster { members, ..Cluster::default() }))
}

#[cfg(test)]
mod tests;
