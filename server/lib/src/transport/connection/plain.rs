//! The interface for requests that are not gRPC calls, over any protocol.
//!
//! A handler gets no socket and no stream of bytes. It supplies a [`Decoder`], and the connection receives, admits and counts its
//! requests exactly like gRPC messages.

use bytes::Bytes;
use evenkeel_http2::{Headers, grpc};
use futures_core::future::BoxFuture;
use tonic::Status;
use tonic::codegen::http::header::{CONTENT_ENCODING, HeaderValue, LOCATION};
use tonic::codegen::http::{Request, Response, StatusCode};

use crate::transport::call::{Route, Weigh};

/// Handles requests that are not gRPC calls.
pub trait HttpHandler: Send + Sync {
    /// Returns the response to a request.
    fn page(&self, request: Request<()>) -> BoxFuture<'static, Response<String>>;

    /// Decides how a request is served. By default, its body is ignored and [`HttpHandler::page`] responds.
    fn reply(&self, request: Request<()>) -> HttpReply {
        redirect(&request).map_or_else(|| HttpReply::Page(self.page(request)), HttpReply::now)
    }
}

/// How a request that is not a gRPC call is served.
pub enum HttpReply {
    /// The request body is ignored.
    Page(BoxFuture<'static, Response<String>>),
    /// The request body contains the requests of a call.
    Call(HttpCall),
}

impl HttpReply {
    /// Replies with a response that is already known.
    pub fn now(response: Response<String>) -> HttpReply {
        HttpReply::Page(Box::pin(std::future::ready(response)))
    }

    /// Replies with a plain text.
    pub fn text(status: u16, text: impl Into<String>) -> HttpReply {
        let response = Response::builder().status(status).header("content-type", "text/plain; charset=utf-8");
        HttpReply::now(response.body(text.into()).expect("a valid status and header"))
    }
}

/// Builds the response to a call that the connection ends.
pub type ErrorPage = Box<dyn FnOnce(&Status) -> Response<String> + Send>;

/// A call over plain HTTP or a WebSocket.
#[non_exhaustive]
pub struct HttpCall {
    /// Starts the call, which yields a [`Piece::Head`](crate::transport::call::Piece) and then the parts of the body. A part that
    /// ends with a line break ends a message.
    pub route: Route,
    /// Finds the requests in the body.
    pub decoder: Box<dyn Decoder>,
    /// The memory estimator for a unary request.
    pub weigh: Weigh,
    /// Reports the errors of the connection and of the decoder.
    pub error_page: ErrorPage,
    /// Whether the call can last for as long as its client stays connected.
    pub may_wait: bool,
    /// Whether the connection becomes a WebSocket. Only HTTP/1 supports this.
    pub is_websocket: bool,
    /// The WebSocket subprotocol to confirm.
    pub subprotocol: Option<&'static str>,
}

/// Converts a body to encoded requests. It holds no more than [`Decoder::buffered`] reports.
pub trait Decoder: Send {
    /// Appends the next bytes of the body.
    fn push(&mut self, data: &[u8]);

    /// Returns the next request, if it is complete.
    fn next_message(&mut self, has_ended: bool) -> Result<Option<Bytes>, Status>;

    /// Returns the number of bytes that were pushed and not yet consumed.
    fn buffered(&self) -> usize;

    /// Returns the number of further bytes after which the current request is certainly complete or rejected.
    fn missing(&self) -> usize;

    /// Reports that memory for a request of this size has been reserved.
    fn admitted(&mut self, bytes: usize);
}

/// Returns the function that prepares a page for the request with these headers. As in etcd, only metrics are compressed.
pub(super) fn page_encoder(request: &Headers) -> impl Fn(Response<String>) -> Response<Bytes> + use<> {
    let text = |name| std::str::from_utf8(request.get(name).unwrap_or_default()).unwrap_or_default();
    let is_metrics = text(":path").split('?').next().is_some_and(|path| path.ends_with("/metrics"));
    let compresses = is_metrics && accepts_gzip(text("accept-encoding"));
    move |mut page| {
        if !compresses || !page.status().is_success() || page.body().is_empty() {
            return page.map(Bytes::from);
        }
        page.headers_mut().insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
        page.map(|body| grpc::gzip(body.as_bytes()).into())
    }
}

fn accepts_gzip(accept_encoding: &str) -> bool {
    accept_encoding.split(',').any(|coding| {
        let (name, weight) = coding.split_once(';').unwrap_or((coding, ""));
        let is_refused = weight.trim().strip_prefix("q=").is_some_and(|weight| weight.parse() == Ok(0.0));
        name.trim().eq_ignore_ascii_case("gzip") && !is_refused
    })
}

/// Returns a redirect if the path has empty, `.` or `..` segments, as Go's HTTP server does. Clients keep the method and the body.
pub fn redirect(request: &Request<()>) -> Option<Response<String>> {
    let path = request.uri().path();
    if !path.contains("//") && !path.split('/').any(|segment| matches!(segment, "." | "..")) {
        return None;
    }
    let mut segments = Vec::new();
    for segment in path.split('/') {
        match segment {
            "" | "." => {}
            ".." => _ = segments.pop(),
            _ => segments.push(segment),
        }
    }
    segments.extend(path.ends_with('/').then_some(""));
    // A browser would read `/\name` as the address of another host.
    let mut location = format!("/{}", segments.join("/").replace('\\', "%5C"));
    location.extend(request.uri().query().into_iter().flat_map(|query| ["?", query]));
    Response::builder().status(StatusCode::TEMPORARY_REDIRECT).header(LOCATION, location).body(String::new()).ok()
}
