//! Violations of HTTP/2 and gRPC, each with the reaction that it requires. After an error that affects only one stream, the
//! connection must still serve calls.

use super::Below;
use super::frames::Reaction::{GoAway, Page, Reset, Status};
use super::frames::*;

// gRPC codes.
const UNKNOWN: u8 = 2;
const RESOURCE_EXHAUSTED: u8 = 8;
const UNIMPLEMENTED: u8 = 12;
const INTERNAL: u8 = 13;

/// More frames of one kind than a member tolerates from a client that does no work.
const FLOOD: usize = 1_100;
const WINDOW_MAX: u32 = i32::MAX as u32;
/// The stream of the violation. Stream 1 is never opened.
const STREAM: u32 = 3;

/// A description, the frames, and the reaction.
type Case = (&'static str, Vec<Vec<u8>>, Reaction);

fn open() -> Vec<u8> {
    request(STREAM, HEALTH, &[])
}

fn call(path: &str, changes: &[(&str, &str)], body: &[u8]) -> Vec<Vec<u8>> {
    vec![request(STREAM, path, changes), data(STREAM, END_STREAM, body)]
}

fn headers(block: &[u8]) -> Vec<Vec<u8>> {
    vec![frame(HEADERS, END_HEADERS, STREAM, block)]
}

fn connection_errors() -> Vec<Case> {
    let protocol = GoAway(PROTOCOL_ERROR);
    let size = GoAway(FRAME_SIZE_ERROR);
    let compression = GoAway(COMPRESSION_ERROR);
    let flow = GoAway(FLOW_CONTROL_ERROR);
    let calm = GoAway(ENHANCE_YOUR_CALM);
    let unfinished = frame(HEADERS, 0, STREAM, &block(HEALTH, &[]));
    // This field is added to the dynamic table, where a single byte refers to it.
    let large_field = [&[0x40], &literal("a", &"b".repeat(4_000))[1..]].concat();
    vec![
        ("DATA on stream 0", vec![data(0, 0, b"x")], protocol.clone()),
        ("DATA on an idle stream", vec![data(STREAM, 0, b"x")], protocol.clone()),
        ("a request on an even stream", vec![request(2, HEALTH, &[])], protocol.clone()),
        ("a request on a lower stream", vec![open(), request(1, HEALTH, &[])], protocol.clone()),
        ("PUSH_PROMISE", vec![open(), frame(PUSH_PROMISE, END_HEADERS, STREAM, &[0, 0, 0, 2])], protocol.clone()),
        ("CONTINUATION without HEADERS", vec![frame(CONTINUATION, END_HEADERS, STREAM, &[])], protocol.clone()),
        ("an interrupted header block", vec![unfinished.clone(), data(STREAM, 0, b"x")], protocol.clone()),
        ("more padding than payload", vec![open(), data(STREAM, PADDED, &[9, 0])], protocol.clone()),
        ("an idle stream that depends on itself", vec![frame(PRIORITY, 0, STREAM, &[0, 0, 0, 3, 1])], protocol.clone()),
        ("an invalid ENABLE_PUSH", vec![settings(&[(ENABLE_PUSH, 2)])], protocol.clone()),
        ("a small MAX_FRAME_SIZE", vec![settings(&[(MAX_FRAME_SIZE, (1 << 14) - 1)])], protocol.clone()),
        ("an empty update of the connection window", vec![window_update(0, 0)], protocol),
        ("a short PING", vec![frame(PING, 0, 0, b"1234567")], size.clone()),
        ("a short GOAWAY", vec![frame(GOAWAY, 0, 0, &[0; 7])], size.clone()),
        ("a partial setting", vec![frame(SETTINGS, 0, 0, &[0; 5])], size.clone()),
        ("an oversized frame", vec![open(), data(STREAM, 0, &[0; (1 << 14) + 1])], size),
        ("an oversized INITIAL_WINDOW_SIZE", vec![settings(&[(INITIAL_WINDOW_SIZE, WINDOW_MAX + 1)])], flow.clone()),
        ("an overflow of the connection window", vec![window_update(0, WINDOW_MAX)], flow),
        ("an unknown HPACK index", headers(&integer(0x80, 7, 62)), compression.clone()),
        ("a truncated HPACK string", headers(&[0x04, 9, b'/']), compression.clone()),
        ("an endless HPACK integer", headers(&[0xff; 12]), compression.clone()),
        ("Huffman padding of zeros", headers(&[0x04, 0x81, 0x18]), compression.clone()),
        ("the Huffman code EOS", headers(&[0x04, 0x84, 0xff, 0xff, 0xff, 0xff]), compression.clone()),
        ("an oversized dynamic table", headers(&integer(0x20, 5, 4097)), compression),
        ("a flood of pings", vec![frame(PING, 0, 0, &[0; 8]).repeat(FLOOD)], calm.clone()),
        ("a flood of settings", vec![settings(&[]).repeat(FLOOD)], calm.clone()),
        ("a flood of empty DATA frames", vec![open(), data(STREAM, 0, &[]).repeat(10 * FLOOD)], calm.clone()),
        (
            "a header block that expands to 20 MB",
            headers(&[large_field, vec![0x80 | 62; 5_000]].concat()),
            calm.clone(),
        ),
        ("a flood of CONTINUATION frames", vec![unfinished, frame(CONTINUATION, 0, STREAM, &[]).repeat(FLOOD)], calm),
    ]
}

fn stream_errors() -> Vec<Case> {
    let protocol = Reset(PROTOCOL_ERROR);
    let health = grpc_message(0, &[]);
    let with = |field| vec![request(STREAM, HEALTH, &[field])];
    let on_itself = [&[0, 0, 0, 3, 1], &block(HEALTH, &[])[..]].concat();
    let watch = request(STREAM, "/etcdserverpb.Watch/Watch", &[]);
    vec![
        ("an uppercase field name", with(("Token", "x")), protocol.clone()),
        ("a control character in a value", with(("token", "a\nb")), protocol.clone()),
        ("the field `connection`", with(("connection", "close")), protocol.clone()),
        ("an invalid `te`", with(("te", "gzip")), protocol.clone()),
        ("a late pseudo-header", with((":authority", "x")), protocol.clone()),
        ("an empty path", with((":path", "")), protocol.clone()),
        ("a wrong content length", call(HEALTH, &[("content-length", "4")], &health), protocol.clone()),
        (
            "a stream that depends on itself",
            vec![frame(HEADERS, END_HEADERS | HAS_PRIORITY, STREAM, &on_itself)],
            protocol.clone(),
        ),
        ("a later dependency on itself", vec![open(), frame(PRIORITY, 0, STREAM, &[0, 0, 0, 3, 1])], protocol.clone()),
        ("trailers that do not end the stream", [vec![open()], headers(&literal("a", "b"))].concat(), protocol.clone()),
        ("an empty update of a stream window", vec![open(), window_update(STREAM, 0)], protocol),
        ("an overflow of a stream window", vec![open(), window_update(STREAM, WINDOW_MAX)], Reset(FLOW_CONTROL_ERROR)),
        ("DATA after the end", vec![watch, data(STREAM, END_STREAM, &[]), data(STREAM, 0, b"x")], Reset(STREAM_CLOSED)),
    ]
}

fn rejected_calls() -> Vec<Case> {
    let health = grpc_message(0, &[]);
    let gzip = [("grpc-encoding", "gzip")];
    vec![
        ("the method GET", call(HEALTH, &[(":method", "GET")], &health), Status(INTERNAL)),
        ("a malformed timeout", call(HEALTH, &[("grpc-timeout", "soon")], &health), Status(INTERNAL)),
        ("an unknown encoding", call(HEALTH, &[("grpc-encoding", "br")], &health), Status(UNIMPLEMENTED)),
        ("another content type", call(HEALTH, &[("content-type", "text/html")], &health), Page),
        ("a path without a method", call("health", &[], &health), Status(UNIMPLEMENTED)),
        ("an unknown method", call("/etcdserverpb.KV/Nothing", &[], &health), Status(UNIMPLEMENTED)),
        ("a path that is not ASCII", call("/caf\u{e9}%/Get", &[], &health), Status(UNIMPLEMENTED)),
        ("an unknown watch method", call("/etcdserverpb.Watch/Nothing", &[], &health), Status(UNIMPLEMENTED)),
        ("no message", call(HEALTH, &[], &[]), Status(UNKNOWN)),
        ("a partial message", call(HEALTH, &[], &[0, 0, 0, 0, 9, 1]), Status(UNKNOWN)),
        ("an oversized message", call(HEALTH, &[], &[0, 0x7f, 0, 0, 0]), Status(RESOURCE_EXHAUSTED)),
        ("unannounced compression", call(HEALTH, &[], &grpc_message(1, b"x")), Status(INTERNAL)),
        ("an unknown message format", call(HEALTH, &[], &grpc_message(7, b"x")), Status(INTERNAL)),
        ("a message that is not gzip", call(HEALTH, &gzip, &grpc_message(1, b"not compressed")), Status(INTERNAL)),
        ("a malformed health request", call(HEALTH, &[], &grpc_message(0, &[0xff])), Status(INTERNAL)),
        ("a malformed range request", call("/etcdserverpb.KV/Range", &[], &grpc_message(0, &[0xff])), Status(INTERNAL)),
    ]
}

/// Commits one violation on a new connection. Returns a description of a wrong reaction.
pub(super) async fn talk(mut peer: Peer, below: Below<'_>) -> Option<String> {
    let mut cases = [connection_errors, stream_errors, rejected_calls][below(3) as usize]();
    let (violation, mut frames, expected) = cases.swap_remove(below(cases.len() as u64) as usize);
    // Frames are processed in order, so the response to this ping shows that the violation was ignored.
    frames.extend(matches!(expected, GoAway(_) | Reset(_)).then(|| frame(PING, 0, 0, b"sentinel")));
    peer.greet(&[]).await?;
    peer.send(frames).await?;
    let reaction = peer.reaction(STREAM).await?;
    if reaction != expected {
        return Some(format!("reacts to {violation} with {reaction:?} instead of {expected:?}"));
    }
    if matches!(expected, GoAway(_)) {
        return None;
    }
    let next = STREAM + 2;
    peer.send([request(next, HEALTH, &[]), data(next, END_STREAM, &grpc_message(0, &[]))]).await?;
    let mut reaction = peer.reaction(next).await?;
    if reaction == Reaction::Nothing {
        reaction = peer.reaction(next).await?;
    }
    (reaction != Status(0)).then(|| format!("responds to a valid call with {reaction:?}, after {violation}"))
}
