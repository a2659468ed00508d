//! Tests of unusual and invalid RPCs. Each test uses one connection, so an invalid RPC may fail only its own stream.

use std::io::Write;
use std::time::{Duration, Instant};

use evenkeel_proto::etcdserverpb as pb;
use evenkeel_raw_client::frames::{self, prefixed};

use super::raw::{Answer, Client, WATCH, path, put, request};
use super::{ours, ours_and_etcd};

/// One of the frequent calls, and one of the rare.
const UNARY: [(&str, &str); 2] = [("KV/Range", "key: 'k'"), ("Maintenance/Status", "")];
const STREAMS: [&str; 2] = ["Watch/Watch", "Lease/LeaseKeepAlive"];
const GZIP: &[(&str, &str)] = &[("grpc-encoding", "gzip")];
const TOO_LATE: &str = "200 4 context deadline exceeded";

/// `…` stands for the words of a library.
#[track_caller]
fn check(case: impl std::fmt::Debug, answer: Answer, expected: &str) {
    let status = answer.status();
    let is_right = expected.strip_suffix('…').map_or(status == expected, |start| status.starts_with(start));
    assert!(is_right, "{case:?}: {status:?}, not {expected:?}");
}

fn packed(message: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(&message[5..]).unwrap();
    prefixed(1, &encoder.finish().unwrap())
}

#[test]
fn odd_fields_are_taken_and_wrong_ones_refused() {
    let cases: &[(&str, &[&str], &str)] = &[
        (":authority", &["", "#initially=[http://a:1;b:2]", "/run/a b.sock", "a:1,b:2", "u@[::1%lo]", "ü"], "200 0"),
        ("content-type", &["application/grpc+proto", "application/grpc;a=b"], "200 0"),
        ("user-agent", &["", "ü"], "200 0"),
        ("grpc-encoding", &["identity"], "200 0"),
        ("grpc-encoding", &["lz4"], r#"200 12 grpc: Decompressor is not installed for grpc-encoding "lz4""#),
        ("grpc-timeout", &["99999999H", "1M", "60S", "60000m", "60000000u"], "200 0"),
        ("grpc-timeout", &["", "1", "S", "1x", "-1S", "+1S", "123456789S"], "400 13 malformed grpc-timeout: …"),
        (":method", &["GET"], r#"405 13 Received a HEADERS frame with :method "GET" which should be POST"#),
        (":path", &["/a.B/C"], "200 12 unknown service a.B"),
        (":path", &["/etcdserverpb.KV/No"], "200 12 unknown method No for service etcdserverpb.KV"),
        (":path", &["/etcdserverpb.Auth/No"], "200 12 unknown method No for service etcdserverpb.Auth"),
        (":path", &["/x"], r#"200 12 malformed method name: "/x""#),
        (":path", &["/", "etcdserverpb.KV/Range"], "200 12 malformed method name: …"),
        ("connection", &["close"], "ProtocolError"),
    ];
    for cluster in ours_and_etcd("") {
        let mut client = Client::to(&cluster);
        for (name, text) in UNARY {
            for &(field, values, expected) in cases {
                for value in values {
                    check((name, field, value), client.call(name, &[(field, value)], &request(name, text)), expected);
                }
            }
            // etcd says 415 on a plain port, and 404 with TLS.
            for kind in ["text/plain", "application/grpc-web"] {
                let answer = client.call(name, &[("content-type", kind)], &request(name, text));
                assert!(["404", "415"].contains(&answer.field(":status")), "{kind}: {answer:?}");
            }
        }
    }
}

/// The reference insists on an authority.
#[test]
fn a_call_needs_neither_authority_nor_te() {
    let cluster = ours("");
    let mut client = Client::to(&cluster);
    for (name, text) in UNARY {
        let path = path(name);
        let mut fields = frames::call(&path);
        fields.retain(|(field, _)| ![":authority", "te"].contains(field));
        let stream = client.send(&fields, &request(name, text), true);
        check(name, client.end(stream), "200 0");
    }
}

#[test]
fn metadata_may_have_15_mebibytes() {
    let large = "X".repeat(15 << 20);
    for cluster in ours_and_etcd("") {
        let mut client = Client::to(&cluster);
        for (name, text) in UNARY {
            check(name, client.call(name, &[("baggage", &large)], &request(name, text)), "200 0");
        }
    }
}

#[test]
fn a_unary_call_is_its_first_message() {
    for cluster in ours_and_etcd("") {
        let mut client = Client::to(&cluster);
        for (name, text) in UNARY {
            check(name, client.call(name, &[], &[]), "200 2 EOF");
            check(name, client.call(name, &[], &[0, 0]), "200 2 EOF");
            check(name, client.call(name, &[], &put(9)[..9]), "200 2 unexpected EOF");
            check(name, client.call(name, &[], &request(name, text).repeat(2)), "200 0");
            let never_ended = client.open(name, &[], &request(name, text), false);
            check(name, client.end(never_ended), "200 0");
        }
        check("two puts", client.call("KV/Put", &[], &[put(1), put(2)].concat()), "200 0");
        let (read, _) = client.ok("KV/Range", "key: 'k'").message::<pb::RangeResponse>().unwrap();
        assert_eq!((read.kvs[0].version, read.kvs[0].value.len()), (1, 1));
    }
}

#[test]
fn a_message_that_cannot_be_read_ends_its_call() {
    let large = prefixed(0, &vec![0; 3 << 20]);
    let garbage = prefixed(0, &[0xff]);
    let too_large = "200 8 grpc: received message larger than max (3145728 vs. 2097152)";
    let cases = [
        (GZIP, packed(&large), "200 8 grpc: received message after decompression larger than max 2097152"),
        (GZIP, prefixed(1, &[b'x'; 20]), "200 13 grpc: failed to decompress the message: …"),
        (&[], large[..5].to_vec(), too_large),
        (&[], large, too_large),
        (&[], prefixed(1, b"x"), "200 13 grpc: compressed flag set with identity or empty encoding"),
        (&[], prefixed(2, b""), "200 13 grpc: received unexpected payload format 2"),
    ];
    for cluster in ours_and_etcd("") {
        let mut client = Client::to(&cluster);
        for name in [UNARY.map(|(name, _)| name), STREAMS].concat() {
            cases.iter().for_each(|(odd, body, expected)| check(name, client.call(name, odd, body), expected));
        }
        for (name, _) in UNARY {
            check(name, client.call(name, &[], &garbage), "200 13 grpc: error unmarshalling request: …");
        }
        for name in STREAMS {
            check(name, client.call(name, &[], &garbage), "200 13 grpc: failed to unmarshal the received message: …");
            check(name, client.call(name, &[], &put(9)[..9]), "200 13 unexpected EOF");
        }
        check("a put", client.call("KV/Put", &[], &put(1_800_000)), "200 3 etcdserver: request is too large");
    }
}

#[test]
fn the_server_keeps_a_deadline() {
    for cluster in ours_and_etcd("") {
        let mut client = Client::to(&cluster);
        check("no time at all", client.call("KV/Put", &[("grpc-timeout", "0n")], &put(1)), TOO_LATE);
        let (written, _) = client.ok("KV/Put", "key: 'k'").message::<pb::PutResponse>().unwrap();
        assert_eq!(written.header.unwrap().revision, 2, "what came too late was not done");

        for (name, body) in [("KV/Range", Vec::new()), ("Watch/Watch", request("Watch/Watch", WATCH))] {
            let began = Instant::now();
            let stream = client.open(name, &[("grpc-timeout", "100m")], &body, false);
            // In etcd the status races with a reset.
            let status = client.end(stream).status();
            assert!(status == TOO_LATE || status.ends_with("Cancel"), "{name}: {status}");
            assert!(Duration::from_millis(100) <= began.elapsed());
        }
    }
}

#[test]
fn who_compresses_is_answered_so_and_nobody_else() {
    for cluster in ours_and_etcd("") {
        let mut client = Client::to(&cluster);
        let plain = client.watch();
        let gzip = client.open(STREAMS[0], GZIP, &packed(&request(STREAMS[0], WATCH)), false);
        assert!(client.next::<pb::WatchResponse>(gzip).0.created);
        check("a put", client.call("KV/Put", GZIP, &packed(&put(100_000))), "200 0");
        let (event, is_packed) = client.next::<pb::WatchResponse>(gzip);
        assert!(is_packed && event.events[0].kv.as_ref().unwrap().value == vec![b'v'; 100_000]);
        assert!(client.next(plain) == (event, false));

        for (name, text) in [UNARY[0], UNARY[1], (STREAMS[1], "ID: 1")] {
            let plain = request(name, text);
            let accepts = &[("grpc-accept-encoding", "gzip")][..];
            for (odd, body, encoding) in
                [(GZIP, &packed(&plain), "gzip"), (GZIP, &plain, "gzip"), (accepts, &plain, "")]
            {
                let mut answer = client.call(name, odd, body);
                assert_eq!(answer.field("grpc-encoding"), encoding, "{name}");
                assert_eq!(answer.message(), Some(((), encoding == "gzip")), "{name}");
                check(name, answer, "200 0");
            }
        }
    }
}
