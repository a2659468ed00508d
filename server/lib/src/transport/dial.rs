//! Outgoing connections, for URLs of any supported scheme.

use std::io;
use std::net::SocketAddr;
use std::task::{Context, Poll};
use std::time::Duration;

use evenkeel_proto::url::Url;
use futures_core::future::BoxFuture;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use hyper::Uri;
use hyper_util::rt::TokioIo;
use tokio::net::{TcpStream, UnixStream};
use tonic::transport::{Channel, Endpoint, Error};

use super::socket::Stream;
use super::tls::Tls;

/// The delay between the attempts to connect to the addresses of one name, as RFC 8305 recommends.
const ADDRESS_DELAY: Duration = Duration::from_millis(250);
/// The maximum number of addresses of one name that are tried.
const ADDRESSES_MAX: usize = 16;

/// The timeout of each phase of a connection attempt.
#[derive(Clone, Copy)]
struct Timeouts {
    lookup: Duration,
    /// This applies to each address.
    connect: Duration,
    handshake: Duration,
}

/// For callers that limit the attempt as a whole.
const UNLIMITED: Timeouts = Timeouts { lookup: Duration::MAX, connect: Duration::MAX, handshake: Duration::MAX };
/// The C library waits 5 s for each name server before it tries the next. The timeout for connecting is short, because
/// the kernel repeats a SYN less and less often, which would delay the reconnection after a partition.
const TO_PEER: Timeouts =
    Timeouts { lookup: Duration::from_secs(40), connect: Duration::from_secs(2), handshake: Duration::from_secs(10) };

/// Connects to `url`, with the endpoint settings that `tune` applies. Never falls back to plaintext if the URL requires
/// TLS.
pub async fn dial(url: &str, tls: Option<&Tls>, tune: impl FnOnce(Endpoint) -> Endpoint) -> Result<Channel, Error> {
    let connector = Connector { url: url.to_owned(), tls: tls.cloned(), timeouts: UNLIMITED };
    tune(endpoint(url)?).connect_with_connector(connector).await
}

/// Like [`dial`], with separate timeouts for the name lookup, the connection and the TLS handshake.
pub async fn dial_peer(
    url: &str,
    tls: Option<&Tls>,
    tune: impl FnOnce(Endpoint) -> Endpoint,
) -> Result<Channel, Error> {
    let connector = Connector { url: url.to_owned(), tls: tls.cloned(), timeouts: TO_PEER };
    tune(endpoint(url)?).connect_with_connector(connector).await
}

/// Returns a channel without TLS that connects when it is used. `timeout` limits each connection attempt and each call.
pub(crate) fn on_demand(url: &str, timeout: Duration) -> Result<Channel, Error> {
    let connector = Connector { url: url.to_owned(), tls: None, timeouts: UNLIMITED };
    Ok(endpoint(url)?.connect_timeout(timeout).timeout(timeout).connect_with_connector_lazy(connector))
}

fn endpoint(url: &str) -> Result<Endpoint, Error> {
    let Url { is_unix, address, .. } = Url::of(url);
    Endpoint::from_shared(format!("http://{}", if is_unix { "localhost" } else { address }))
}

#[derive(Clone)]
struct Connector {
    url: String,
    tls: Option<Tls>,
    timeouts: Timeouts,
}

/// Opens a byte stream to `url`.
pub async fn connect(url: &str, tls: Option<&Tls>) -> io::Result<Stream> {
    open(url, tls, UNLIMITED).await
}

/// Opens byte streams to peers, with the timeouts of [`dial_peer`].
pub(crate) struct PeerConnector(pub Option<Tls>);

impl evenkeel_client::Connector for PeerConnector {
    fn connect(&self, url: &str) -> BoxFuture<'static, io::Result<Stream>> {
        let url = url.to_owned();
        let tls = self.0.clone();
        Box::pin(async move { open(&url, tls.as_ref(), TO_PEER).await })
    }
}

async fn open(url: &str, tls: Option<&Tls>, timeouts: Timeouts) -> io::Result<Stream> {
    let url = Url::of(url);
    let stream: Stream = if url.is_unix {
        Box::new(within("connecting", timeouts.connect, UnixStream::connect(url.address)).await?)
    } else {
        let addresses = within("the name lookup", timeouts.lookup, tokio::net::lookup_host(url.address)).await?;
        let stream = first_to_accept(addresses, timeouts.connect).await?;
        stream.set_nodelay(true)?;
        Box::new(stream)
    };
    match (url.is_tls, tls) {
        (false, _) => Ok(stream),
        (true, Some(tls)) => within("the TLS handshake", timeouts.handshake, tls.connect(stream, url.host())).await,
        (true, None) => {
            Err(io::Error::other("the peer URL requires TLS; set --peer-cert-file or --peer-auto-tls on this member"))
        }
    }
}

async fn within<T>(phase: &str, timeout: Duration, work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let timed_out = |_| io::Error::new(io::ErrorKind::TimedOut, format!("{phase} timed out after {timeout:?}"));
    tokio::time::timeout(timeout, work).await.map_err(timed_out)?
}

/// Tries the addresses in parallel. Each attempt starts when the previous one has failed, or after a short delay.
/// Returns the error of the attempt that fails last, so an address that times out outweighs one that refuses.
async fn first_to_accept(addresses: impl Iterator<Item = SocketAddr>, timeout: Duration) -> io::Result<TcpStream> {
    let mut addresses = addresses.take(ADDRESSES_MAX).peekable();
    let mut attempts = FuturesUnordered::new();
    let mut failure = io::Error::new(io::ErrorKind::NotFound, "the name has no address");
    loop {
        attempts.extend(addresses.next().map(|address| within("connecting", timeout, TcpStream::connect(address))));
        let delay = if addresses.peek().is_some() { ADDRESS_DELAY } else { Duration::MAX };
        match tokio::time::timeout(delay, attempts.next()).await {
            Ok(Some(Ok(stream))) => return Ok(stream),
            // An address family that this machine lacks must not hide that the other addresses refuse.
            Ok(Some(Err(error))) if failure.kind() == io::ErrorKind::ConnectionRefused && is_unusable(&error) => {}
            Ok(Some(Err(error))) => failure = error,
            Ok(None) => return Err(failure),
            Err(_) => {}
        }
    }
}

fn is_unusable(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::AddrNotAvailable | io::ErrorKind::NetworkUnreachable)
}

impl tonic::codegen::Service<Uri> for Connector {
    type Response = TokioIo<Stream>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<TokioIo<Stream>>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        let Connector { url, tls, timeouts } = self.clone();
        Box::pin(async move { open(&url, tls.as_ref(), timeouts).await.map(TokioIo::new) })
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::{TcpListener, TcpSocket};

    use super::*;

    fn bound() -> (TcpSocket, SocketAddr) {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let address = socket.local_addr().unwrap();
        (socket, address)
    }

    #[tokio::test]
    async fn an_address_that_does_not_respond_does_not_block_the_others() {
        let (_closed, refusing) = bound();
        let (full, silent) = bound();
        // The kernel ignores further SYNs while the listen backlog is full.
        let _full = full.listen(0).unwrap();
        let _first = TcpStream::connect(silent).await.unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let working = listener.local_addr().unwrap();
        let attempt = first_to_accept([silent, refusing, working].into_iter(), Duration::MAX);
        let stream = within("the test", Duration::from_secs(20), attempt).await.unwrap();
        assert_eq!(stream.peer_addr().unwrap(), working);

        let failure = async |addresses: &[SocketAddr]| {
            first_to_accept(addresses.iter().copied(), 2 * ADDRESS_DELAY).await.unwrap_err().kind()
        };
        assert_eq!(failure(&[refusing, refusing]).await, io::ErrorKind::ConnectionRefused);
        assert_eq!(failure(&[refusing, silent]).await, io::ErrorKind::TimedOut);
        assert_eq!(failure(&[]).await, io::ErrorKind::NotFound);
    }
}
