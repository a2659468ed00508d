//! The passive reader follows a connection however its bytes are split, and its frames are valid in any HPACK state.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use evenkeel_http2::passive::{Content, Reader, trailers};
use evenkeel_http2::{Connection, Error, Event, Limits};

fn drain(connection: &mut Connection) -> Vec<u8> {
    let bytes = connection.output().to_vec();
    connection.sent(bytes.len());
    bytes
}

#[test]
fn units_have_the_bytes_that_were_sent_and_their_content() {
    let mut client = Connection::client(Limits::default(), Duration::ZERO);
    let long = vec![b'x'; 40_000];
    for path in [b"/one", b"/two", b"/one"] {
        let stream =
            client.open(&[(b":method", b"POST"), (b":scheme", b"http"), (b":path", path), (b"long", &long)], false);
        client.send_data(stream.unwrap(), Bytes::from_static(b"body"), true);
    }
    let sent = drain(&mut client);
    for size in [1_000, 7, sent.len()] {
        let mut reader = Reader::new(true);
        let mut input = BytesMut::new();
        let mut forwarded = Vec::new();
        let mut seen = String::new();
        for chunk in sent.chunks(size) {
            input.extend_from_slice(chunk);
            while let Some(unit) = reader.next_unit(&mut input).unwrap() {
                forwarded.extend_from_slice(&unit.bytes);
                seen += &match &unit.content {
                    Content::Headers(headers) => format!(" {}", headers.get(":path").unwrap().escape_ascii()),
                    Content::Data(data) => format!(":{}:{}:{}", data.escape_ascii(), unit.is_last, unit.refund()[12]),
                    Content::Reset | Content::Other => String::new(),
                };
            }
        }
        assert_eq!((forwarded == sent, seen.as_str()), (true, " /one:body:true:4 /two:body:true:4 /one:body:true:4"));
    }
}

#[test]
fn another_protocol_is_recognized_and_left_untouched() {
    let mut input = BytesMut::from("POST /v3");
    assert_eq!((Reader::new(true).next_unit(&mut input).unwrap_err(), &input[..]), (Error::Preface, &b"POST /v3"[..]));
}

#[test]
fn inserted_trailers_do_not_disturb_later_headers() {
    let now = Duration::ZERO;
    let mut client = Connection::client(Limits::default(), now);
    let mut server = Connection::server(Limits::default(), now);
    let streams =
        [(); 2].map(|()| client.open(&[(b":method", b"POST"), (b":scheme", b"http"), (b":path", b"/")], true).unwrap());
    let mut requests = BytesMut::from(&drain(&mut client)[..]);
    while server.receive(&mut requests, now).unwrap().is_some() {}
    let mut responses = BytesMut::new();
    for stream in streams {
        server.send_headers(stream, &[(b":status", b"200"), (b"indexed", b"kept")], false);
        responses.extend_from_slice(&drain(&mut server));
        responses.extend_from_slice(&trailers(stream, &[(b"indexed", b"inserted")]));
    }
    let mut seen = Vec::new();
    while let Some(event) = client.receive(&mut responses, now).unwrap() {
        if let Event::Headers { end, .. } = event {
            seen.push(format!("{} {end}", client.headers().get("indexed").unwrap().escape_ascii()));
        }
    }
    assert_eq!(seen, ["kept false", "inserted true", "kept false", "inserted true"]);
}
