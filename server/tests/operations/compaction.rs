//! End-to-end tests of auto-compaction.

use std::time::{Duration, Instant};

use etcd_client::{Client, Error, GetOptions, WatchOptions};
use tokio::time::timeout;

use crate::support::{Cluster, TIMEOUT};

const RETENTION: Duration = Duration::from_secs(2);

#[tokio::test]
async fn old_history_goes_by_itself_and_young_history_stays() {
    let mut cluster = Cluster::new(1);
    cluster.nodes[0].add(&format!("--auto-compaction-retention={}s", RETENTION.as_secs()));
    cluster.start();
    let mut client = Client::connect(cluster.endpoints(), None).await.unwrap();
    let mut written: Vec<(i64, Instant)> = Vec::new();
    let at = |revision| Some(GetOptions::new().with_revision(revision));
    let compacted = loop {
        let before = Instant::now();
        let revision = client.put("k", "v", None).await.unwrap().header().unwrap().revision();
        written.push((revision, before));
        let first = written[0].0;
        match client.get("k", at(first)).await {
            Ok(_) => assert!(written[0].1.elapsed() < TIMEOUT, "history stays for ever"),
            Err(Error::GRpcStatus(status)) => {
                assert_eq!(status.message(), "etcdserver: mvcc: required revision has been compacted");
                break first;
            }
            Err(error) => panic!("{error}"),
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    };
    // What was written within the retention, and a moment more, is there.
    for (revision, _) in written.iter().filter(|(_, at)| at.elapsed() < RETENTION / 2) {
        assert!(client.get("k", at(*revision)).await.is_ok(), "revision {revision} is young");
    }
    let (_watcher, mut events) =
        client.watch("k", Some(WatchOptions::new().with_start_revision(compacted))).await.unwrap();
    let told = timeout(TIMEOUT, async {
        loop {
            let response = events.message().await.unwrap().expect("the stream lives");
            if response.canceled() {
                return response.compact_revision();
            }
        }
    });
    assert!(compacted < told.await.expect("who is behind is told"));
    let (_, log) = cluster.nodes[0].terminate();
    assert!(log.contains("completed auto periodic compaction"), "{log}");
}
