//! Fetches a page from a member's plain HTTP endpoints.

use std::error::Error;
use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use evenkeel_proto::url::Url;
use http_body_util::{BodyExt, Empty, Limited};
use hyper::header::HOST;
use hyper::{Request, StatusCode};
use hyper_util::rt::TokioIo;

use super::dial;
use super::tls::Tls;

/// The timeout and the size limit for one page.
const TIMEOUT: Duration = Duration::from_secs(5);
const BYTES_MAX: usize = 16 << 20;

/// The error for a response whose status is not a success.
#[derive(Debug, PartialEq)]
pub struct StatusError(pub StatusCode);

impl fmt::Display for StatusError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl Error for StatusError {}

/// Returns the page at `path`. `tls` must be configured for HTTP/1.1.
pub async fn get(url: &str, path: &str, tls: Option<&Tls>) -> Result<String, Box<dyn Error + Send + Sync>> {
    let fetched = tokio::time::timeout(TIMEOUT, fetch(url, path, tls)).await;
    fetched.map_err(|_| format!("no response within {TIMEOUT:?}"))?
}

async fn fetch(url: &str, path: &str, tls: Option<&Tls>) -> Result<String, Box<dyn Error + Send + Sync>> {
    let stream = dial::connect(url, tls).await?;
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    let request = Request::get(path).header(HOST, Url::of(url).host()).body(Empty::<Bytes>::new())?;
    let fetching = async move {
        let response = sender.send_request(request).await?;
        if !response.status().is_success() {
            return Err(StatusError(response.status()).into());
        }
        Ok(String::from_utf8(Limited::new(response.into_body(), BYTES_MAX).collect().await?.to_bytes().into())?)
    };
    // The connection ends when the request has, because that drops `sender`.
    futures_util::future::join(fetching, connection).await.0
}
