//! Tests of loading a checkpoint at startup.

use std::collections::BTreeMap;

use evenkeel_mvcc::{Command, LeaseId, Put, Store, ValueRef};
use evenkeel_raft::NodeId;
use evenkeel_storage::real::RealDisk;
use tempfile::TempDir;

use super::*;
use crate::config::Config;
use crate::env::real::clock::RealClock;
use crate::env::real::secrets::RealSecrets;
use crate::env::{Env, NoopObserver};
use crate::member::Context;
use crate::ports::peers::RealNetwork;
use crate::state::lookup::NoValues;
use crate::state::shared::{Shared, Writer};
use crate::state::{Cluster, MemberInfo};

const IDS: Ids = Ids { cluster: 7, member: 2 };
const IDENTITY: Identity = Identity { cluster_id: IDS.cluster, member_id: IDS.member };

/// A member that has joined, and received nothing yet.
async fn joined(dir: &TempDir) -> (Arc<Checkpoints>, Writer) {
    let disk: Arc<dyn Disk> = Arc::new(RealDisk::open(dir.path(), true).unwrap());
    let config = Config { listen_peer_urls: Vec::new(), listen_client_urls: Vec::new(), ..Config::default() };
    let options = Options { segment_bytes: 1 << 20, identity: IDENTITY, cache_bytes: 1 << 20, mutants: Mutants::NONE };
    let wal = Wal::create(Arc::clone(&disk), options).await.unwrap();
    let state = State::new(Store::new(), Cluster { members: members(), ..Cluster::default() });
    let level = state.cluster().level();
    write_initial(&disk, IDS, &state, LogStart::BEGINNING).await.unwrap();
    let network = Arc::new(RealNetwork::bind(&config).unwrap());
    let env = Env {
        disk,
        network,
        clock: Arc::new(RealClock::new()),
        seed: 1,
        secrets: Arc::new(RealSecrets::open(&Default::default()).unwrap()),
        observer: Arc::new(NoopObserver),
    };
    let context = Context::new(IDS, crate::member::incarnation::Record::unknown(IDS.cluster), config, env);
    let (shared, writer) = Shared::open(&context, state, wal.values()).unwrap();
    (Checkpoints::new(&context, &shared, level), writer)
}

fn members() -> BTreeMap<u64, MemberInfo> {
    let info = |id| MemberInfo { peer_urls: vec![format!("http://10.0.0.{id}:2380")], ..MemberInfo::default() };
    (1..=2).map(|id| (id, info(id))).collect()
}

/// Who a restart would think takes part.
async fn voters(stored: &Checkpoints) -> Vec<NodeId> {
    let found = newest(&stored.context.env.disk, IDENTITY, Mutants::NONE).await.unwrap().expect("there is one");
    found.state.cluster().configuration.voters.iter().copied().collect()
}

#[tokio::test]
async fn what_a_cluster_was_founded_with_is_durable_once_a_snapshot_of_entry_0_is_taken() {
    let dir = TempDir::new().unwrap();
    let (stored, writer) = joined(&dir).await;
    assert_eq!(voters(&stored).await, []);
    let snapshot = State::new(Store::new(), Cluster::bootstrap(members()));
    let written = write(&stored, &snapshot, Source::Other, None).await.unwrap();
    assert_eq!(written.map(|start| start.index), Some(Index(0)));
    assert_eq!(voters(&stored).await, [NodeId(1), NodeId(2)]);
    // Once is enough.
    writer.replace(snapshot.clone(), |_| {});
    assert_eq!(write(&stored, &snapshot, Source::Other, None).await.unwrap(), None);
}

/// Applies `count` puts of new keys.
fn put_keys(state: &mut State, count: u64) {
    for _ in 0..count {
        let index = state.store.applied().0 + 1;
        let put = Put {
            key: index.to_le_bytes().as_slice().into(),
            value: ValueRef::EMPTY,
            lease: LeaseId::NONE,
            prev_kv: false,
            ignore_value: false,
            ignore_lease: false,
        };
        let Ok(_) = state.store.apply(index, 1, &Command::Put(put), &NoValues);
    }
}

#[tokio::test]
async fn a_delta_has_the_size_of_its_changes_and_a_corrupt_one_ends_the_chain() {
    let dir = TempDir::new().unwrap();
    let (stored, _writer) = joined(&dir).await;
    let mut state = State::new(Store::new(), Cluster::bootstrap(members()));
    put_keys(&mut state, 70_000);
    assert_eq!(write_delta(&stored, &state, 1, &mut None).await.unwrap(), None);
    write(&stored, &state, Source::Wal, None).await.unwrap();
    for _ in 0..16 {
        put_keys(&mut state, 100);
        assert_eq!(write_delta(&stored, &state, 0, &mut None).await.unwrap(), None);
        assert!(write_delta(&stored, &state, 1, &mut None).await.unwrap().unwrap() < 5_000);
    }
    let disk = &stored.context.env.disk;
    let load = async || newest(disk, IDENTITY, Mutants::NONE).await.unwrap().unwrap();
    assert_eq!(load().await.state.hash(), state.hash());
    put_keys(&mut state, 1);
    assert_eq!(write_delta(&stored, &state, 1, &mut None).await.unwrap(), None);

    let path = |index: u64| format!("checkpoint/{index:016x}.delta");
    disk.open(&path(70_500), evenkeel_storage::OpenMode::Write).await.unwrap().set_len(100).await.unwrap();
    assert_eq!(load().await.start.index, Index(70_400));
    disk.remove(&path(70_200)).await.unwrap();
    let found = load().await;
    assert_eq!((found.base, found.start.index), (Index(70_000), Index(70_100)));
    assert!(matches!(found.skipped, Some(Skipped::Unreadable(_))));

    // After a start of an earlier release, only a corrupt WAL shows that the history is still the same.
    disk.remove("checkpoint/deltas.tmp").await.unwrap();
    assert_eq!(load().await.start.index, Index(70_000));
    #[cfg(feature = "mutants")]
    {
        let mutated = newest(disk, IDENTITY, Mutants::NONE.with(evenkeel_raft::Mutant::StaleDeltasUsed)).await;
        assert_eq!(mutated.unwrap().unwrap().start.index, Index(70_100));
    }
    disk.remove(&format!("wal/{:016x}.seg", found.start.segment)).await.unwrap();
    assert_eq!(load().await.start.index, Index(70_100));

    // An earlier release writes its own checkpoint, and removes no delta.
    let mut other = found.state.clone();
    put_keys(&mut other, 100);
    write_initial(disk, IDS, &other, start_of(&stored, &other)).await.unwrap();
    assert!(matches!(load().await, Loaded { start: LogStart { index: Index(70_200), .. }, skipped: None, .. }));

    merge_deltas(disk, IDS, &found, state.cluster().level()).await.unwrap();
    assert_eq!(disk.list("checkpoint").await.unwrap(), [format!("{:016x}.ckpt", 70_100)]);
}
