//! Follows the gRPC streams of one connection, and records their calls and watches in the history and the event log.
//!
//! A request is recorded when the program has sent it, and a response when the program is about to receive it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use evenkeel_check::history::{Header, Outcome, Request, WatchRequest};
use evenkeel_check::program::{Call, Operation, Response, Watch, WatchEnd};
use evenkeel_check::{MemberId, Revision};
use evenkeel_http2::passive::{Content, Unit};
use evenkeel_http2::{Headers, StreamId, grpc};
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_scenario::Word;
use evenkeel_scenario::verb::CallKind;
use evenkeel_sim_base::record::trace::Value;
use prost::Message;
use serde_json::json;

use super::faults::{Target, Treatment};
use super::{Programs, decode};
use crate::cluster::convert;
use crate::observe::{ops_text, trace_text};

/// The maximum size of a message that is decoded. It is gRPC's own limit.
const MESSAGE_BYTES_MAX: usize = i32::MAX as usize;
/// The watch ID of a response that applies to all watches of a stream.
const ALL: i64 = -1;
/// What the history says about a response that a step has discarded.
const LOST: &str = "the response was lost";

/// A call, or a request to create a watch, that has no response yet.
struct Pending {
    /// Its index among the calls or the watches of the history.
    index: usize,
    loses_response: bool,
}

struct Stream {
    /// The last part of the path, such as `Put`.
    method: String,
    requires_leader: bool,
    requests: grpc::Deframer,
    /// Present once the response headers have arrived.
    responses: Option<grpc::Deframer>,
    pending: VecDeque<Pending>,
    /// The messages of the response so far.
    messages: Vec<Bytes>,
    /// The index in the history of each open watch, by its ID.
    watches: BTreeMap<i64, usize>,
}

impl Stream {
    fn is_watch(&self) -> bool {
        self.method == "Watch"
    }
}

fn deframer(headers: &Headers) -> grpc::Deframer {
    grpc::Deframer::new(MESSAGE_BYTES_MAX, headers.get("grpc-encoding") == Some(b"gzip"))
}

/// The traffic can no longer be followed.
pub(super) struct Opaque;

/// The streams of one connection.
pub(super) struct Calls {
    recorder: Recorder,
    streams: BTreeMap<StreamId, Stream>,
}

/// Writes the records of one connection.
pub(super) struct Recorder {
    pub programs: Arc<Programs>,
    pub instance: usize,
    pub process: usize,
    pub connection: u64,
    pub member: MemberId,
}

impl Calls {
    pub fn new(recorder: Recorder) -> Calls {
        Calls { recorder, streams: BTreeMap::new() }
    }

    /// Follows a unit from the program, and returns by how much it must be delayed.
    pub fn sent(&mut self, unit: &Unit) -> Result<Duration, Opaque> {
        let mut delay = Duration::ZERO;
        match &unit.content {
            Content::Headers(headers)
                if headers.get("content-type").is_some_and(|it| it.starts_with(b"application/grpc")) =>
            {
                let path = String::from_utf8_lossy(headers.get(":path").unwrap_or_default());
                let stream = Stream {
                    // The health service also has a method `Watch`.
                    method: match path.rsplit_once('/').filter(|_| !path.starts_with("/grpc.")) {
                        Some((_, method)) => method.to_owned(),
                        None => path.to_string(),
                    },
                    requires_leader: headers.get("hasleader") == Some(b"true"),
                    requests: deframer(headers),
                    responses: None,
                    pending: VecDeque::new(),
                    messages: Vec::new(),
                    watches: BTreeMap::new(),
                };
                self.streams.insert(unit.stream, stream);
            }
            Content::Headers(_) => return Err(Opaque),
            Content::Data(data) => {
                let Some(stream) = self.streams.get_mut(&unit.stream) else { return Ok(delay) };
                stream.requests.push(data.clone());
                while let Some(message) = stream.requests.next_message().map_err(|_| Opaque)? {
                    delay = delay.max(self.recorder.request(stream, message)?);
                }
            }
            Content::Reset => self.end(unit.stream, "the program gave up", true),
            Content::Other => {}
        }
        Ok(delay)
    }

    /// Follows a unit from the member. Returns false if the unit must be lost, together with the connection.
    pub fn received(&mut self, unit: &Unit) -> Result<bool, Opaque> {
        let Some(stream) = self.streams.get_mut(&unit.stream) else { return Ok(true) };
        let is_lost = |stream: &Stream| stream.pending.front().is_some_and(|call| call.loses_response);
        match &unit.content {
            Content::Headers(headers) if !unit.is_last => stream.responses = Some(deframer(headers)),
            Content::Headers(_) if is_lost(stream) => return Ok(self.lose(unit.stream)),
            Content::Headers(trailers) => {
                let code = trailers.get("grpc-status").map_or(tonic::Code::Unknown, tonic::Code::from_bytes);
                let status =
                    tonic::Status::new(code, grpc::decode_text(trailers.get("grpc-message").unwrap_or_default()));
                if !stream.is_watch()
                    && let Some(call) = stream.pending.pop_front()
                {
                    let is_ok = code == tonic::Code::Ok && stream.method != "LeaseKeepAlive";
                    let response =
                        is_ok.then(|| decode::response(&stream.method, &stream.messages).unwrap_or_default());
                    let is_rejected = matches!(convert::failed(&status), Outcome::DefinitelyNot(_));
                    self.recorder.returned(call.index, response, (!is_ok).then(|| describe(&status)), is_rejected);
                }
                self.end(unit.stream, &describe(&status), false);
            }
            Content::Data(data) => {
                stream.responses.as_mut().ok_or(Opaque)?.push(data.clone());
                while let Some(message) = stream.responses.as_mut().ok_or(Opaque)?.next_message().map_err(|_| Opaque)? {
                    if !self.recorder.programs.state().admits(message.len()) {
                        return Err(Opaque);
                    } else if stream.is_watch() {
                        let response = pb::WatchResponse::decode(message).map_err(|_| Opaque)?;
                        if response.created && is_lost(stream) {
                            return Ok(self.lose(unit.stream));
                        }
                        self.recorder.watched(stream, response);
                        continue;
                    }
                    // The chunks of a snapshot, for example, are not kept.
                    if stream.messages.is_empty() || stream.method == "RangeStream" {
                        stream.messages.push(message);
                    }
                    if is_lost(stream) {
                        return Ok(self.lose(unit.stream));
                    } else if stream.method == "LeaseKeepAlive"
                        && let Some(call) = stream.pending.pop_front()
                    {
                        let response = decode::response(&stream.method, &stream.messages);
                        stream.messages.clear();
                        self.recorder.returned(call.index, response, None, false);
                    }
                }
            }
            Content::Reset => self.end(unit.stream, "the member reset the stream", false),
            Content::Other => {}
        }
        Ok(true)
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

    /// Returns the stream that carries the watch with this index in the history.
    pub fn stream_of(&self, watch: usize) -> Option<StreamId> {
        self.streams.iter().find(|(_, stream)| stream.watches.values().any(|it| *it == watch)).map(|(id, _)| *id)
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

fn describe(status: &tonic::Status) -> String {
    match status.code() {
        tonic::Code::Ok => "the member ended the stream".to_owned(),
        code => format!("{code:?}: {}", status.message()),
    }
}

impl Recorder {
    /// Records a request, and returns by how much it must be delayed.
    fn request(&self, stream: &mut Stream, message: Bytes) -> Result<Duration, Opaque> {
        use pb::watch_request::RequestUnion;
        // An assertion that the program wrote before this request must precede it in the history.
        self.programs.host.read_assertions(&self.programs);
        if self.programs.state().is_closed {
            return Ok(Duration::ZERO);
        } else if !self.programs.state().admits(message.len()) {
            return Err(Opaque);
        }
        let (index, treatment) = match stream.is_watch() {
            false => self.call(decode::operation(&stream.method, message)),
            true => match pb::WatchRequest::decode(message).map_err(|_| Opaque)?.request_union {
                Some(RequestUnion::CreateRequest(create)) => self.watch(decode::watch(create), stream.requires_leader),
                Some(RequestUnion::CancelRequest(cancel)) => {
                    stream
                        .watches
                        .remove(&cancel.watch_id)
                        .into_iter()
                        .for_each(|it| self.end_watch(it, WatchEnd::Cancelled));
                    return Ok(Duration::ZERO);
                }
                _ => return Ok(Duration::ZERO),
            },
        };
        stream.pending.push_back(Pending { index, loses_response: treatment.loses_response });
        Ok(treatment.delay)
    }

    fn call(&self, operation: Operation) -> (usize, Treatment) {
        let (run_log, sent, kind) = (&self.programs.run_log, self.programs.moment(), decode::kind(&operation));
        let (op, text, is_write) = (run_log.next_op(), operation.to_string(), decode::is_write(&operation));
        let Recorder { process, connection, member, .. } = *self;
        let (response, ended, error, is_rejected, delay) = Default::default();
        let mut call =
            Call { op, process, connection, member, sent, operation, response, ended, error, is_rejected, delay };
        let fields = [
            ("op", Value::U64(op.0)),
            ("client", Value::U64(self.instance as u64 + 1)),
            ("node", Value::U64(member.0)),
            ("request", Value::Text(kind.name())),
            ("what", Value::Text(&text)),
        ];
        run_log.log_with("call", &fields, || {
            let keys = call.request().map(|request| trace_text::request(request).1).unwrap_or_default();
            json!({"text": text, "keys": keys, "local": call.request().is_some_and(Request::is_serializable)})
        });
        let target = Target { instance: self.instance, kind, is_write, keys: call.keys() };
        let treatment = self.programs.treatment(&target, &format!("`{text}` ({op})"));
        call.delay = treatment.delay.as_nanos() as u64;
        let calls = &mut self.programs.state().history.calls;
        calls.push(call);
        (calls.len() - 1, treatment)
    }

    fn returned(&self, index: usize, response: Option<Response>, error: Option<String>, is_rejected: bool) {
        let (now, mut state) = (self.programs.moment(), self.programs.state());
        if state.is_closed {
            return;
        }
        let call = &mut state.history.calls[index];
        let revision = response.as_ref().map_or(Revision(0), |response| response.revision);
        let fields = [
            ("op", Value::U64(call.op.0)),
            (
                "result",
                Value::Text(if error.is_none() {
                    "ok"
                } else if is_rejected {
                    "refused"
                } else {
                    "unavailable"
                }),
            ),
            ("revision", Value::I64(revision.0)),
            ("answer", Value::Text(error.as_deref().unwrap_or("ok"))),
        ];
        self.programs.run_log.log_with("return", &fields, || {
            let header = Header { revision, ..Header::default() };
            let body = response.as_ref().and_then(|response| response.body.clone());
            let text = body.map(|body| trace_text::outcome(&Outcome::Ok(header, body)).replace(", t0", ""));
            json!({"text": error.clone().or(text).unwrap_or_else(|| "ok".to_owned())})
        });
        (call.ended, call.response, call.error, call.is_rejected) = (Some(now), response, error, is_rejected);
    }

    fn watch(&self, request: WatchRequest, requires_leader: bool) -> (usize, Treatment) {
        let (index, text) = (self.programs.state().history.watches.len(), ops_text::watched(&request));
        let fields = [
            ("watch", Value::U64(index as u64 + 1)),
            ("client", Value::U64(self.instance as u64 + 1)),
            ("node", Value::U64(self.member.0)),
            ("what", Value::Text(&text)),
        ];
        self.programs.run_log.log("watch", &fields);
        let target = Target {
            instance: self.instance,
            kind: CallKind::Watch,
            is_write: false,
            keys: vec![request.keys.clone()],
        };
        let treatment = self.programs.treatment(&target, &format!("`{text}`"));
        let (Recorder { process, connection, member, .. }, sent) = (self, self.programs.moment());
        let (created, events, progress, end) = Default::default();
        let (process, connection, member, delay) = (*process, *connection, *member, treatment.delay.as_nanos() as u64);
        let watch = Watch {
            process,
            connection,
            member,
            sent,
            request,
            requires_leader,
            delay,
            created,
            events,
            progress,
            end,
        };
        self.programs.state().history.watches.push(watch);
        (index, treatment)
    }

    fn watched(&self, stream: &mut Stream, response: pb::WatchResponse) {
        let (id, revision) = (response.watch_id, Revision(response.header.unwrap_or_default().revision));
        let created = if response.created { stream.pending.pop_front().map(|pending| pending.index) } else { None };
        if response.canceled || response.compact_revision != 0 {
            let end = match response.compact_revision {
                0 => WatchEnd::Broken(response.cancel_reason),
                revision => WatchEnd::Compacted(Revision(revision)),
            };
            return created
                .or_else(|| stream.watches.remove(&id))
                .into_iter()
                .for_each(|it| self.end_watch(it, end.clone()));
        }
        stream.watches.extend(created.map(|index| (id, index)));
        let mut state = self.programs.state();
        if state.is_closed {
            return;
        }
        let events: Vec<_> = response.events.into_iter().map(convert::event).collect();
        for index in
            stream.watches.range(if id == ALL { i64::MIN..=i64::MAX } else { id..=id }).map(|(_, index)| *index)
        {
            let watch = &mut state.history.watches[index];
            if response.created {
                watch.created = Some(revision);
            } else if let Some(last) = events.last() {
                watch
                    .events
                    .extend(events.iter().map(|event| (event.kv.modified, Bytes::copy_from_slice(&event.kv.key))));
                let fields = [
                    ("watch", Value::U64(index as u64 + 1)),
                    ("count", Value::U64(events.len() as u64)),
                    ("revision", Value::I64(last.kv.modified.0)),
                ];
                self.programs.run_log.log_with(
                    "watch_events",
                    &fields,
                    || json!({"text": trace_text::events(&events)}),
                );
            } else {
                watch.progress = watch.progress.max(revision);
            }
        }
    }

    fn end_watch(&self, index: usize, end: WatchEnd) {
        let (now, mut state) = (self.programs.moment(), self.programs.state());
        if state.is_closed {
            return;
        }
        let (compacted, reason) = match &end {
            WatchEnd::Cancelled => (0, "cancelled by the program"),
            WatchEnd::Compacted(revision) => (revision.0, ""),
            WatchEnd::Broken(why) => (0, why.as_str()),
        };
        let fields = [
            ("watch", Value::U64(index as u64 + 1)),
            ("compacted", Value::I64(compacted)),
            ("reason", Value::Text(reason)),
        ];
        self.programs.run_log.log("watch_canceled", &fields);
        state.history.watches[index].end = Some((now, end));
    }
}
