//! Startup with an empty data directory: queries the peers for [`evenkeel_history::empty`], which decides whether the member
//! may bootstrap a cluster from its flags, or which ID it has in a running cluster.

use std::collections::BTreeSet;
use std::time::Duration;

use evenkeel_history::empty::{self, Flags, Found, Started, Step};
use evenkeel_history::responses::{current, is_majority, is_same_cluster, newest};
use evenkeel_history::{Refusal, Verdict};
use evenkeel_proto::peer::query::Question;
use evenkeel_proto::peer::{Query, QueryAnswer, Replace, WhoIsThere};
use evenkeel_proto::store as pb;
use evenkeel_raft::mutant;
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;

use super::{bootstrap, forward, query, refused};
use crate::config::Config;
use crate::env::Env;
use crate::error::ServeError;
use crate::member::incarnation::{Record, random};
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

fn flags(config: &Config) -> Flags<'_> {
    let own = config.initial_cluster.iter().find(|(name, _)| *name == config.name);
    Flags {
        name: &config.name,
        initial_id: own.map_or(0, |(_, urls)| super::member_id(urls, &config.initial_cluster_token, None)),
        initial_cluster: &config.initial_cluster,
        replace: config.replace,
        mutants: config.mutants,
    }
}

/// What a bootstrapping member found when it queried its peers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Others {
    /// Members of the same cluster responded.
    There,
    /// No member of the same cluster responded.
    Silent,
}

/// Checks that this member may bootstrap.
pub async fn may_bootstrap(config: &Config, env: &Env, ids: Ids) -> Result<Others, Refusal> {
    mutant!(config.mutants, WipedDiskAccepted => return Ok(Others::Silent));
    let question =
        Query { cluster_id: ids.cluster, from: ids.member, question: Some(membership_query()), incarnation: None };
    let ask = async |url: &String| {
        query::ask_either_program(env, url, &question, (BOOTSTRAP_TIMEOUT, MEMBERS_PAGE_TIMEOUT)).await
    };
    // The first member of a cluster that has grown, as under kubeadm, still has flags that name no peer.
    if others(config).next().is_none() && env.network.is_contacted().await {
        mutant!(config.mutants, BootstrapIgnoresCallers => return Ok(Others::Silent));
        return Err(Refusal::Called);
    }
    for round in 0..ROUNDS {
        if 0 < round {
            env.clock.sleep(ROUND_PAUSE).await;
        }
        let (mut pending, mut answers): (FuturesUnordered<_>, _) = (others(config).map(ask).collect(), Vec::new());
        // Once a running cluster has confirmed that this member is new, a peer that does not respond must not delay it.
        while !empty::is_confirmed_as_new(&answers, ids.member)
            && let Some(answer) = pending.next().await
        {
            match answer {
                Ok(answer) if answer.error.is_empty() => answers.push(answer),
                Ok(other) => empty::check_place(&flags(config), ids, &other)?,
                Err(members) => {
                    empty::check_place(&flags(config), ids, &QueryAnswer { members, ..Default::default() })?
                }
            }
        }
        mutant!(config.mutants, BootstrapAwaitsAllPeers => while pending.next().await.is_some() {});
        if empty::may_bootstrap(&flags(config), ids, &answers)? == Verdict::Start {
            return Ok(if answers.is_empty() { Others::Silent } else { Others::There });
        }
        tracing::warn!("the cluster is running already; waiting until enough voters confirm that this member is new");
    }
    Err(Refusal::InDoubt(ids.member))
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
    let mut wants_replacement = config.replace;
    let mut round = 0;
    let mut adopted = None;
    loop {
        let config = adopted.as_ref().unwrap_or(config);
        let timeout = SURVEY_TIMEOUT * (round + 1);
        let survey = survey(config, env, cluster_id, timeout).await;
        if let Some(members) = survey.newer_members.filter(|_| config.replace && round < REPLACE_ROUNDS) {
            tracing::warn!(?members, "--initial-cluster is outdated; using the members that the cluster has now");
            (adopted, round) = (Some(Config { initial_cluster: members, ..config.clone() }), round + 1);
            continue;
        }
        let has_leader = !survey.confirmed_by.is_empty();
        let surveyed = env.clock.monotonic();
        mutant!(config.mutants, SuccessorNeedsNoLeader,
            when !has_leader && matches!(survey.found, Ok(Found { started: Started::Never, .. })) =>
            wants_replacement = false);
        let stepped = survey.found.map(|found| (found.step(&flags(config), wants_replacement, has_leader), found));
        let error = match stepped {
            Err(error) => error,
            Ok((Step::Start, found)) => {
                let ids = found.ids;
                let record = found.record(&flags(config), random(env));
                let members = found.judge.members.into_iter().map(MemberInfo::from_proto).collect();
                return Ok((ids, Cluster { members, ..Cluster::default() }, record));
            }
            Ok((Step::Replace, Found { ids, .. })) => {
                match replace(config, env, ids, &survey.confirmed_by, timeout).await {
                    // The next survey finds the successor, and checks it like any other new member.
                    Ok(()) => {
                        wants_replacement = false;
                        continue;
                    }
                    Err(reason) => refused(config, Refusal::NotReplaced(ids.member, reason)),
                }
            }
            Ok((Step::AwaitLeader(lost), Found { ids, .. })) => {
                let requests = lost.into_iter().flat_map(|lost| {
                    others(config).map(move |url| replace(config, env, lost, std::slice::from_ref(url), timeout))
                });
                tokio::select! {
                    biased;
                    _ = join_all(requests) => {}
                    () = env.clock.sleep(ROUND_PAUSE) => {}
                }
                refused(config, Refusal::NotReplaced(ids.member, "the cluster has no leader".into()))
            }
            Ok((Step::Refuse(refusal), _)) => refused(config, refusal),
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
    let mut config = config.clone();
    let mut seen = BTreeSet::new();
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

/// The result of querying the other members once.
struct Survey {
    found: Result<Found, ServeError>,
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
    let mut answers = Vec::new();
    let mut confirmed_by = Vec::new();
    let mut reached = Vec::new();
    let mut silent = Vec::new();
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
            && !matches!(identify(config, &answers), Some(Ok(Found { started: Started::InDoubt, .. })))
        {
            break;
        }
    }
    if !confirmed_by.is_empty()
        && matches!(identify(config, &answers), Some(Ok(Found { started: Started::InDoubt, .. })))
    {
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
    let judge = empty::judge(&flags(config), &answers);
    let is_judged = |answer: &QueryAnswer| judge.is_some_and(|judge| is_same_cluster(judge, answer));
    let confirmed_by = confirmed_by.into_iter().filter(|(_, answer)| is_judged(answer)).map(|(url, _)| url).collect();
    Survey { found, confirmed_by, newer_members }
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

/// Determines this member's ID and whether it has started before. Returns `None` if there are no responses.
fn identify(config: &Config, answers: &[QueryAnswer]) -> Option<Result<Found, ServeError>> {
    let flags = flags(config);
    let checked = |found: Found| check_release(config, &found.judge).map(|()| found);
    let found = empty::identify(&flags, empty::judge(&flags, answers)?, answers);
    Some(found.map_err(|refusal| refused(config, refusal)).and_then(checked))
}

/// Fails if the cluster uses a data format or a version that this member does not support.
fn check_release(config: &Config, answer: &QueryAnswer) -> Result<(), ServeError> {
    format::known(answer.data_format).map_err(ServeError::Config)?;
    if answer.cluster_version.parse::<Version>().is_ok_and(|theirs| config.release.version() < theirs) {
        return Err(ServeError::Config(format!(
            "incompatible with current running cluster: it is at version {}, this member at {}; start the cluster's \
             release, or downgrade the cluster first",
            answer.cluster_version,
            config.release.cluster()
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests;
