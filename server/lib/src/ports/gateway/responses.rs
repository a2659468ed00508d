//! The response side of a gateway call: converts the handler's messages to JSON as the client reads them.
//!
//! The response to a unary call is one JSON object. A stream sends `{"result":…}` or `{"error":…}` for each message, one
//! per line. The HTTP status is sent with the first part, so an early error determines it. After an error in the middle of a message,
//! both the JSON and the HTTP body stay incomplete.

use std::sync::Arc;

use bytes::Bytes;
use evenkeel_types::thresholds;
use futures_core::future::BoxFuture;
use futures_util::future::OptionFuture;
use futures_util::{StreamExt, stream};
use serde_json::json;
use tonic::codegen::http::Response;
use tonic::codegen::http::header::{self, HeaderMap, HeaderValue};
use tonic::{Code, Status};

use super::incremental::Converter;
use super::schema::Rpc;
use super::{QUICKLY_CONVERTED_BYTES, http_status};
use crate::env::block_in_place;
use crate::member::Context;
use crate::member::budget::{Account, Reservation, UNRESERVED_BYTES};
use crate::release::Release;
use crate::transport::CallInfo;
use crate::transport::call::{Encoded, Piece, Work};

/// A message is sent in one part if its text has at most this size, and at most twice that of its protobuf, which handlers reserve.
const PART_BYTES_MAX: usize = 4 << 20;

const JSON: HeaderValue = HeaderValue::from_static("application/json");

/// The form of a call's messages and errors.
#[derive(Clone, Copy)]
pub(super) struct Format {
    pub release: Release,
    pub is_stream: bool,
    pub is_websocket: bool,
}

impl Format {
    /// Returns the text before and after a message.
    fn envelope(self) -> [&'static str; 2] {
        match (self.is_stream, self.is_websocket) {
            (true, _) => ["{\"result\":", "}\n"],
            (false, true) => ["", "\n"],
            (false, false) => ["", ""],
        }
    }

    /// Returns the response to a call that has failed. A stream that has begun ends with the body of this response.
    pub fn error_page(self, status: &Status, headers: HeaderMap) -> Response<String> {
        let code = status.code() as i32;
        let http = http_status(status.code());
        let mut error = json!({"code": code, "message": status.message()});
        if self.is_stream {
            // These are the fields of etcd 3.5, which some clients still require.
            error["grpc_code"] = code.into();
            error["http_code"] = http.as_u16().into();
            error["http_status"] = http.canonical_reason().unwrap_or_default().into();
        } else if self.release == Release::V3_5 {
            // Clients of etcd 3.5, such as Patroni, recognize by this field that they must log in again.
            error["error"] = status.message().into();
        }
        head(Some(status), headers)
            .map(|()| if self.is_stream { format!("{{\"error\":{error}}}\n") } else { error.to_string() })
    }
}

/// Converts the output of one call.
pub(super) struct Writer {
    context: Arc<Context>,
    account: Arc<Account>,
    rpc: &'static Rpc,
    format: Format,
    /// `None` once the handler has ended.
    work: Option<Work>,
    timer: Option<BoxFuture<'static, ()>>,
    /// `None` once the head of the response has been sent.
    headers: Option<HeaderMap>,
    /// The message that is being converted.
    message: Option<Converter>,
    /// Covers the bytes that `message` holds.
    memory: Reservation,
}

impl Writer {
    pub fn new(
        context: Arc<Context>,
        rpc: &'static Rpc,
        format: Format,
        headers: HeaderMap,
        call_info: &CallInfo,
    ) -> Writer {
        let timer = call_info.deadline.map(|at| context.timer(at.saturating_sub(context.now())));
        let account = call_info.allowance.account.clone();
        let memory = Reservation::default();
        Writer { context, account, rpc, format, work: None, timer, headers: Some(headers), message: None, memory }
    }

    /// Returns the HTTP response for a handler's output. The connection reports a failure with [`Format::error_page`].
    pub fn run(mut self, work: Work) -> Work {
        self.work = Some(work);
        let pieces = stream::unfold(self, |mut writer| async {
            let pieces = match writer.next_part().await {
                Ok(Some((text, memory))) => [writer.head(text.len()), Some(Piece::Part(text.into(), memory))],
                Ok(None) => [Some(writer.head(0)?), None],
                Err(status) => [Some(Piece::Failed(status)), None],
            };
            Some((stream::iter(pieces.into_iter().flatten()), writer))
        });
        Box::pin(pieces.flatten())
    }

    /// Returns the head for a response whose first part has this length, unless it has been sent.
    fn head(&mut self, len: usize) -> Option<Piece> {
        let mut headers = self.headers.take()?;
        if !self.format.is_stream && self.message.is_none() {
            headers.insert(header::CONTENT_LENGTH, len.into());
        }
        Some(Piece::Head(Box::new(head(None, headers))))
    }

    /// Returns the next part of the body, or `None` after the last.
    async fn next_part(&mut self) -> Result<Option<(Vec<u8>, Reservation)>, Status> {
        let [before, after] = self.format.envelope();
        let mut text = Vec::new();
        while text.len() < thresholds::JSON_PART_BYTES.get() {
            let Some(message) = self.message.as_mut().filter(|message| !message.is_starved()) else {
                // The handler may wait for this memory.
                self.memory = Reservation::default();
                let is_first = self.message.is_none();
                match self.receive().await? {
                    true if is_first => text.extend_from_slice(before.as_bytes()),
                    true => {}
                    false if is_first && (self.format.is_stream || self.headers.is_none()) => return Ok(None),
                    false => return Err(Status::internal("evenkeel: the response is incomplete")),
                }
                continue;
            };
            // Once a message needs several parts, small ones keep the turns of the connection short.
            let bytes = if message.is_whole() { message.buffered() } else { thresholds::JSON_PART_BYTES.get() };
            let most = (2 * bytes).clamp(thresholds::JSON_PART_BYTES.get(), PART_BYTES_MAX);
            text.reserve(most.min(bytes / 2 * 3 + 256));
            if block_in_place(&*self.context.env.clock, QUICKLY_CONVERTED_BYTES < bytes, || {
                message.write(&mut text, most)
            })? {
                // A unary call can still fail after its message, which is then invalid.
                while !self.format.is_stream && self.receive().await? {}
                text.extend_from_slice(after.as_bytes());
                self.message = None;
                break;
            }
        }
        // The reservation passes to the last text that is made from its bytes. The connection charges earlier ones.
        let is_last = self.message.as_ref().is_none_or(Converter::is_starved);
        let mut memory = if is_last { std::mem::take(&mut self.memory) } else { Reservation::default() };
        memory.resize(text.capacity());
        Ok(Some((text, memory)))
    }

    /// Takes the next message or part from the handler. Returns false if the handler has ended.
    async fn receive(&mut self) -> Result<bool, Status> {
        while let Some(work) = &mut self.work {
            let piece = tokio::select! {
                biased;
                Some(()) = OptionFuture::from(self.timer.as_mut()) => {
                    return Err(Status::deadline_exceeded("context deadline exceeded"));
                }
                piece = work.next() => piece,
            };
            if matches!(piece, None | Some(Piece::Last(_))) {
                self.work = None;
            }
            match piece {
                None | Some(Piece::Opened { .. }) => continue,
                Some(Piece::Then(next)) => {
                    self.work = Some(next);
                    continue;
                }
                Some(Piece::Message(message) | Piece::Last(message)) => {
                    let Encoded { own, shared, memory } = message;
                    let len = own.len() + shared.len();
                    self.message.insert(Converter::new(self.rpc.method.output(), len)).push(own.into());
                    self.push(shared, memory);
                }
                Some(Piece::Begins { len }) => self.message = Some(Converter::new(self.rpc.method.output(), len)),
                Some(Piece::Part(part, memory)) => self.push(part, memory),
                Some(Piece::Failed(status)) => return Err(status),
                Some(Piece::Page(_) | Piece::Head(_)) => unreachable!("a gRPC handler yields no HTTP response"),
            }
            return Ok(true);
        }
        Ok(false)
    }

    fn push(&mut self, bytes: Bytes, memory: Reservation) {
        let message = self.message.as_mut().expect("a message has begun");
        message.push(bytes);
        let is_covered = 0 < memory.bytes() || message.buffered() <= UNRESERVED_BYTES;
        self.memory = if is_covered { memory } else { self.account.charge(message.buffered()) };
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
