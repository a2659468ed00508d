//! Tests that gRPC messages, timeouts and status texts round-trip through their encodings, and that invalid input is
//! rejected with the error texts of grpc-go.

use std::time::Duration;

use bytes::Bytes;
use evenkeel_http2::grpc::{Deframer, decode_text, encode_text, format_timeout, gzip, parse_timeout, prefix};
use proptest::collection::vec;
use proptest::prelude::*;

fn framed(message: &[u8], is_packed: bool) -> Vec<u8> {
    let body = if is_packed { gzip(message) } else { message.to_vec() };
    [&prefix(body.len(), is_packed)[..], &body].concat()
}

proptest! {
    #[test]
    fn messages_survive_any_cut(
        messages in vec((vec(any::<u8>(), 0..60), prop::bool::weighted(0.1)), 0..8),
        piece_bytes in 1..100usize,
        taken_at_once in 0..4usize,
    ) {
        let bytes: Vec<u8> = messages.iter().flat_map(|(message, is_packed)| framed(message, *is_packed)).collect();
        let (mut deframer, mut taken) = (Deframer::new(200, true), Vec::new());
        for piece in bytes.chunks(piece_bytes) {
            deframer.push(Bytes::copy_from_slice(piece));
            taken.extend((0..taken_at_once).filter_map(|_| deframer.next_message().unwrap()));
        }
        taken.extend(std::iter::from_fn(|| deframer.next_message().unwrap()));
        prop_assert!(taken.iter().eq(messages.iter().map(|(message, _)| message)));
        prop_assert_eq!(deframer.buffered(), 0);
    }

    #[test]
    fn a_timeout_is_rounded_up_by_little(nanos in 0..1u64 << 62, shift in 0..63) {
        let timeout = Duration::from_nanos(nanos >> shift);
        let read = parse_timeout(format_timeout(timeout).as_bytes()).unwrap();
        prop_assert!((timeout..=timeout + timeout / 99_999).contains(&read));
    }

    #[test]
    fn texts_survive(text in ".*") {
        prop_assert_eq!(decode_text(encode_text(&text).as_bytes()), text);
    }
}

#[test]
fn a_whole_message_is_shared_and_a_part_pins_nothing() {
    let input = Bytes::from([&framed(b"whole", false)[..], &prefix(1 << 30, false), b"part"].concat());
    let mut deframer = Deframer::new(usize::MAX, false);
    deframer.push(input.clone());
    assert_eq!(deframer.next_message().unwrap().unwrap().as_ptr(), input[5..].as_ptr());
    assert!(allocation_counter::measure(|| assert_eq!(deframer.next_message(), Ok(None))).bytes_total < 100);
    assert!(input.is_unique());
    assert_eq!((deframer.buffered(), deframer.missing()), (9, (1 << 30) - 4));
}

#[test]
fn wrong_messages_are_refused() {
    for (bytes, gzip, code, text) in [
        (prefix(101, false).to_vec(), false, 8, "received message larger than max (101 vs. 100)"),
        (framed(&[0; 101], true), true, 8, "received message after decompression larger than max 100"),
        (framed(b"a", true), false, 13, "compressed flag set with identity or empty encoding"),
        (vec![2, 0, 0, 0, 0], true, 13, "received unexpected payload format 2"),
        (
            [&prefix(10, true)[..], &[0; 10]].concat(),
            true,
            13,
            "failed to decompress the message: gzip: invalid header",
        ),
    ] {
        let mut deframer = Deframer::new(100, gzip);
        deframer.push(bytes.into());
        let refusal = deframer.next_message().unwrap_err();
        assert_eq!((refusal.code, refusal.message), (code, format!("grpc: {text}")));
    }
}

#[test]
fn spellings_are_those_of_grpc() {
    for (text, nanos) in [("0n", 0), ("2m", 2_000_000), ("1M", 60_000_000_000), ("99999999H", i64::MAX as u64)] {
        assert_eq!(parse_timeout(text.as_bytes()), Some(Duration::from_nanos(nanos)));
    }
    for wrong in ["", "S", "5", "5s", "-5S", "123456789n"] {
        assert_eq!(parse_timeout(wrong.as_bytes()), None, "{wrong}");
    }
    assert_eq!([Duration::from_secs(5), Duration::MAX].map(format_timeout), ["5000000u", "2562048H"]);
    assert_eq!(encode_text("5 % é\n "), "5 %25 %C3%A9%0A%20");
    assert_eq!(decode_text(b"%zz%c3%a9%4"), "%zzé%4");
}
