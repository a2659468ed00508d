//! End-to-end tests of the client library against Evenkeel, and against the reference etcd if it is available.

/// Makes two tests of each of these functions, which take the [`Server`].
macro_rules! on_both {
    ($($name:ident),* $(,)?) => {$(
        mod $name {
            #[test]
            fn evenkeel() {
                crate::client::run(Box::pin(super::$name(crate::client::Server(None))));
            }

            #[test]
            fn etcd() {
                let Some(etcd) = crate::support::reference("etcd") else { return };
                crate::client::run(Box::pin(super::$name(crate::client::Server(Some(etcd)))));
            }
        }
    )*};
}

mod calls;
mod failures;
mod locks;
mod security;
mod watches;
mod way;

use std::path::PathBuf;
use std::time::Duration;

use evenkeel_client::{Client, ConnectOptions, Error, KeyValue, Messages, ResponseHeader};
use futures_util::future::LocalBoxFuture;

use crate::support::{Cluster, TIMEOUT};

fn run(test: LocalBoxFuture<'_, ()>) {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    runtime.block_on(async { tokio::time::timeout(TIMEOUT, test).await.expect("the test hangs") });
}

/// The program, if it is not ours.
struct Server(Option<PathBuf>);

impl Server {
    /// Not started.
    fn cluster(&self, size: usize) -> Cluster {
        let mut cluster = Cluster::new(size);
        for node in &mut cluster.nodes {
            node.program = self.0.clone().unwrap_or(node.program.clone());
            node.add(if size == 1 { "--election-timeout=100" } else { "--election-timeout=400" });
            node.add("--heartbeat-interval=20");
            node.add("--bcrypt-cost=4");
        }
        cluster
    }

    async fn serving(&self, size: usize) -> (Cluster, Client) {
        let mut cluster = self.cluster(size);
        cluster.start();
        let client = connect(&cluster.endpoints(), options()).await;
        (cluster, client)
    }
}

const fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// Quick to move, slow to give up, and without pings, which would hide a health check that does not work.
fn options() -> ConnectOptions {
    let options = ConnectOptions::new().with_timeout(TIMEOUT).with_connect_timeout(TIMEOUT).without_keep_alive();
    options.with_health_check(millis(100), millis(200)).with_backoff(millis(5), millis(50))
}

async fn connect(endpoints: &[String], options: ConnectOptions) -> Client {
    Client::connect(endpoints, Some(options)).await.unwrap()
}

fn revision(header: Option<&ResponseHeader>) -> i64 {
    header.unwrap().revision()
}

/// A put that may happen more than once, where leaders change. Gives the revision of the last.
async fn insist(client: &Client, key: &str) -> i64 {
    loop {
        match tokio::time::timeout(millis(500), client.put(key, "", None)).await {
            Ok(Err(Error::InDoubt(_))) | Err(_) => {}
            Ok(put) => return revision(put.unwrap().header()),
        }
    }
}

async fn stored(client: &Client, key: &str) -> Option<KeyValue> {
    client.get(key, None).await.unwrap().take_kvs().pop()
}

async fn next<T>(messages: &mut Messages<T>) -> T {
    messages.message().await.unwrap().unwrap()
}

#[track_caller]
fn refused<T>(result: Result<T, Error>, text: &str) {
    let error = result.err().expect(text);
    assert!(matches!(error, Error::Refused(_)) && error.message().contains(text), "{error:?}");
}

/// Waits for what nobody announces.
async fn until(mut holds: impl AsyncFnMut() -> bool) {
    while !holds().await {
        tokio::time::sleep(millis(5)).await;
    }
}
