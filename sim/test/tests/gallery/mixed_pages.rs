//! Each page of a list is read at the newest revision, so the list misses changes to its earlier pages.
//!
//! Modeled on <https://github.com/cilium/cilium/pull/34091>.

use etcd_client::{Client, GetOptions};
use evenkeel_test::Sim;

use crate::support::*;

pub fn sim(is_fixed: bool) -> Sim {
    with_writer().program("cache", 1, move |me| async move {
        let mut members = Members::of(&me);
        let mut cache = Cache::new(&me).await;
        loop {
            let mut client = members.next().await;
            if list(&mut client, &mut cache, is_fixed).await.is_ok() {
                cache.follow(&mut client).await;
            }
        }
    })
}

async fn list(client: &mut Client, cache: &mut Cache, is_fixed: bool) -> Result {
    let mut kvs = Vec::new();
    let mut from = ROUTES.as_bytes().to_vec();
    let mut revision = 0;
    loop {
        let options =
            GetOptions::new().with_range("routes0").with_limit(3).with_revision(if is_fixed { revision } else { 0 });
        let page = client.get(from, Some(options)).await?;
        if !is_fixed || revision == 0 {
            revision = page.header().unwrap().revision();
        }
        kvs.extend_from_slice(page.kvs());
        let Some(last) = page.kvs().last().filter(|_| page.more()) else { break };
        from = [last.key(), b"\0"].concat();
    }
    cache.replace(&kvs, revision);
    Ok(())
}
