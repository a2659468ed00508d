//! The connections to a server, and the requests that are sent on them.

pub mod connection;
pub mod gateway;
pub mod kubernetes;
pub mod workload;
