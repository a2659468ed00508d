//! Increments the key `counter` under a distributed lock. Concurrent runs never lose an increment.
//!
//! Usage: `cargo run -p evenkeel-client --example lock -- 127.0.0.1:2379`

use evenkeel_client::{Client, LockOptions, Txn, TxnOp};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let endpoints = std::env::args().nth(1).ok_or("usage: lock ENDPOINT[,ENDPOINT...]")?;
    let client = Client::connect(Vec::from_iter(endpoints.split(',')), None).await?;

    // The session keeps a lease alive. If this process dies, the lease expires after 10 s and releases the lock.
    let session = client.session(10).await?;
    let lock = client.lock("counter-lock", Some(LockOptions::new().with_lease(session.lease()))).await?;
    let count: u64 = match client.get("counter", None).await?.kvs().first() {
        Some(kv) => kv.value_str()?.parse()?,
        None => 0,
    };

    // The lease may have expired since the read, so the transaction checks that the lock is still held.
    let increment = Txn::new().when([lock.is_held()]).and_then([TxnOp::put("counter", (count + 1).to_string(), None)]);
    if !client.txn(increment).await?.succeeded() {
        return Err("the lock was lost before the write".into());
    }
    println!("counter = {}", count + 1);
    Ok(session.close().await?)
}
