//! Tests of the output for vectored writes.

use bytes::Bytes;
use evenkeel_http2::{Event, Limits};
use proptest::prelude::*;

use crate::wire::{Pair, feed};

#[test]
fn a_large_payload_is_not_copied_unless_the_write_has_to_wait() {
    let mut pair = Pair::new(Limits::default());
    let stream = pair.watch();
    let data = Bytes::from(vec![7; 48 << 10]);
    pair.server.send_data(stream, data.clone(), false);
    let slices = pair.server.vectored_output().unwrap();
    let shared = slices.filter(|slice| data.as_ptr_range().contains(&slice.as_ptr()));
    assert_eq!(shared.map(<[u8]>::len).sum::<usize>(), data.len());
    pair.server.sent(100);
    assert!(!data.is_unique());
    pair.server.output();
    assert!(data.is_unique() && pair.server.vectored_output().is_none());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn every_stream_receives_its_data_after_any_mix_of_partial_writes(
        steps in prop::collection::vec((0..6_usize, prop_oneof![0..20_usize, 16_380..16_410_usize, 0..150_000_usize]), 1..30),
    ) {
        let mut pair = Pair::new(Limits { stream_window: 1 << 30, connection_window: 1 << 30, ..Limits::default() });
        let streams = [pair.watch(), pair.watch()];
        let (mut expected, mut wire) = ([Vec::new(), Vec::new()], Vec::new());
        for (step, len) in steps.into_iter().chain([(3, usize::MAX); 30]) {
            if step < 3 {
                let data = Vec::from_iter((len..2 * len).map(|number| (number % 251) as u8));
                expected[step % 2].extend_from_slice(&data);
                match step {
                    2 => pair.server.send_slice(streams[0], &data),
                    _ => pair.server.send_data(streams[step], data.into(), false),
                }
                continue;
            }
            let joined = pair.server.vectored_output().filter(|_| step < 5).map(|all| Vec::from_iter(all).concat());
            let mut output = joined.unwrap_or_else(|| pair.server.output().to_vec());
            output.truncate(len);
            pair.server.sent(output.len());
            wire.append(&mut output);
        }
        let mut received = [Vec::new(), Vec::new()];
        for event in feed(&mut pair.client, &wire, pair.now).unwrap() {
            if let Event::Data { stream, data, .. } = event {
                received[usize::from(stream == streams[1])].extend_from_slice(&data);
            }
        }
        prop_assert!(received == expected);
    }
}
