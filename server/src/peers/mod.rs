//! The protocol between members.
//!
//! Start reading at [`message`], which encodes and decodes all peer traffic. Besides Raft messages, there are peer RPCs
//! ([`ask`]) and Raft [`snapshot`] transfers. [`contacts`] tracks which peers are in contact. The connections are in
//! `ports/peers`.
//!
//! Imports `disk`, `consensus`, `state` and `env`.

pub mod ask;
pub mod contacts;
pub mod message;
pub mod snapshot;
