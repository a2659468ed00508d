//! Fuzzes the client and server endpoints of an HTTP/2 connection with frames, interleaved with timer ticks and with
//! calls by an owner that echoes gRPC messages.
//!
//! Invariants: the events are the same however the input is split, and they refer only to streams that the owner has
//! open. The output consists of complete frames, the counts of queued bytes are consistent, and no timer is still due
//! after a tick.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::{Buf, BytesMut};
use evenkeel_http2::grpc::{self, Deframer};
use evenkeel_http2::{Connection, Error, ErrorCode, Event, Limits, PREFACE, StreamId};

use crate::{Verdict, parts};

/// A frame: one byte each for type, flags and stream ID, followed by the payload. Parts of a kind that is not defined
/// here are passed to the connection as raw input.
const FRAME: u32 = 1;
/// Opens a stream. If an input contains such a part, the endpoint under test is the client.
const OPEN: u32 = 2;
const SEND: u32 = 3;
const CANCEL: u32 = 4;
const WAIT: u32 = 5;
const GO_AWAY: u32 = 6;

static FILLER: [u8; 255 * 255] = [0; _];

struct Owner {
    end: Connection,
    input: BytesMut,
    piece_bytes: usize,
    now: Duration,
    calls: BTreeMap<StreamId, Deframer>,
    last: StreamId,
    events: Vec<Event>,
}

impl Owner {
    fn begin(&mut self, stream: StreamId) {
        self.last = stream;
        self.calls.insert(stream, Deframer::new(1_000, true));
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Headers { stream, .. } => {
                for (_, value) in self.end.headers().iter() {
                    let _ = (grpc::parse_timeout(value), grpc::decode_text(value));
                }
                if self.last < stream {
                    let request = self.end.headers().clone();
                    assert!(request.get(":method").is_some(), "{request:?}");
                    self.begin(stream);
                    self.end.send_headers(stream, &request.iter().collect::<Vec<_>>(), false);
                }
                assert!(self.calls.contains_key(&stream), "{stream:?} is gone");
            }
            Event::Data { stream, data, end } => {
                let deframer = self.calls.get_mut(&stream).expect("an open stream");
                self.end.grant(stream, data.len() / 2);
                deframer.push(data);
                while let Ok(Some(message)) = deframer.next_message() {
                    self.end.send_slice(stream, &message);
                }
                if end {
                    self.end.send_headers(stream, &[(b"grpc-status", b"0")], true);
                }
            }
            Event::Reset { stream, .. } => drop(self.calls.remove(&stream).expect("an open stream")),
            Event::Settings | Event::GoAway { .. } => {}
        }
    }

    fn receive(&mut self, bytes: &[u8]) -> Result<(), Error> {
        for piece in bytes.chunks(self.piece_bytes) {
            self.input.extend_from_slice(piece);
            while let Some(event) = self.end.receive(&mut self.input, self.now)? {
                self.events.push(event.clone());
                self.handle(event);
            }
        }
        Ok(())
    }

    fn step(&mut self, kind: u32, bytes: &[u8]) -> Result<(), Error> {
        match (kind, bytes) {
            (FRAME, &[kind, flags, stream, ref payload @ ..]) => {
                let len = (payload.len() as u32).to_be_bytes();
                self.receive(&[&len[1..], &[kind, flags, 0, 0, 0, stream], payload].concat())?;
            }
            (OPEN, _) => {
                if let Ok(stream) = self.end.open(&[(b":path", bytes)], bytes.is_empty()) {
                    self.begin(stream);
                }
            }
            (SEND, &[stream, root, end, ..]) => {
                self.end.send_data(StreamId(stream.into()), FILLER[..usize::from(root).pow(2)].into(), end % 2 == 1);
            }
            (CANCEL, &[stream, ..]) => self.end.reset(StreamId(stream.into()), ErrorCode::Cancel),
            (WAIT, &[seconds, ..]) => {
                self.now += Duration::from_secs(seconds.into());
                self.end.tick(self.now)?;
                assert!(self.end.next_tick().is_none_or(|due| self.now < due));
            }
            (GO_AWAY, _) => self.end.go_away(self.now),
            _ => self.receive(bytes)?,
        }
        Ok(())
    }

    fn write(&mut self) {
        let output = self.end.output();
        let written = output.len();
        let mut frames = output.strip_prefix(PREFACE).unwrap_or(output);
        while !frames.is_empty() {
            let len = frames.get_uint(3) as usize;
            assert!(len <= 1 << 14, "a frame of {len} bytes");
            frames.advance(6 + len);
        }
        self.end.sent(written);
        while let Some(stream) = self.end.next_drained() {
            assert_eq!(self.end.queued(stream), 0);
        }
        self.calls.retain(|stream, _| self.end.is_open(*stream));
        assert_eq!(self.calls.len(), self.end.streams());
        assert_eq!(self.calls.keys().map(|stream| self.end.queued(*stream)).sum::<usize>(), self.end.total_queued());
    }
}

fn play(input: &[u8], piece_bytes: usize) -> (Vec<Event>, Result<(), Error>) {
    // The limits are low enough for a short input to reach them.
    let limits = Limits {
        streams: 40,
        stream_window: 200,
        header_list_bytes: 2_000,
        ping_interval: Some(Duration::from_secs(100)),
        stall_bytes: 10_000,
        small_continuations: 8,
        hasty_resets: 8,
        stream_errors: 8,
        pings: 8,
        ..Limits::default()
    };
    let now = Duration::ZERO;
    let (end, preface) = match parts::split(input).any(|(kind, _)| kind == OPEN) {
        true => (Connection::client(limits, now), BytesMut::new()),
        false => (Connection::server(limits, now), PREFACE.into()),
    };
    let mut owner =
        Owner { end, input: preface, piece_bytes, now, calls: BTreeMap::new(), last: StreamId(0), events: Vec::new() };
    let outcome = parts::split(input).try_for_each(|(kind, bytes)| {
        let outcome = owner.step(kind, &bytes);
        owner.write();
        outcome
    });
    (owner.events, outcome)
}

pub(crate) fn check(input: &[u8]) -> Verdict {
    let whole = play(input, usize::MAX);
    assert_eq!(whole, play(input, 5));
    Ok(whole.1?)
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let frame = |head: [u8; 3], payload: &[u8]| (FRAME, [&head, payload].concat());
    let window = |bytes: u8| frame([4, 0, 0], &[0, 4, 0, 0, 0, bytes, 0, 1, 0, 0, 1, 0]);
    let packed = grpc::gzip(b"packed");
    let as_server = [
        frame([1, 0, 1], b"\x83\x86\x84\x40\x0cgrpc-timeout\x025S"),
        frame([9, 4, 1], b"\x41\x81\x1f"),
        frame([1, 4, 3], b"\x83\x86\x84\xbe\xbf\x5c\x019"),
    ];
    let as_client = [(OPEN, b"/a".into()), (OPEN, Vec::new()), frame([1, 4, 1], b"\x88")];
    let talk = [
        frame([0, 8, 1], b"\x01\0\0\0\0\x05plain\0"),
        (SEND, vec![1, 20, 0]),
        (SEND, vec![3, 255, 1]),
        frame([0, 1, 1], &[&grpc::prefix(packed.len(), true)[..], &packed].concat()),
        window(100),
        frame([8, 0, 1], &[0, 1, 0, 0]),
        frame([6, 0, 0], &[0; 8]),
        (GO_AWAY, Vec::new()),
        (WAIT, vec![10]),
        frame([7, 0, 0], &[0; 8]),
        frame([3, 0, 3], &[0, 0, 0, 8]),
        (CANCEL, vec![1]),
    ];
    [as_server, as_client]
        .map(|start| parts::join([&[window(3), frame([4, 1, 0], &[])][..], &start, &talk].concat()))
        .into()
}
