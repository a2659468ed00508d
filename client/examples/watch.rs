//! Prints all keys with a prefix, and then every change to them, without missing or repeating a change.
//!
//! Usage: `cargo run -p evenkeel-client --example watch -- 127.0.0.1:2379 jobs/`

use evenkeel_client::{Client, EventType, GetOptions, WatchOptions};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [endpoints, prefix] = &arguments[..] else { return Err("usage: watch ENDPOINT[,ENDPOINT...] PREFIX".into()) };
    let client = Client::connect(Vec::from_iter(endpoints.split(',')), None).await?;

    let current = client.get(prefix.as_str(), Some(GetOptions::new().with_prefix())).await?;
    for kv in current.kvs() {
        println!("{} = {}", kv.key_str()?, kv.value_str()?);
    }

    // The watch starts right after the revision that was read. If its member fails, it resumes on another one.
    let revision = current.header().ok_or("the response has no header")?.revision();
    let options = WatchOptions::new().with_prefix().with_start_revision(revision + 1);
    let (_watcher, mut changes) = client.watch(prefix.as_str(), Some(options)).await?;
    while let Some(response) = changes.message().await? {
        if response.canceled() {
            return Err(format!("the watch was cancelled: {}", response.cancel_reason()).into());
        }
        for event in response.events() {
            let Some(kv) = event.kv() else { continue };
            match event.event_type() {
                EventType::Put => println!("{} = {}", kv.key_str()?, kv.value_str()?),
                EventType::Delete => println!("{} was deleted", kv.key_str()?),
            }
        }
    }
    Ok(())
}
