//! What each client connection may take of the proxy: its lanes to the members, and its quota of memory.
//!
//! A client waits for its own quota before it waits for a pool of the budget, so one client cannot fill a pool.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use evenkeel_client::raw::Lane;
use evenkeel_raft::mutant;
use tokio::sync::Semaphore;

use super::Proxy;
use crate::error::RequestError;
use crate::member::budget::{Account, Pool, Reservation, UNRESERVED_BYTES, WatchCharge};
use crate::transport::CallInfo;

/// The pool for events that no watcher has read. A proxy looks up no rows, so it has no other use for this one.
pub(super) const EVENTS: Pool = Pool::Rows;
/// A client's quota in each pool is the budget divided by this, which is a quarter of the pool.
const QUOTA_DIVISORS: [(Pool, usize); 3] = [(EVENTS, 16), (Pool::Small, 64), (Pool::Large, 16)];
/// The maximum time that a response waits for memory.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// A member serves the logins of one address in order, so a client has at most this many in flight.
const LOGINS_MAX: usize = 2;
/// Watchers and streams may take 96/128 of the budget. Beyond this fraction, only light clients can add any.
const HEAVY_FRACTION: (usize, usize) = (93, 128);
/// The most memory that the watchers and streams of a light client hold.
const LIGHT_BYTES: usize = 64 << 10;

/// The classes of calls that do not share a connection to a member.
#[derive(Clone, Copy)]
pub(super) enum Class {
    /// Unary calls, and streams that end once their data is sent.
    Calls,
    /// Streams that mostly wait, such as keep-alives and locks.
    Waits,
    PrivateFeeds,
    SharedFeeds,
}

/// A sum of bytes, to which each [`Counted`] contributes until it is dropped.
#[derive(Clone, Default)]
pub(super) struct Total(Arc<AtomicUsize>);

#[derive(Default)]
pub(super) struct Counted(Total, usize);

impl Total {
    pub fn get(&self) -> usize {
        self.0.load(Relaxed)
    }

    pub fn add(&self, bytes: usize) -> Counted {
        self.0.fetch_add(bytes, Relaxed);
        Counted(self.clone(), bytes)
    }
}

impl Counted {
    pub fn set(&mut self, bytes: usize) {
        self.0.0.fetch_add(bytes.wrapping_sub(std::mem::replace(&mut self.1, bytes)), Relaxed);
    }

    /// Returns the total without this contribution.
    pub fn others(&self) -> usize {
        self.0.get() - self.1
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.set(0);
    }
}

pub(super) struct Quota {
    pub id: u64,
    /// Each pool, with the size and the permits of the client's quota in it.
    pools: [(Pool, usize, Arc<Semaphore>); 3],
    pub logins: Semaphore,
    /// The fixed costs of its watchers and streams, the buffers of its private feeds, and its enlarged windows.
    fixed: Total,
    pub buffered: Total,
    pub windows: Total,
}

/// One connection to the proxy.
#[derive(Clone)]
pub(super) struct Client {
    pub account: Arc<Account>,
    pub quota: Arc<Quota>,
}

/// The memory that a watcher or a stream holds for as long as it exists.
pub(super) type FixedCost = (WatchCharge, Counted);

#[derive(Default)]
pub(super) struct Clients(Mutex<Table>);

#[derive(Default)]
struct Table {
    /// The key is the address of the connection's account, which the weak reference keeps from being reused.
    quotas: BTreeMap<usize, (Weak<Account>, Arc<Quota>)>,
    serial: u64,
    /// Closed connections are removed when the table exceeds this size.
    sweep_at: usize,
}

impl Client {
    pub fn of(proxy: &Proxy, call_info: &CallInfo) -> Client {
        let account = call_info.allowance.account.clone();
        let Table { quotas, serial, sweep_at } = &mut *proxy.clients.0.lock().expect("not poisoned");
        if *sweep_at < quotas.len() {
            quotas.retain(|_, (account, _)| 0 < account.strong_count());
            *sweep_at = 2 * quotas.len();
        }
        let address = Arc::as_ptr(&account).addr();
        mutant!(proxy.config.mutants, ProxyClientsShareQuota => let address = 0);
        let (_, quota) = quotas.entry(address).or_insert_with(|| {
            *serial += 1;
            let pools = QUOTA_DIVISORS.map(|(pool, divisor)| {
                let bytes = (proxy.config.budget_bytes / divisor).clamp(1, 1 << 28);
                (pool, bytes, Arc::new(Semaphore::new(bytes)))
            });
            let logins = Semaphore::new(LOGINS_MAX);
            let (fixed, buffered, windows) = Default::default();
            (Arc::downgrade(&account), Arc::new(Quota { id: *serial, pools, logins, fixed, buffered, windows }))
        });
        Client { account, quota: quota.clone() }
    }

    pub fn lane(&self, class: Class) -> Lane {
        Lane::new(self.quota.id, class as u8)
    }

    /// Charges the cost of a watcher or a stream, unless too little would remain for requests or for other clients.
    pub fn try_charge_fixed(&self, proxy: &Proxy, bytes: usize) -> Option<FixedCost> {
        let most = proxy.config.budget_bytes / HEAVY_FRACTION.1 * HEAVY_FRACTION.0;
        if LIGHT_BYTES < self.quota.fixed.get() + bytes && most < proxy.budget.watch_bytes() + bytes {
            return None;
        }
        Some((proxy.budget.try_charge_watch(bytes)?, self.quota.fixed.add(bytes)))
    }

    /// Waits for the memory of a response. Shared feeds need no quota, because other clients depend on them.
    pub async fn reserve(&self, proxy: &Proxy, class: Class, bytes: usize) -> Result<Reservation, RequestError> {
        if bytes <= UNRESERVED_BYTES {
            return Ok(Reservation::default());
        }
        let reserved = async {
            let pool = match class {
                Class::SharedFeeds => return self.account.clone().reserve(EVENTS, bytes).await,
                Class::PrivateFeeds => EVENTS,
                Class::Calls | Class::Waits => Pool::of_response(bytes),
            };
            let (_, most, permits) = self.quota.pools.iter().find(|it| it.0 == pool).expect("the pool has a quota");
            let permit = permits.clone().acquire_many_owned(bytes.min(*most) as u32).await.expect("it is never closed");
            self.account.clone().reserve(pool, bytes).await.with(permit)
        };
        tokio::select! {
            biased;
            reservation = Box::pin(reserved) => Ok(reservation),
            () = async { proxy.clock.sleep(WAIT_MAX).await } => Err(RequestError::NoMemoryForResponse),
        }
    }
}
