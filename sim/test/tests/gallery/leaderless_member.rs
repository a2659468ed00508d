//! A watch stays on a member that has no leader, where it looks idle. This program uses `evenkeel-client`.
//!
//! Modeled on <https://github.com/cilium/cilium/pull/23590>.

use std::collections::BTreeMap;
use std::time::Duration;

use evenkeel_client::{Client, ConnectOptions, GetOptions, WatchOptions};
use evenkeel_test::{Instance, Sim};

use crate::support::{ROUTES, Result, pause, with_writer};

pub fn sim(is_fixed: bool) -> Sim {
    with_writer().program("cache", 1, move |me| async move {
        loop {
            pause(200).await;
            // The library's health check would move the watch too, so it is made rare.
            let rarely = ConnectOptions::new().with_health_check(Duration::from_secs(3600), Duration::from_secs(1));
            let _ = follow(&me, rarely.with_require_leader(is_fixed)).await;
        }
    })
}

async fn follow(me: &Instance, options: ConnectOptions) -> Result {
    let client = Client::connect(me.endpoints(), Some(options)).await?;
    let list = client.get(ROUTES, Some(GetOptions::new().with_prefix())).await?;
    let mut routes = BTreeMap::from_iter(list.kvs().iter().map(|kv| (kv.key().to_vec(), kv.value().to_vec())));
    me.view(ROUTES, &routes);
    let options = WatchOptions::new().with_prefix().with_start_revision(list.header().unwrap().revision() + 1);
    let (_watcher, mut responses) = client.watch(ROUTES, Some(options)).await?;
    while let Some(response) = responses.message().await? {
        let kvs = response.events().iter().filter_map(|event| event.kv());
        routes.extend(kvs.map(|kv| (kv.key().to_vec(), kv.value().to_vec())));
        me.view(ROUTES, &routes);
    }
    Ok(())
}
