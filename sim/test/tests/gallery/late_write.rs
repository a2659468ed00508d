//! A former leader's write arrives after another instance has taken over, and nothing fences it off.
//!
//! Modeled on <https://github.com/tikv/pd/pull/11265>.

use etcd_client::{Client, Txn, TxnOp};
use evenkeel_test::{Instance, Sim};

use crate::support::*;

pub fn sim(is_fixed: bool) -> Sim {
    Sim::new().program("scheduler", 2, move |me| async move {
        let mut members = Members::of(&me);
        loop {
            let _ = lead(&me, &mut members.next().await, is_fixed).await;
        }
    })
}

async fn lead(me: &Instance, client: &mut Client, is_fixed: bool) -> Result {
    while client.get("leader", None).await?.count() == 1 {
        pause(400).await;
    }
    let (lease, revision) = try_acquire(client, "leader", me.name(), 2).await?.ok_or("another instance was faster")?;
    me.acts_as("leader", "state/");
    loop {
        let key = "state/timestamp";
        let value = unique().to_string();
        if is_fixed {
            client
                .txn(Txn::new().when([created_at("leader", revision)]).and_then([TxnOp::put(key, value, None)]))
                .await?;
        } else {
            client.put(key, value, None).await?;
        }
        pause(500).await;
        renew(client, lease).await?;
    }
}
