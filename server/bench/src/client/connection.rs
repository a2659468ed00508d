//! The connections that carry the load. They use Evenkeel's client library, because tonic would use more CPU than the
//! servers under test. Each request is attempted once, without a deadline or keep-alive pings, in the same way for both
//! servers.

use std::time::Duration;

use evenkeel_client::ConnectOptions;
use evenkeel_client::raw::{Call, Channel, Receiver, Sender};
use evenkeel_proto::etcdserverpb as pb;
use prost::Message;

use crate::error::Error;

pub const PUT: &str = "/etcdserverpb.KV/Put";
pub const RANGE: &str = "/etcdserverpb.KV/Range";
pub const TXN: &str = "/etcdserverpb.KV/Txn";
pub const DELETE: &str = "/etcdserverpb.KV/DeleteRange";
pub const COMPACT: &str = "/etcdserverpb.KV/Compact";

/// One connection; clones share it.
#[derive(Clone)]
pub struct Connection(Channel);

impl Connection {
    pub async fn open(url: &str, options: ConnectOptions) -> Result<Connection, Error> {
        let channel = Channel::pinned(url, options.with_timeout(Duration::MAX).without_keep_alive());
        channel.ready().await?;
        Ok(Connection(channel))
    }

    /// Sends a unary request. Use `()` as the response type to ignore the response.
    pub async fn call<A: Message + Default>(&self, path: &str, request: impl Message) -> Result<A, Error> {
        Ok(self.0.unary(&Call::write(path), &request).await?)
    }

    /// Requests a snapshot file, and returns the stream of its parts.
    pub async fn snapshot(&self) -> Result<Receiver, Error> {
        let (requests, responses) = self.0.stream(&Call::write("/etcdserverpb.Maintenance/Snapshot")).await?;
        requests.send(&pb::SnapshotRequest {})?;
        requests.finish();
        Ok(responses)
    }

    /// Opens a watch stream and creates `watchers` identical watchers on it.
    pub async fn watch(&self, request: &pb::WatchRequest, watchers: usize) -> Result<Watch, Error> {
        let (requests, responses) = self.0.stream(&Call::write("/etcdserverpb.Watch/Watch")).await?;
        (0..watchers).try_for_each(|_| requests.send(request))?;
        let mut watch = Watch { _requests: requests, responses };
        for _ in 0..watchers {
            if !watch.next().await?.created {
                return Err("a watcher was not created".into());
            }
        }
        Ok(watch)
    }
}

pub struct Watch {
    _requests: Sender,
    responses: Receiver,
}

impl Watch {
    pub async fn next(&mut self) -> Result<pb::WatchResponse, Error> {
        let response: pb::WatchResponse = self.responses.message().await?.ok_or("a watch stream ended unexpectedly")?;
        if response.canceled {
            return Err(format!("a watcher was cancelled: {}", response.cancel_reason).into());
        }
        Ok(response)
    }
}
