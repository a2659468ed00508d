//! Runs one gateway call: converts its requests, passes them to the RPC's handler, and converts the responses.
//!
//! The response to a unary call is one JSON object. A stream sends `{"result":…}` or `{"error":…}` for each message, one
//! per line. The HTTP status is sent with the first message, so an early error determines it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use evenkeel_http2::Headers;
use futures_util::{FutureExt, StreamExt, stream};
use hyper::Response;
use hyper::header::{self, HeaderMap, HeaderValue};
use serde_json::json;
use tonic::{Code, Status};

use super::schema::Rpc;
use super::values::{Value, Values, too_large};
use super::{Gateway, http_status, json};
use crate::env::block_in_place;
use crate::error::RequestError;
use crate::member::budget::{Account, Reservation, SMALL_BYTES};
use crate::release::Release;
use crate::transport::call::{Encoded, Piece, Requests, Route, Work};
use crate::transport::connection::ClientInfo;

/// The memory that one object, array or member of a request can take while it is converted.
const ITEM_BYTES: usize = 768;
/// Converting more than this takes a millisecond or longer.
const QUICKLY_CONVERTED_BYTES: usize = 256 << 10;

const JSON: HeaderValue = HeaderValue::from_static("application/json");

/// A call that has been admitted.
pub(super) struct Call {
    pub gateway: Arc<Gateway>,
    pub rpc: &'static Rpc,
    pub metadata: Headers,
    pub client: ClientInfo,
    pub timeout: Option<Duration>,
    /// The CORS headers of the response.
    pub headers: HeaderMap,
    pub is_websocket: bool,
}

impl Call {
    /// Runs the call with the chunks of its request body.
    pub fn run(self, chunks: Requests) -> Work {
        let Call { gateway, rpc, metadata, client, timeout, headers, is_websocket } = self;
        let account = client.call_info.allowance.account.clone();
        let values = Values::new(gateway.json_bytes_max());
        let mut reader =
            Reader { gateway: gateway.clone(), rpc, chunks, values, account, memory: Reservation::default(), count: 0 };
        let route = gateway.router.route(rpc.path.as_bytes(), &metadata, &client);
        let work: Work = match route {
            Route::Refused(status) => Box::pin(stream::iter([Piece::Failed(status)])),
            Route::Stream(begin) if rpc.method.is_client_streaming() => {
                begin(Box::pin(stream::try_unfold(reader, |mut reader| async {
                    Ok(reader.next().await?.map(|request| (request, reader)))
                })))
            }
            // As in etcd, anything after the first value is ignored.
            route => Box::pin(stream::once(async move {
                match (reader.only_request().await, route) {
                    (Ok(request), Route::Unary(begin)) => {
                        let memory = reader.memory;
                        Piece::Then(begin(request).inspect(move |_| _ = &memory).boxed())
                    }
                    (Ok(request), Route::Stream(begin)) => Piece::Then(begin(Box::pin(stream::iter([Ok(request)])))),
                    (Err(status), _) | (_, Route::Refused(status)) => Piece::Failed(status),
                }
            })),
        };
        let timer = timeout.map(|timeout| gateway.context.timer(timeout));
        let mut writer = Writer { gateway, rpc, work: Some(work), timer, headers: Some(headers), is_websocket };
        match rpc.method.is_server_streaming() {
            true => Box::pin(
                stream::unfold(writer, |mut writer| async { Some((writer.next_line().await?, writer)) }).flatten(),
            ),
            false => Box::pin(async move { writer.only_response().await }.flatten_stream()),
        }
    }
}

/// The request side of a call.
struct Reader {
    gateway: Arc<Gateway>,
    rpc: &'static Rpc,
    chunks: Requests,
    values: Values,
    account: Arc<Account>,
    /// Covers the request that is being received or was returned last.
    memory: Reservation,
    count: u64,
}

impl Reader {
    /// Returns the next request as an encoded message, or `None` at the end of the body.
    async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        loop {
            if let Some(value) = self.values.next()? {
                self.count += 1;
                return self.convert(&value).map(Some);
            }
            self.charge(self.values.buffered())?;
            match self.chunks.next().await.transpose()? {
                Some(chunk) => self.values.push(&chunk),
                None if 0 < self.values.buffered() => return Err(Status::invalid_argument("unexpected EOF")),
                // Such a stream would never send anything, and never end.
                None if self.count == 0 && self.rpc.method.name() == "Watch" => {
                    return Err(Status::invalid_argument("evenkeel: the body contains no watch request"));
                }
                None => return Ok(None),
            }
        }
    }

    /// Returns the request of a call that has one. A client that has not sent it yet does not delay a shutdown.
    async fn only_request(&mut self) -> Result<Bytes, Status> {
        let context = self.gateway.context.clone();
        tokio::select! {
            biased;
            request = self.next() => request.map(Option::unwrap_or_default),
            () = context.lifecycle.draining() => Err(RequestError::Stopped.into()),
        }
    }

    fn convert(&mut self, value: &Value) -> Result<Bytes, Status> {
        let bytes = value.text.len() + ITEM_BYTES * value.items;
        self.charge(bytes)?;
        let (clock, input) = (&*self.gateway.context.env.clock, self.rpc.method.input());
        let parse = if self.gateway.context.config.release == Release::V3_5 { json::parse_as_3_5 } else { json::parse };
        let request = block_in_place(clock, QUICKLY_CONVERTED_BYTES < bytes, || parse(&input, &value.text))?;
        match self.gateway.message_bytes_max() {
            most if most < request.len() => Err(too_large(request.len(), most)),
            _ => Ok(request),
        }
    }

    /// Replaces the charge for the current request. A small one is part of what its connection is charged anyway.
    fn charge(&mut self, bytes: usize) -> Result<(), Status> {
        self.memory = Reservation::default();
        if SMALL_BYTES < bytes {
            let no_memory = || Status::resource_exhausted("evenkeel: too many bytes in flight on this connection");
            self.memory = self.account.try_charge(bytes).ok_or_else(no_memory)?;
        }
        Ok(())
    }
}

/// The response side of a call.
struct Writer {
    gateway: Arc<Gateway>,
    rpc: &'static Rpc,
    /// `None` once the call has ended.
    work: Option<Work>,
    timer: Option<futures_core::future::BoxFuture<'static, ()>>,
    /// `None` once the head of the response has been sent.
    headers: Option<HeaderMap>,
    is_websocket: bool,
}

type Pieces = stream::Iter<std::iter::Flatten<std::array::IntoIter<Option<Piece>, 2>>>;

impl Writer {
    /// Returns the handler's next message, or `None` after the last.
    async fn next_message(&mut self) -> Result<Option<Encoded>, Status> {
        while let Some(mut work) = self.work.take() {
            let piece = tokio::select! {
                biased;
                Some(()) = futures_util::future::OptionFuture::from(self.timer.as_mut()) => {
                    return Err(Status::deadline_exceeded("context deadline exceeded"));
                }
                piece = work.next() => piece,
            };
            match piece {
                Some(Piece::Opened { .. }) => self.work = Some(work),
                Some(Piece::Then(next)) => self.work = Some(next),
                Some(Piece::Message(message)) => {
                    self.work = Some(work);
                    return Ok(Some(message));
                }
                Some(Piece::Last(message)) => return Ok(Some(message)),
                Some(Piece::Failed(status)) => return Err(status),
                Some(_) => unreachable!("the call accepts only complete messages"),
                None => {}
            }
        }
        Ok(None)
    }

    /// Converts a message to JSON, between `before` and `after`.
    fn convert(&self, message: Encoded, [before, after]: [&str; 2]) -> Result<(Vec<u8>, Reservation), Status> {
        let Encoded { mut own, shared, mut memory } = message;
        let message = match own.is_empty() {
            true => shared,
            false => {
                own.extend_from_slice(&shared);
                own.into()
            }
        };
        let mut text = Vec::with_capacity(message.len() / 2 * 3 + 256);
        text.extend_from_slice(before.as_bytes());
        let (clock, output) = (&*self.gateway.context.env.clock, self.rpc.method.output());
        block_in_place(clock, QUICKLY_CONVERTED_BYTES < message.len(), || json::write(&output, message, &mut text))?;
        text.extend_from_slice(after.as_bytes());
        memory.resize(text.capacity());
        Ok((text, memory))
    }

    async fn only_response(&mut self) -> Pieces {
        let response = async {
            let message = self.next_message().await?.ok_or_else(|| Status::internal("evenkeel: no response"))?;
            // The handler counts the call as successful when it is polled to its end.
            self.next_message().await?;
            self.convert(message, ["", ""])
        };
        match response.await {
            Ok((text, memory)) => self.pieces(None, text, memory),
            Err(status) => self.pieces(
                Some(&status),
                error_body(&status, self.gateway.context.config.release).into(),
                Reservation::default(),
            ),
        }
    }

    async fn next_line(&mut self) -> Option<Pieces> {
        let end = if self.is_websocket { "}" } else { "}\n" };
        let line =
            self.next_message().await.and_then(|it| it.map(|it| self.convert(it, ["{\"result\":", end])).transpose());
        Some(match line {
            Ok(Some((text, memory))) => self.pieces(None, text, memory),
            Ok(None) if self.headers.is_none() => return None,
            Ok(None) => self.pieces(None, Vec::new(), Reservation::default()),
            Err(status) => {
                self.work = None;
                // The last three fields are those of etcd 3.5, which some clients still require.
                let (code, http) = (status.code() as i32, http_status(status.code()));
                let error = json!({
                    "code": code,
                    "message": status.message(),
                    "grpc_code": code,
                    "http_code": http.as_u16(),
                    "http_status": http.canonical_reason().unwrap_or_default(),
                });
                self.pieces(Some(&status), format!("{{\"error\":{error}{end}").into(), Reservation::default())
            }
        })
    }

    /// Returns the next part of the body, preceded by the head if that has not been sent.
    fn pieces(&mut self, failure: Option<&Status>, text: Vec<u8>, memory: Reservation) -> Pieces {
        let head = self.headers.take().map(|mut headers| {
            if !self.rpc.method.is_server_streaming() {
                headers.insert(header::CONTENT_LENGTH, text.len().into());
            }
            Piece::Head(Box::new(head(failure, headers)))
        });
        stream::iter([head, (!text.is_empty()).then(|| Piece::Part(text.into(), memory))].into_iter().flatten())
    }
}

fn head(failure: Option<&Status>, mut headers: HeaderMap) -> Response<()> {
    headers.insert(header::CONTENT_TYPE, JSON);
    match failure {
        None => _ = headers.insert("grpc-metadata-content-type", HeaderValue::from_static("application/grpc")),
        Some(status) if status.code() == Code::Unauthenticated => {
            headers.extend(HeaderValue::from_str(status.message()).map(|text| (header::WWW_AUTHENTICATE, text)));
        }
        Some(_) => {}
    }
    let mut head = Response::new(());
    (*head.status_mut(), *head.headers_mut()) = (http_status(failure.map_or(Code::Ok, Status::code)), headers);
    head
}

fn error_body(status: &Status, release: Release) -> String {
    let mut body = json!({"code": status.code() as i32, "message": status.message()});
    // Clients of etcd 3.5, such as Patroni, recognize by this field that they must log in again.
    if release == Release::V3_5 {
        body["error"] = status.message().into();
    }
    body.to_string()
}

/// Returns the response to a request that is rejected before its call starts.
pub(super) fn error_page(status: &Status, headers: HeaderMap, release: Release) -> Response<String> {
    head(Some(status), headers).map(|()| error_body(status, release))
}
