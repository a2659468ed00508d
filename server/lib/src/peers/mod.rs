//! The protocol between members.
//!
//! Start reading at [`message`], which encodes and decodes all peer traffic. Besides Raft messages, there are peer RPCs
//! ([`rpcs`]) and Raft [`snapshot`] transfers. [`contacts`] tracks which peers are in contact, and [`relay`]
//! sends all messages, through other members if necessary. The connections are in `ports/peers`.
//!
//! Imports `disk`, `consensus`, `state` and `env`.

pub mod contacts;
pub mod message;
pub mod relay;
pub mod rpcs;
pub mod snapshot;
