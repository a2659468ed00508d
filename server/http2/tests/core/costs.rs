//! Tests of what RPCs, streams and idle connections cost in memory and in bytes on the wire.

use allocation_counter::measure;
use bytes::BytesMut;
use evenkeel_http2::grpc::{Deframer, prefix};
use evenkeel_http2::{ErrorCode, Event, Limits, StreamId};

use crate::wire::{Pair, REQUEST, RESPONSE, TRAILERS, feed, frame, take_output};

#[test]
fn unary_calls_allocate_nothing() {
    let mut pair = Pair::new(Limits::default());
    pair.watch();
    let mut input = BytesMut::new();
    let mut calls = Vec::new();
    for round in 0..20 {
        // As from Go, each call brings a new field for the table.
        let call =
            |id| [frame(&format!("HEADERS {id} request x40017408 8*")), frame(&format!("DATA {id} end x00 9 9*"))];
        let requests = (0..200).flat_map(|number| call(3 + 2 * (200 * round + number))).collect::<Vec<_>>().concat();
        let server = &mut pair.server;
        let cost = measure(|| {
            input.extend_from_slice(&requests);
            while let Some(event) = server.receive(&mut input, pair.now).unwrap() {
                if let Event::Data { stream, data, .. } = event {
                    let mut deframer = Deframer::new(100, false);
                    deframer.push(data);
                    calls.push((stream, deframer.next_message().unwrap().unwrap()));
                }
            }
            assert_eq!(calls.len(), 200);
            for (stream, message) in calls.drain(..) {
                server.send_headers(stream, RESPONSE, false);
                server.send_slice(stream, &prefix(message.len(), false));
                server.send_slice(stream, &message);
                server.send_headers(stream, TRAILERS, true);
            }
            let written = server.output().len();
            server.sent(written);
        });
        assert!(round < 5 || cost.count_total == 0, "round {round}: {cost:?}");
    }
}

#[test]
fn a_million_streams_take_42_megabytes_and_settings_touch_none() {
    let Pair { mut server, now, .. } = Pair::new(Limits { settings: u32::MAX, ..Limits::default() });
    let mut request = frame("HEADERS 1 request");
    let cost = measure(|| {
        for id in (1..2_000_000u32).step_by(2) {
            request[5..9].copy_from_slice(&id.to_be_bytes());
            feed(&mut server, &request, now).unwrap();
        }
    });
    assert_eq!(server.streams(), 1_000_000);
    assert!(cost.bytes_current < 42_000_000, "{cost:?}");
    // With a walk over the streams for each, this would not end.
    feed(&mut server, &["SETTINGS 0 4:9", "SETTINGS 0 4:2"].map(frame).concat().repeat(50_000), now).unwrap();
    take_output(&mut server);
    server.send_slice(StreamId(777_777), b"aaaaa");
    assert_eq!(server.output(), frame("DATA 777777 2*"));
}

#[test]
fn an_idle_connection_gives_its_buffers_back() {
    let mut kept = None;
    let cost = measure(|| {
        let mut pair = Pair::new(Limits::default());
        let streams: Vec<_> = (0..5_000).map(|_| pair.watch()).collect();
        pair.client.open(&[REQUEST, &[(b"large", &vec![b'v'; 100_000])]].concat(), true).unwrap();
        for stream in streams {
            pair.server.send_slice(stream, &[0; 1_000]);
            pair.client.reset(stream, ErrorCode::Cancel);
        }
        pair.up();
        pair.down();
        pair.wait(10).unwrap();
        assert_eq!(pair.server.next_tick(), None);
        kept = Some(pair.server);
    });
    assert!(cost.bytes_current < 8 << 10, "{cost:?}");
}

#[test]
fn tokens_and_timeouts_are_never_indexed() {
    for (name, mark) in [("token", 0x10), ("authorization", 0x10), ("grpc-timeout", 0), ("hasleader", 0xb0)] {
        let mut client = Pair::new(Limits::default()).client;
        let [_, second] = [(); 2].map(|()| {
            client.open(&[(name.as_bytes(), b"5S")], true).unwrap();
            take_output(&mut client)
        });
        assert_eq!(second[9] & 0xf0, mark, "{name}");
    }
}
