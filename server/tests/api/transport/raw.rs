//! Clients that send what no library would. [`Client`] sends arbitrary headers and bytes, and [`Socket`] sends
//! arbitrary frames.

use std::collections::BTreeMap;
use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use bytes::BytesMut;
use evenkeel_http2::{Connection, Event, Limits, StreamId};
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_raw_client::frames::{self, ACK, DATA, END_STREAM, HEADERS, PING, SETTINGS, frame};
use prost::Message;

use super::tcp;
use crate::support::{Cluster, rpc};

pub const GO_AWAY: u8 = 7;
pub const WATCH: &str = "create_request { key: 'k' }";

/// The path of a call such as `KV/Put`.
pub fn path(name: &str) -> String {
    format!("/etcdserverpb.{name}")
}

/// A request of that call, from protobuf's text format.
pub fn request(name: &str, text: &str) -> Vec<u8> {
    frames::message(&rpc::parsed(name, text))
}

/// A put of so many bytes to the key `k`.
pub fn put(bytes: usize) -> Vec<u8> {
    frames::message(&pb::PutRequest { key: "k".into(), value: vec![b'v'; bytes].into(), ..Default::default() })
}

/// What has come on a stream.
#[derive(Debug, Default)]
pub struct Answer {
    /// Headers and trailers.
    fields: BTreeMap<String, String>,
    pub body: BytesMut,
    has_ended: bool,
}

impl Answer {
    pub fn field(&self, name: &str) -> &str {
        self.fields.get(name).map_or("", String::as_str)
    }

    /// HTTP's status, gRPC's, and its text; or why the stream was reset.
    pub fn status(&self) -> String {
        let parts = [":status", "grpc-status", "grpc-message", "reset"].map(|name| self.field(name));
        parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(" ")
    }

    /// Takes the first message if it is whole, and says whether it was compressed.
    pub fn message<A: Message + Default>(&mut self) -> Option<(A, bool)> {
        let &[flag, length @ ..] = self.body.first_chunk::<5>()?;
        let end = Some(5 + u32::from_be_bytes(length) as usize).filter(|end| *end <= self.body.len())?;
        let mut bytes = self.body.split_to(end)[5..].to_vec();
        if flag == 1 {
            flate2::read::GzDecoder::new(&std::mem::take(&mut bytes)[..]).read_to_end(&mut bytes).expect("gzip");
        }
        Some((A::decode(&bytes[..]).expect("protobuf"), flag == 1))
    }
}

/// Keeps the rules of HTTP/2, and none of gRPC. Reads only while it waits for something; fails when its connection ends.
pub struct Client {
    pub socket: TcpStream,
    http2: Connection,
    input: BytesMut,
    answers: BTreeMap<StreamId, Answer>,
}

impl Client {
    pub fn to(cluster: &Cluster) -> Client {
        let limits = Limits { stream_window: frames::WIDE, connection_window: frames::WIDE, ..Limits::default() };
        let socket = tcp(&cluster.nodes[0].endpoint);
        let http2 = Connection::client(limits, Duration::ZERO);
        let mut client = Client { socket, http2, input: BytesMut::new(), answers: BTreeMap::new() };
        // The server's settings.
        client.turn();
        client
    }

    pub fn send(&mut self, fields: &[(&str, &str)], body: &[u8], end: bool) -> StreamId {
        let fields: Vec<_> = fields.iter().map(|(name, value)| (name.as_bytes(), value.as_bytes())).collect();
        let stream = self.http2.open(&fields, false).expect("room for a stream");
        self.http2.send_data(stream, body.to_vec().into(), end);
        self.answers.insert(stream, Answer::default());
        self.flush();
        stream
    }

    /// Begins a call that has the `odd` fields beside the usual ones, or in their place.
    pub fn open(&mut self, name: &str, odd: &[(&str, &str)], body: &[u8], end: bool) -> StreamId {
        let path = path(name);
        let mut fields = frames::call(&path);
        fields.retain(|usual| odd.iter().all(|odd| odd.0 != usual.0));
        fields.extend(odd);
        fields.sort_by_key(|(name, _)| !name.starts_with(':'));
        self.send(&fields, body, end)
    }

    pub fn call(&mut self, name: &str, odd: &[(&str, &str)], body: &[u8]) -> Answer {
        let stream = self.open(name, odd, body, true);
        self.end(stream)
    }

    /// A usual call, which must succeed.
    pub fn ok(&mut self, name: &str, text: &str) -> Answer {
        let answer = self.call(name, &[], &request(name, text));
        assert_eq!(answer.status(), "200 0", "{name} {text}");
        answer
    }

    /// A watch of the key `k`, once it is created.
    pub fn watch(&mut self) -> StreamId {
        let stream = self.open("Watch/Watch", &[], &request("Watch/Watch", WATCH), false);
        assert!(self.next::<pb::WatchResponse>(stream).0.created);
        stream
    }

    /// Waits for [`Answer::message`].
    pub fn next<A: Message + Default>(&mut self, stream: StreamId) -> (A, bool) {
        loop {
            let answer = self.answers.get_mut(&stream).expect("a stream of ours");
            if let Some(message) = answer.message() {
                return message;
            }
            assert!(!answer.has_ended, "{}", answer.status());
            self.turn();
        }
    }

    pub fn end(&mut self, stream: StreamId) -> Answer {
        while !self.answers[&stream].has_ended {
            self.turn();
        }
        self.answers.remove(&stream).expect("it has ended")
    }

    fn flush(&mut self) {
        while !self.http2.output().is_empty() {
            let bytes = self.socket.write(self.http2.output()).expect("the connection lives");
            self.http2.sent(bytes);
        }
    }

    fn turn(&mut self) {
        self.flush();
        let mut buffer = [0; 1 << 16];
        let bytes = self.socket.read(&mut buffer).expect("an answer in time");
        assert!(0 < bytes, "the connection has ended");
        self.input.extend_from_slice(&buffer[..bytes]);
        while let Some(event) = self.http2.receive(&mut self.input, Duration::ZERO).expect("HTTP/2") {
            let (stream, end) = match event {
                Event::Headers { stream, end } | Event::Data { stream, end, .. } => (stream, end),
                Event::Reset { stream, .. } => (stream, true),
                _ => continue,
            };
            let Some(answer) = self.answers.get_mut(&stream).filter(|answer| !answer.has_ended) else { continue };
            let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
            match event {
                Event::Data { data, .. } => answer.body.extend_from_slice(&data),
                Event::Reset { code, .. } => _ = answer.fields.insert("reset".into(), format!("{code:?}")),
                _ => answer.fields.extend(self.http2.headers().iter().map(|(name, value)| (text(name), text(value)))),
            }
            answer.has_ended = end;
        }
    }
}

#[derive(Debug)]
pub struct Frame {
    pub kind: u8,
    pub flags: u8,
    pub payload: Vec<u8>,
}

/// A connection behind its handshake.
pub struct Socket(pub TcpStream);

impl Socket {
    pub fn to(cluster: &Cluster, window: u32) -> Socket {
        let mut socket = Socket(tcp(&cluster.nodes[0].endpoint));
        socket.send(&frames::preface(window));
        socket.until(SETTINGS);
        socket.send(&frame(SETTINGS, ACK, 0, &[]));
        socket
    }

    pub fn send(&mut self, frames: &[u8]) {
        self.0.write_all(frames).expect("the connection lives");
    }

    pub fn begin(&mut self, stream: u32, name: &str) {
        self.send(&frames::headers(stream, 0, &frames::call(&path(name))));
    }

    /// Sends the request of a call that has begun, and waits for a message and trailers.
    pub fn finish(&mut self, stream: u32, request: &[u8]) {
        self.send(&frame(DATA, END_STREAM, stream, request));
        self.until(DATA);
        assert_ne!(self.until(HEADERS).flags & END_STREAM, 0);
    }

    /// Reads up to a frame of this kind, and answers pings.
    pub fn until(&mut self, kind: u8) -> Frame {
        loop {
            let next = self.next().unwrap_or_else(|| panic!("the connection ended before a frame of kind {kind}"));
            if (next.kind, next.flags) == (PING, 0) {
                self.send(&frame(PING, ACK, 0, &next.payload));
            }
            if next.kind == kind {
                return next;
            }
        }
    }
}

/// The frames up to the end of the connection. Answers nothing.
impl Iterator for Socket {
    type Item = Frame;

    fn next(&mut self) -> Option<Frame> {
        let mut read = |bytes: usize| {
            let mut buffer = vec![0; bytes];
            match self.0.read_exact(&mut buffer).map_err(|error| error.kind()) {
                Ok(()) => Some(buffer),
                Err(ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset) => None,
                Err(other) => panic!("neither a frame nor the end in time: {other}"),
            }
        };
        let head = read(9)?;
        let payload = read(u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize)?;
        Some(Frame { kind: head[3], flags: head[4], payload })
    }
}
