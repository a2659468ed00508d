//! Test helpers: a text notation for frames, and two endpoints connected in memory.

use std::time::Duration;

use bytes::BytesMut;
use evenkeel_http2::{Connection, Error, Event, Limits, StreamId};

pub type Fields<'a> = &'a [(&'a [u8], &'a [u8])];

pub const REQUEST: Fields = &[(b":method", b"POST"), (b":scheme", b"http"), (b":path", b"/")];
pub const RESPONSE: Fields = &[(b":status", b"200"), (b"content-type", b"application/grpc")];
pub const TRAILERS: Fields = &[(b"grpc-status", b"0")];

pub const KINDS: [&str; 11] =
    ["DATA", "HEADERS", "PRIORITY", "RST", "SETTINGS", "PUSH", "PING", "GOAWAY", "WINDOW", "CONTINUATION", "UNKNOWN"];

/// A kind, a stream, then flags and pieces of payload: `7` has four bytes, `x07` one, `7*` is seven letters, `4:7` a
/// setting, `a=b` a field. A header block ends unless it says `more`.
pub fn frame(text: &str) -> Vec<u8> {
    let words: Vec<&str> = text.split_whitespace().collect();
    let kind = KINDS.iter().position(|kind| *kind == words[0]).expect(text) as u8;
    let number = |word: &str| word.parse::<u32>().expect(text).to_be_bytes();
    let mut flags = if matches!(words[0], "HEADERS" | "CONTINUATION") { 4 } else { 0 };
    let mut payload = Vec::new();
    for word in &words[2..] {
        match *word {
            "end" | "ack" => flags |= 1,
            "more" => flags &= !4,
            "padded" => flags |= 8,
            "priority" => flags |= 0x20,
            "request" => payload.extend([0x83, 0x86, 0x84]),
            "farewell" => payload.extend(word.bytes()),
            _ if let Some((name, value)) = word.split_once('=') => {
                payload
                    .extend([&[0, name.len() as u8], name.as_bytes(), &[value.len() as u8], value.as_bytes()].concat());
            }
            _ if let Some((id, value)) = word.split_once(':') => {
                payload.extend([&number(id)[2..], &number(value)].concat())
            }
            _ if let Some(len) = word.strip_suffix('*') => payload.extend(b"a".repeat(len.parse().unwrap())),
            _ if let Some(hex) = word.strip_prefix('x') => {
                payload.extend((0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()));
            }
            _ => payload.extend(number(word)),
        }
    }
    [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags], &number(words[1]), &payload].concat()
}

pub fn take_output(end: &mut Connection) -> Vec<u8> {
    let output = end.output().to_vec();
    end.sent(output.len());
    output
}

/// Takes whole frames.
pub fn feed(end: &mut Connection, bytes: &[u8], now: Duration) -> Result<Vec<Event>, Error> {
    let mut input = BytesMut::from(bytes);
    std::iter::from_fn(|| end.receive(&mut input, now).transpose()).collect()
}

pub struct Pair {
    pub client: Connection,
    pub server: Connection,
    pub now: Duration,
}

impl Pair {
    /// With settings exchanged.
    pub fn new(limits: Limits) -> Self {
        let now = Duration::ZERO;
        let mut pair =
            Self { client: Connection::client(limits.clone(), now), server: Connection::server(limits, now), now };
        pair.up();
        pair.down();
        pair.up();
        pair
    }

    /// One write of the client, and what the server makes of it.
    pub fn up(&mut self) -> Vec<Event> {
        feed(&mut self.server, &take_output(&mut self.client), self.now).unwrap()
    }

    pub fn down(&mut self) -> Vec<Event> {
        feed(&mut self.client, &take_output(&mut self.server), self.now).unwrap()
    }

    /// A stream that has its response and stays open.
    pub fn watch(&mut self) -> StreamId {
        let stream = self.client.open(REQUEST, false).unwrap();
        assert_eq!(self.up(), [Event::Headers { stream, end: false }]);
        self.server.send_headers(stream, RESPONSE, false);
        assert_eq!(self.down(), [Event::Headers { stream, end: false }]);
        stream
    }

    /// The server is ticked when it asks for it, and only then.
    pub fn wait(&mut self, seconds: u64) -> Result<(), Error> {
        let until = self.now + Duration::from_secs(seconds);
        while let Some(due) = self.server.next_tick().filter(|due| *due <= until) {
            self.now = self.now.max(due);
            self.server.tick(self.now)?;
        }
        self.now = until;
        Ok(())
    }
}
