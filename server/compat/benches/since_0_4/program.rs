//! Implements the new methods of the `Env` traits, queues for a lock, and chooses the warnings that fail a simulated test.

use bytes::Bytes;
use evenkeel::env::{Inbound, MessageKind, Network, Peer, queue};
use evenkeel_client::raw::queue::{Queues, Store};
use evenkeel_raft::NodeId;
use evenkeel_storage::{File, Pending};
use evenkeel_test::Sim;

use crate::api::{BoxFuture, any};

struct Probing;

impl Network for Probing {
    fn start(&self, _: NodeId, _: u64, _: queue::Sender<Inbound>) {}
    fn set_peers(&self, _: Vec<Peer>) {}
    fn active_peers(&self) -> usize {
        0
    }
    fn send(&self, _: NodeId, _: MessageKind, _: Bytes) {}
    fn query(&self, _: String, _: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        any()
    }
    fn members_page(&self, _: String) -> BoxFuture<'static, Option<String>> {
        any()
    }
    fn is_contacted(&self) -> BoxFuture<'static, bool> {
        any()
    }
}

fn write(file: &dyn File, data: Bytes) -> [Pending; 2] {
    [file.reserve_and_sync(0u64, data.clone()), file.write_both_and_sync((0u64, data.clone()), (512u64, data))]
}

async fn acquire<S: Store>(queues: Queues<S>, name: Bytes, lease: i64) -> Result<(), evenkeel_client::Error> {
    queues.acquire_with(name, None::<Bytes>, lease).await.map(drop)
}

fn choose_warnings(sim: Sim) -> Sim {
    sim.allow("repeated-write", "/cache/").deny("repeated-write", "/jobs/")
}
