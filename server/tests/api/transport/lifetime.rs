//! Tests of how a connection ends when its client goes silent or the member stops.

use std::time::{Duration, Instant};

use evenkeel_raw_client::frames::{DATA, PING, WIDE, frame};

use super::ours_and_etcd;
use super::raw::{GO_AWAY, Socket, WATCH, put, request};

#[test]
fn a_silent_connection_ends_and_an_idle_one_that_answers_pings_stays() {
    let clusters: Vec<_> = ours_and_etcd("--grpc-keepalive-interval=1s --grpc-keepalive-timeout=2s").collect();
    std::thread::scope(|threads| {
        for cluster in &clusters {
            for watches in [false, true] {
                let began = Instant::now();
                let mut silent = Socket::to(cluster, WIDE);
                threads.spawn(move || {
                    if watches {
                        silent.begin(1, "Watch/Watch");
                        silent.send(&frame(DATA, 0, 1, &request("Watch/Watch", WATCH)));
                    }
                    assert!(0 < silent.filter(|frame| frame.kind == PING).count());
                    // The default time-out is 20 s.
                    let took = began.elapsed();
                    assert!(Duration::from_secs(3) <= took && took < Duration::from_secs(20), "{took:?}");
                });
            }
            let mut idle = Socket::to(cluster, WIDE);
            threads.spawn(move || {
                (0..4).for_each(|_| _ = idle.until(PING));
                idle.begin(1, "KV/Put");
                idle.finish(1, &put(1));
            });
        }
    });
}

#[test]
fn a_member_that_stops_says_which_calls_it_has_taken() {
    for mut cluster in ours_and_etcd("") {
        let mut socket = Socket::to(&cluster, WIDE);
        socket.begin(5, "KV/Put");
        socket.finish(5, &put(1));
        std::thread::scope(|threads| {
            threads.spawn(|| cluster.nodes[0].terminate());
            // The last stream, and no error: first a warning, for calls may be on their way.
            assert_eq!(socket.until(GO_AWAY).payload[..8], [0x7f, 0xff, 0xff, 0xff, 0, 0, 0, 0]);
            assert_eq!(socket.until(GO_AWAY).payload[..8], [0, 0, 0, 5, 0, 0, 0, 0]);
            socket.0.shutdown(std::net::Shutdown::Write).expect("a socket");
            assert_eq!(socket.count(), 0);
        });
    }
}
