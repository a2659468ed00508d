//! A service registers itself again when its lease is lost, but gives up permanently after a few attempts.
//!
//! Modeled on <https://github.com/go-kratos/kratos/issues/3883>.

use etcd_client::{Client, PutOptions};
use evenkeel_test::Sim;

use crate::support::*;

const ATTEMPTS_MAX: u32 = 4;

pub fn sim(is_fixed: bool) -> Sim {
    Sim::new().program("service", 1, move |me| async move {
        let key = format!("services/{}", me.name());
        let mut members = Members::of(&me);
        let mut attempts = 0;
        me.present(&key);
        while is_fixed || attempts < ATTEMPTS_MAX {
            attempts += 1;
            let _ = register(&mut members.next().await, &key, &mut attempts).await;
        }
        // The service continues to run, but nobody can find it.
        std::future::pending::<()>().await;
    })
}

async fn register(client: &mut Client, key: &str, attempts: &mut u32) -> Result {
    let lease = client.lease_grant(3, None).await?.id();
    client.put(key, "10.1.2.3:8000", Some(PutOptions::new().with_lease(lease))).await?;
    *attempts = 0;
    // A late put of an earlier attempt may attach the key to the earlier lease.
    while client.get(key, None).await?.kvs().first().is_some_and(|kv| kv.lease() == lease) {
        pause(1000).await;
        renew(client, lease).await?;
    }
    Ok(())
}
