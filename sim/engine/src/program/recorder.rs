//! Records the calls and watches of one connection in the history and the event log, and offers them to the waiting steps.

use std::sync::Arc;

use bytes::Bytes;
use evenkeel_check::history::{Header, KeyRange, Outcome, Request, WatchRequest};
use evenkeel_check::program::{Call, Operation, Response, Watch, WatchEnd};
use evenkeel_check::{MemberId, Revision};
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_scenario::Word;
use evenkeel_scenario::verb::CallKind;
use evenkeel_sim_base::record::trace::Value;
use prost::Message;
use serde_json::json;

use super::calls::{Pending, Stream};
use super::faults::{Target, Treatment};
use super::wire::Opaque;
use super::{Programs, decode};
use crate::cluster::convert;
use crate::observe::{ops_text, trace_text};

/// The watch ID of a response that applies to all watches of a stream.
const ALL: i64 = -1;

/// Writes the records of one connection.
pub(super) struct Recorder {
    pub programs: Arc<Programs>,
    pub instance: usize,
    pub process: usize,
    pub connection: u64,
    pub member: MemberId,
}

/// Returns the keys that a call reads or writes. The key of a fence is not among them, unless there is no other.
fn accessed(call: &Call) -> Vec<KeyRange> {
    let mut keys = call.keys();
    if let Some(Request::Txn(txn)) = call.request()
        && txn.compares.len() < keys.len()
    {
        keys.truncate(keys.len() - txn.compares.len());
    }
    keys
}

impl Recorder {
    /// Records a request, and returns what a step does to it.
    pub fn request(&self, stream: &mut Stream, message: Bytes) -> Result<Treatment, Opaque> {
        use pb::watch_request::RequestUnion;
        // An assertion that the program wrote before this request must precede it in the history.
        self.programs.host.read_assertions(&self.programs);
        if self.programs.state().is_closed {
            return Ok(Treatment::default());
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
                    return Ok(Treatment::default());
                }
                _ => return Ok(Treatment::default()),
            },
        };
        stream.pending.push_back(Pending { index, loses_response: treatment.loses_response });
        stream.breaks_after = Some(treatment.breaks_after).filter(|it| 0 < it.0).or(stream.breaks_after);
        Ok(treatment)
    }

    fn call(&self, operation: Operation) -> (usize, Treatment) {
        let run_log = &self.programs.run_log;
        let sent = self.programs.moment();
        let kind = decode::kind(&operation);
        let op = run_log.next_op();
        let text = operation.to_string();
        let is_write = decode::is_write(&operation);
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
        let target = Target { instance: self.instance, kind, is_write, keys: accessed(&call) };
        let treatment = self.programs.treatment(&target, &format!("`{text}` ({op})"));
        call.delay = treatment.delay.as_nanos() as u64;
        let calls = &mut self.programs.state().history.calls;
        calls.push(call);
        (calls.len() - 1, treatment)
    }

    pub fn returned(&self, index: usize, response: Option<Response>, error: Option<String>, is_rejected: bool) {
        let now = self.programs.moment();
        let mut state = self.programs.state();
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
        let index = self.programs.state().history.watches.len();
        let text = ops_text::watched(&request);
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
        let process = *process;
        let connection = *connection;
        let member = *member;
        let delay = treatment.delay.as_nanos() as u64;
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

    pub fn watched(&self, stream: &mut Stream, response: pb::WatchResponse) {
        let id = response.watch_id;
        let revision = Revision(response.header.unwrap_or_default().revision);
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

    pub fn end_watch(&self, index: usize, end: WatchEnd) {
        let now = self.programs.moment();
        let mut state = self.programs.state();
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
