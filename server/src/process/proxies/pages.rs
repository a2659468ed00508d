//! The plain HTTP endpoints of the gRPC proxy: health checks, its own metrics, and those of a member.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use evenkeel::proxy::Proxy;
use evenkeel::transport::connection::HttpHandler;
use evenkeel::transport::dial;
use evenkeel::transport::tls::Tls;
use evenkeel_proto::url::Url;
use futures_core::future::BoxFuture;
use http_body_util::{BodyExt, Empty, Limited};
use hyper::header::{CONTENT_TYPE, HOST};
use hyper::{Method, Request, Response};
use hyper_util::rt::TokioIo;
use serde_json::json;

/// The timeout and the size limit for fetching the metrics of one member.
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);
const FETCH_BYTES_MAX: usize = 16 << 20;

const TEXT: &str = "text/plain; charset=utf-8";
const METRICS: &str = "text/plain; version=0.0.4; charset=utf-8";

#[derive(Clone)]
pub struct Pages {
    pub proxy: Arc<Proxy>,
    /// The TLS configuration for HTTP/1 requests to members.
    pub tls: Tls,
}

impl HttpHandler for Pages {
    fn page(&self, request: Request<()>) -> BoxFuture<'static, Response<String>> {
        let pages = self.clone();
        Box::pin(async move {
            let (status, content_type, body) = pages.respond(&request).await;
            let response = Response::builder().status(status).header(CONTENT_TYPE, content_type);
            response.body(if request.method() == Method::HEAD { String::new() } else { body }).expect("it is valid")
        })
    }
}

impl Pages {
    async fn respond(&self, request: &Request<()>) -> (u16, &'static str, String) {
        match request.uri().path() {
            "/health" | "/proxy/health" => {
                let reason = self.proxy.check_health().await.err();
                let body =
                    json!({"health": reason.is_none().to_string(), "reason": reason.as_deref().unwrap_or_default()});
                (if reason.is_none() { 200 } else { 503 }, "application/json", body.to_string())
            }
            "/proxy/metrics" => (200, METRICS, self.proxy.metrics()),
            "/metrics" => {
                let mut failures = String::new();
                for url in self.proxy.endpoints() {
                    match tokio::time::timeout(FETCH_TIMEOUT, self.fetch_metrics(&url)).await {
                        Ok(Ok(metrics)) => return (200, METRICS, metrics),
                        Ok(Err(error)) => failures += &format!("{url}: {error}\n"),
                        Err(late) => failures += &format!("{url}: {late}\n"),
                    }
                }
                (503, TEXT, format!("cannot fetch the metrics of any member\n{failures}"))
            }
            _ => (404, TEXT, "404 page not found\n".into()),
        }
    }

    async fn fetch_metrics(&self, url: &str) -> Result<String, Box<dyn Error + Send + Sync>> {
        let stream = dial::connect(url, Some(&self.tls)).await?;
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
        let request = Request::get("/metrics").header(HOST, Url::of(url).host()).body(Empty::<Bytes>::new())?;
        let fetching = async move {
            let response = sender.send_request(request).await?;
            if !response.status().is_success() {
                return Err(response.status().to_string().into());
            }
            Ok(String::from_utf8(
                Limited::new(response.into_body(), FETCH_BYTES_MAX).collect().await?.to_bytes().into(),
            )?)
        };
        // The connection ends when the request has, because that drops `sender`.
        futures_util::future::join(fetching, connection).await.0
    }
}
