//! Tests that a watch delivers every event exactly once, whatever happens to its stream.

use std::ops::RangeInclusive;

use evenkeel_client::*;
use futures_util::FutureExt;

use super::way::Way;
use super::{Server, connect, millis, next, options, refused, stored, until};

on_both!(
    a_watch_resumes_without_gap_or_repeat,
    a_resumed_watch_gets_progress_on_an_idle_store,
    compaction_ends_a_watch_unless_progress_kept_it_ahead,
    an_unread_watch_holds_up_nothing_and_a_revision_comes_whole,
);

/// The next events are those of these revisions, and perhaps of the following. Gives the last.
pub async fn told(changes: &mut WatchStream, revisions: RangeInclusive<i64>) -> i64 {
    let mut seen = Vec::new();
    while seen.last() < Some(revisions.end()) {
        seen.extend(next(changes).await.events().iter().map(|event| event.kv().unwrap().mod_revision()));
    }
    let last = *seen.last().unwrap();
    assert_eq!(seen, (*revisions.start()..=last).collect::<Vec<_>>());
    last
}

async fn a_watch_resumes_without_gap_or_repeat(server: Server) {
    let (mut cluster, direct) = server.serving(1).await;
    let way = Way::to(&cluster.nodes[0].endpoint).await;
    let client = connect(&way.urls(), options()).await;
    direct.put("k", "too early", None).await.unwrap();
    let (watcher, mut changes) = client.watch("k", None).await.unwrap();
    // Before the first event, and after some.
    for first in [3, 5] {
        way.state().loses_answers = true;
        direct.put("k", "lost", None).await.unwrap();
        way.cut();
        direct.put("k", "meanwhile", None).await.unwrap();
        told(&mut changes, first..=first + 1).await;
    }

    client.channel().set_endpoints(&cluster.endpoints());
    // A reader that gives up in the middle of resuming loses nothing.
    assert!(changes.message().now_or_never().is_none());
    until(async || way.state().open == 0).await;
    client.put("k", "moved", None).await.unwrap();
    told(&mut changes, 7..=7).await;

    refused(client.watch("z", Some(WatchOptions::new().with_range("a"))).await, "range is empty");
    cluster.nodes[0].terminate();
    cluster.start();
    client.delete("k", None).await.unwrap();
    assert_eq!(next(&mut changes).await.events()[0].event_type(), EventType::Delete);

    cluster.nodes[0].kill();
    watcher.cancel().await.unwrap();
    assert!(next(&mut changes).await.canceled());
    assert_eq!(changes.message().await.unwrap(), None);
}

async fn a_resumed_watch_gets_progress_on_an_idle_store(server: Server) {
    let (cluster, direct) = server.serving(1).await;
    let way = Way::to(&cluster.nodes[0].endpoint).await;
    let client = connect(&way.urls(), options()).await;
    let (watcher, mut changes) = client.watch("k", None).await.unwrap();
    direct.put("k", "before", None).await.unwrap();
    told(&mut changes, 2..=2).await;
    way.cut();
    until(async || {
        watcher.request_progress().await.unwrap();
        let progress = tokio::time::timeout(millis(500), next(&mut changes)).await;
        progress.is_ok_and(|progress| progress.events().is_empty() && progress.header().unwrap().revision() == 2)
    })
    .await;
    assert_eq!(way.state().dials, 2);
    direct.put("k", "after", None).await.unwrap();
    told(&mut changes, 3..=3).await;
}

async fn compaction_ends_a_watch_unless_progress_kept_it_ahead(server: Server) {
    let (cluster, direct) = server.serving(1).await;
    let way = Way::to(&cluster.nodes[0].endpoint).await;
    let client = connect(&way.urls(), options()).await;
    let ((_, mut behind), (watcher, mut ahead)) =
        (client.watch("k", None).await.unwrap(), client.watch("k", None).await.unwrap());
    for _ in 2..=4 {
        direct.put("other", "", None).await.unwrap();
    }
    until(async || {
        watcher.request_progress().await.unwrap();
        let progress = tokio::time::timeout(millis(500), next(&mut ahead)).await;
        progress.is_ok_and(|progress| progress.header().unwrap().revision() == 4)
    })
    .await;
    way.state().loses_answers = true;
    direct.compact(4, None).await.unwrap();
    direct.put("k", "", None).await.unwrap();
    way.cut();

    told(&mut ahead, 5..=5).await;
    let last = next(&mut behind).await;
    assert_eq!((last.canceled(), last.compact_revision()), (true, 4));
    assert_eq!(behind.message().await.unwrap(), None);
}

async fn an_unread_watch_holds_up_nothing_and_a_revision_comes_whole(server: Server) {
    let (cluster, direct) = server.serving(1).await;
    let way = Way::to(&cluster.nodes[0].endpoint).await;
    let client = connect(&way.urls(), options()).await;
    let keys = ["a", "b", "c", "d"];
    for key in keys {
        direct.put(key, vec![7; 1_000_000], None).await.unwrap();
    }
    let all = WatchOptions::new().with_all_keys().with_prev_key().with_fragment();
    let (_, mut changes) = client.watch("", Some(all)).await.unwrap();
    direct.delete("", Some(DeleteOptions::new().with_all_keys())).await.unwrap();
    until(async || 1_000_000 < way.state().bytes_down).await;
    assert_eq!(stored(&client, "a").await, None);
    assert!(way.state().bytes_down < 1_100_000);

    way.state().breaks_at = Some(3_900_000);
    let response = next(&mut changes).await;
    let deleted = response.events().iter().map(|event| event.prev_kv().unwrap().key_str().unwrap());
    assert_eq!(deleted.collect::<Vec<_>>(), keys);
    assert_eq!(way.state().dials, 2);
}
