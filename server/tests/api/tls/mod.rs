//! End-to-end tests of TLS: which connections are accepted or rejected, and the reloading of changed files.

mod ca_changes;
mod clients;
mod expiry;
mod members;
pub mod pki;
mod revoked_ca;
mod variants;

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::sync::Arc;

use pki::{Ca, Identity};
use rustls::{ClientConfig, ClientConnection, StreamOwned};

use crate::support::{Cluster, Node, TIMEOUT};

/// Where a member has one of its TLS files.
fn file(node: &Node, ending: &str) -> PathBuf {
    node.data().with_extension(ending)
}

/// Members with mutual TLS on all ports, by the flags that kubeadm sets; not started.
pub fn secured(size: usize, ca: &Ca) -> Cluster {
    let mut cluster = Cluster::new(size);
    for node in &mut cluster.nodes {
        node.rewrite_urls("http:", "https:");
        give(node, &ca.issue(|_| {}));
        std::fs::write(file(node, "ca"), ca.pem()).unwrap();
        for prefix in ["", "peer-"] {
            node.add(&format!("--{prefix}client-cert-auth=true"));
            for (flag, ending) in [("cert", "crt"), ("key", "key"), ("trusted-ca", "ca")] {
                node.add(&format!("--{prefix}{flag}-file={}", file(node, ending).display()));
            }
        }
    }
    cluster
}

fn give(node: &Node, identity: &Identity) {
    std::fs::write(file(node, "crt"), &identity.certificates).unwrap();
    std::fs::write(file(node, "key"), &identity.key).unwrap();
}

/// Waits until the ports for clients and those for members have taken a change, for they share their files here.
fn reloaded(node: &mut Node) {
    (0..2).for_each(|_| _ = node.logged("reloaded TLS files"));
}

fn connect(url: &str) -> TcpStream {
    let stream = TcpStream::connect(url.split_once("://").unwrap().1).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    stream
}

/// Whether HTTP is answered at `url`, for a client that shares no code with the server's verifier.
fn served(url: &str, client: &Arc<ClientConfig>) -> io::Result<()> {
    let connection = ClientConnection::new(client.clone(), "127.0.0.1".try_into().unwrap()).unwrap();
    answers(StreamOwned::new(connection, connect(url)))
}

fn answers(mut stream: impl Read + Write) -> io::Result<()> {
    stream.write_all(b"GET /version HTTP/1.1\r\nHost: x\r\n\r\n")?;
    let mut start = [0; 8];
    stream.read_exact(&mut start)?;
    assert_eq!(&start, b"HTTP/1.1");
    Ok(())
}

/// Asserts that the client is not served, and that the log gives this reason.
fn refused(node: &mut Node, url: &str, client: &Arc<ClientConfig>, reason: &str) {
    served(url, client).expect_err(reason);
    let line =
        node.logged(&format!("rejected connection on {} endpoint", if url == node.peer { "peer" } else { "client" }));
    assert!(line.contains(reason), "{reason}: {line}");
}
