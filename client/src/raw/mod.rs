//! Any call by its path, with the messages of [`proto`]: for proxies, tools and what [`Client`](crate::Client) has no method for.
//!
//! ```no_run
//! use evenkeel_client::raw::proto::etcdserverpb as pb;
//! use evenkeel_client::raw::{Call, Channel};
//!
//! # async fn example() -> evenkeel_client::Result<()> {
//! let channel = Channel::pinned("http://127.0.0.1:2379", Default::default());
//! let call = Call::read("/etcdserverpb.Maintenance/Status");
//! let status: pb::StatusResponse = channel.unary(&call, &pb::StatusRequest {}).await?;
//! # Ok(()) }
//! ```

mod attempts;
mod login;
pub(crate) mod watch;

use std::sync::Arc;

use bytes::Bytes;
pub use evenkeel_proto as proto;
use prost::Message;

use crate::balancer::{Balancer, Wish};
pub use crate::call::Call;
use crate::error::{Error, Result};
pub use crate::link::Sender;
use crate::link::{Exchange, Shape};
use crate::options::ConnectOptions;

/// Connections to a cluster, made when first needed. Clones share them, and they close after the last clone and stream.
#[derive(Clone)]
pub struct Channel {
    pub(crate) balancer: Arc<Balancer>,
    login: Arc<login::Login>,
}

impl Channel {
    /// Spreads calls over the healthy endpoints, and tries again as far as [`Call`] allows.
    pub fn balanced(endpoints: &[String], options: ConnectOptions) -> Channel {
        Channel::new(endpoints, options, false)
    }

    /// Makes one attempt at each call, at one endpoint, without pauses or health checks. A call fails as soon as a dial does.
    /// Only a token that no longer holds is renewed.
    pub fn pinned(endpoint: &str, options: ConnectOptions) -> Channel {
        Channel::new(&[endpoint.to_owned()], options, true)
    }

    fn new(endpoints: &[String], options: ConnectOptions, is_pinned: bool) -> Channel {
        let login = Arc::new(login::Login::new(&options));
        Channel { balancer: Arc::new(Balancer::new(endpoints, Arc::new(options), is_pinned)), login }
    }

    /// A pinned channel with the same options and token, and a connection of its own.
    pub fn at(&self, endpoint: &str) -> Channel {
        let balancer = Balancer::new(&[endpoint.to_owned()], self.balancer.options.clone(), true);
        Channel { balancer: Arc::new(balancer), login: Arc::new(self.login.fork()) }
    }

    /// Waits for a connection, and logs in. Fails as soon as every endpoint has failed once.
    pub async fn ready(&self) -> Result<()> {
        let deadline = self.balancer.clock.after(self.balancer.options.timeout);
        self.balancer.pick(Wish::Now, deadline).await?;
        self.token(deadline).await.map(drop)
    }

    /// The endpoints in use.
    pub fn endpoints(&self) -> Vec<String> {
        self.balancer.urls()
    }

    /// Replaces them. At those that go, calls are finished and watches move.
    pub fn set_endpoints(&self, endpoints: &[String]) {
        self.balancer.change_urls(&|urls| *urls = endpoints.to_vec());
    }

    /// One request, one answer.
    pub async fn unary<A: Message + Default>(&self, call: &Call<'_>, request: &impl Message) -> Result<A> {
        decode(self.unary_bytes(call, &request.encode_to_vec()).await?)
    }

    /// The same, encoded.
    pub async fn unary_bytes(&self, call: &Call<'_>, request: &[u8]) -> Result<Bytes> {
        Ok(self.begin(call, Shape::Unary(request)).await?.1)
    }

    /// Opens a stream, without waiting for the member to take it. It is not opened again when it breaks.
    pub async fn stream(&self, call: &Call<'_>) -> Result<(Sender, Receiver)> {
        let (receiver, _) = self.begin(call, Shape::Open).await?;
        Ok((receiver.exchange.sender.clone(), receiver))
    }
}

/// The answers of a stream. Dropping it gives the stream up.
pub struct Receiver {
    exchange: Exchange,
    channel: Channel,
    /// With which it was opened.
    token: Arc<str>,
}

impl Receiver {
    /// The next answer, or None after a good end. Safe to cancel.
    pub async fn message<A: Message + Default>(&mut self) -> Result<Option<A>> {
        self.message_bytes().await?.map(decode).transpose()
    }

    /// The same, encoded. An error says nothing about requests that were sent earlier.
    pub async fn message_bytes(&mut self) -> Result<Option<Bytes>> {
        self.exchange.next().await.inspect_err(|error| _ = self.channel.drops_token(error, &self.token))
    }
}

pub(crate) fn decode<A: Message + Default>(answer: Bytes) -> Result<A> {
    A::decode(answer).map_err(|error| Error::garbled(&error.to_string()))
}
