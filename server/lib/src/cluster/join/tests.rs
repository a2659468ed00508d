//! Tests of how a joining member determines its ID from its peers' responses.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use Says::*;
use bytes::Bytes;
use evenkeel_proto::store as pb;
use evenkeel_raft::NodeId;
use evenkeel_storage::real::RealDisk;
use prost::Message;

use super::*;
use crate::cluster::first_start::{is_recorded, is_superseded};
use crate::env::queue::Sender;
use crate::env::real::secrets::RealSecrets;
use crate::env::{Clock, Inbound, MessageKind, Network, NoopObserver, Peer};
use crate::release::Release;

fn url(number: u64) -> Vec<String> {
    vec![format!("http://10.0.0.{number}:2380")]
}

fn config() -> Config {
    let cluster = (1..=3).map(|n| (format!("n{n}"), url(n))).collect();
    Config { name: "n3".into(), initial_cluster: cluster, ..Config::default() }
}

fn answer() -> QueryAnswer {
    let member =
        |n: u64, name: &str| pb::Member { id: 100 + n, name: name.into(), peer_urls: url(n), ..Default::default() };
    QueryAnswer {
        cluster_id: 7,
        cluster_version: "3.7.0".into(),
        members: vec![member(2, "b"), member(1, "a"), member(3, "")],
        ..QueryAnswer::default()
    }
}

#[test]
fn it_takes_the_id_of_the_member_with_its_urls_and_votes_for_nobody() {
    let (ids, cluster) = matched(&config(), &answer()).expect("it fits");
    assert_eq!(ids, Ids { cluster: 7, member: 103 });
    assert_eq!(cluster.members.keys().copied().collect::<Vec<_>>(), [101, 102, 103]);
    assert!(cluster.configuration.members().is_empty());
}

#[test]
fn what_does_not_fit_is_refused() {
    type Change = fn(&mut Config, &mut QueryAnswer);
    let rows: [(Change, &str); 4] = [
        (|_, answer| drop(answer.members.pop()), "member count is unequal"),
        (|_, answer| answer.members[0].peer_urls = url(9), "unmatched member while checking PeerURLs"),
        (|config, _| config.name = "n9".into(), "this one is not a member"),
        (|config, _| config.release = Release::V3_6, "incompatible with current running cluster"),
    ];
    for (change, reason) in rows {
        let (mut config, mut answer) = (config(), answer());
        change(&mut config, &mut answer);
        let refused = matched(&config, &answer).expect_err(reason).to_string();
        assert!(refused.contains(reason), "{refused}");
    }
}

#[test]
fn half_of_the_voters_never_suffice_for_a_learner_or_for_an_early_decision() {
    for is_learner in [true, false] {
        let mut members = answer().members;
        members[2].is_learner = is_learner;
        // With the new voter, there are only two voters if the second one is a learner.
        members[0].is_learner = !is_learner;
        let from = |from| QueryAnswer { from, confirmed: true, members: members.clone(), ..answer() };
        let (one, both) = ([from(101)], [from(101), from(102)]);
        assert_eq!(never_started(&one[0], &one, 103), !is_learner);
        assert!(never_started(&both[0], &both, 103) && !is_confirmed_as_new(&one, 103));
    }
}

/// Those who answer, by URL.
struct Others(BTreeMap<String, QueryAnswer>);

impl Network for Others {
    fn start(&self, _: NodeId, _: u64, _: Sender<Inbound>) {}
    fn set_peers(&self, _: Vec<Peer>) {}
    fn active_peers(&self) -> usize {
        0
    }
    fn send(&self, _: NodeId, _: MessageKind, _: Bytes) {}
    fn query(&self, url: String, _: Bytes) -> Pin<Box<dyn Future<Output = Result<Bytes, String>> + Send>> {
        let answer = self.0.get(&url).map(|answer| answer.encode_to_vec().into());
        Box::pin(std::future::ready(answer.ok_or_else(|| "nobody is there".to_owned())))
    }
}

/// Nobody waits.
struct Hurry;

impl Clock for Hurry {
    fn monotonic(&self) -> Duration {
        Duration::ZERO
    }
    fn wall(&self) -> Duration {
        Duration::ZERO
    }
    fn sleep(&self, _: Duration) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        Box::pin(std::future::ready(()))
    }
}

/// What one of the others says about the third of `size` members.
#[derive(Clone, Copy)]
enum Says {
    /// It has not started, and there is a leader.
    Unstarted,
    /// Nothing of its start has come here, where there is no leader.
    LagsPerhaps,
    /// As this, nor that it was added.
    Unlisted,
    /// As this, from a learner.
    UnlistedLearner,
    /// As this, from one that has just joined.
    UnlistedJoined,
    /// As this, and no leader was ever heard.
    KnowsNothing,
    /// As this, from one that has just joined.
    Joined,
    Started,
    /// It has recorded the start, and has no name for the member.
    Recorded,
    /// As this, and its log does not have the member at all.
    RecordedUnlisted,
    Nothing,
}

/// An emptied or fresh third member of as many as there are words and itself.
fn world(says: &[Says]) -> (tempfile::TempDir, Config, Env) {
    let size = says.len() as u64 + 1;
    let learns = |says: &Says| matches!(says, UnlistedLearner | UnlistedJoined);
    let learners: Vec<u64> =
        (1..=size).filter(|n| *n != 3).zip(says).filter_map(|(n, says)| learns(says).then_some(n)).collect();
    let others = (1..=size).filter(|n| *n != 3).zip(says).filter_map(|(n, says)| {
        let member = |m: u64| pb::Member {
            id: 100 + m,
            name: if m != 3 || matches!(says, Started) { format!("n{m}") } else { String::new() },
            peer_urls: url(m),
            is_learner: learners.contains(&m),
            ..Default::default()
        };
        let answer = QueryAnswer {
            cluster_id: 7,
            members: (1..=size)
                .filter(|m| *m != 3 || !(learns(says) || matches!(says, Unlisted | RecordedUnlisted)))
                .map(member)
                .collect(),
            from: if matches!(says, Joined | UnlistedJoined) { 0 } else { 100 + n },
            confirmed: matches!(says, Unstarted),
            log_is_empty: matches!(says, KnowsNothing),
            started: if matches!(says, Recorded | RecordedUnlisted) { vec![103] } else { Vec::new() },
            last_term: 1,
            last_index: match says {
                KnowsNothing | Joined | UnlistedJoined => 0,
                Unlisted | UnlistedLearner | RecordedUnlisted => 1,
                Unstarted | LagsPerhaps | Started | Recorded | Nothing => 2,
            },
            ..QueryAnswer::default()
        };
        (!matches!(says, Nothing)).then(|| (url(n).remove(0), answer))
    });
    let network = Arc::new(Others(others.collect()));
    let dir = tempfile::TempDir::new().unwrap();
    let disk = Arc::new(RealDisk::open(dir.path(), true).unwrap());
    let env = Env {
        disk,
        network,
        clock: Arc::new(Hurry),
        seed: 1,
        secrets: Arc::new(RealSecrets::open(&Default::default()).unwrap()),
        observer: Arc::new(NoopObserver),
    };
    let cluster = (1..=size).map(|n| (format!("n{n}"), url(n))).collect();
    (dir, Config { name: "n3".into(), initial_cluster: cluster, ..Config::default() }, env)
}

const OURS: Ids = Ids { cluster: 7, member: 103 };

fn refusal<T: std::fmt::Debug>(outcome: Result<T, ServeError>) -> Option<&'static str> {
    let text = outcome.err()?.to_string();
    assert!(text.contains("--replace"), "it says what to do: {text}");
    let reasons = ["has already been bootstrapped", "may have been bootstrapped before"];
    Some(reasons.into_iter().find(|reason| text.contains(reason)).expect("one of the two"))
}

const KNOWN: Option<&str> = Some("has already been bootstrapped");
const IN_DOUBT: Option<&str> = Some("may have been bootstrapped before");

#[tokio::test]
async fn an_id_is_taken_only_when_nobody_can_have_seen_it_start() {
    let rows: &[(&[Says], Option<&str>)] = &[
        (&[Unstarted, Nothing], IN_DOUBT), // The silent one may have the record.
        (&[LagsPerhaps, Unstarted], None),
        (&[Started, Unstarted], KNOWN),
        (&[Unstarted, Recorded], KNOWN),
        (&[Unstarted, RecordedUnlisted], KNOWN),
        (&[Unstarted, Unstarted, Unstarted, Nothing], None),
        (&[LagsPerhaps, Nothing], IN_DOUBT),
        (&[Nothing, LagsPerhaps], IN_DOUBT),
        (&[LagsPerhaps, LagsPerhaps], None),
        (&[LagsPerhaps, Joined], IN_DOUBT),
        (&[LagsPerhaps, Started], KNOWN),
        (&[Started, LagsPerhaps], KNOWN),
        (&[LagsPerhaps, LagsPerhaps, Nothing, Nothing], IN_DOUBT),
        (&[LagsPerhaps, LagsPerhaps, LagsPerhaps, Nothing], None),
    ];
    for (row, (says, expected)) in rows.iter().enumerate() {
        let (_dir, config, env) = world(says);
        let outcome = existing(&config, &env, 0).await;
        assert!(outcome.as_ref().map_or(true, |(ids, ..)| *ids == OURS));
        assert_eq!(refusal(outcome), *expected, "row {row}");
    }
}

/// Without this one's vote the others may not get a leader who could confirm anything.
#[tokio::test]
async fn who_has_not_heard_of_the_addition_is_a_witness_once_another_tells_of_it() {
    let known: [&[Says]; 5] = [
        &[LagsPerhaps, Unlisted, Nothing],
        &[Unlisted, LagsPerhaps, Nothing],
        &[LagsPerhaps, UnlistedLearner],
        &[UnlistedLearner, LagsPerhaps],
        &[LagsPerhaps, UnlistedJoined],
    ];
    for says in known {
        let (_dir, config, env) = world(says);
        assert_eq!(existing(&config, &env, 0).await.map_err(|error| error.to_string()).map(|(ids, ..)| ids), Ok(OURS));
    }
    let unknown: [&[Says]; 4] =
        [&[Unlisted, Unlisted, Nothing], &[Unlisted, Nothing, Nothing], &[Unlisted; 3], &[UnlistedLearner, Nothing]];
    for says in unknown {
        let (_dir, config, env) = world(says);
        let error = existing(&config, &env, 0).await.expect_err("nobody tells who this one is").to_string();
        assert!(error.contains("member count is unequal"), "{error}");
    }
    let refused: [(&[Says], _); 3] = [
        (&[Started, Unlisted, Nothing], KNOWN),
        (&[Started, UnlistedLearner], KNOWN),
        (&[LagsPerhaps, Nothing, UnlistedLearner], IN_DOUBT),
    ];
    for (says, why) in refused {
        let (_dir, config, env) = world(says);
        assert_eq!(refusal(existing(&config, &env, 0).await), why);
    }
}

/// The replacement must find its ID, because it tells the others under that ID that they need not wait for its log.
#[tokio::test]
async fn a_replacement_tolerates_an_outdated_member_list_while_there_is_no_leader() {
    for (replace, advertised, expected) in [
        (true, 3, "cannot replace member 67: the cluster has no leader"),
        (true, 9, "member count is unequal"),
        (false, 3, "member count is unequal"),
    ] {
        let (_dir, mut config, env) = world(&[Started, Started]);
        config.initial_cluster.push(("n4".into(), url(4)));
        let config = Config { replace, initial_advertise_peer_urls: url(advertised), ..config };
        let error = existing(&config, &env, 0).await.expect_err("there is no leader").to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[tokio::test]
async fn a_cluster_is_founded_only_when_it_cannot_have_run_with_this_member() {
    let rows: &[(&[Says], Option<&str>)] = &[
        (&[Nothing, Nothing], None),
        (&[KnowsNothing, Nothing], None),
        (&[KnowsNothing, KnowsNothing], None),
        (&[Unstarted, Nothing], IN_DOUBT),
        (&[Unstarted, LagsPerhaps], None),
        (&[Recorded, Nothing], KNOWN),
        (&[Unstarted, Recorded], KNOWN),
        (&[LagsPerhaps, Nothing], IN_DOUBT),
        (&[LagsPerhaps, KnowsNothing], None),
        (&[LagsPerhaps, LagsPerhaps], None),
        (&[LagsPerhaps, Started], KNOWN),
        (&[LagsPerhaps, LagsPerhaps, Nothing, Nothing], IN_DOUBT),
    ];
    for (row, (says, expected)) in rows.iter().enumerate() {
        let (_dir, config, env) = world(says);
        assert_eq!(refusal(may_bootstrap(&config, &env, OURS).await), *expected, "row {row}");
    }
}

/// A member in somebody's list: the last digit of its id says where it listens.
fn listed(id: u64, name: &str) -> pb::Member {
    pb::Member { id, name: name.into(), peer_urls: url(id % 10), ..pb::Member::default() }
}

/// What `from` says, whose log ends there.
fn says(from: u64, end: (u64, u64), members: &[pb::Member]) -> QueryAnswer {
    let (last_term, last_index) = end;
    QueryAnswer { cluster_id: 7, from, members: members.to_vec(), last_term, last_index, ..QueryAnswer::default() }
}

/// The fourth of four asks: whom it finds itself to be, or why not.
fn judged(answers: &[QueryAnswer]) -> Result<u64, String> {
    let cluster = (1..=4).map(|n| (format!("n{n}"), url(n))).collect();
    let config = Config { name: "n4".into(), initial_cluster: cluster, ..Config::default() };
    let Found { ids, start, .. } = identify(&config, answers).expect("somebody answers").map_err(|e| e.to_string())?;
    match start {
        Start::Never => Ok(ids.member),
        Start::InDoubt => Err(in_doubt(ids.member).to_string()),
        Start::Known => Err(already_bootstrapped(ids.member).to_string()),
    }
}

fn three() -> Vec<pb::Member> {
    [101, 102, 103].map(|id| listed(id, "started")).into()
}

fn with(mut members: Vec<pb::Member>, member: pb::Member) -> Vec<pb::Member> {
    members.push(member);
    members
}

#[test]
fn the_newest_log_is_the_judge() {
    let (now, fourth) = (with(three(), listed(104, "")), || listed(104, ""));
    // The third is dead, and the others need this one's vote.
    let lags: [&[pb::Member]; 5] = [
        &now,
        &three(),
        &with(three(), listed(105, "removed since")),
        &with(three(), listed(94, "removed since, with these URLs")),
        &with(three(), pb::Member { peer_urls: url(9), ..fourth() }),
    ];
    for lagging in lags {
        for (first, second) in [(101, 102), (102, 101)] {
            let answers = [says(first, (2, 9), &now), says(second, (2, 8), lagging)];
            assert_eq!(judged(&answers), Ok(104), "{lagging:?}");
            let answers = [says(second, (1, 12), lagging), says(first, (2, 9), &now)];
            assert_eq!(judged(&answers), Ok(104), "a longer log of an earlier term lags: {lagging:?}");
        }
        let alone = judged(&[says(101, (2, 9), &now)]).expect_err("one of four, of which three decide");
        assert!(alone.contains("may have been bootstrapped before"), "{alone}");
    }
    // Who lags has the name: then it is committed, perhaps.
    let named = with(three(), listed(104, "n4"));
    let started = judged(&[says(101, (2, 9), &now), says(102, (2, 8), &named)]).expect_err("it has started");
    assert!(started.contains("member 68 has already been bootstrapped"), "{started}");
}

#[test]
fn whom_the_newest_log_has_removed_stays_out() {
    let before = with(three(), listed(104, ""));
    let refused = judged(&[says(101, (2, 9), &three()), says(102, (2, 8), &before)]).expect_err("removed");
    assert!(refused.contains("member count is unequal"), "{refused}");
}

#[test]
fn whom_the_newest_log_has_promoted_is_counted() {
    let learner = pb::Member { is_learner: true, ..listed(103, "n3") };
    let stale = [listed(101, "n1"), listed(102, "n2"), learner, listed(104, "")];
    let now = with(three(), listed(104, ""));
    assert_eq!(judged(&[says(101, (2, 8), &stale), says(102, (2, 8), &stale)]), Ok(104));
    // The one that was promoted is a witness; the judge's voters are four, and one witness does not do.
    assert_eq!(judged(&[says(101, (2, 8), &stale), says(103, (2, 9), &now)]), Ok(104));
    assert!(judged(&[says(103, (2, 9), &now)]).is_err());
}

#[test]
fn both_halves_of_a_joint_configuration_need_witnesses() {
    let successor = pb::Member { replaces: 103, ..listed(203, "new") };
    let joint = [listed(101, "a"), listed(102, "b"), listed(103, "old"), successor.clone(), listed(104, "")];
    let ends = |ids: &[u64]| ids.iter().map(|id| says(*id, (2, 9), &joint)).collect::<Vec<_>>();
    let rows: [(&[u64], bool); 4] =
        [(&[101, 102], true), (&[101, 103], false), (&[101, 203], false), (&[101, 103, 203], true)];
    for (who, enough) in rows {
        let answers = ends(who);
        assert_eq!(never_started(&answers[0], &answers, 104), enough, "{who:?}");
    }
    let learner = pb::Member { is_learner: true, ..successor };
    let before = [listed(101, "a"), listed(102, "b"), listed(103, "old"), learner, listed(104, "")];
    assert_eq!(deciding(&before), [[101, 102, 103, 104].into()]);
}

#[test]
fn members_of_another_cluster_tell_nothing() {
    let now = with(three(), listed(104, ""));
    let stranger = QueryAnswer { cluster_id: 8, ..says(102, (1, 1), &three()) };
    let refused = judged(&[says(101, (2, 9), &now), stranger]).expect_err("two clusters");
    assert!(refused.contains("belong to different clusters"), "{refused}");
}

#[test]
fn of_members_that_do_not_say_where_their_logs_end_who_knows_most_is_the_judge() {
    let now = with(three(), listed(104, ""));
    for answers in
        [[says(101, (0, 0), &now), says(102, (0, 0), &three())], [says(101, (0, 0), &three()), says(102, (0, 0), &now)]]
    {
        assert_eq!(judged(&answers), Ok(104));
    }
}

/// This is why an empty disk cannot take an ID that has voted or acknowledged entries.
#[test]
fn the_voters_that_recorded_a_start_overlap_the_witnesses_that_would_deny_it() {
    for (voters, is_learner) in (1..=6).flat_map(|voters| [(voters, false), (voters, true)]) {
        let others: Vec<pb::Member> = (1..=voters).map(|id| listed(id, "started")).collect();
        let members = with(others, pb::Member { is_learner, ..listed(9, "") });
        let answers = |ids: &BTreeSet<u64>| ids.iter().map(|id| says(*id, (1, 1), &members)).collect::<Vec<_>>();
        let judge = says(1, (1, 1), &members);
        for chosen in 0..1_u64 << voters {
            let (recorders, rest): (BTreeSet<u64>, _) = (1..=voters).partition(|id| chosen >> (id - 1) & 1 == 1);
            let takes_part = is_recorded(9, &answers(&recorders), &recorders);
            // Half of the voters are not enough for a learner, in case a recorder has just been removed.
            let may_deny = !takes_part && (!is_learner || recorders.len() < rest.len());
            assert_eq!(never_started(&judge, &answers(&rest), 9), may_deny, "{recorders:?} of {voters}");
        }
    }
}

#[test]
fn without_a_leader_an_id_is_given_up_only_when_the_logs_have_another_one_for_its_urls() {
    let (ours, other) = (with(three(), listed(104, "")), with(three(), listed(204, "")));
    let rows: [(&[&[pb::Member]], bool); 5] = [
        (&[&other, &other], true),
        (&[&three(), &other], true),
        (&[&other], false),
        (&[&ours, &other, &other], false),
        (&[&three(), &three(), &three()], false),
    ];
    for (row, (logs, expected)) in rows.into_iter().enumerate() {
        let answers: Vec<_> = (101..).zip(logs).map(|(id, members)| says(id, (2, id), members)).collect();
        assert_eq!(is_superseded(104, &url(4), &answers), expected, "row {row}");
    }
}

#[test]
fn a_machine_that_is_a_member_under_a_later_id_is_not_told_that_it_was_removed() {
    let told = |third: Option<pb::Member>| {
        let members: Vec<pb::Member> = [listed(101, "a"), listed(102, "b")].into_iter().chain(third).collect();
        let answers = [says(101, (2, 9), &members)];
        initial_member_removed(&config(), &answers[0], &answers).to_string()
    };
    assert!(told(None).contains("permanently removed"));
    assert!(told(Some(listed(203, "n3"))).contains("member cb has already been bootstrapped"));
    assert!(told(Some(listed(203, ""))).contains("expects member cb"));
}

#[tokio::test]
async fn a_replacement_does_not_start_as_a_successor_that_may_never_be_committed() {
    for confirmed in [false, true] {
        let (_dir, config, env) = world(&[LagsPerhaps, LagsPerhaps]);
        let successor = pb::Member { id: 203, is_learner: true, replaces: 103, ..listed(103, "") };
        let members = vec![listed(101, "n1"), listed(102, "n2"), listed(103, "n3"), successor];
        let response = |n| (url(n).remove(0), QueryAnswer { confirmed, ..says(100 + n, (1, 2), &members) });
        let env = Env { network: Arc::new(Others([1, 2].map(response).into())), ..env };
        match existing(&Config { replace: true, ..config }, &env, 0).await {
            Ok((ids, ..)) => assert!(confirmed && ids.member == 203),
            Err(error) => assert!(!confirmed && error.to_string().contains("the cluster has no leader"), "{error}"),
        }
    }
}

#[test]
fn a_learner_is_replaced_only_when_it_is_known_to_have_started() {
    let needs = |is_learner, start| {
        let members = [MemberInfo::from_proto(pb::Member { is_learner, ..listed(103, "") })].into();
        Found { ids: OURS, cluster: Cluster { members, ..Cluster::default() }, start }.needs_replacement()
    };
    let starts = [Start::Never, Start::InDoubt, Start::Known];
    assert_eq!(starts.map(|start| needs(true, start)), [false, false, true]);
    assert_eq!(starts.map(|start| needs(false, start)), [true; 3]);
}
