//! The connections that carry the load. They use Evenkeel's client library, because tonic would use more CPU than the
//! servers under test. Each request is attempted once, without a deadline or keep-alive pings, in the same way for both
//! servers.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use evenkeel::ports::tls::Tls;
use evenkeel_client::raw::{Call, Channel, Receiver, Sender};
use evenkeel_client::{ConnectOptions, Connector, Duplex};
use evenkeel_proto::etcdserverpb as pb;
use futures_util::future::BoxFuture;
use prost::Message;
use tokio::net::TcpStream;

use super::Failure;

pub const PUT: &str = "/etcdserverpb.KV/Put";
pub const RANGE: &str = "/etcdserverpb.KV/Range";
pub const TXN: &str = "/etcdserverpb.KV/Txn";
pub const COMPACT: &str = "/etcdserverpb.KV/Compact";

/// One connection; clones share it.
#[derive(Clone)]
pub struct Link(Channel);

impl Link {
    pub async fn to(url: &str, tls: Option<&Tls>, token: Option<&str>) -> Result<Link, Failure> {
        let mut options = ConnectOptions::new().with_timeout(Duration::MAX).without_keep_alive();
        if let Some(tls) = tls {
            options = options.with_connector(Arc::new(SelfSigned(tls.clone())));
        }
        if let Some(token) = token {
            options = options.with_token(token);
        }
        let channel = Channel::pinned(url, options);
        channel.ready().await?;
        Ok(Link(channel))
    }

    /// Sends a unary request. Use `()` as the response type to ignore the response.
    pub async fn call<A: Message + Default>(&self, path: &str, request: impl Message) -> Result<A, Failure> {
        Ok(self.0.unary(&Call::write(path), &request).await?)
    }

    /// Opens a watch stream and creates `watchers` identical watchers on it.
    pub async fn watch(&self, request: &pb::WatchRequest, watchers: usize) -> Result<Watch, Failure> {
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
    pub async fn next(&mut self) -> Result<pb::WatchResponse, Failure> {
        let response: pb::WatchResponse = self.responses.message().await?.ok_or("a watch has ended")?;
        if response.canceled {
            return Err(format!("a watcher was cancelled: {}", response.cancel_reason).into());
        }
        Ok(response)
    }
}

/// A connector that accepts the members' self-signed certificates.
struct SelfSigned(Tls);

impl Connector for SelfSigned {
    fn connect(&self, url: &str) -> BoxFuture<'static, io::Result<Box<dyn Duplex>>> {
        let (tls, address) = (self.0.clone(), url.trim_start_matches("https://").to_owned());
        Box::pin(async move {
            let socket = TcpStream::connect(address).await?;
            socket.set_nodelay(true)?;
            Ok(Box::new(tls.connect(Box::new(socket), "127.0.0.1").await?) as Box<dyn Duplex>)
        })
    }
}
