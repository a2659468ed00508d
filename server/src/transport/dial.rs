//! Outgoing connections, for URLs of any supported scheme.

use std::io;
use std::task::{Context, Poll};

use evenkeel_proto::url::Url;
use futures_core::future::BoxFuture;
use hyper::Uri;
use hyper_util::rt::TokioIo;
use tokio::net::{TcpStream, UnixStream};
use tonic::transport::{Channel, Endpoint, Error};

use super::socket::Stream;
use super::tls::Tls;

/// Connects to `url`, with the endpoint settings that `tune` applies. Never falls back to plaintext if the URL requires
/// TLS.
pub async fn dial(url: &str, tls: Option<&Tls>, tune: impl FnOnce(Endpoint) -> Endpoint) -> Result<Channel, Error> {
    let Url { is_tls, is_unix, address, .. } = Url::of(url);
    let endpoint = tune(Endpoint::from_shared(format!("http://{}", if is_unix { "localhost" } else { address }))?);
    if is_tls || is_unix {
        endpoint.connect_with_connector(Connector { url: url.to_owned(), tls: tls.cloned() }).await
    } else {
        endpoint.connect().await
    }
}

#[derive(Clone)]
struct Connector {
    url: String,
    tls: Option<Tls>,
}

/// Opens a byte stream to `url`.
pub async fn connect(url: &str, tls: Option<&Tls>) -> io::Result<Stream> {
    let url = Url::of(url);
    let stream: Stream = if url.is_unix {
        Box::new(UnixStream::connect(url.address).await?)
    } else {
        let stream = TcpStream::connect(url.address).await?;
        stream.set_nodelay(true)?;
        Box::new(stream)
    };
    match (url.is_tls, tls) {
        (false, _) => Ok(stream),
        (true, Some(tls)) => tls.connect(stream, url.host()).await,
        (true, None) => {
            Err(io::Error::other("the peer URL requires TLS; set --peer-cert-file or --peer-auto-tls on this member"))
        }
    }
}

impl tonic::codegen::Service<Uri> for Connector {
    type Response = TokioIo<Stream>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<TokioIo<Stream>>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        let Connector { url, tls } = self.clone();
        Box::pin(async move { connect(&url, tls.as_ref()).await.map(TokioIo::new) })
    }
}
