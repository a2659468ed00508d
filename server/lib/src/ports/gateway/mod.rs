//! The JSON gateway, which serves the client API as JSON over HTTP under `/v3/` and `/v3beta/`.
//!
//! A request is converted to protobuf and passed to the same [`Router`] as a gRPC call, with the caller's own connection.
//! Authorization, limits and metrics therefore apply exactly once, and a client certificate names its user.
//!
//! This file decides how an HTTP request is served. `schema` lists the routes, `values` splits a body into JSON values,
//! and `json` and `incremental` convert messages. `requests` and `responses` are the two directions of a call.

mod incremental;
mod json;
mod requests;
mod responses;
mod schema;
mod values;

use std::sync::Arc;
use std::time::Duration;

use evenkeel_http2::{Headers, grpc};
use futures_util::stream;
use tonic::Status;
use tonic::codegen::http::header::{self, HeaderMap, HeaderValue};
use tonic::codegen::http::{Method, Request, StatusCode};

use super::browsers::Admitted;
use crate::config::REQUEST_OVERHEAD_BYTES;
use crate::member::Context;
use crate::release::Release;
use crate::transport::CallInfo;
use crate::transport::call::Route;
use crate::transport::connection::{ClientInfo, HttpCall, HttpReply, Router};
use crate::transport::http1::websocket;
use requests::Reader;
use responses::{Format, Writer};

pub use schema::{descriptors, routes_of};
#[doc(hidden)]
pub use values::fuzz_requests;

/// A JSON request may be this many times as large as a gRPC message, which allows for base64 and field names.
const JSON_SIZE_FACTOR: usize = 2;
/// Converting more than this takes a millisecond or longer.
const QUICKLY_CONVERTED_BYTES: usize = 256 << 10;
/// The prefix of the HTTP headers that become gRPC metadata.
const METADATA_PREFIX: &str = "grpc-metadata-";

/// The gateway of one member.
pub(super) struct Gateway {
    context: Arc<Context>,
    router: Box<dyn Router>,
}

/// Returns the route of a path below the gateway's prefixes.
pub(super) fn route_of(path: &str) -> Option<&str> {
    path.strip_prefix("/v3/").or_else(|| path.strip_prefix("/v3beta/"))
}

impl Gateway {
    pub(super) fn new(context: Arc<Context>, router: Box<dyn Router>) -> Gateway {
        Gateway { context, router }
    }

    /// The maximum size of a request as a gRPC message.
    fn message_bytes_max(&self) -> usize {
        self.context.config.max_request_bytes + REQUEST_OVERHEAD_BYTES
    }

    /// The maximum size of a request as JSON.
    fn json_bytes_max(&self) -> usize {
        JSON_SIZE_FACTOR * self.message_bytes_max()
    }

    /// Decides how to serve a request for which [`route_of`] finds a route.
    pub(super) fn serve(self: &Arc<Self>, request: Request<()>, browser: Admitted) -> HttpReply {
        let is_websocket = websocket::is_upgrade(&request);
        let release = self.context.config.release;
        let format = Format { release, is_stream: false, is_websocket: false };
        let error_page = |status: Status| format.error_page(&status, browser.headers.clone());
        let reject = |status| HttpReply::now(error_page(status));
        if browser.is_forbidden {
            return reject(Status::permission_denied("evenkeel: this origin is not listed in --cors"));
        }
        let Some(rpc) = route_of(request.uri().path()).and_then(schema::find) else {
            return reject(Status::not_found("Not Found"));
        };
        if request.method() != Method::POST && !is_websocket {
            let mut page = error_page(Status::unimplemented("Method Not Allowed"));
            if release == Release::V3_5 {
                *page.status_mut() = StatusCode::METHOD_NOT_ALLOWED;
            }
            return HttpReply::now(page);
        }
        let timeout = match timeout_of(request.headers()) {
            Ok(timeout) => timeout,
            Err(status) => return reject(status),
        };
        let len = request.headers().get(header::CONTENT_LENGTH).and_then(|len| len.to_str().ok()?.parse().ok());
        if let Some(len) = len.filter(|len| !rpc.method.is_client_streaming() && self.json_bytes_max() < *len) {
            return reject(values::too_large(len, self.json_bytes_max()));
        }

        let (mut head, ()) = request.into_parts();
        let metadata = metadata_of(&rpc.path, &head.headers, &browser, is_websocket);
        let mut call_info: CallInfo = head.extensions.remove().expect("the connection describes its client");
        let deadline = timeout.map(|timeout| self.context.now().saturating_add(timeout));
        call_info.hear(CallInfo::METADATA.map(|name| metadata.get(name)), deadline);
        // Every response must pass through this module, so watch events cannot take the fast path.
        call_info.call = None;
        let reader = Reader::new(self.clone(), rpc, call_info.allowance.account.clone(), len.filter(|_| !is_websocket));
        let format = Format { release, is_stream: rpc.method.is_server_streaming(), is_websocket };
        let writer = Writer::new(self.context.clone(), rpc, format, browser.headers.clone(), &call_info);
        let client = ClientInfo { known: head.extensions, call_info };
        let route = match self.router.route(rpc.path.as_bytes(), &metadata, &client) {
            Route::Unary(begin) => Route::Unary(Box::new(|request| writer.run(begin(request)))),
            Route::Stream(begin) if rpc.method.is_client_streaming() => {
                Route::Stream(Box::new(|requests| writer.run(begin(requests))))
            }
            Route::Stream(begin) => {
                Route::Unary(Box::new(|request| writer.run(begin(Box::pin(stream::iter([Ok(request)]))))))
            }
            refused @ Route::Refused(_) => refused,
        };
        HttpReply::Call(HttpCall {
            route,
            decoder: Box::new(reader),
            weigh: self.router.weigher(rpc.path.as_bytes()),
            error_page: Box::new(move |status| format.error_page(status, browser.headers)),
            may_wait: rpc.may_wait(),
            is_websocket,
            subprotocol: protocol_token(&head.headers).map(|_| "Bearer"),
        })
    }
}

fn timeout_of(headers: &HeaderMap) -> Result<Option<Duration>, Status> {
    let parse = |value: &HeaderValue| {
        grpc::parse_timeout(value.as_bytes())
            .ok_or_else(|| Status::invalid_argument("invalid grpc-timeout: expected a number and a unit, such as 5S"))
    };
    headers.get("grpc-timeout").map(parse).transpose()
}

/// Returns the headers of the gRPC call that stands for an HTTP request.
fn metadata_of(path: &str, headers: &HeaderMap, browser: &Admitted, is_websocket: bool) -> Headers {
    let mut fields: Vec<(&[u8], &[u8])> = vec![(b":method", b"POST"), (b":path", path.as_bytes())];
    for (name, value) in headers {
        let name = match name.as_str() {
            name @ ("authorization" | "traceparent" | "tracestate") => Some(name),
            name => name.strip_prefix(METADATA_PREFIX),
        };
        fields.extend(name.map(|name| (name.as_bytes(), value.as_bytes())));
    }
    // A browser attaches certificates and cookies to the requests of any page.
    if !browser.has_own_credentials {
        fields.push((CallInfo::IGNORE_CERTIFICATE.as_bytes(), b"*/*"));
    }
    if is_websocket {
        let cookie = || cookie_token(headers).filter(|_| browser.has_own_credentials);
        fields.extend(protocol_token(headers).or_else(cookie).map(|token| (&b"authorization"[..], token.as_bytes())));
    }
    fields.into_iter().collect()
}

/// Returns the token in `Sec-WebSocket-Protocol: Bearer, TOKEN`, the only header that a browser lets a page set.
fn protocol_token(headers: &HeaderMap) -> Option<&str> {
    Some(headers.get(header::SEC_WEBSOCKET_PROTOCOL)?.to_str().ok()?.strip_prefix("Bearer,")?.trim())
}

fn cookie_token(headers: &HeaderMap) -> Option<&str> {
    let mut cookies =
        headers.get_all(header::COOKIE).iter().flat_map(|all| all.to_str().unwrap_or_default().split(';'));
    cookies.find_map(|cookie| cookie.trim().strip_prefix("token="))
}

/// Returns the HTTP status that grpc-gateway uses for a gRPC code.
fn http_status(code: tonic::Code) -> StatusCode {
    use tonic::Code::*;
    let status = match code {
        Ok => 200,
        InvalidArgument | FailedPrecondition | OutOfRange => 400,
        Unauthenticated => 401,
        PermissionDenied => 403,
        NotFound => 404,
        AlreadyExists | Aborted => 409,
        ResourceExhausted => 429,
        Cancelled => 499,
        Unknown | Internal | DataLoss => 500,
        Unimplemented => 501,
        Unavailable => 503,
        DeadlineExceeded => 504,
    };
    StatusCode::from_u16(status).expect("it has three digits")
}
