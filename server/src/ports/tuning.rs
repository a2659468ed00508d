//! How connections behave, and what ends one.
//!
//! A client that gives up calls, repeats itself or is slow keeps its connection, and the watches on it. So our HTTP/2
//! library's limits are set to what only a flood reaches:
//!
//! | what ends a connection | from |
//! |---|---|
//! | calls given up before we have looked at them | `ABANDONED_STREAMS_MAX` |
//! | frames for calls that had ended, over its whole life | `LATE_FRAMES_MAX` |
//! | small messages that nobody has read | about 135,000: half of `CONNECTION_WINDOW_BYTES`, at 256 bytes each. Long-lived streams take in what clients ask at once, see `service/intake.rs` |
//! | metadata of one call | `HEADER_LIST_BYTES` refuses the call, some times more the connection |
//! | empty `DATA` frames that do not end a call, over its whole life | 100, fixed by the library; no gRPC library sends them |
//! | a ping that is not answered | [`Tuning::ping_timeout`] |
//!
//! Clients may ping as often as they like: pings are answered by the transport, never with `too_many_pings`.

use std::sync::Arc;
use std::time::Duration;

use hyper_util::rt::{TokioExecutor, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use prometheus::IntCounter;

use crate::config::Config;
use crate::env::files::{self, Files, Guests};

/// Room for a request of the largest usual size without waiting for the window to open.
const STREAM_WINDOW_BYTES: u32 = 2 << 20;
/// The library reads all that has come before anybody can look at it: 20 seconds of renewals of 3,000 leases, repeated every
/// half second, after this machine has stood still.
const CONNECTION_WINDOW_BYTES: u32 = 64 << 20;
const FRAME_BYTES: u32 = 64 << 10;
/// Answers waiting per stream.
const SEND_BUFFER_BYTES: usize = 1 << 20;
/// As much as Go's server takes in HTTP/1; tokens can be long.
const HEADER_LIST_BYTES: u32 = 1 << 20;
/// All that a client called in seconds during which this machine stood still, and has given up since.
const ABANDONED_STREAMS_MAX: usize = 1 << 16;
/// A connection may live for months.
const LATE_FRAMES_MAX: usize = 1 << 18;
/// A client must have sent its HTTP/1 request line and headers by then, or a first byte of whatever it speaks.
pub(super) const HEADER_TIMEOUT: Duration = Duration::from_secs(10);

/// What gRPC for Go does when nothing else was asked for.
const USUAL_PING_INTERVAL: Duration = Duration::from_secs(2 * 60 * 60);
const USUAL_PING_TIMEOUT: Duration = Duration::from_secs(20);
/// And the most often that it pings.
const PING_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// The limits and time-outs of one port's connections.
#[derive(Clone, Debug)]
pub struct Tuning {
    /// HTTP/2 streams open at once on one connection; `None` is any number.
    pub streams_max: Option<u32>,
    /// Ping a quiet connection this often; `None` is never.
    pub ping_interval: Option<Duration>,
    /// Cut a connection whose ping is unanswered for this long.
    pub ping_timeout: Duration,
    /// Who comes here.
    pub guests: Guests,
    /// Has a seat for each connection. Others wait.
    pub files: Arc<Files>,
    /// Counts bytes that went out.
    pub sent: Option<IntCounter>,
    /// Counts bytes that came in.
    pub received: Option<IntCounter>,
}

impl Tuning {
    /// For a port that only these use.
    pub fn new(guests: Guests) -> Tuning {
        Tuning {
            streams_max: Some(128),
            ping_interval: None,
            ping_timeout: USUAL_PING_TIMEOUT,
            guests,
            files: files::of_this_process(),
            sent: None,
            received: None,
        }
    }

    /// For clients, as the flags want it. Zero is what it is to etcd: no limit of streams; and the usual pings, whichever of
    /// their two times it is.
    pub fn of_clients(config: &Config) -> Tuning {
        let (interval, timeout) = (config.grpc_keepalive_interval, config.grpc_keepalive_timeout);
        let usual = interval.is_zero() || timeout.is_zero();
        Tuning {
            streams_max: Some(config.max_concurrent_streams).filter(|streams| ![0, u32::MAX].contains(streams)),
            ping_interval: Some(if usual { USUAL_PING_INTERVAL } else { interval.max(PING_INTERVAL_MIN) }),
            ping_timeout: if usual { USUAL_PING_TIMEOUT } else { timeout },
            ..Tuning::new(Guests::Clients)
        }
    }

    pub(super) fn builder(&self) -> Builder<TokioExecutor> {
        let mut builder = Builder::new(TokioExecutor::new());
        builder.http1().timer(TokioTimer::new()).header_read_timeout(HEADER_TIMEOUT);
        builder
            .http2()
            .timer(TokioTimer::new())
            .max_concurrent_streams(self.streams_max)
            .keep_alive_interval(self.ping_interval)
            .keep_alive_timeout(self.ping_timeout)
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .max_frame_size(FRAME_BYTES)
            .max_send_buf_size(SEND_BUFFER_BYTES)
            .max_header_list_size(HEADER_LIST_BYTES)
            .max_pending_accept_reset_streams(ABANDONED_STREAMS_MAX)
            .max_local_error_reset_streams(LATE_FRAMES_MAX);
        builder
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zeros_mean_to_clients_what_they_mean_with_etcd() {
        let hours = Duration::from_secs(7_200);
        let second = Duration::from_secs(1);
        let check = |streams, interval, timeout, expected| {
            let config = Config {
                max_concurrent_streams: streams,
                grpc_keepalive_interval: interval,
                grpc_keepalive_timeout: timeout,
                ..Config::default()
            };
            let Tuning { streams_max, ping_interval, ping_timeout, .. } = Tuning::of_clients(&config);
            assert_eq!((streams_max, ping_interval.unwrap(), ping_timeout), expected);
        };
        check(0, 9 * second, 3 * second, (None, 9 * second, 3 * second));
        check(1, Duration::ZERO, 3 * second, (Some(1), hours, 20 * second));
        check(u32::MAX, 9 * second, Duration::ZERO, (None, hours, 20 * second));
        check(u32::MAX - 1, second / 9, second / 9, (Some(u32::MAX - 1), second, second / 9));
    }
}
