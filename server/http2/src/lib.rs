//! HTTP/2 (RFC 9113) for both ends of a connection, and gRPC's framing on top. No I/O, clock, task or chance.
//!
//! The owner of a [`Connection`] goes round these duties:
//! 1. While [`Connection::wants_input`], read, and call [`Connection::receive`] until it has no event.
//! 2. [`Connection::grant`] what was consumed, and send. Sending never refuses: [`Connection::queued`] says when to pause.
//! 3. Write [`Connection::output`], report it as [`Connection::sent`], and take every [`Connection::next_drained`].
//! 4. Ask [`Connection::next_tick`] anew, and call [`Connection::tick`] then.
//!
//! It takes what Go's gRPC server takes, such as an `:authority` of any kind or none. What a peer can make it hold or do
//! is bounded by [`Limits`], and no frame makes it walk all streams.
//!
//! Left out on purpose: server push, priorities (checked, then ignored), and the upgrade from HTTP/1.1.

mod connection;
mod error;
mod floods;
mod frame;
pub mod grpc;
mod headers;
mod hpack;
mod limits;
mod output;
mod queue;
mod streams;

pub use connection::{Connection, Event};
pub use error::{Error, ErrorCode, OpenError};
pub use frame::{PREFACE, StreamId};
pub use headers::Headers;
pub use limits::Limits;
