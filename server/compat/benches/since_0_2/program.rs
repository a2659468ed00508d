//! Runs a member in an environment of its own, inspects it, and uses the client.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use evenkeel::env::secrets::{Password, Secrets};
use evenkeel::env::{Env, Inbound, MessageKind, Network, Peer, queue};
use evenkeel::service::inspect::Inspect;
use evenkeel_client::{Client, Connector, Duplex, Error, GetOptions, LockOptions, Txn, TxnOp, WatchOptions};
use evenkeel_raft::NodeId;
use evenkeel_storage::{Disk, File, OpenMode, Pending, ReadFor, Reading};

use crate::api::{BoxFuture, any};
use crate::since_0_1::program::{Stub, run_member};

impl Network for Stub {
    fn start(&self, _: NodeId, _: u64, _: queue::Sender<Inbound>) {}
    fn set_peers(&self, _: Vec<Peer>) {}
    fn active_peers(&self) -> usize {
        0
    }
    fn send(&self, _: NodeId, _: MessageKind, _: Bytes) {}
    fn query(&self, _: String, _: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        any()
    }
}

impl Disk for Stub {
    fn create_dir_all(&self, _: &str) -> Pending {
        any()
    }
    fn list(&self, _: &str) -> Pending<Vec<String>> {
        any()
    }
    fn open(&self, _: &str, _: OpenMode) -> Pending<Arc<dyn File>> {
        any()
    }
    fn rename(&self, _: &str, _: &str) -> Pending {
        any()
    }
    fn remove(&self, _: &str) -> Pending {
        any()
    }
    fn sync_dir(&self, _: &str) -> Pending {
        any()
    }
}

impl File for Stub {
    fn len(&self) -> Pending<u64> {
        any()
    }
    fn read(&self, _: Vec<Range<u64>>, _: ReadFor) -> Reading {
        any()
    }
    fn write_at(&self, _: u64, _: Bytes) -> Pending {
        any()
    }
    fn set_len(&self, _: u64) -> Pending {
        any()
    }
    fn sync(&self) -> Pending {
        any()
    }
    fn write_at_and_sync(&self, _: u64, _: Bytes) -> Pending {
        any()
    }
}

impl Secrets for Stub {
    fn random(&self) -> u128 {
        any()
    }
    fn hash(&self, _: Password) -> BoxFuture<'_, Vec<u8>> {
        any()
    }
    fn matches(&self, _: Password, _: Vec<u8>) -> BoxFuture<'_, bool> {
        any()
    }
    fn hashes_at_once(&self) -> usize {
        1
    }
    fn sign(&self, _: &[u8]) -> Option<Vec<u8>> {
        None
    }
    fn has_signed(&self, _: &[u8], _: &[u8]) -> bool {
        false
    }
}

impl Connector for Stub {
    fn connect(&self, _: &str) -> BoxFuture<'static, std::io::Result<Box<dyn Duplex>>> {
        any()
    }
}

async fn run() -> Result<(), String> {
    let stub = || Arc::new(Stub);
    run_member(Env { disk: stub(), network: stub(), clock: stub(), seed: 1, secrets: stub(), observer: stub() }).await
}

async fn inspect(server: &evenkeel::Server) -> Result<(), String> {
    let _: i64 = server.inspector().metrics().has_leader.get();
    server.inspector().read(true).await
}

pub async fn use_client(endpoints: &[String]) -> Result<(), Error> {
    let client = Client::connect(endpoints, None).await?;
    client.put("key", "value", None).await?;

    let session = client.session(10).await?;
    let lock = client.lock("lock", Some(LockOptions::new().with_lease(session.lease()))).await?;
    let txn = Txn::new().when([lock.is_held()]).and_then([TxnOp::put("key", "locked", None)]);
    let _: bool = client.txn(txn).await?.succeeded();
    session.close().await?;

    let keys = client.get("k", Some(GetOptions::new().with_prefix())).await?;
    let revision: i64 = keys.header().map_or(0, |header| header.revision());
    let (_watcher, mut changes) = client.watch("key", Some(WatchOptions::new().with_start_revision(revision))).await?;
    while let Some(response) = changes.message().await? {
        for kv in response.events().iter().filter_map(|event| event.kv()) {
            let _: (&str, &[u8]) = (kv.key_str()?, kv.value());
        }
    }
    Ok(())
}
