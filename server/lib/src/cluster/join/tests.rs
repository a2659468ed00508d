//! Tests of how a joining member determines its ID from its peers' responses.

use std::collections::BTreeMap;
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
use crate::env::queue::Sender;
use crate::env::real::secrets::RealSecrets;
use crate::env::{Clock, Inbound, MessageKind, Network, NoopObserver, Peer};
use crate::release::Release;

fn url(number: u64) -> Vec<String> {
    vec![format!("http://10.0.0.{number}:2380")]
}

#[test]
fn a_member_refuses_a_cluster_of_a_later_version() {
    let members = vec![pb::Member { id: 101, peer_urls: url(1), ..Default::default() }];
    let answers = [QueryAnswer { cluster_id: 7, cluster_version: "3.7.0".into(), members, ..QueryAnswer::default() }];
    let join = |release| {
        let config =
            Config { name: "n1".into(), initial_cluster: vec![("n1".into(), url(1))], release, ..Config::default() };
        identify(&config, &answers).expect("a member responds")
    };
    assert!(join(Release::NEWEST).is_ok());
    let refused = join(Release::V3_6).expect_err("the release is older").to_string();
    assert!(refused.contains("incompatible with current running cluster"), "{refused}");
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
        if let Ok((ids, cluster, _)) = &outcome {
            assert_eq!((*ids, cluster.members.len()), (OURS, says.len() + 1));
            assert!(cluster.configuration.members().is_empty(), "it does not campaign");
        }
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
        let outcome = may_bootstrap(&config, &env, OURS).await.map_err(|refusal| refused(&config, refusal));
        assert_eq!(refusal(outcome), *expected, "row {row}");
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
