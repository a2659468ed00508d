//! Tests that each kind of flood closes the connection at its limit, and that the most similar legitimate client stays
//! connected.

use std::time::Duration;

use bytes::Bytes;
use evenkeel_http2::{Error, ErrorCode, Event, Limits};

use crate::wire::{Pair, REQUEST, feed, frame, take_output};

/// After `first`, sends `again` with a new stream for `N` until the server gives up: at the limit, or the little
/// beyond that `first` has earned.
#[track_caller]
fn check(limits: Limits, first: &str, again: &str, error: Error, limit: u32) {
    let Pair { mut server, now, .. } = Pair::new(limits);
    let mut send = |text: &str| feed(&mut server, &text.split(';').flat_map(frame).collect::<Vec<_>>(), now);
    send(first).unwrap();
    let mut round = |number: u32| send(&again.replace(" N", &format!(" {}", 3 + 2 * number))).err();
    let (rounds, found) = (0..=limit + 4).find_map(|number| Some((number, round(number)?))).expect(again);
    assert_eq!((found, found.code()), (error, ErrorCode::EnhanceYourCalm), "{again}");
    assert!(limit - 2 <= rounds, "{again}: {rounds}");
}

#[test]
fn floods_of_frames_end_at_their_limits() {
    let limits = Limits::default;
    let open = "HEADERS 1 request";
    check(limits(), open, "PING 0 8*", Error::PingFlood, limits().pings);
    check(limits(), open, "SETTINGS 0 4:1", Error::SettingsFlood, limits().settings);
    check(limits(), open, "HEADERS N A=b", Error::StreamErrorFlood, limits().stream_errors);
    check(limits(), "HEADERS 1 more", "CONTINUATION 1 more", Error::ContinuationFlood, limits().small_continuations);
    for empty in ["DATA 1", "DATA 1 padded x00", "PRIORITY N 0 x00", "WINDOW 0 1", "UNKNOWN 0", "GOAWAY 0 0 0"] {
        check(limits(), open, empty, Error::EmptyFrameFlood, limits().empty_frames);
    }
    check(limits(), "HEADERS 1 request; RST 1 8", "RST 1 8", Error::EmptyFrameFlood, limits().empty_frames);
}

#[test]
fn floods_of_resets_end_whoever_is_made_to_send_them() {
    let limits = || Limits { hasty_resets: 500, stream_errors: 50, ..Limits::default() };
    let open = "HEADERS 1 request";
    check(limits(), open, "HEADERS N request; RST N 8", Error::ResetFlood, 500);
    check(limits(), open, "HEADERS N request; WINDOW N 0", Error::StreamErrorFlood, 50);
    check(Limits { streams: 1, ..limits() }, open, "HEADERS N request", Error::StreamErrorFlood, 50);
}

#[test]
fn headers_are_bounded_packed_and_unpacked() {
    check(Limits::default(), "HEADERS 1 more", "CONTINUATION 1 more 16384*", Error::HeadersTooLarge, 17 * 64);
    // A field of 4,000 bytes, then named again and again by one byte.
    let first = "HEADERS 1 request x4001617fa11e 4000*";
    check(Limits::default(), first, &format!("HEADERS N request x{}", "be".repeat(1_000)), Error::HeaderFlood, 8);
    let Pair { mut server, now, .. } = Pair::new(Limits::default());
    assert_eq!(
        feed(&mut server, &frame(&format!("{first} x{}", "be".repeat(12_000))), now),
        Err(Error::HeadersTooLarge)
    );
}

#[test]
fn a_client_may_send_nearly_16_mib_of_metadata() {
    let mut pair = Pair::new(Limits::default());
    let value = vec![b'v'; (16 << 20) - 200];
    let stream = pair.client.open(&[REQUEST, &[(b"large", &value)]].concat(), true).unwrap();
    assert!(pair.client.wants_input(), "its own requests do not stop a client from reading");
    assert_eq!(pair.up(), [Event::Headers { stream, end: true }]);
    assert!(pair.server.headers().get("large") == Some(&value));
}

fn give_up(pair: &mut Pair, calls: usize, after: Duration) {
    let streams: Vec<_> = (0..calls).map(|_| pair.client.open(REQUEST, true).unwrap()).collect();
    pair.up();
    pair.now += after;
    streams.iter().for_each(|stream| pair.client.reset(*stream, ErrorCode::Cancel));
    assert_eq!((pair.up().len(), pair.server.streams()), (calls, 0));
}

#[test]
fn a_client_may_give_up_100_000_calls_at_once() {
    let mut pair = Pair::new(Limits::default());
    give_up(&mut pair, 100_000, Duration::ZERO);
    pair.watch();
}

#[test]
fn calls_that_waited_may_be_given_up_without_limit() {
    give_up(&mut Pair::new(Limits { hasty_resets: 0, ..Limits::default() }), 1_000, Duration::from_millis(1));
}

#[test]
fn a_client_may_ping_and_grant_for_every_data_frame() {
    let mut pair = Pair::new(Limits::default());
    let stream = pair.watch();
    let reply = ["WINDOW 0 5", "WINDOW 1 5", "PING 0 8*"].map(frame).concat();
    for _ in 0..50_000 {
        pair.server.send_slice(stream, b"event");
        assert!(take_output(&mut pair.server).ends_with(b"event"));
        feed(&mut pair.server, &reply, pair.now).unwrap();
    }
}

#[test]
fn an_idle_client_may_ping_for_ever() {
    let mut pair = Pair::new(Limits::default());
    for _ in 0..5_000 {
        pair.wait(1).unwrap();
        feed(&mut pair.server, &frame("PING 0 8*"), pair.now).unwrap();
        assert_eq!(take_output(&mut pair.server), frame("PING 0 ack 8*"));
    }
}

fn leave_unread(pair: &mut Pair, streams: usize) {
    let events = Bytes::from(vec![0; 1 << 20]);
    for _ in 0..streams {
        let stream = pair.watch();
        pair.server.send_data(stream, events.clone(), false);
        pair.down();
        assert_eq!(pair.server.queued(stream), (1 << 20) - (64 << 10));
    }
}

#[test]
fn a_client_may_leave_some_watches_unread_for_ever() {
    let mut pair = Pair::new(Limits::default());
    leave_unread(&mut pair, 50);
    pair.wait(1_000_000).unwrap();
    assert_eq!(pair.server.next_tick(), None);
    pair.watch();
}

#[test]
fn much_may_be_queued_only_while_some_data_leave() {
    let mut pair = Pair::new(Limits::default());
    let stream = pair.watch();
    leave_unread(&mut pair, 100);
    for _ in 0..10 {
        pair.wait(59).unwrap();
        pair.server.send_slice(stream, b"event");
        assert_eq!(pair.down(), [Event::Data { stream, data: "event".into(), end: false }]);
    }
    pair.wait(59).unwrap();
    feed(&mut pair.server, &frame("PING 0 8*"), pair.now).unwrap();
    assert_eq!(pair.wait(2), Err(Error::Stalled));
    assert_eq!(pair.server.total_queued(), 0);
}

#[test]
fn a_peer_that_does_not_read_is_not_read() {
    let Pair { client, server, now } = Pair::new(Limits { pings: u32::MAX, ..Limits::default() });
    for mut end in [client, server] {
        feed(&mut end, &frame("PING 0 8*").repeat(70_000), now).unwrap();
        assert!(!end.wants_input());
        take_output(&mut end);
        assert!(end.wants_input());
    }
}

#[test]
fn a_slow_reader_lives_while_its_answers_to_pings_are_not_read() {
    let mut pair = Pair::new(Limits { ping_interval: Some(Duration::from_secs(10)), ..Limits::default() });
    let stream = pair.watch();
    pair.server.send_headers(stream, &[(b"large", &vec![b'v'; 2 << 20])], true);
    for _ in 0..10 {
        pair.server.sent(1_000);
        pair.wait(15).unwrap();
    }
    assert_eq!(pair.wait(60), Err(Error::PingTimeout));
}
