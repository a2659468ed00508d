//! The plain HTTP endpoints of the gRPC proxy: health checks, its own metrics, and those of a member.

use std::sync::Arc;

use evenkeel_server::proxy::Proxy;
use evenkeel_server::transport::connection::HttpHandler;
use evenkeel_server::transport::http_client;
use evenkeel_server::transport::tls::Tls;
use futures_core::future::BoxFuture;
use hyper::header::CONTENT_TYPE;
use hyper::{Method, Request, Response};
use serde_json::json;
use tokio::sync::Semaphore;

const TEXT: &str = "text/plain; charset=utf-8";
const METRICS: &str = "text/plain; version=0.0.4; charset=utf-8";
/// The most concurrent requests for a member's metrics on one listener. Each needs a connection and a buffer.
const FETCHES_MAX: usize = 4;

#[derive(Clone)]
pub struct Pages {
    proxy: Arc<Proxy>,
    /// The TLS configuration for HTTP/1 requests to members.
    tls: Tls,
    fetches: Arc<Semaphore>,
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
    pub fn new(proxy: Arc<Proxy>, tls: Tls) -> Pages {
        Pages { proxy, tls, fetches: Arc::new(Semaphore::new(FETCHES_MAX)) }
    }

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
                let _turn = self.fetches.acquire().await;
                let mut failures = String::new();
                for url in self.proxy.endpoints() {
                    match http_client::get(&url, "/metrics", Some(&self.tls)).await {
                        Ok(metrics) => return (200, METRICS, metrics),
                        Err(error) => failures += &format!("{url}: {error}\n"),
                    }
                }
                (503, TEXT, format!("cannot fetch the metrics of any member\n{failures}"))
            }
            _ => (404, TEXT, "404 page not found\n".into()),
        }
    }
}
