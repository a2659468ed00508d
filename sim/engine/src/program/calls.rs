//! Follows the streams of one connection, whether their messages are gRPC or the gateway's JSON.
//!
//! A request is recorded when the program has sent it, and a response when the program is about to receive it.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use evenkeel_check::history::Outcome;
use evenkeel_check::program::WatchEnd;
use evenkeel_http2::{StreamId, grpc};
use evenkeel_proto::etcdserverpb as pb;
use prost::Message;
use tonic::{Code, Status};

use super::faults::Treatment;
use super::recorder::Recorder;
use super::wire::{Content, Headers, Opaque, Unit};
use super::{decode, json};
use crate::cluster::convert;

/// The maximum size of a message that is decoded. It is gRPC's own limit.
const MESSAGE_BYTES_MAX: usize = i32::MAX as usize;
/// What the history says about a response that a step has discarded.
const LOST: &str = "the response was lost";

/// A call, or a request to create a watch, that has no response yet.
pub(super) struct Pending {
    /// Its index among the calls or the watches of the history.
    pub index: usize,
    pub loses_response: bool,
}

pub(super) struct Stream {
    /// The last part of the gRPC path, such as `Put`.
    pub method: String,
    pub requires_leader: bool,
    requests: Messages,
    responses: Messages,
    pub pending: VecDeque<Pending>,
    /// See [`Treatment::breaks_after`].
    pub breaks_after: Option<(u64, u64)>,
    /// The messages of the response so far.
    messages: Vec<Bytes>,
    /// The index in the history of each open watch, by its ID.
    pub watches: BTreeMap<i64, usize>,
}

impl Stream {
    /// Returns `None` for a request that is no call, such as one for `/version`.
    fn open(headers: &Headers) -> Option<Stream> {
        let path = headers.get(":path")?;
        let (method, requests, responses) =
            if headers.get("content-type").is_some_and(|it| it.starts_with("application/grpc")) {
                // The health service also has a method `Watch`.
                let method = path.rsplit_once('/').filter(|_| !path.starts_with("/grpc.")).map_or(&**path, |it| it.1);
                (method.to_owned(), Messages::grpc(headers), Messages::grpc(headers))
            } else {
                let (method, requests, responses) = json::route(path)?;
                (method, Messages::Json(requests), Messages::Json(responses))
            };
        let requires_leader = ["hasleader", "grpc-metadata-hasleader"]
            .iter()
            .any(|name| headers.get(*name).is_some_and(|it| it == "true"));
        let (pending, breaks_after, messages, watches) = Default::default();
        Some(Stream { method, requires_leader, requests, responses, pending, breaks_after, messages, watches })
    }

    pub fn is_watch(&self) -> bool {
        self.method == "Watch"
    }

    fn is_json(&self) -> bool {
        matches!(self.requests, Messages::Json(_))
    }

    fn is_lost(&self) -> bool {
        self.pending.front().is_some_and(|call| call.loses_response)
    }
}

/// Turns a body into protobuf messages.
enum Messages {
    Grpc(grpc::Deframer),
    Json(json::Body),
}

impl Messages {
    fn grpc(headers: &Headers) -> Messages {
        Messages::Grpc(grpc::Deframer::new(
            MESSAGE_BYTES_MAX,
            headers.get("grpc-encoding").is_some_and(|it| it == "gzip"),
        ))
    }

    fn push(&mut self, data: &Bytes) {
        match self {
            Messages::Grpc(deframer) => deframer.push(data.clone()),
            Messages::Json(body) => body.push(data),
        }
    }

    /// The gateway sends an error in place of a message.
    fn next(&mut self, is_last: bool) -> Result<Option<Result<Bytes, Status>>, Opaque> {
        match self {
            Messages::Grpc(deframer) => Ok(deframer.next_message().map_err(|_| Opaque)?.map(Ok)),
            Messages::Json(body) => body.next(is_last),
        }
    }
}

/// The streams of one connection.
pub(super) struct Calls {
    recorder: Recorder,
    streams: BTreeMap<StreamId, Stream>,
}

impl Calls {
    pub fn new(recorder: Recorder) -> Calls {
        Calls { recorder, streams: BTreeMap::new() }
    }

    /// Follows a unit from the program, and returns whether it must be delayed or lost.
    pub fn sent(&mut self, unit: &Unit) -> Result<Treatment, Opaque> {
        let mut all = Treatment::default();
        match &unit.content {
            Content::Headers(headers) => self.streams.extend(Stream::open(headers).map(|it| (unit.stream, it))),
            Content::Data(data) => _ = self.streams.entry(unit.stream).and_modify(|it| it.requests.push(data)),
            Content::Reset => self.end(unit.stream, "the program gave up", true),
            Content::Other => {}
        }
        while let Some(stream) = self.streams.get_mut(&unit.stream)
            && let Some(message) = stream.requests.next(unit.is_last)?
        {
            let Treatment { delay, loses_request, .. } = self.recorder.request(stream, message.map_err(|_| Opaque)?)?;
            (all.delay, all.loses_request) = (all.delay.max(delay), all.loses_request || loses_request);
        }
        Ok(all)
    }

    /// Returns whether the program must not see the headers of this stream's response, which has the HTTP status.
    pub fn withholds(&self, id: StreamId) -> bool {
        self.streams.get(&id).is_some_and(|it| it.is_json() && it.is_lost())
    }

    /// Follows a unit from the member. Returns false if the unit must be lost, together with the connection.
    pub fn received(&mut self, unit: &Unit) -> Result<bool, Opaque> {
        let Some(stream) = self.streams.get_mut(&unit.stream) else { return Ok(true) };
        match (&unit.content, &mut stream.responses) {
            (Content::Headers(headers), Messages::Json(body)) => body.set_status(headers.get(":status")),
            (Content::Headers(headers), responses) if !unit.is_last => *responses = Messages::grpc(headers),
            (Content::Headers(trailers), _) => {
                let field = |name| trailers.get(name).map(String::as_bytes);
                let code = field("grpc-status").map_or(Code::Unknown, Code::from_bytes);
                return Ok(self.finish(
                    unit.stream,
                    &Status::new(code, grpc::decode_text(field("grpc-message").unwrap_or_default())),
                ));
            }
            (Content::Data(data), responses) => responses.push(data),
            (Content::Reset, _) => self.end(unit.stream, "the member reset the stream", false),
            (Content::Other, _) => {}
        }
        while let Some(stream) = self.streams.get_mut(&unit.stream) {
            let is_delivered = match stream.responses.next(unit.is_last)? {
                Some(Ok(message)) => self.message(unit.stream, message)?,
                Some(Err(status)) => self.finish(unit.stream, &status),
                None if unit.is_last => self.finish(unit.stream, &Status::ok("")),
                None => break,
            };
            if !is_delivered {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Records a response, and returns whether it is delivered.
    fn message(&mut self, id: StreamId, message: Bytes) -> Result<bool, Opaque> {
        let (stream, Recorder { programs, instance, .. }) = (self.streams.get_mut(&id).ok_or(Opaque)?, &self.recorder);
        if !programs.state().admits(message.len()) {
            return Err(Opaque);
        }
        let breaks = stream.breaks_after.take_if(|(left, _)| *left == 0);
        stream.breaks_after.iter_mut().for_each(|(left, _)| *left -= 1);
        if breaks.is_some_and(|(_, fault)| programs.breaks_stream(*instance, fault, &stream.method)) {
            return Ok(false);
        } else if stream.is_watch() {
            let response = pb::WatchResponse::decode(message).map_err(|_| Opaque)?;
            if response.created && stream.is_lost() {
                return Ok(false);
            }
            self.recorder.watched(stream, response);
            return Ok(true);
        }
        // The chunks of a snapshot, for example, are not kept.
        if stream.messages.is_empty() || stream.method == "RangeStream" {
            stream.messages.push(message);
        }
        if stream.is_lost() {
            return Ok(self.lose(id));
        } else if (stream.method == "LeaseKeepAlive" || stream.is_json())
            && let Some(call) = stream.pending.pop_front()
        {
            let response = decode::response(&stream.method, &stream.messages);
            stream.messages.clear();
            self.recorder.returned(call.index, response, None, false);
        }
        Ok(true)
    }

    /// Records the status that ends a stream, and returns whether it is delivered.
    fn finish(&mut self, id: StreamId, status: &Status) -> bool {
        let Some(stream) = self.streams.get_mut(&id) else { return true };
        if stream.is_lost() {
            return self.lose(id);
        } else if !stream.is_watch()
            && let Some(call) = stream.pending.pop_front()
        {
            let is_ok = status.code() == Code::Ok && stream.method != "LeaseKeepAlive";
            let response = is_ok.then(|| decode::response(&stream.method, &stream.messages).unwrap_or_default());
            let is_rejected = matches!(convert::failed(status), Outcome::DefinitelyNot(_));
            self.recorder.returned(call.index, response, (!is_ok).then(|| describe(status)), is_rejected);
        }
        self.end(id, &describe(status), false);
        true
    }

    /// Records that the first pending call of a stream loses its response, and returns false.
    fn lose(&mut self, id: StreamId) -> bool {
        if let Some(stream) = self.streams.get_mut(&id).filter(|stream| !stream.is_watch())
            && let Some(call) = stream.pending.pop_front()
        {
            let response =
                decode::response(&stream.method, &stream.messages).filter(|_| stream.method != "RangeStream");
            self.recorder.returned(call.index, response, Some(LOST.to_owned()), false);
        }
        false
    }

    /// Returns the stream that carries the watch with this index in the history, and whether it is gRPC.
    pub fn stream_of(&self, watch: usize) -> Option<(StreamId, bool)> {
        self.streams
            .iter()
            .find(|(_, stream)| stream.watches.values().any(|it| *it == watch))
            .map(|(id, it)| (*id, !it.is_json()))
    }

    /// Ends the calls and watches of a stream.
    pub fn end(&mut self, id: StreamId, why: &str, is_by_program: bool) {
        let Some(stream) = self.streams.remove(&id) else { return };
        let pending = stream.pending.iter().map(|pending| pending.index);
        if stream.is_watch() {
            let end = if is_by_program { WatchEnd::Cancelled } else { WatchEnd::Broken(why.to_owned()) };
            pending
                .chain(stream.watches.values().copied())
                .for_each(|index| self.recorder.end_watch(index, end.clone()));
        } else {
            pending.for_each(|index| self.recorder.returned(index, None, Some(why.to_owned()), false));
        }
    }

    /// Ends all calls and watches.
    pub fn end_all(&mut self, why: &str, is_by_program: bool) {
        while let Some(id) = self.streams.keys().next().copied() {
            self.end(id, why, is_by_program);
        }
    }
}

fn describe(status: &Status) -> String {
    match status.code() {
        Code::Ok => "the member ended the stream".to_owned(),
        code => format!("{code:?}: {}", status.message()),
    }
}
