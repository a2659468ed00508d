//! End-to-end tests of what clients see: the RPCs, authentication, TLS and HTTP/2.
#![cfg(not(madsim))]
#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "uses real processes, files and time")]

mod auth;
mod client;
mod concurrency;
mod differential;
mod etcd_client;
mod etcdctl;
mod gateway;
mod migration;
mod proxy;
#[path = "../support/mod.rs"]
mod support;
mod tls;
mod tracing;
mod transport;
