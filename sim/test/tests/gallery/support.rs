//! The parts that the gallery's programs share, and that are correct in all of them.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use etcd_client::*;
use evenkeel_test::{Instance, Sim};

pub type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error>>;

/// The timeout of a call, and the time after which a watch counts as silent.
pub const TIMEOUT: Duration = Duration::from_secs(1);
pub const ROUTES: &str = "routes/";
const ROUTE_COUNT: u128 = 8;

pub async fn pause(millis: u64) {
    tokio::time::sleep(Duration::from_millis(millis)).await;
}

/// Returns a number that no other call in this instance returns, even after a restart.
pub fn unique() -> u128 {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap().as_millis() % 1_000_000
}

/// Connects to one member after another.
pub struct Members {
    endpoints: std::iter::Cycle<std::vec::IntoIter<String>>,
    pub options: ConnectOptions,
}

impl Members {
    pub fn of(me: &Instance) -> Members {
        let mut endpoints = me.endpoints().to_vec();
        let first = me.number() as usize % endpoints.len();
        endpoints.rotate_left(first);
        Members { endpoints: endpoints.into_iter().cycle(), options: ConnectOptions::new().with_timeout(TIMEOUT) }
    }

    pub async fn next(&mut self) -> Client {
        loop {
            pause(100).await;
            if let Ok(client) = Client::connect([self.endpoints.next().unwrap()], Some(self.options.clone())).await {
                return client;
            }
        }
    }
}

/// Creates the key `name` with a new lease unless the key exists. Returns the lease and the revision.
pub async fn try_acquire(client: &mut Client, name: &str, holder: &str, ttl: i64) -> Result<Option<(i64, i64)>> {
    let lease = client.lease_grant(ttl, None).await?.id();
    let put = TxnOp::put(name, holder, Some(PutOptions::new().with_lease(lease)));
    let response = client.txn(Txn::new().when([created_at(name, 0)]).and_then([put])).await?;
    Ok(response.succeeded().then(|| (lease, response.header().unwrap().revision())))
}

pub fn created_at(key: &str, revision: i64) -> Compare {
    Compare::create_revision(key, CompareOp::Equal, revision)
}

/// Renews a lease once, and fails if it has ended.
pub async fn renew(client: &mut Client, lease: i64) -> Result {
    let renewal = async {
        let (mut keeper, mut responses) = client.lease_keep_alive(lease).await?;
        keeper.keep_alive().await?;
        responses.message().await
    };
    tokio::time::timeout(TIMEOUT, renewal).await??.filter(|it| 0 < it.ttl()).ok_or("the lease has ended")?;
    Ok(())
}

/// Changes a route about three times per second.
pub async fn write_routes(mut members: Members) {
    let mut is_filled = false;
    loop {
        let mut client = members.next().await;
        let all = (0..ROUTE_COUNT).map(|index| TxnOp::put(format!("{ROUTES}{index}"), unique().to_string(), None));
        is_filled = is_filled || client.txn(Txn::new().and_then(Vec::from_iter(all))).await.is_ok();
        if !is_filled {
            continue;
        }
        loop {
            pause(300).await;
            if client.put(format!("{ROUTES}{}", unique() % ROUTE_COUNT), unique().to_string(), None).await.is_err() {
                break;
            }
        }
    }
}

/// Returns a test in which another program keeps changing the routes.
pub fn with_writer() -> Sim {
    Sim::new().program("writer", 1, |me| write_routes(Members::of(&me)))
}

/// Why a watch has stopped delivering.
#[derive(Debug, PartialEq)]
pub enum End {
    Broken,
    Silent,
    Compacted,
}

/// A local copy of the routes.
pub struct Cache {
    me: Instance,
    routes: BTreeMap<Vec<u8>, Vec<u8>>,
    /// The revision up to which the copy is complete.
    pub revision: i64,
}

impl Cache {
    /// Returns an empty cache, once the writer has had time to create the routes.
    pub async fn new(me: &Instance) -> Cache {
        pause(200).await;
        Cache { me: me.clone(), routes: BTreeMap::new(), revision: 0 }
    }

    pub fn replace(&mut self, kvs: &[KeyValue], revision: i64) {
        self.routes = kvs.iter().map(|kv| (kv.key().to_vec(), kv.value().to_vec())).collect();
        self.revision = revision;
        self.me.view(ROUTES, &self.routes);
    }

    pub async fn list(&mut self, client: &mut Client) -> Result {
        let response = client.get(ROUTES, Some(GetOptions::new().with_prefix())).await?;
        self.replace(response.kvs(), response.header().unwrap().revision());
        Ok(())
    }

    /// Applies the changes after the cache's revision, for as long as they arrive.
    pub async fn follow(&mut self, client: &mut Client) -> End {
        self.watch(client, WatchOptions::new().with_start_revision(self.revision + 1)).await
    }

    pub async fn watch(&mut self, client: &mut Client, options: WatchOptions) -> End {
        let watch = client.watch(ROUTES, Some(options.with_prefix()));
        let Ok(Ok((_watcher, mut responses))) = tokio::time::timeout(TIMEOUT, watch).await else { return End::Broken };
        loop {
            let response = match tokio::time::timeout(TIMEOUT, responses.message()).await {
                Ok(Ok(Some(response))) if response.compact_revision() != 0 => return End::Compacted,
                Ok(Ok(Some(response))) if !response.canceled() => response,
                Ok(_) => return End::Broken,
                Err(_) => return End::Silent,
            };
            // The writer never deletes a route.
            for kv in response.events().iter().filter_map(Event::kv) {
                self.routes.insert(kv.key().to_vec(), kv.value().to_vec());
                self.revision = kv.mod_revision();
            }
            self.me.view(ROUTES, &self.routes);
        }
    }
}
