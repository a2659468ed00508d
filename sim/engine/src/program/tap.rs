//! Forwards one connection between an instance and a member, and applies the faults that are aimed at it.
//!
//! The tap does not terminate HTTP/2, so pings, settings and flow control work as they do without it. Bytes are never
//! reordered: whatever follows a delayed request waits for it. A connection that cannot be decoded, such as a
//! WebSocket, is forwarded without being recorded.

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use evenkeel_check::MemberId;
use evenkeel_client::Duplex;
use evenkeel_http2::{ErrorCode, StreamId, passive};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use super::Programs;
use super::calls::Calls;
use super::recorder::Recorder;
use super::wire::{Content, Opaque, Reader};

/// The tap stops reading from a side while this many of its bytes wait to be forwarded.
const QUEUED_BYTES_MAX: usize = 4 << 20;
/// The size of one read.
const READ_BYTES: usize = 16 << 10;
/// The time between a delayed request and the bytes behind it. They may cancel the request, which would then have no
/// effect.
const GAP: Duration = Duration::from_millis(50);
/// While a step waits for a request to delay, headers wait this long for their message. They must be delayed with it,
/// because the member starts the call's timeout when they arrive.
const MESSAGE_WAIT: Duration = Duration::from_millis(5);
/// The first connection of a run waits this long, so that the steps that start with it are in place.
const FIRST_WAIT: Duration = Duration::from_millis(20);
/// The message of the status with which `end_watch` ends a stream.
const WATCH_ENDED: &str = "the test ended this watch";

/// The bytes of one connection and what is known about them. This type performs no I/O.
struct Tap {
    calls: Calls,
    /// The readers for the program's bytes and for the member's, once the protocol is known.
    readers: Option<(Reader, Reader)>,
    is_opaque: bool,
    /// The bytes for the member, each with the earliest time at which they may be sent.
    requests: VecDeque<(Duration, Bytes)>,
    request_bytes: usize,
    not_before: Duration,
    /// The bytes for the program.
    responses: BytesMut,
    /// The streams that `end_watch` has ended.
    ended: BTreeSet<StreamId>,
    /// Whether the program gets nothing more than `responses`.
    is_broken: bool,
}

impl Tap {
    fn send(&mut self, bytes: Bytes) {
        self.request_bytes += bytes.len();
        match self.requests.back_mut() {
            _ if bytes.is_empty() => {}
            // Join small frames, so that they cost one write.
            Some((due, last)) if *due == self.not_before && last.len() + bytes.len() <= READ_BYTES => {
                *last = [&last[..], &bytes].concat().into();
            }
            _ => self.requests.push_back((self.not_before, bytes)),
        }
    }

    fn decode_requests(&mut self, input: &mut BytesMut, now: Duration, may_delay: bool) -> Result<(), Opaque> {
        if self.readers.is_none() && !self.is_opaque {
            self.readers = Reader::pair(input);
        }
        while let Some((reader, _)) = &mut self.readers
            && let Some(unit) = reader.next_unit(input)?
        {
            if may_delay && matches!(unit.content, Content::Headers(_)) {
                self.not_before = self.not_before.max(now + MESSAGE_WAIT);
            }
            let treatment = self.calls.sent(&unit);
            self.send(unit.bytes);
            let treatment = treatment?;
            self.is_broken |= treatment.loses_request;
            let due =
                Some(treatment.delay).filter(|delay| !delay.is_zero()).map(|delay| self.not_before.max(now + delay));
            if let Some(due) = due {
                self.requests.iter_mut().for_each(|request| request.0 = due);
                self.not_before = due + GAP;
            }
        }
        Ok(())
    }

    fn decode_responses(&mut self, input: &mut BytesMut) -> Result<(), Opaque> {
        while let Some((_, reader)) = self.readers.as_mut().filter(|_| !self.is_broken)
            && let Some(unit) = reader.next_unit(input)?
        {
            // Headers are never discarded, because the program's HPACK state depends on them.
            if self.ended.contains(&unit.stream) && !matches!(unit.content, Content::Headers(_)) {
                self.send(unit.refund);
                continue;
            }
            let is_withheld = matches!(reader, Reader::Http1(_)) && self.calls.withholds(unit.stream);
            let is_delivered = self.calls.received(&unit);
            self.is_broken = matches!(is_delivered, Ok(false));
            self.responses.extend_from_slice(if self.is_broken || is_withheld { &[] } else { &unit.bytes });
            is_delivered?;
        }
        Ok(())
    }

    /// Ends the stream of a watch on both sides, as a load balancer does that drains its connections.
    fn end_watch(&mut self, watch: usize) {
        let Some((stream, is_grpc)) = self.calls.stream_of(watch) else { return };
        if !is_grpc {
            self.is_broken = true;
            return;
        }
        self.calls.end(stream, &format!("Unavailable: {WATCH_ENDED}"), false);
        self.ended.insert(stream);
        let trailers = passive::trailers(stream, &[(b"grpc-status", b"14"), (b"grpc-message", WATCH_ENDED.as_bytes())]);
        self.responses.extend([trailers, passive::reset(stream, ErrorCode::NoError)]);
        self.send(passive::reset(stream, ErrorCode::Cancel));
    }
}

/// Reads into `input`, or waits forever if there is no stream yet. Returns false at the end of the stream.
async fn read(stream: Option<&mut (impl AsyncRead + Unpin)>, input: &mut BytesMut) -> bool {
    let Some(stream) = stream else { return std::future::pending().await };
    input.reserve(READ_BYTES);
    stream.read_buf(input).await.is_ok_and(|count| 0 < count)
}

/// Writes a part of `bytes` and returns its length, or flushes the stream if `bytes` is empty. Waits forever if there is
/// no stream yet.
async fn write(stream: Option<&mut (impl AsyncWrite + Unpin)>, bytes: &[u8]) -> io::Result<usize> {
    let Some(stream) = stream else { return std::future::pending().await };
    if bytes.is_empty() { stream.flush().await.map(|()| 0) } else { stream.write(bytes).await }
}

impl Programs {
    /// Forwards a connection of an instance to a member until either side closes it.
    pub(super) async fn tap(self: Arc<Self>, instance: usize, member: u64, program: Box<dyn Duplex>) {
        let time = self.run_log.time();
        let (process, connection) = {
            let mut state = self.state();
            state.connections += 1;
            state.connected.insert(instance);
            (state.instances[instance].process, state.connections)
        };
        let program_index = self.state().instances[instance].program;
        if !self.spec.programs[program_index].is_background {
            let first = *self.state().first_connection.get_or_insert(time.now());
            self.changed.send_replace(());
            time.alarm(first + FIRST_WAIT).await;
        }
        let recorder =
            Recorder { programs: Arc::clone(&self), instance, process, connection, member: MemberId(member) };
        let mut tap = Tap {
            calls: Calls::new(recorder),
            readers: None,
            is_opaque: false,
            requests: VecDeque::new(),
            request_bytes: 0,
            not_before: Duration::ZERO,
            responses: BytesMut::new(),
            ended: BTreeSet::new(),
            is_broken: false,
        };
        let (mut from_program, mut to_program) = tokio::io::split(program);
        let mut dial = self.cluster.dial(member);
        let mut from_member = None;
        let mut to_member = None;
        let mut requests = BytesMut::new();
        let mut responses = BytesMut::new();
        let mut changed = self.changed.subscribe();
        let mut is_open = true;
        let mut needs_flush = false;
        loop {
            let orders = self.orders(instance, connection);
            if orders.breaks {
                return tap.calls.end_all("the connection broke", false);
            }
            orders.ended_watches.into_iter().for_each(|watch| tap.end_watch(watch));
            let mut decoded = tap.decode_requests(&mut requests, time.now(), orders.may_delay);
            decoded = decoded.and_then(|()| tap.decode_responses(&mut responses));
            if decoded.is_err() {
                (tap.readers, tap.is_opaque) = (None, true);
                tap.calls.end_all("the connection could not be decoded", true);
                self.state().opaque_connections += 1;
            }
            if tap.is_opaque {
                tap.send(requests.split().freeze());
                tap.responses.extend_from_slice(&responses.split());
            }
            if !is_open {
                tap.calls.end_all("the program closed the connection", true);
                tap.responses.clear();
            }
            let (due, next) = tap.requests.front().cloned().unwrap_or((tap.not_before, Bytes::new()));
            let is_early = time.now() < due;
            let has_responses = is_open && (needs_flush || !tap.responses.is_empty());
            let may_send = !is_early && !orders.cuts_requests && !tap.is_broken;
            if tap.is_broken && !has_responses && !orders.cuts_responses || !is_open && next.is_empty() && may_send {
                return tap.calls.end_all("the connection broke", false);
            }
            let may_receive =
                is_open && !tap.is_broken && !orders.cuts_responses && tap.responses.len() < QUEUED_BYTES_MAX;
            tokio::select! {
                biased;
                _ = changed.changed() => {}
                written = write(Some(&mut to_program), &tap.responses), if has_responses => match written {
                    Ok(count) => {
                        tap.responses.advance(count);
                        needs_flush = 0 < count;
                    }
                    Err(_) => is_open = false,
                },
                written = write(to_member.as_mut(), &next), if may_send && !next.is_empty() => {
                    // After an error, the next read from the member ends the connection.
                    let count = written.unwrap_or(next.len());
                    tap.request_bytes -= count;
                    tap.requests[0].1.advance(count);
                    tap.requests.pop_front_if(|(_, bytes)| bytes.is_empty());
                }
                has_more = read(from_member.as_mut(), &mut responses), if may_receive => tap.is_broken = !has_more,
                has_more = read(Some(&mut from_program), &mut requests), if is_open && tap.request_bytes < QUEUED_BYTES_MAX => {
                    is_open = has_more;
                }
                dialed = &mut dial, if to_member.is_none() && !tap.is_broken => match dialed {
                    Ok(stream) => (from_member, to_member) = Some(tokio::io::split(stream)).unzip(),
                    Err(_) => tap.is_broken = true,
                },
                () = time.alarm(due), if is_early => {}
            }
        }
    }
}
