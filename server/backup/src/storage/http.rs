//! The HTTP client for S3. A request may take any time while it makes progress, and a refusal keeps its status code.
//!
//! A transfer fails after 30 s without progress, or after up to 150 s for a large upload.

use std::fmt;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, StreamExt, TryStreamExt, stream};
use http_body_util::{BodyExt, Limited, StreamBody};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse, HttpResponseBody,
    HttpService,
};
use object_store::{ClientConfigKey, ClientOptions};
use reqwest::header::CONTENT_LENGTH;
use reqwest::{Method, StatusCode};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use tokio::time::timeout;

use super::trust;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// A request fails if it has made no progress for this long.
const STALL_MAX: Duration = Duration::from_secs(30);
/// Progress is invisible while an upload is in the sockets' buffers, which hold at most this many bytes.
const BUFFERED_BYTES_MAX: usize = 8 << 20;
/// An upload gets one more stall timeout for each this many bytes that may be in those buffers.
const BYTES_PER_STALL: usize = 2 << 20;
/// An upload is handed to the socket in pieces of this size.
const PIECE_BYTES: usize = 64 << 10;
const REFUSALS: [StatusCode; 6] = [
    StatusCode::BAD_REQUEST,
    StatusCode::UNAUTHORIZED,
    StatusCode::FORBIDDEN,
    StatusCode::NOT_FOUND,
    StatusCode::METHOD_NOT_ALLOWED,
    StatusCode::NOT_IMPLEMENTED,
];
const REFUSAL_BYTES_MAX: usize = 64 << 10;

/// A response that repeating the request would not change.
#[derive(Debug)]
pub struct Refusal {
    pub status: StatusCode,
    body: String,
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.status, self.body)
    }
}

impl std::error::Error for Refusal {}

/// Creates the clients, which trust `authorities` in addition to the system's.
#[derive(Clone, Debug)]
pub struct Connector {
    pub authorities: Vec<CertificateDer<'static>>,
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let setting = |key| options.get_config_value(&key);
        let is_set =
            |key| setting(key).is_some_and(|it| ["1", "true", "on", "yes", "y"].contains(&&*it.to_lowercase()));
        let build = || -> Result<_, Box<dyn std::error::Error + Send + Sync>> {
            let mut authorities = self.authorities.clone();
            let mut builder = reqwest::Client::builder();
            if let Some(url) = setting(ClientConfigKey::ProxyUrl) {
                let excluded =
                    setting(ClientConfigKey::ProxyExcludes).and_then(|it| reqwest::NoProxy::from_string(&it));
                builder = builder.proxy(reqwest::Proxy::all(url)?.no_proxy(excluded));
            }
            if let Some(pem) = setting(ClientConfigKey::ProxyCaCertificate) {
                authorities.push(CertificateDer::from_pem_slice(pem.as_bytes())?);
            }
            builder = match is_set(ClientConfigKey::AllowInvalidCertificates) {
                true => builder.danger_accept_invalid_certs(true),
                false => builder.tls_backend_preconfigured(trust::client_config(authorities)?),
            };
            Ok(builder
                .user_agent(concat!("evenkeel-backup/", env!("CARGO_PKG_VERSION")))
                .http1_only()
                .connect_timeout(CONNECT_TIMEOUT)
                .https_only(!is_set(ClientConfigKey::AllowHttp))
                .build()?)
        };
        let client = build().map_err(|source| object_store::Error::Generic { store: "S3", source })?;
        Ok(HttpClient::new(Service { client, stall_max: STALL_MAX }))
    }
}

#[derive(Debug)]
struct Service {
    client: reqwest::Client,
    stall_max: Duration,
}

fn failed(error: reqwest::Error) -> HttpError {
    let kind = match () {
        () if error.is_builder() => HttpErrorKind::InvalidRequest,
        () if error.is_connect() => HttpErrorKind::Connect,
        // Every request of the agent can be repeated.
        () => HttpErrorKind::Request,
    };
    HttpError::new(kind, error.without_url())
}

fn stalled(time: Duration) -> HttpError {
    HttpError::new_boxed(
        HttpErrorKind::Timeout,
        format!("the transfer has made no progress for {} s", time.as_secs()).into(),
    )
}

/// Splits an upload into pieces, and counts their bytes in `sent`.
fn counted(body: HttpRequestBody, sent: Arc<AtomicUsize>) -> impl Stream<Item = Result<Bytes, HttpError>> {
    let pieces = |bytes: Bytes| {
        let starts = (0..bytes.len()).step_by(PIECE_BYTES);
        stream::iter(starts).map(move |at| Ok(bytes.slice(at..bytes.len().min(at + PIECE_BYTES))))
    };
    body.into_data_stream()
        .map_ok(pieces)
        .try_flatten()
        .inspect_ok(move |piece: &Bytes| _ = sent.fetch_add(piece.len(), Relaxed))
}

impl Service {
    /// Sends a request, and waits for the head of its response.
    async fn send(&self, request: HttpRequest) -> Result<reqwest::Response, HttpError> {
        let (head, body) = request.into_parts();
        let sent = Arc::new(AtomicUsize::new(0));
        let mut request =
            self.client.request(head.method, head.uri.to_string()).headers(head.headers).build().map_err(failed)?;
        // The library's `is_empty` is wrong for the payload of an upload.
        *request.body_mut() = Some(if body.content_length() == 0 {
            Bytes::new().into()
        } else {
            request.headers_mut().insert(CONTENT_LENGTH, body.content_length().into());
            reqwest::Body::wrap_stream(counted(body, sent.clone()))
        });
        let mut response = pin!(self.client.execute(request));
        let step = self.stall_max / 10;
        let mut before = 0;
        let mut silence = Duration::ZERO;
        loop {
            if let Ok(response) = timeout(step, &mut response).await {
                return response.map_err(failed);
            }
            let now = sent.load(Relaxed);
            silence = if std::mem::replace(&mut before, now) == now { silence + step } else { Duration::ZERO };
            let buffered = self.stall_max.mul_f64(now.min(BUFFERED_BYTES_MAX) as f64 / BYTES_PER_STALL as f64);
            if self.stall_max + buffered <= silence {
                return Err(stalled(silence));
            }
        }
    }
}

#[tonic::async_trait]
impl HttpService for Service {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let is_listing = request.uri().query().is_some_and(|query| query.contains("list-type="));
        let may_be_missing = !is_listing && ![Method::PUT, Method::POST].contains(request.method());
        let (head, body) = tonic::codegen::http::Response::from(self.send(request).await?).into_parts();
        let stall_max = self.stall_max;
        // A frame that has arrived wins over the timer, so a reader may pause.
        let frames = stream::try_unfold(body, move |mut body: reqwest::Body| async move {
            let frame = timeout(stall_max, body.frame()).await.map_err(|_| stalled(stall_max))?;
            Ok(frame.transpose().map_err(failed)?.map(|frame| (frame, body)))
        });
        let status = head.status;
        let body = HttpResponseBody::new(StreamBody::new(frames));
        if !REFUSALS.contains(&status) || status == StatusCode::NOT_FOUND && may_be_missing {
            return Ok(HttpResponse::from_parts(head, body));
        }
        let body = Limited::new(body, REFUSAL_BYTES_MAX).collect().await.map(|it| it.to_bytes()).unwrap_or_default();
        Err(HttpError::new(HttpErrorKind::Unknown, Refusal { status, body: String::from_utf8_lossy(&body).into() }))
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    const STALL: Duration = Duration::from_secs(1);
    const HEAD: &str = "HTTP/1.1 200 OK\r\nContent-Length: 8\r\n\r\n";
    const MIB: usize = 1 << 20;

    /// Uploads some MiB to a server that reads four of them in the time of a stall. It then sends `head`, and `sent` of 8 bytes at that pace.
    async fn request(uploaded: usize, head: &'static str, sent: usize) -> Result<Bytes, HttpError> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/", listener.local_addr().unwrap());
        tokio::spawn(async move {
            let mut socket = listener.accept().await.unwrap().0;
            socket.read_u8().await.unwrap();
            for _ in 0..uploaded {
                socket.read_exact(&mut vec![0; MIB]).await.unwrap();
                tokio::time::sleep(STALL / 4).await;
            }
            socket.write_all(head.as_bytes()).await.unwrap();
            for _ in 0..sent {
                socket.write_all(b"x").await.unwrap();
                tokio::time::sleep(STALL / 4).await;
            }
            std::future::pending::<()>().await;
        });
        let client = reqwest::Client::builder().no_proxy().build().unwrap();
        let body = object_store::PutPayload::from(vec![0; uploaded * MIB]).into();
        let request = tonic::codegen::http::Request::put(url).body(body).unwrap();
        Service { client, stall_max: STALL }.call(request).await?.into_body().bytes().await
    }

    #[tokio::test]
    async fn only_a_request_without_progress_times_out() {
        let (upload, download, stuck, mute) =
            tokio::join!(request(22, HEAD, 8), request(0, HEAD, 8), request(0, HEAD, 2), request(1, "", 0));
        assert_eq!([upload, download].map(|it| it.unwrap().len()), [8; 2]);
        assert_eq!([stuck, mute].map(|it| it.unwrap_err().kind()), [HttpErrorKind::Timeout; 2]);
    }
}
