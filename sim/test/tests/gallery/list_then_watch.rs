//! The program lists the keys and then watches from "now", so it misses the changes in between.
//!
//! Modeled on <https://github.com/apache/apisix/pull/13917>.

use etcd_client::WatchOptions;
use evenkeel_test::Sim;

use crate::support::*;

pub fn sim(is_fixed: bool) -> Sim {
    with_writer().program("cache", 1, move |me| async move {
        let mut members = Members::of(&me);
        let mut cache = Cache::new(&me).await;
        loop {
            let mut client = members.next().await;
            if cache.list(&mut client).await.is_ok() {
                let start = if is_fixed { cache.revision + 1 } else { 0 };
                cache.watch(&mut client, WatchOptions::new().with_start_revision(start)).await;
            }
        }
    })
}
