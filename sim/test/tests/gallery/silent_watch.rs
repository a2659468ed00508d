//! The program takes a silent watch for an idle one, and skips ahead to the current revision.
//!
//! Modeled on <https://github.com/apache/apisix/pull/13721>.

use etcd_client::GetOptions;
use evenkeel_test::Sim;

use crate::support::*;

pub fn sim(is_fixed: bool) -> Sim {
    with_writer().program("cache", 1, move |me| async move {
        let mut members = Members::of(&me);
        let mut cache = Cache::new(&me).await;
        let mut end = End::Compacted;
        loop {
            let mut client = members.next().await;
            if end == End::Compacted && cache.list(&mut client).await.is_err() {
                continue;
            }
            // This is meant to keep an idle watch ahead of the next compaction.
            if end == End::Silent
                && !is_fixed
                && let Ok(now) = client.get(ROUTES, Some(GetOptions::new().with_count_only())).await
            {
                cache.revision = now.header().unwrap().revision();
            }
            end = cache.follow(&mut client).await;
        }
    })
}
