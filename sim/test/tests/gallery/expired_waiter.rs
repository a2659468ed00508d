//! A waiter's lease ends while it waits for a lock. Once the older keys are gone it believes that it has the lock, and so
//! does the next waiter.
//!
//! Modeled on <https://github.com/etcd-io/etcd/issues/11456>.

use etcd_client::{Client, Compare, CompareOp, Txn, TxnOp};
use evenkeel_test::{Instance, Sim};

use crate::support::*;

pub fn sim(is_fixed: bool) -> Sim {
    Sim::new().program("worker", 3, move |me| async move {
        let mut members = Members::of(&me);
        loop {
            let mut client = members.next().await;
            while work(&me, &mut client, is_fixed).await.is_ok() {}
        }
    })
}

async fn work(me: &Instance, client: &mut Client, is_fixed: bool) -> Result {
    let key = format!("lock/{}-{}", me.name(), unique());
    let (lease, revision) = try_acquire(client, &key, "", 5).await?.ok_or("the key exists")?;
    // The lock belongs to the oldest key. The wrong program forgets to check that its own key still exists.
    let mut owns = vec![Compare::create_revision("lock/", CompareOp::Greater, revision - 1).with_prefix()];
    owns.extend(is_fixed.then(|| created_at(&key, revision)));
    let mut tries = 0;
    while !client.txn(Txn::new().when(owns.clone())).await?.succeeded() && tries < 10 {
        tries += 1;
        pause(500).await;
    }
    me.acts_as("holder", "state/");
    for _ in 0..3 {
        let put = TxnOp::put("state/counter", unique().to_string(), None);
        client.txn(Txn::new().when(owns.clone()).and_then([put])).await?;
        pause(400).await;
    }
    client.lease_revoke(lease).await?;
    Ok(())
}
