//! What members say to each other.
//!
//! Begin with [`message`]: every byte between members passes it. Beside Raft's messages there are questions ([`ask`]) and
//! [`snapshot`]s; [`contacts`] knows who has been heard. The sockets are in `ports/peers`.
//!
//! Imports `disk`, `consensus`, `state` and `env`.

pub mod ask;
pub mod contacts;
pub mod message;
pub mod snapshot;
