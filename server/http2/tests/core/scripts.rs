//! Runs the files in `scripts/`, with frames delivered both whole and byte by byte.
//!
//! Each paragraph tests one connection and starts with the behavior that it checks. A line has the form `steps =>
//! expected output`, where the output lists all events and then all frames. Uppercase steps are frames from the peer,
//! and other steps are calls by the owner. Outgoing frames are shown with their length or their numeric fields. The
//! connection is a server that has exchanged settings, until a `new` step replaces it.

use std::time::Duration;

use bytes::{Buf, BytesMut};
use evenkeel_http2::{Connection, Error, ErrorCode, Event, Limits, PREFACE, StreamId};

use crate::wire::{KINDS, REQUEST, RESPONSE, TRAILERS, feed, frame, take_output};

struct Player {
    end: Connection,
    input: BytesMut,
    piece_bytes: usize,
    now: Duration,
    seen: Vec<String>,
}

fn new_end(words: &[&str]) -> Connection {
    let mut limits = Limits::default();
    for (name, value) in words.iter().filter_map(|word| word.split_once('=')) {
        let value = value.parse().unwrap();
        match name {
            "streams" => limits.streams = value,
            "window" => limits.stream_window = value,
            "connection" => limits.connection_window = value,
            "list" => limits.header_list_bytes = value,
            "ping" => limits.ping_interval = Some(Duration::from_secs(value.into())),
            _ => panic!("no such limit: {name}"),
        }
    }
    let (mut end, preface) = match words.contains(&"client") {
        true => (Connection::client(limits, Duration::ZERO), &[][..]),
        false => (Connection::server(limits, Duration::ZERO), PREFACE),
    };
    if !words.contains(&"ungreeted") {
        feed(&mut end, &[preface, &frame("SETTINGS 0"), &frame("SETTINGS 0 ack")].concat(), Duration::ZERO).unwrap();
    }
    take_output(&mut end);
    end
}

fn ending(end: bool) -> &'static str {
    if end { " end" } else { "" }
}

impl Player {
    fn step(&mut self, step: &str) -> Result<(), Error> {
        let words: Vec<&str> = step.split_whitespace().collect();
        let number = |at: usize| words[at].parse::<usize>().unwrap();
        let stream = || StreamId(number(1) as u32);
        let end = words.contains(&"end");
        match words[0] {
            "new" => (self.end, self.input, self.now) = (new_end(&words), BytesMut::new(), Duration::ZERO),
            "open" => self.seen.extend(self.end.open(REQUEST, end).err().map(|error| format!("{error:?}"))),
            "respond" => self.end.send_headers(stream(), RESPONSE, end),
            "trailers" => self.end.send_headers(stream(), TRAILERS, true),
            "send" => self.end.send_data(stream(), vec![0; number(2)].into(), end),
            "grant" => self.end.grant(stream(), number(2)),
            "cancel" => self.end.reset(stream(), ErrorCode::Cancel),
            "leave" => self.end.go_away(self.now),
            "state" => self.seen.push(format!("{} open, {} queued", self.end.streams(), self.end.total_queued())),
            "field" => self.seen.push(self.end.headers().get(words[1]).unwrap().escape_ascii().to_string()),
            "at" => {
                self.now = Duration::from_secs(number(1) as u64);
                if self.end.next_tick().is_some_and(|due| due <= self.now) {
                    self.end.tick(self.now)?;
                }
            }
            "PREFACE" => self.receive(PREFACE)?,
            _ => self.receive(&frame(step))?,
        }
        Ok(())
    }

    fn receive(&mut self, bytes: &[u8]) -> Result<(), Error> {
        for piece in bytes.chunks(self.piece_bytes) {
            self.input.extend_from_slice(piece);
            while let Some(event) = self.end.receive(&mut self.input, self.now)? {
                self.seen.push(match event {
                    Event::Headers { stream, end } => format!("headers {}{}", stream.0, ending(end)),
                    Event::Data { stream, data, end } => {
                        assert!(data.iter().all(|byte| *byte == b'a'), "{data:?}");
                        format!("data {} {}{}", stream.0, data.len(), ending(end))
                    }
                    Event::Reset { stream, code } => format!("reset {} {code:?}", stream.0),
                    Event::Settings => "settings".into(),
                    Event::GoAway { code } => format!("goaway {code:?}"),
                });
            }
        }
        Ok(())
    }

    fn line(&mut self, steps: &str) -> String {
        let error = steps.split(';').try_for_each(|step| self.step(step)).err();
        self.seen.extend(error.map(|error| error.name().into()));
        let mut output = &take_output(&mut self.end)[..];
        while !output.is_empty() {
            let len = output.get_uint(3) as usize;
            let kind = KINDS[output.get_u8() as usize];
            let is_flagged = output.get_u8() & 1 == 1;
            let stream = output.get_u32();
            let mut payload = output.split_off(..len).unwrap();
            self.seen.push(match kind {
                "RST" => format!("RST {stream} {:?}", ErrorCode::from(payload.get_u32())),
                "GOAWAY" => format!("GOAWAY {} {:?}", payload.get_u32(), ErrorCode::from(payload.get_u32())),
                "WINDOW" => format!("WINDOW {stream} {}", payload.get_u32()),
                "SETTINGS" | "PING" => format!("{kind}{}", if is_flagged { " ack" } else { "" }),
                _ => format!("{kind} {stream} {len}{}", ending(is_flagged)),
            });
        }
        self.seen.extend(std::iter::from_fn(|| self.end.next_drained()).map(|stream| format!("drained {}", stream.0)));
        match error {
            Some(error) => assert!(self.end.is_done() && Error::NAMES.contains(&error.name())),
            None => self.seen.extend(self.end.is_done().then(|| "done".into())),
        }
        std::mem::take(&mut self.seen).join("; ")
    }
}

fn play(script: &str) {
    for piece_bytes in [usize::MAX, 1] {
        let mut wrong = String::new();
        for (claim, lines) in script.split("\n\n").map(|paragraph| paragraph.split_once('\n').unwrap()) {
            let mut player = Player {
                end: new_end(&[]),
                input: BytesMut::new(),
                piece_bytes,
                now: Duration::ZERO,
                seen: Vec::new(),
            };
            for line in lines.lines() {
                let (steps, expected) = line.split_once("=>").expect(line);
                let seen = player.line(steps);
                if seen != expected.trim() {
                    wrong += &format!("\n{claim}\n{line}\nbut: {seen}\n");
                }
            }
        }
        assert!(wrong.is_empty(), "in pieces of {piece_bytes}:{wrong}");
    }
}

#[test]
fn odd_peers_are_served() {
    play(include_str!("scripts/odd.txt"));
}

#[test]
fn a_broken_rule_costs_the_stream_or_the_connection() {
    play(include_str!("scripts/broken.txt"));
}

#[test]
fn windows_hold_both_ways() {
    play(include_str!("scripts/windows.txt"));
}

#[test]
fn streams_and_connections_end_in_order() {
    play(include_str!("scripts/ends.txt"));
}
