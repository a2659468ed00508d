//! Tests of starts on a full disk, and after an interrupted recovery.

use std::io::ErrorKind;
use std::pin::pin;

use bytes::Bytes;
use evenkeel_mvcc::{Command, Revision};
use evenkeel_raft::NodeId;
use evenkeel_storage::wal::{END_FILE, segment_path};
use evenkeel_storage::{Batch, CheckpointWriter};
use evenkeel_storage_fixtures::{Chance, IDENTITY, Keep, TestDisk, entry};
use futures_core::future::BoxFuture;

use super::*;
use crate::env::real::clock::RealClock;
use crate::env::real::secrets::RealSecrets;
use crate::env::{Inbound, MessageKind, Network, NoopObserver, Peer, queue};
use crate::offline::Directory;
use crate::state::MemberInfo;
use crate::state::lookup::NoValues;

const IDS: Ids = Ids { cluster: IDENTITY.cluster_id, member: IDENTITY.member_id };

struct NoPeers;

impl Network for NoPeers {
    fn start(&self, _: NodeId, _: u64, _: queue::Sender<Inbound>) {}
    fn set_peers(&self, _: Vec<Peer>) {}
    fn active_peers(&self) -> usize {
        0
    }
    fn send(&self, _: NodeId, _: MessageKind, _: Bytes) {}
    fn query(&self, _: String, _: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        Box::pin(std::future::ready(Err("no peer is running".into())))
    }
}

fn config() -> Config {
    Config { wal_segment_bytes: 16 << 10, ..Config::default() }
}

fn env(disk: &TestDisk) -> Env {
    Env {
        disk: disk.shared(),
        network: Arc::new(NoPeers),
        clock: Arc::new(RealClock::new()),
        seed: 1,
        secrets: Arc::new(RealSecrets::open(&Default::default()).unwrap()),
        observer: Arc::new(NoopObserver),
    }
}

fn vote(term: u64) -> Batch<'static> {
    Batch { hard_state: Some(HardState { term: Term(term), vote: None }), ..Batch::default() }
}

/// Writes the checkpoint of a cluster of three members at an entry of term 1.
async fn write_checkpoint(disk: &TestDisk, wal: &Wal, index: u64) {
    let mut store = Store::new();
    for index in 1..=index {
        let Ok(_) = store.apply(index, 1, &Command::Compact { revision: Revision(0) }, &NoValues);
    }
    let member = |peer_urls| MemberInfo { peer_urls, ..MemberInfo::default() };
    let others = (1..=2).map(|id| (id, member(vec![format!("http://10.0.0.{id}:2380")])));
    let members = others.chain([(IDS.member, member(config().initial_advertise_peer_urls))]).collect();
    let start = LogStart { index: Index(index), term: Term(1), segment: wal.current_segment() };
    checkpoint::write_initial(&disk.shared(), IDS, &State::new(store, Cluster::bootstrap(members)), start)
        .await
        .unwrap();
}

/// Marks a checkpoint as one that its member has written after it had applied its own WAL.
async fn mark_as_following_wal(disk: &TestDisk, index: u64) {
    let mut reader = evenkeel_storage::checkpoint::open(disk, Index(index), IDENTITY).await.unwrap();
    let mut writer = CheckpointWriter::following_wal(disk.shared(), *reader.header()).await.unwrap();
    while let Some(block) = reader.next_block().await.unwrap() {
        block.records().for_each(|(kind, record)| _ = writer.push(kind, record));
    }
    writer.finish().await.unwrap();
}

/// Checks that a start waits while the disk is full, and succeeds once it has space.
async fn start_on_full_disk(disk: &TestDisk) -> Booted {
    let config = config();
    let env = env(disk);
    disk.set_full(Some(ErrorKind::StorageFull));
    let mut start = pin!(boot(&config, &env));
    let early = tokio::time::timeout(Duration::from_secs(600), &mut start).await;
    assert!(early.is_err(), "the start has ended on a full disk: {:?}", early.unwrap().err());
    disk.set_full(None);
    tokio::time::timeout(2 * FULL_DISK_PAUSE, start).await.unwrap().unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_new_member_waits_for_disk_space() {
    let booted = start_on_full_disk(&TestDisk::new()).await;
    assert_eq!(booted.raft.configuration().members(), [NodeId(booted.ids.member)].into());
}

#[tokio::test(start_paused = true)]
async fn a_start_that_needs_a_new_segment_waits_for_disk_space() {
    let disk = TestDisk::new();
    let mut wal = Wal::create(disk.shared(), options(&config(), IDS)).await.unwrap();
    guard::install(&disk).await.unwrap();
    disk.set_full(Some(ErrorKind::StorageFull));
    let mut term = 1;
    while wal.commit(vote(term)).await.is_ok() {
        term += 1;
    }
    disk.set_full(None);
    // A crash has interrupted the installation of a Raft snapshot, so the start must add its marker to the WAL.
    write_checkpoint(&disk, &wal, 5).await;
    let full_segment = wal.current_segment();
    drop(wal);
    let booted = start_on_full_disk(&disk).await;
    assert_eq!(booted.wal.last(), (Index(5), Term(1)));
    assert_eq!(booted.wal.current_segment(), full_segment + 1);
    assert_eq!(booted.raft.hard_state().term, Term(term - 1));
}

/// A directory that has lost the end of its WAL from entry 6 on, and has a checkpoint at entry 10.
async fn with_truncated_wal() -> TestDisk {
    let disk = TestDisk::new();
    let mut wal = Wal::create(disk.shared(), options(&config(), IDS)).await.unwrap();
    let mut places = Vec::new();
    for index in 1..=10 {
        let entries = [entry(1, index, 100, 0)];
        places.extend(wal.commit(Batch { entries: &entries, ..vote(1) }).await.unwrap().places);
    }
    write_checkpoint(&disk, &wal, 10).await;
    mark_as_following_wal(&disk, 10).await;
    drop(wal);
    disk.edit(&segment_path(places[5].segment), |bytes| bytes.truncate(places[5].offset as usize / 512 * 512));
    disk.remove_quietly(END_FILE);
    disk
}

#[tokio::test(start_paused = true)]
async fn a_cluster_can_be_forced_after_an_interrupted_accept_loss_is_repeated() {
    let damaged = with_truncated_wal().await;
    let forced = Config { force_new_cluster: true, ..config() };
    let read = async |disk: &TestDisk| Directory::read(disk.shared()).await.unwrap();
    let mut refused_without_visible_loss = 0;
    for changes in 0.. {
        let disk = damaged.copy();
        disk.set_fuse(changes, ErrorKind::Other);
        if read(&disk).await.accept_loss(true).await.is_ok() {
            break;
        }
        disk.crash(Keep::None, &mut Chance::new(changes));
        disk.clear_fuse();
        let directory = read(&disk).await;
        if directory.refusal().is_none() && boot(&forced, &env(&disk.copy())).await.is_err() {
            refused_without_visible_loss += 1;
        }
        directory.accept_loss(true).await.unwrap();
        let booted = boot(&forced, &env(&disk)).await.unwrap_or_else(|error| panic!("{changes} changes: {error}"));
        assert_eq!(booted.raft.configuration().members(), [NodeId(IDS.member)].into());
        assert_eq!(booted.raft.last_index(), Index(11));
    }
    assert!(0 < refused_without_visible_loss, "no interruption has left a WAL that merely ends before its checkpoint");
}
