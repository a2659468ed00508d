//! The typed calls, a file for each service, named as in the `etcd-client` crate. They translate, and say which calls may be repeated;
//! what to do about failures is decided below.

#[macro_use]
mod macros;

mod auth;
mod cluster;
mod election;
mod kv;
mod lease;
mod lock;
mod maintenance;
mod queue;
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
use crate::raw::{Call, Channel};

/// A client of one cluster. Clones are cheap, and share its connections.
#[derive(Clone)]
pub struct Client {
    channel: Channel,
    turns: Arc<queue::Turns>,
}

impl Client {
    /// Returns when one of the endpoints has answered, and the user is logged in. Fails when each has failed once: to begin before
    /// the cluster is up, make a client from [`Channel::balanced`].
    pub async fn connect<E: AsRef<str>, S: AsRef<[E]>>(
        endpoints: S,
        options: Option<ConnectOptions>,
    ) -> Result<Client> {
        let (endpoints, options) = (texts(endpoints.as_ref()), options.unwrap_or_default());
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

    /// A client of one member alone, which makes one attempt at each call: for `status`, `defragment` and their like.
    pub fn at(&self, endpoint: &str) -> Client {
        Client { channel: self.channel.at(endpoint), turns: self.turns.clone() }
    }

    /// The level below.
    pub fn channel(&self) -> &Channel {
        &self.channel
    }

    /// The endpoints in use.
    pub fn endpoints(&self) -> Vec<String> {
        self.channel.endpoints()
    }

    /// Uses this one too.
    pub async fn add_endpoint(&self, endpoint: impl AsRef<str>) -> Result<()> {
        Address::parse(endpoint.as_ref(), &self.channel.balancer.options)?;
        self.channel.balancer.change_urls(&|urls| urls.push(endpoint.as_ref().to_owned()));
        Ok(())
    }

    /// Uses this one no more. Its calls are finished, and its watches move.
    pub async fn remove_endpoint(&self, endpoint: impl AsRef<str>) -> Result<()> {
        self.channel.balancer.change_urls(&|urls| urls.retain(|url| url != endpoint.as_ref()));
        Ok(())
    }

    async fn call<A: Answer>(&self, call: Call<'_>, request: impl Message) -> Result<A> {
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

/// What is made of a message.
trait Answer: From<Self::Wire> {
    type Wire: Message + Default;
}

views! {
    /// Who answered, and at which revision of the store.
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
