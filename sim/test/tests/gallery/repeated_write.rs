//! The program repeats a write after an error, although the first attempt may have been applied.
//!
//! Modeled on <https://github.com/etcd-io/jetcd/issues/1444>.

use etcd_client::{Client, Txn, TxnOp};
use evenkeel_test::Sim;

use crate::support::*;

pub fn sim(is_fixed: bool) -> Sim {
    Sim::new().program("producer", 1, move |me| async move {
        let mut members = Members::of(&me);
        let mut client = members.next().await;
        loop {
            let job = format!("jobs/{}", unique());
            me.once(&job, "jobs/");
            while submit(&mut client, &job, is_fixed).await.is_err() {
                client = members.next().await;
            }
            pause(400).await;
        }
    })
}

/// Each put of a job starts it, because the consumers watch the prefix.
async fn submit(client: &mut Client, job: &str, is_fixed: bool) -> Result {
    if is_fixed {
        client.txn(Txn::new().when([created_at(job, 0)]).and_then([TxnOp::put(job, "new", None)])).await?;
    } else {
        client.put(job, "new", None).await?;
    }
    Ok(())
}
