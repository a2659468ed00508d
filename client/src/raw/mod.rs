//! Raw gRPC calls, addressed by method path and using the messages of [`proto`]. They are meant for proxies, for tools
//! and for methods that [`Client`](crate::Client) does not offer.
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
pub mod queue;
mod relay;
pub(crate) mod watch;

use std::sync::Arc;

use bytes::Bytes;
pub use evenkeel_proto as proto;
use prost::Message;

pub use crate::balancer::lanes::Lane;
use crate::balancer::{Balancer, PickPolicy};
pub use crate::call::Call;
use crate::error::{Error, Result};
pub use crate::link::Sender;
use crate::link::{Exchange, Shape};
use crate::options::ConnectOptions;
pub use relay::Relayed;

/// A set of connections to a cluster, which are opened on first use. Clones share the connections, which close when the
/// last clone and the last stream are dropped.
#[derive(Clone)]
pub struct Channel {
    pub(crate) balancer: Arc<Balancer>,
    login: Arc<login::Login>,
}

impl Channel {
    /// Creates a channel that balances calls over the healthy endpoints and retries them as far as [`Call`] allows.
    pub fn balanced(endpoints: &[String], options: ConnectOptions) -> Channel {
        Channel::new(endpoints, options, false)
    }

    /// Creates a channel to one endpoint that makes one attempt for each call, without backoff or health checks. A call
    /// fails as soon as a dial fails. It is retried only to replace an invalid auth token.
    pub fn pinned(endpoint: &str, options: ConnectOptions) -> Channel {
        Channel::new(&[endpoint.to_owned()], options, true)
    }

    fn new(endpoints: &[String], options: ConnectOptions, is_pinned: bool) -> Channel {
        let login = Arc::new(login::Login::new(&options));
        Channel { balancer: Arc::new(Balancer::new(endpoints, Arc::new(options), is_pinned)), login }
    }

    /// Returns a pinned channel with the same options and token and its own connection.
    pub fn at(&self, endpoint: &str) -> Channel {
        let balancer = Balancer::new(&[endpoint.to_owned()], self.balancer.options.clone(), true);
        Channel { balancer: Arc::new(balancer), login: Arc::new(self.login.fork()) }
    }

    /// Waits for a connection and authenticates. Fails as soon as every endpoint has failed once.
    pub async fn ready(&self) -> Result<()> {
        let deadline = self.balancer.clock.after(self.balancer.options.timeout);
        self.balancer.pick(PickPolicy::Now, deadline).await?;
        self.token(deadline).await.map(drop)
    }

    /// Returns the current endpoints.
    pub fn endpoints(&self) -> Vec<String> {
        self.balancer.urls()
    }

    /// Replaces the endpoints. On removed endpoints, unary calls in flight complete and watches move to another
    /// endpoint.
    pub fn set_endpoints(&self, endpoints: &[String]) {
        self.balancer.change_urls(&|urls| *urls = endpoints.to_vec());
    }

    /// Makes a unary call.
    pub async fn unary<A: Message + Default>(&self, call: &Call<'_>, request: &impl Message) -> Result<A> {
        decode(self.unary_bytes(call, &request.encode_to_vec()).await?)
    }

    /// Like [`Self::unary`], but with an encoded request and response.
    pub async fn unary_bytes(&self, call: &Call<'_>, request: &[u8]) -> Result<Bytes> {
        Ok(self.begin(call, Shape::Unary(request)).await?.1)
    }

    /// Opens a stream without waiting for the member to accept it. The stream is not reopened after a failure.
    pub async fn stream(&self, call: &Call<'_>) -> Result<(Sender, Receiver)> {
        let (receiver, _) = self.begin(call, Shape::Open).await?;
        Ok((receiver.exchange.sender.clone(), receiver))
    }
}

/// The receiving half of a stream. Dropping it cancels the stream.
pub struct Receiver {
    exchange: Exchange,
    channel: Channel,
    /// The auth token that the stream was opened with.
    token: Arc<str>,
}

impl Receiver {
    /// Returns the next response, or `None` if the stream ended successfully. The future is safe to cancel.
    pub async fn message<A: Message + Default>(&mut self) -> Result<Option<A>> {
        self.message_bytes().await?.map(decode).transpose()
    }

    /// Like [`Self::message`], but returns the encoded response. An error does not indicate whether earlier requests
    /// were applied.
    pub async fn message_bytes(&mut self) -> Result<Option<Bytes>> {
        self.exchange.next().await.inspect_err(|error| _ = self.channel.drops_token(error, &self.token))
    }
}

pub(crate) fn decode<A: Message + Default>(answer: Bytes) -> Result<A> {
    A::decode(answer).map_err(|error| Error::garbled(&error.to_string()))
}
