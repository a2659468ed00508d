//! A sans-I/O implementation of HTTP/2 (RFC 9113) for clients and servers, with gRPC message framing on top. The crate
//! performs no I/O, reads no clock, spawns no tasks and uses no randomness.
//!
//! The owner of a [`Connection`] drives it in a loop:
//! 1. While [`Connection::wants_input`] is true, read from the socket and call [`Connection::receive`] until it returns
//!    no event.
//! 2. Call [`Connection::grant`] for the data that was consumed, and send. Sending never fails, so use
//!    [`Connection::queued`] to apply backpressure.
//! 3. Write [`Connection::output`] to the socket, report the written bytes with [`Connection::sent`], and call
//!    [`Connection::next_drained`] until it returns `None`.
//! 4. Query [`Connection::next_tick`] again, and call [`Connection::tick`] at that time.
//!
//! The server accepts what the grpc-go server accepts, such as an arbitrary or missing `:authority`. [`Limits`] bounds
//! the memory and work that a peer can cause, and no frame triggers a scan of all streams.
//!
//! Server push, priorities (validated, then ignored) and the upgrade from HTTP/1.1 are deliberately not supported.

mod connection;
mod error;
mod floods;
mod frame;
pub mod grpc;
mod headers;
mod hpack;
mod limits;
mod output;
pub mod passive;
mod queue;
mod streams;

pub use connection::{Connection, Event};
pub use error::{Error, ErrorCode, OpenError};
pub use frame::{PREFACE, StreamId};
pub use headers::Headers;
pub use limits::Limits;
