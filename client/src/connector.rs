//! The one seam to the world: whatever gives a stream of bytes for a URL.

use std::io;

use futures_util::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite};

/// A stream of bytes in both directions.
pub trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

/// Makes connections, in place of sockets and TLS: through a tunnel, or a simulated network.
pub trait Connector: Send + Sync {
    /// Connects to an endpoint, named as it was given to the client. The client bounds the time.
    fn connect(&self, url: &str) -> BoxFuture<'static, io::Result<Box<dyn Duplex>>>;
}
