//! The client's only I/O interface: a [`Connector`] turns a URL into a byte stream.

use std::io;

use futures_util::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite};

/// A bidirectional byte stream.
pub trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

/// Opens connections instead of the built-in sockets and TLS, for example through a tunnel or a simulated network.
pub trait Connector: Send + Sync {
    /// Connects to an endpoint. `url` is the endpoint exactly as it was given to the client. The client applies the
    /// connect timeout.
    fn connect(&self, url: &str) -> BoxFuture<'static, io::Result<Box<dyn Duplex>>>;
}
