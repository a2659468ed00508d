//! The typed API, with one file for each service and the names of the `etcd-client` crate.
//!
//! The methods convert requests and responses and declare which calls are safe to retry. The layers below handle
//! failures.

#[macro_use]
mod macros;

mod auth;
mod cluster;
mod election;
mod kv;
mod lease;
mod lock;
mod maintenance;
mod range;
mod session;
mod txn;
mod watch;

use std::sync::Arc;

pub use auth::*;
use bytes::Bytes;
pub use cluster::*;
pub use election::*;
use evenkeel_proto::etcdserverpb as pb;
pub use kv::*;
pub use lease::*;
pub use lock::*;
pub use maintenance::*;
use prost::Message;
pub use session::Session;
pub use txn::*;
pub use watch::*;

use crate::address::Address;
use crate::error::{Error, Result};
use crate::options::ConnectOptions;
use crate::raw::queue::{Queues, Turns};
use crate::raw::{Call, Channel};

/// A client of one cluster. Clones are cheap, and share its connections.
#[derive(Clone)]
pub struct Client {
    channel: Channel,
    turns: Arc<Turns>,
}

impl Client {
    /// Connects to a cluster. Returns when one endpoint has responded and the user, if any, is authenticated.
    ///
    /// Fails when every endpoint has failed once. To create a client before the cluster is up, convert a
    /// [`Channel::balanced`] into a `Client`.
    pub async fn connect<E: AsRef<str>, S: AsRef<[E]>>(
        endpoints: S,
        options: Option<ConnectOptions>,
    ) -> Result<Client> {
        let endpoints = texts(endpoints.as_ref());
        let options = options.unwrap_or_default();
        if endpoints.is_empty() {
            return Err(Error::invalid("no endpoints are given"));
        }
        for endpoint in &endpoints {
            Address::parse(endpoint, &options)?;
        }
        let channel = Channel::balanced(&endpoints, options);
        channel.ready().await?;
        Ok(channel.into())
    }

    /// Returns a client that uses only this endpoint and makes one attempt for each call. Use it for calls that apply
    /// to one member, such as `status` and `defragment`.
    pub fn at(&self, endpoint: &str) -> Client {
        Client { channel: self.channel.at(endpoint), turns: self.turns.clone() }
    }

    fn queues(&self) -> Queues<Channel> {
        Queues::exclusive(self.channel.clone(), self.turns.clone())
    }

    /// Returns the underlying channel, for raw calls.
    pub fn channel(&self) -> &Channel {
        &self.channel
    }

    /// Returns the current endpoints.
    pub fn endpoints(&self) -> Vec<String> {
        self.channel.endpoints()
    }

    /// Adds an endpoint.
    pub async fn add_endpoint(&self, endpoint: impl AsRef<str>) -> Result<()> {
        Address::parse(endpoint.as_ref(), &self.channel.balancer.options)?;
        self.channel.balancer.change_urls(&|urls| urls.push(endpoint.as_ref().to_owned()));
        Ok(())
    }

    /// Removes an endpoint. Its unary calls in flight complete, and its watches move to another endpoint.
    pub async fn remove_endpoint(&self, endpoint: impl AsRef<str>) -> Result<()> {
        self.channel.balancer.change_urls(&|urls| urls.retain(|url| url != endpoint.as_ref()));
        Ok(())
    }

    async fn call<A: FromWire>(&self, call: Call<'_>, request: impl Message) -> Result<A> {
        let answer = self.channel.unary_bytes(&call, &request.encode_to_vec()).await?;
        crate::raw::decode::<A::Wire>(answer).map(A::from)
    }
}

impl From<Channel> for Client {
    fn from(channel: Channel) -> Client {
        Client { channel, turns: Arc::default() }
    }
}

impl std::fmt::Debug for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Client").field(&self.endpoints()).finish()
    }
}

/// A response type that is converted from a protobuf message.
trait FromWire: From<Self::Wire> {
    type Wire: Message + Default;
}

views! {
    /// Identifies the member that responded and the store's revision at that time.
    ResponseHeader(pb::ResponseHeader) { cluster_id: u64, member_id: u64, revision: i64, raft_term: u64 }
}

fn read(path: &str) -> Call<'_> {
    Call::read(path).with_leader(true)
}

fn write(path: &str) -> Call<'_> {
    Call::write(path).with_leader(true)
}

fn bytes(bytes: impl Into<Vec<u8>>) -> Bytes {
    Bytes::from(bytes.into())
}

fn text(bytes: &[u8]) -> Result<&str> {
    str::from_utf8(bytes).map_err(|error| Error::invalid(&error.to_string()))
}

fn texts(texts: &[impl AsRef<str>]) -> Vec<String> {
    texts.iter().map(|text| text.as_ref().to_owned()).collect()
}
