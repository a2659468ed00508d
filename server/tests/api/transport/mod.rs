//! Protocol-level tests against real processes: unusual RPCs, plain HTTP, the connection lifecycle, misbehaving
//! clients, and metrics.
//!
//! Tests that use [`ours_and_etcd`] also run against the reference etcd, so their expected responses are etcd's.

mod accounts;
mod budget;
mod calls;
mod connections;
mod http1;
mod lifetime;
mod pages;
mod pressure;
mod protocols;
mod raw;

use std::net::TcpStream;
use std::path::PathBuf;

use crate::support::{Cluster, TIMEOUT, reference};

fn member(program: Option<PathBuf>, flags: &str) -> Cluster {
    let mut cluster = Cluster::new(1);
    let node = &mut cluster.nodes[0];
    flags.split_whitespace().for_each(|flag| node.add(flag));
    if let Some(program) = program {
        node.program = program;
        // It waits for an election even when it is alone.
        node.add("--heartbeat-interval=10");
        node.add("--election-timeout=100");
    }
    eprintln!("asking {}", node.program.display());
    cluster.start();
    cluster
}

/// One member that serves with these flags.
fn ours(flags: &str) -> Cluster {
    member(None, flags)
}

/// The reference comes first: when it fails, the test is wrong.
fn ours_and_etcd(flags: &str) -> impl Iterator<Item = Cluster> {
    reference("etcd").map(Some).into_iter().chain([None]).map(move |program| member(program, flags))
}

fn tcp(endpoint: &str) -> TcpStream {
    let stream = TcpStream::connect(endpoint.strip_prefix("http://").expect("http")).expect("the port is open");
    stream.set_read_timeout(Some(TIMEOUT)).expect("a time limit");
    stream.set_write_timeout(Some(TIMEOUT)).expect("a time limit");
    stream.set_nodelay(true).expect("an option of TCP");
    stream
}
