//! Clients that write, read, watch and renew a lease throughout a migration, and the checks of what they saw.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use evenkeel_client::{Client, PutOptions, WatchOptions};
use tokio::task::JoinSet;

use crate::support::until;

const TTL: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(10);

/// A put or a get that has succeeded.
struct Call {
    sent: Instant,
    returned: Instant,
    is_put: bool,
    revision: i64,
    key: String,
    value: Option<String>,
}

#[derive(Default)]
struct Seen {
    calls: Vec<Call>,
    /// The revision, the key and the value of each event. A deletion has an empty value.
    events: Vec<(i64, String, String)>,
    renewals: usize,
}

pub struct Load {
    seen: Arc<Mutex<Seen>>,
    tasks: JoinSet<()>,
    first_revision: i64,
}

impl Load {
    /// Starts the clients. They use keys below `app/`, and nobody else may write.
    pub async fn start(client: &Client) -> Load {
        let seen = Arc::<Mutex<Seen>>::default();
        let mut tasks = JoinSet::new();
        let first_revision = client.put("app/start", "", None).await.unwrap().header().unwrap().revision() + 1;
        let options = WatchOptions::new().with_prefix().with_start_revision(first_revision);
        let (watcher, mut responses) = client.watch("app/", Some(options)).await.unwrap();
        let events = seen.clone();
        tasks.spawn(async move {
            let _open = watcher;
            loop {
                let response = responses.message().await.expect("the watch continues").expect("the watch does not end");
                for kv in response.events().iter().map(|event| event.kv().unwrap()) {
                    let event = (kv.mod_revision(), kv.key_str().unwrap().into(), kv.value_str().unwrap().into());
                    events.lock().unwrap().events.push(event);
                }
            }
        });
        for number in 0..4 {
            tasks.spawn(put_and_get(client.clone(), number, seen.clone()));
        }
        tasks.spawn(hold_lease(client.clone(), seen.clone()));
        Load { seen, tasks, first_revision }
    }

    /// Waits until more calls and a renewal have succeeded.
    pub async fn progresses(&mut self) {
        let count = || {
            let seen = self.seen.lock().unwrap();
            (seen.calls.len(), seen.renewals)
        };
        let (calls, renewals) = count();
        until("the clients make progress", async || {
            self.tasks.try_join_next().into_iter().for_each(|ended| ended.unwrap());
            calls + 40 < count().0 && renewals < count().1
        })
        .await;
    }

    /// The revision up to which the watch has received all events.
    pub fn watched(&self) -> i64 {
        self.seen.lock().unwrap().events.last().unwrap().0
    }

    /// Requires that the watch has no gap, and that the order of the revisions is a linearization of all calls.
    pub async fn check(mut self) -> usize {
        let calls = std::mem::take(&mut self.seen.lock().unwrap().calls);
        let newest = calls.iter().map(|call| call.revision).max().unwrap();
        until("the watch catches up", async || newest <= self.watched()).await;
        self.tasks.try_join_next().into_iter().for_each(|ended| ended.unwrap());
        let events = &self.seen.lock().unwrap().events;
        assert!(events.iter().zip(self.first_revision..).all(|(event, expected)| event.0 == expected), "{events:?}");
        let mut values = BTreeSet::new();
        assert!(events.iter().all(|(.., value)| value.is_empty() || values.insert(value)), "a put was applied twice");
        for call in &calls {
            let latest = events.iter().rfind(|(revision, key, _)| *revision <= call.revision && *key == call.key);
            assert_eq!(latest.map(|event| &event.2), call.value.as_ref(), "{} at {}", call.key, call.revision);
            assert!(!call.is_put || latest.unwrap().0 == call.revision);
            let before = calls.iter().filter(|earlier| earlier.returned < call.sent).map(|earlier| earlier.revision);
            assert!(before.max().unwrap_or(0) + i64::from(call.is_put) <= call.revision, "{} is stale", call.revision);
        }
        calls.len()
    }
}

async fn put_and_get(client: Client, number: u32, seen: Arc<Mutex<Seen>>) {
    for count in 0..=u32::MAX {
        let key = format!("app/{}", count / 2 % 3);
        let is_put = count % 2 == 0;
        let sent = Instant::now();
        let outcome = if is_put {
            let value = format!("{number}-{count}");
            client.put(&*key, &*value, None).await.map(|put| (put.header().unwrap().revision(), Some(value)))
        } else {
            let value = |kv: &evenkeel_client::KeyValue| kv.value_str().unwrap().to_owned();
            client.get(&*key, None).await.map(|got| (got.header().unwrap().revision(), got.kvs().first().map(value)))
        };
        if let Ok((revision, value)) = outcome {
            seen.lock().unwrap().calls.push(Call { sent, returned: Instant::now(), is_put, revision, key, value });
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Keeps a lease with a key alive. The lease may end only a full TTL after the last renewal that succeeded.
async fn hold_lease(client: Client, seen: Arc<Mutex<Seen>>) {
    loop {
        let mut renewed = Instant::now();
        let Ok(lease) = client.lease_grant(TTL.as_secs() as i64, None).await else { continue };
        let key = format!("app/lease-{}", lease.id());
        if client.put(&*key, "", Some(PutOptions::new().with_lease(lease.id()))).await.is_err() {
            continue;
        }
        loop {
            let sent = Instant::now();
            match tokio::time::timeout(TTL / 4, client.lease_keep_alive(lease.id())).await {
                Ok(Ok(_)) => {
                    renewed = sent;
                    seen.lock().unwrap().renewals += 1;
                }
                // During an election, etcd 3.4 may report a lease as missing although it exists.
                _ if client.get(&*key, None).await.is_ok_and(|got| got.kvs().is_empty()) => break,
                _ => {}
            }
            tokio::time::sleep(10 * PAUSE).await;
        }
        assert!(TTL <= renewed.elapsed(), "a lease has ended {:?} after its renewal", renewed.elapsed());
    }
}
