//! Gives real etcd an administrative past, then runs the preflight, the import and the export, and compares the data.
//!
//! `MIGRATION_PASTS=0..20` chooses the seeds, and `MIGRATION_VERSIONS=debian,3.5.21,3.6.8,3.7.3` the versions of etcd
//! between which a past can upgrade and downgrade. A seed determines the steps, but not the timing of the processes.

mod operator;

use std::collections::BTreeSet;
use std::fs;

use evenkeel_client::{AlarmAction, AlarmType, GetOptions};
use rand::RngExt;

use super::{IMPORTED, output, switch_to_evenkeel, util};
use crate::support::Node;
use operator::Step::*;
use operator::{Operator, Role, Step, retry};

/// What a past is drawn from. Some steps matter only after certain others.
const EPISODES: [&[Step]; 18] = [
    &[Write],
    &[Write, Compact],
    &[AddRole],
    &[AddLearner],
    &[AddLearner, Promote],
    &[AddLearner, Update],
    &[Update],
    &[Promote],
    &[Remove],
    &[Restore],
    &[RestoreWithBump],
    &[ForceNewCluster],
    &[Alarm],
    &[Defragment],
    &[Restart],
    &[Upgrade],
    &[Downgrade],
    &[CancelDowngrade],
];
const DISAGREEMENT: &str = "member list and its Raft configuration disagree";

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_with_a_random_past_moves_and_returns() {
    let variable = |name, default: &str| std::env::var(name).unwrap_or_else(|_| default.into());
    let seeds = variable("MIGRATION_PASTS", "11..12");
    let versions = variable("MIGRATION_VERSIONS", "3.7.3");
    let (first, end) = seeds.split_once("..").expect("MIGRATION_PASTS is a range");
    for seed in first.parse::<u64>().unwrap()..end.parse().unwrap() {
        let Some(mut operator) = Operator::start(seed, &versions, [5, 25, 10_000][seed as usize % 3]).await else {
            return;
        };
        operator.run(&[Write]).await;
        for _ in 0..10 {
            let episode = EPISODES[operator.random.random_range(0..EPISODES.len())];
            operator.run(episode).await;
        }
        let is_snapshot_lost = operator.random.random_bool(0.3);
        import(&mut operator, is_snapshot_lost).await;
        export(&mut operator).await;
    }
}

/// The update and the rejected promotion are once in a `.snap` file that is not the newest, and once in the WAL.
#[tokio::test(flavor = "multi_thread")]
async fn a_learner_that_etcd_lists_as_a_voter_stays_a_learner() {
    for snapshot_count in [5, 10_000] {
        let Some(mut operator) = Operator::start(0, "debian", snapshot_count).await else { return };
        operator.run(&[AddLearner, Update, Promote, Write, Write]).await;
        assert!(operator.find(Role::Mislisted).is_some());
        import(&mut operator, true).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bumped_cluster_keeps_its_hash_in_both_directions() {
    let Some(mut operator) = Operator::start(0, "3.7.3", 5).await else { return };
    operator.run(&[Write, RestoreWithBump]).await;
    import(&mut operator, false).await;
    export(&mut operator).await;
}

async fn import(operator: &mut Operator, is_snapshot_lost: bool) {
    let endpoint = operator.cluster.nodes[operator.voter()].endpoint.clone();
    let preflight = |node: &Node| output(util("preflight", node).args(["--endpoints", &endpoint]));
    while let Some(at) = operator.find(Role::Mislisted).filter(|_| operator.minor == 6) {
        assert!(preflight(&operator.cluster.nodes[at]).unwrap_err().contains(DISAGREEMENT));
        operator.remove(at).await;
        operator.settle().await;
    }
    let is_mislisted = operator.find(Role::Mislisted).is_some();
    let backup = operator.save();
    let mut random = operator.random.clone();
    operator.each(|node| {
        match preflight(node) {
            Ok(report) => assert!(!is_mislisted, "{report}"),
            Err(report) => assert!(is_mislisted && report.contains(DISAGREEMENT), "{report}"),
        }
        if random.random_bool(0.5) {
            output(util("prepare-import", node).arg(&backup)).unwrap();
        }
    });
    operator.run(&[AddRole]).await;
    let expected = describe(operator).await;
    println!("  import");
    operator.each(Node::kill);
    operator.each(|node| {
        let files = fs::read_dir(node.data().join("member/snap")).unwrap().map(|file| file.unwrap().path());
        let snapshots = BTreeSet::from_iter(files.filter(|file| file.extension().is_some_and(|it| it == "snap")));
        if is_snapshot_lost && 1 < snapshots.len() {
            fs::write(snapshots.last().unwrap(), "").unwrap();
        }
        switch_to_evenkeel(node);
        node.start();
        node.logged(IMPORTED);
    });
    operator.roles.values_mut().filter(|role| **role == Role::Mislisted).for_each(|role| *role = Role::Learner);
    assert_eq!(describe(operator).await, expected);
}

async fn export(operator: &mut Operator) {
    // etcd does not start with more than one learner.
    while 1 < operator.roles.values().filter(|role| **role == Role::Learner).count() {
        operator.run(&[Promote]).await;
    }
    operator.run(&[Update, Write, Compact, Write]).await;
    let expected = describe(operator).await;
    println!("  export");
    operator.each(|node| {
        node.terminate();
        output(&mut util("export-etcd", node)).unwrap();
    });
    operator.minor = operator.minor.max(5);
    operator.start_etcd().await;
    assert_eq!(describe(operator).await, expected);
    operator.run(&[Defragment, Promote, Write]).await;
}

/// Returns what each member has, and checks the roles in its member list. A learner shows only its IDs and keys.
async fn describe(operator: &Operator) -> Vec<String> {
    operator.settle().await;
    let listed = |(at, role): (&usize, &Role)| (operator.cluster.nodes[*at].name.clone(), *role == Role::Learner);
    let expected_roles = BTreeSet::from_iter(operator.roles.iter().map(listed));
    let mut descriptions = Vec::new();
    for (at, role) in &operator.roles {
        let client = operator.client(*at).await;
        let describe = async || {
            let all = client.get("", Some(GetOptions::new().with_all_keys().with_serializable())).await?;
            let keys = (all.header().map(|it| (it.cluster_id(), it.member_id(), it.revision())), all.kvs());
            if *role != Role::Voter {
                return Ok(format!("{keys:?}"));
            }
            let hash = client.hash_kv(0).await?;
            let list = client.member_list().await?;
            let list = || list.members().iter();
            assert_eq!(BTreeSet::from_iter(list().map(|it| (it.name().to_owned(), it.is_learner()))), expected_roles);
            let members = Vec::from_iter(list().map(|it| (it.id(), it.peer_urls(), it.client_urls())));
            let leases = BTreeSet::from_iter(client.leases().await?.leases().iter().map(|lease| lease.id()));
            let alarms = client.alarm(AlarmAction::Get, AlarmType::None, None).await?;
            let alarms = BTreeSet::from_iter(alarms.alarms().iter().map(|it| (it.member_id(), it.alarm())));
            let mut roles = Vec::new();
            for name in client.role_list().await?.roles() {
                roles.push(format!("{name} {:?}", client.role_get(name).await?.permissions()));
            }
            Ok(format!("{:?}", (hash.hash(), hash.compact_version(), members, leases, alarms, roles, keys)))
        };
        descriptions.push(retry("describe", describe).await);
    }
    descriptions
}
