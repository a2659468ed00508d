//! The protocol of a connection. Everything above this interface is the same for HTTP/2, HTTP/1 and WebSocket.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use evenkeel_http2::{Error, ErrorCode, Event, Headers, StreamId};

use super::ListenerConfig;
use crate::transport::http1;

/// The protocol with which a client begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Protocol {
    /// HTTP/1.0 or HTTP/1.1, which can become a WebSocket.
    Http1,
    /// HTTP/2 with prior knowledge.
    Http2,
}

/// The state machine of a protocol. [`evenkeel_http2::Connection`] documents the methods.
pub(super) enum Wire {
    Http1(Box<http1::Connection>),
    Http2(Box<evenkeel_http2::Connection>),
}

/// Defines the methods that both protocols have.
macro_rules! delegate {
    ($(fn $name:ident($this:ty $(, $argument:ident: $kind:ty)*) $(-> $result:ty)?;)*) => {$(
        #[allow(clippy::needless_arbitrary_self_type, reason = "the macro takes both kinds of reference")]
        pub fn $name(self: $this $(, $argument: $kind)*) $(-> $result)? {
            match self {
                Wire::Http1(wire) => wire.$name($($argument),*),
                Wire::Http2(wire) => wire.$name($($argument),*),
            }
        }
    )*};
}

impl Wire {
    pub fn new(protocol: Protocol, listener: &ListenerConfig) -> Wire {
        let now = listener.clock.monotonic();
        match protocol {
            Protocol::Http1 => Wire::Http1(Box::new(
                http1::Connection::new(now, listener.clock.wall()).with_mutants(listener.mutants()),
            )),
            Protocol::Http2 => Wire::Http2(Box::new(evenkeel_http2::Connection::server(listener.limits.clone(), now))),
        }
    }

    delegate! {
        fn wants_input(&Self) -> bool;
        fn headers(&Self) -> &Headers;
        fn unfinished_header_bytes(&Self) -> usize;
        fn streams(&Self) -> usize;
        fn stream_window(&Self) -> usize;
        fn grant(&mut Self, stream: StreamId, bytes: usize);
        fn send_headers(&mut Self, stream: StreamId, fields: &[(&[u8], &[u8])], end: bool);
        fn send_data(&mut Self, stream: StreamId, data: Bytes, end: bool);
        fn reset(&mut Self, stream: StreamId, code: ErrorCode);
        fn queued(&Self, stream: StreamId) -> usize;
        fn total_queued(&Self) -> usize;
        fn next_drained(&mut Self) -> Option<StreamId>;
        fn output(&mut Self) -> &[u8];
        fn sent(&mut Self, bytes: usize);
        fn buffer_bytes(&Self) -> usize;
        fn release_buffers(&mut Self, is_short: bool);
        fn next_tick(&Self) -> Option<Duration>;
        fn tick(&mut Self, now: Duration) -> Result<(), Error>;
        fn go_away(&mut Self, now: Duration);
        fn abort(&mut Self, error: Error) -> Error;
        fn is_done(&Self) -> bool;
    }

    pub fn http1(&mut self) -> Option<&mut http1::Connection> {
        if let Wire::Http1(wire) = self { Some(wire) } else { None }
    }

    pub fn http2(&mut self) -> Option<&mut evenkeel_http2::Connection> {
        if let Wire::Http2(wire) = self { Some(wire) } else { None }
    }

    pub fn receive(&mut self, input: &mut BytesMut, now: Duration) -> Result<Option<Event>, Error> {
        match self {
            Wire::Http1(wire) => Ok(wire.receive(input, now)),
            Wire::Http2(wire) => wire.receive(input, now),
        }
    }

    /// Returns whether input that had to wait can now be received.
    pub fn can_resume(&self) -> bool {
        matches!(self, Wire::Http1(wire) if wire.can_resume())
    }

    pub fn send_slice(&mut self, stream: StreamId, data: &[u8]) {
        match self {
            Wire::Http1(wire) => wire.send_data(stream, Bytes::copy_from_slice(data), false),
            Wire::Http2(wire) => wire.send_slice(stream, data),
        }
    }

    pub fn end_with_trailers(&mut self, stream: StreamId, trailers: &[(&[u8], &[u8])]) {
        match self {
            Wire::Http1(wire) => wire.reset(stream, ErrorCode::InternalError),
            Wire::Http2(wire) => wire.end_with_trailers(stream, trailers),
        }
    }

    pub fn is_window_exhausted(&self, stream: StreamId) -> bool {
        matches!(self, Wire::Http2(wire) if wire.is_window_exhausted(stream))
    }

    pub fn vectored_output(&mut self) -> Option<impl Iterator<Item = &[u8]>> {
        self.http2()?.vectored_output()
    }
}
