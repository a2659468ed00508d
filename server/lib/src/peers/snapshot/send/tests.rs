//! Tests of the record order that a sender chooses for its receiver.

use bytes::Bytes;
use evenkeel_mvcc::{Command, LeaseId, Put, Store, ValueRef};
use evenkeel_raft::ready::{Role, SoftState};
use evenkeel_storage::Wal;
use evenkeel_storage::checkpoint::BlockDecoder;
use evenkeel_storage_fixtures::{IDENTITY, TestDisk, options};
use futures_core::future::BoxFuture;

use super::*;
use crate::config::Config;
use crate::disk::records::{VERSION_AND_VALUE, VERSION_BEFORE_VALUE};
use crate::env::real::clock::RealClock;
use crate::env::real::secrets::RealSecrets;
use crate::env::{Env, Inbound, Network, NoopObserver, Peer, queue};
use crate::member::Ids;
use crate::member::incarnation::Record;
use crate::state::Cluster;
use crate::state::lookup::NoValues;

const SENDER: Ids = Ids { cluster: IDENTITY.cluster_id, member: IDENTITY.member_id };
const RECEIVER: Ids = Ids { member: 2, ..SENDER };

/// Passes the sent messages to the test.
struct Outbox(mpsc::UnboundedSender<Bytes>);

impl Network for Outbox {
    fn start(&self, _: NodeId, _: u64, _: queue::Sender<Inbound>) {}
    fn set_peers(&self, _: Vec<Peer>) {}
    fn active_peers(&self) -> usize {
        0
    }
    fn send(&self, _: NodeId, _: MessageKind, bytes: Bytes) {
        self.0.send(bytes).unwrap();
    }
    fn query(&self, _: String, _: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        unreachable!("a transfer makes no queries")
    }
}

fn state_with_one_key() -> State {
    let put = Put {
        key: b"key".as_slice().into(),
        value: ValueRef::EMPTY,
        lease: LeaseId::NONE,
        prev_kv: false,
        ignore_value: false,
        ignore_lease: false,
    };
    let mut store = Store::new();
    let Ok(_) = store.apply(1, 1, &Command::Put(put), &NoValues);
    State::new(store, Cluster::default())
}

/// The kind of the last record in the first block of a snapshot.
fn last_kind(chunk: &pb::SnapshotChunk) -> u8 {
    let mut decoder = BlockDecoder::new(chunk.meta.as_ref().unwrap().index);
    decoder.feed(&chunk.data);
    decoder.next_block().unwrap().unwrap().records().last().unwrap().0
}

#[tokio::test(start_paused = true)]
async fn a_rolled_back_receiver_gets_key_order_until_it_is_upgraded_again() {
    let (outbox, mut sent) = mpsc::unbounded_channel();
    let env = Env {
        disk: TestDisk::new().shared(),
        network: Arc::new(Outbox(outbox)),
        clock: Arc::new(RealClock::new()),
        seed: 1,
        secrets: Arc::new(RealSecrets::open(&Default::default()).unwrap()),
        observer: Arc::new(NoopObserver),
    };
    let wal = Wal::create(env.disk.clone(), options(16 << 10)).await.unwrap();
    let record = Record::bootstrapped(SENDER.cluster).with_founder(SENDER.member, 0);
    let context = Context::new(SENDER, record, Config::default(), env);
    let (shared, _writer) = Shared::open(&context, state_with_one_key(), wal.values()).unwrap();
    let (consensus, mut inputs) = Consensus::open(&context, &shared);
    let own = NodeId(SENDER.member);
    let peer = NodeId(RECEIVER.member);
    consensus.publish_soft_state(SoftState { term: Term(1), role: Role::Leader, leader: Some(own) });
    let transfers = Transfers::new(&context, &shared, &consensus);

    // Each transfer is rejected, by a release that has incarnations or by one that has none.
    let rounds = [
        (VERSION_BEFORE_VALUE, true),
        (VERSION_BEFORE_VALUE, false),
        (VERSION_AND_VALUE, true),
        (VERSION_BEFORE_VALUE, true),
    ];
    for (round, (expected, has_incarnation)) in rounds.into_iter().enumerate() {
        transfers.begin(peer, Index(1));
        let (_, content) = message::decode(&sent.recv().await.unwrap(), RECEIVER, own).unwrap();
        let message::Content::SnapshotChunk(chunk) = content else { panic!("round {round} sends no chunk") };
        assert_eq!(last_kind(&chunk), expected, "round {round}");

        let ack = pb::SnapshotAck { transfer: chunk.transfer, error: "rejected".into(), ..Default::default() };
        let envelope = message::encode_ack(RECEIVER, own, ack.clone());
        let envelope = if has_incarnation { context.incarnation.append_trailer(own, envelope) } else { envelope };
        context.incarnation.receive_trailer(peer, &envelope).unwrap();
        transfers.acknowledged(peer, ack);
        assert!(matches!(inputs.recv().await, Some(Input::SnapshotDone { .. })), "round {round}");
        while sent.try_recv().is_ok() {}
    }
}
