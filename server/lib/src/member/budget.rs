//! The memory budget, which limits the memory that a member uses for its clients (`--max-bytes-in-flight`).
//!
//! Bytes are counted in two ways. Anything large is *reserved* in a [`Pool`] before it is allocated, and waits while the pool is
//! full. Anything small is *charged* after it was allocated, and is limited by the [share](Budget::share) of its connection,
//! which shrinks as the budget fills. The pools add up to less than the budget, so large requests cannot starve small ones.
//! When charges take more than the pools leave, the pools shrink, so that the budget holds whichever kind comes first.
//!
//! Backups have a pool of their own that never shrinks, so other clients cannot prevent a backup.
//!
//! A task that holds a reservation may wait only for a later pool, in the order of [`Pool`]. This rules out deadlocks. Waiting
//! reservations are served by self-clocked fair queuing, so a connection that asks for little overtakes one that asks for much.
//!
//! Slow clients can keep a pool full for a long time, and the first waiter blocks all others. Each pool therefore has spare
//! memory for two classes of smaller reservations, so that those wait only for reservations of their own class.
//!
//! Watchers and watch streams hold their memory for as long as their clients want, so nothing can wait for it. Their fixed cost is
//! taken from the budget, and the pools and shares are fractions of the remainder. A minimum always
//! remains for requests. The default limits on watchers and streams need more than the default budget, so a budget of at least
//! that size grows instead of rejecting them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard};

use tokio::sync::{OwnedSemaphorePermit, oneshot};

use super::resources::Usage;
use crate::config::capacity::Capacity;
use crate::metrics::limits::LimitMetrics;

/// A response of this size needs no reservation: it is part of what every running call is charged.
pub const UNRESERVED_BYTES: usize = 4 << 10;
/// A response of this size is reserved in [`Pool::Small`].
pub const SMALL_BYTES: usize = 64 << 10;
/// The memory that a backup holds in addition to the chunk being sent.
pub(crate) const BACKUP_BYTES: usize = 4 << 20;
/// The size of [`Pool::Backups`] is limited to this many backups.
const BACKUPS_MAX: usize = 4;
/// No connection has a smaller share.
const SHARE_MIN: usize = 64 << 10;
/// A request of this size is never rejected as too large, however small the budget is.
const LARGEST_MIN: usize = 16 << 20;
/// Watchers and watch streams leave requests at least the budget divided by this.
const REQUESTS_DIVISOR: usize = 4;
/// Watchers and watch streams may use this much, however small the budget is.
const WATCH_BYTES_MIN: usize = 1 << 20;

/// A part of the budget.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Pool {
    /// Requests that are larger than the initial window of a stream.
    Requests,
    /// Rows that were looked up and are not yet encoded.
    Rows,
    /// Responses of up to [`SMALL_BYTES`], from before they are built until they are sent.
    Small,
    /// Larger responses, and parts of responses.
    Large,
    /// Running backups.
    Backups,
}

const POOLS: usize = 5;
/// Each pool is the budget divided by this.
const POOL_DIVISORS: [usize; POOLS] = [8, 4, 16, 4, 8];
/// The largest reservation of each size class that has a spare part in every pool.
const CLASS_BYTES: [usize; 2] = [512 << 10, 2 << 20];
/// Each spare part is the size of its pool divided by this, in addition to the pool.
const SPARE_DIVISOR: usize = 16;
/// The pools that shrink and their spare parts take less than this fraction of the bytes that they are sized from.
const POOLS_FRACTION: (usize, usize) = (4, 5);
/// A queue is long if it would fill its pool more often than this.
const LONG_QUEUE_FILLS: usize = 2;
/// Charges shrink the pools by at most this factor.
const SHRINK_MAX: usize = 8;

impl Pool {
    /// The pool for a response of this length.
    pub fn of_response(len: usize) -> Pool {
        if len <= SMALL_BYTES { Pool::Small } else { Pool::Large }
    }
}

/// The budget of one member.
pub struct Budget {
    limit: usize,
    /// What remains for requests when watchers and watch streams have taken all that they may.
    request_bytes_min: usize,
    watch_bytes_max: usize,
    /// The fixed cost of all watchers and watch streams.
    watch_bytes: AtomicUsize,
    /// All other bytes that are reserved or charged.
    used: AtomicUsize,
    /// The part of `used` that is reserved in pools.
    reserved: AtomicUsize,
    accounts: AtomicUsize,
    /// The bytes of `used` that may lie beyond the limit, which is the sum of all [`Part::excess`].
    allowed_excess: AtomicUsize,
    /// The highest values that `used`, without `allowed_excess`, and `accounts` have had.
    peak_used: AtomicUsize,
    peak_accounts: AtomicUsize,
    pools: [Mutex<Queue>; POOLS],
    metrics: Option<LimitMetrics>,
}

/// A position in a queue: the virtual finish time, then the order of arrival.
type Ticket = (u64, u64);

/// The position that [`Budget::let_new_calls_pass`] gives to a ticket.
fn deferred((_, arrival): Ticket) -> Ticket {
    (u64::MAX, !arrival)
}

/// One pool. A *size class* is an index into [`CLASS_BYTES`].
#[derive(Default)]
struct Queue {
    /// The memory that all size classes share.
    shared: Part,
    /// For each size class, the memory that only it may use while the shared part is not available.
    spare: [Part; CLASS_BYTES.len()],
    /// The virtual finish time of the last reservation that was granted from the shared part.
    clock: u64,
    arrivals: u64,
    /// The waiting reservations of each size class, followed by those that are larger than any class.
    waiting: [BTreeMap<Ticket, Waiter>; CLASS_BYTES.len() + 1],
    /// Reservations that have waited and were granted from a spare part, until their owner has noticed that.
    diverted: BTreeSet<Ticket>,
}

struct Waiter {
    bytes: usize,
    granted: oneshot::Sender<()>,
}

#[derive(Default)]
struct Part {
    size: usize,
    used: usize,
    /// The amount by which a single reservation exceeds the part, for as long as the part is overfull.
    excess: usize,
}

impl Part {
    /// A reservation that is larger than the part runs alone.
    fn fits(&self, bytes: usize) -> bool {
        self.used == 0 || self.used + bytes <= self.size
    }
}

fn class_of(bytes: usize) -> usize {
    CLASS_BYTES.iter().filter(|most| **most < bytes).count()
}

impl Queue {
    fn set_size(&mut self, size: usize) {
        self.shared.size = size;
        self.spare.iter_mut().for_each(|spare| spare.size = size / SPARE_DIVISOR);
    }

    fn has_waiters(&self) -> bool {
        self.waiting.iter().any(|waiting| !waiting.is_empty())
    }

    /// The spare part of a size class, or the shared part for `None`.
    fn part(&mut self, spare: Option<usize>) -> &mut Part {
        spare.map_or(&mut self.shared, |class| &mut self.spare[class])
    }

    /// The size class whose first waiter can be granted now, and the [part](Self::part) to grant it from.
    fn next_to_serve(&self) -> Option<(usize, Option<usize>)> {
        let firsts = self.waiting.iter().enumerate().filter_map(|(class, waiting)| {
            waiting.first_key_value().map(|(ticket, waiter)| (*ticket, class, waiter.bytes))
        });
        match firsts.clone().min()? {
            (_, class, bytes) if self.shared.fits(bytes) => Some((class, None)),
            _ => firsts
                .filter(|(_, class, bytes)| self.spare.get(*class).is_some_and(|spare| spare.fits(*bytes)))
                .map(|(_, class, _)| (class, Some(class)))
                .next(),
        }
    }
}

impl Budget {
    /// A budget of `limit` bytes, whose use is shown in `metrics`.
    pub fn new(limit: usize, metrics: Option<LimitMetrics>) -> Arc<Budget> {
        let request_bytes_min = limit / REQUESTS_DIVISOR;
        Budget::with_watch_limit(limit, request_bytes_min, WATCH_BYTES_MIN.max(limit - request_bytes_min), metrics)
    }

    /// The budget for the clients of a member.
    pub(crate) fn for_clients(capacity: &Capacity, metrics: LimitMetrics) -> Arc<Budget> {
        let limit = capacity.bytes_in_flight;
        let default = Capacity::DEFAULT.bytes_in_flight;
        match limit < default {
            true => Budget::new(limit, Some(metrics)),
            // Only the limits on their number bound watchers and streams.
            false => Budget::with_watch_limit(limit, default.max(limit / REQUESTS_DIVISOR), usize::MAX, Some(metrics)),
        }
    }

    fn with_watch_limit(
        limit: usize,
        request_bytes_min: usize,
        watch_bytes_max: usize,
        metrics: Option<LimitMetrics>,
    ) -> Arc<Budget> {
        let [watch_bytes, used, reserved, accounts, allowed_excess, peak_used, peak_accounts] =
            [0; 7].map(AtomicUsize::new);
        let pools = Default::default();
        Arc::new(Budget {
            limit,
            request_bytes_min,
            watch_bytes_max,
            watch_bytes,
            used,
            reserved,
            accounts,
            allowed_excess,
            peak_used,
            peak_accounts,
            pools,
            metrics,
        })
    }

    /// A budget for callers that are not clients.
    pub fn unlimited() -> Arc<Budget> {
        Budget::new(usize::MAX / 2, None)
    }

    /// Opens the account of a connection.
    pub fn account(self: &Arc<Budget>) -> Arc<Account> {
        self.peak_accounts.fetch_max(self.accounts.fetch_add(1, Relaxed) + 1, Relaxed);
        Arc::new(Account { budget: self.clone(), claimed: Default::default(), charged: AtomicUsize::new(0) })
    }

    /// The most that one request may need. A request that needs more is rejected.
    pub fn largest(&self) -> usize {
        LARGEST_MIN.max(self.limit / 2)
    }

    /// What one connection may be charged now: as much as is free, and at least its fair share.
    pub fn share(&self) -> usize {
        self.free().max(self.fair_share())
    }

    /// Whether connections are down to their fair share.
    pub fn is_crowded(&self) -> bool {
        self.free() < self.fair_share()
    }

    /// Whether so little is free that a large message without a reservation may be rejected.
    pub(crate) fn is_low(&self) -> bool {
        self.free() < self.request_bytes() / 4
    }

    /// The last eighth of the budget is divided equally.
    fn fair_share(&self) -> usize {
        SHARE_MIN.max(self.request_bytes() / 8 / self.accounts.load(Relaxed).max(1))
    }

    fn free(&self) -> usize {
        let bytes = self.request_bytes();
        (bytes - bytes / 8 - self.backup_bytes()).saturating_sub(self.used.load(Relaxed))
    }

    /// The size of [`Pool::Backups`].
    fn backup_bytes(&self) -> usize {
        (self.request_bytes() / POOL_DIVISORS[Pool::Backups as usize]).min(BACKUPS_MAX * BACKUP_BYTES)
    }

    /// The part of the budget that watchers and watch streams have not taken.
    fn request_bytes(&self) -> usize {
        self.limit.saturating_sub(self.watch_bytes.load(Relaxed)).max(self.request_bytes_min)
    }

    /// The bytes of which the other pools are fractions.
    fn pool_base(&self) -> usize {
        let bytes = self.request_bytes();
        let charged = self.used.load(Relaxed).saturating_sub(self.reserved.load(Relaxed));
        let rest = bytes.saturating_sub(charged + self.backup_bytes());
        (rest / POOLS_FRACTION.0 * POOLS_FRACTION.1).clamp(bytes / SHRINK_MAX, bytes)
    }

    /// Charges the fixed cost of a watcher or a watch stream, unless too little would remain for requests.
    pub(crate) fn try_charge_watch(self: &Arc<Budget>, bytes: usize) -> Option<WatchCharge> {
        let add = |before: usize| Some(before + bytes).filter(|after| *after <= self.watch_bytes_max);
        let before = self.watch_bytes.try_update(Relaxed, Relaxed, add).inspect_err(|_| self.count_reached()).ok()?;
        self.report_watch_bytes(before, before + bytes);
        Some(WatchCharge { budget: self.clone(), bytes })
    }

    fn report_watch_bytes(&self, before: usize, after: usize) {
        let Some(metrics) = &self.metrics else { return };
        let total = |watch_bytes: usize| self.limit.max(self.request_bytes_min + watch_bytes) as i64;
        metrics.used.add(after as i64 - before as i64);
        metrics.raise(total(after) - total(before));
    }

    /// Whether reservations wait for this pool.
    pub fn has_waiters(&self, pool: Pool) -> bool {
        self.queue(pool).has_waiters()
    }

    /// Called when a stalled stream is ended. If the reservations that wait for this pool would fill it more than
    /// [`LONG_QUEUE_FILLS`] times, many of them may stall too, each for a whole timeout. They are therefore served after all later
    /// ones, and the newest first.
    pub(crate) fn let_new_calls_pass(&self, pool: Pool) {
        let mut queue = self.queue(pool);
        let size = queue.shared.size;
        let first_deferred = deferred((0, u64::MAX));
        let mut waiting = queue.waiting.iter().flat_map(|class| class.range(..first_deferred));
        if waiting.try_fold(LONG_QUEUE_FILLS * size, |room, (_, it)| room.checked_sub(size.min(it.bytes))).is_some() {
            return;
        }
        for class in &mut queue.waiting {
            let others = Vec::from_iter(class.extract_if(..first_deferred, |_, _| true));
            class.extend(others.into_iter().map(|(ticket, waiter)| (deferred(ticket), waiter)));
        }
    }

    /// Records that something which took `before` bytes now takes `after`.
    pub fn adjust(&self, before: usize, after: usize) {
        if before != after {
            let change = after.wrapping_sub(before);
            let used = self.used.fetch_add(change, Relaxed).wrapping_add(change);
            if self.peak_used.load(Relaxed) < used {
                self.peak_used.fetch_max(used.saturating_sub(self.allowed_excess.load(Relaxed)), Relaxed);
            }
            self.metrics.iter().for_each(|metrics| metrics.used.add(after as i64 - before as i64));
        }
    }

    fn count_reached(&self) {
        self.metrics.iter().for_each(|metrics| metrics.reached.inc());
    }

    fn queue(&self, pool: Pool) -> MutexGuard<'_, Queue> {
        let mut queue = self.pools[pool as usize].lock().expect("not poisoned");
        queue.set_size(match pool {
            Pool::Backups => self.backup_bytes(),
            _ => self.pool_base() / POOL_DIVISORS[pool as usize],
        });
        queue
    }

    /// Returns the resources of the budget. Its limit is not exact: a reservation that is larger than its pool or
    /// spare part runs alone, and each connection has a minimum share.
    pub(super) fn usage(&self) -> [Usage; 6] {
        let mut reserved = 0;
        let mut waiting = 0;
        for pool in &self.pools {
            let queue = pool.lock().expect("not poisoned");
            reserved += queue.shared.used + queue.spare.iter().map(|spare| spare.used).sum::<usize>();
            waiting += queue.diverted.len() + queue.waiting.iter().map(BTreeMap::len).sum::<usize>();
        }
        let limit = self.limit + self.peak_accounts.load(Relaxed) * SHARE_MIN;
        let current_limit = limit + self.allowed_excess.load(Relaxed);
        [
            Usage::of("bytes_in_flight", self.used.load(Relaxed)).at_most(current_limit),
            Usage::of("peak_bytes_in_flight", self.peak_used.load(Relaxed)).at_most(limit),
            Usage::of("reserved_bytes", reserved).at_most(current_limit),
            Usage::of("waiting_reservations", waiting),
            Usage::of("watcher_bytes", self.watch_bytes()).at_most(self.watch_bytes_max),
            Usage::of("client_connections", self.accounts.load(Relaxed)),
        ]
    }

    /// The fixed cost of all watchers and watch streams.
    pub(crate) fn watch_bytes(&self) -> usize {
        self.watch_bytes.load(Relaxed)
    }

    fn adjust_part(&self, queue: &mut Queue, spare: Option<usize>, before: usize, after: usize) {
        self.reserved.fetch_add(after.wrapping_sub(before), Relaxed);
        let part = queue.part(spare);
        part.used = part.used - before + after;
        let excess = part.excess.max(after.saturating_sub(part.size)).min(part.used.saturating_sub(part.size));
        if excess != part.excess {
            self.allowed_excess.fetch_add(excess.wrapping_sub(std::mem::replace(&mut part.excess, excess)), Relaxed);
        }
        self.adjust(before, after);
    }

    /// Grants waiting reservations in their order, as far as they fit.
    fn serve(&self, queue: &mut Queue) {
        while let Some((class, spare)) = queue.next_to_serve() {
            let (ticket, Waiter { bytes, granted }) = queue.waiting[class].pop_first().expect("the class has a waiter");
            match spare {
                Some(_) => _ = queue.diverted.insert(ticket),
                None if ticket.0 == u64::MAX => {}
                None => queue.clock = queue.clock.max(ticket.0),
            }
            self.adjust_part(queue, spare, 0, bytes);
            // A waiter that is being dropped releases the bytes itself.
            let _ = granted.send(());
        }
    }
}

/// The fixed cost of a watcher or a watch stream, which counts against the budget until this is dropped.
pub(crate) struct WatchCharge {
    budget: Arc<Budget>,
    bytes: usize,
}

impl Drop for WatchCharge {
    fn drop(&mut self) {
        let before = self.budget.watch_bytes.fetch_sub(self.bytes, Relaxed);
        self.budget.report_watch_bytes(before, before - self.bytes);
    }
}

/// One connection's account in the budget.
pub struct Account {
    budget: Arc<Budget>,
    /// Bytes that it has reserved or waits for, by pool.
    claimed: [AtomicUsize; POOLS],
    charged: AtomicUsize,
}

impl Drop for Account {
    fn drop(&mut self) {
        self.budget.accounts.fetch_sub(1, Relaxed);
    }
}

impl Account {
    /// The member's budget.
    pub fn budget(&self) -> &Budget {
        &self.budget
    }

    /// Whether reservations wait for a pool that this connection uses.
    pub fn contends_for(&self, pool: Pool) -> bool {
        0 < self.claimed[pool as usize].load(Relaxed) && self.budget.has_waiters(pool)
    }

    /// Reserves bytes if that is possible without waiting. Small responses within the connection's fair share never
    /// wait.
    pub fn try_reserve(self: &Arc<Account>, pool: Pool, bytes: usize) -> Option<Reservation> {
        let mut queue = self.budget.queue(pool);
        let claimed = self.claimed[pool as usize].load(Relaxed);
        let is_modest = pool == Pool::Small && (claimed == 0 || claimed + bytes <= self.budget.fair_share());
        let class = class_of(bytes);
        let spare = if is_modest || !queue.has_waiters() && queue.shared.fits(bytes) {
            None
        } else if queue.waiting[class].is_empty() && queue.spare.get(class)?.fits(bytes) {
            Some(class)
        } else {
            return None;
        };
        self.budget.adjust_part(&mut queue, spare, 0, bytes);
        Some(self.reservation(Some(pool), bytes, spare, None))
    }

    /// Waits until the bytes are reserved. Dropping the future gives up its position in the queue.
    pub async fn reserve(self: Arc<Account>, pool: Pool, bytes: usize) -> Reservation {
        if let Some(reservation) = self.try_reserve(pool, bytes) {
            return reservation;
        }
        self.budget.count_reached();
        let (granted, is_granted) = oneshot::channel();
        let reservation = {
            let mut queue = self.budget.queue(pool);
            queue.arrivals += 1;
            let ticket = (queue.clock + (self.claimed[pool as usize].load(Relaxed) + bytes) as u64, queue.arrivals);
            queue.waiting[class_of(bytes)].insert(ticket, Waiter { bytes, granted });
            self.budget.serve(&mut queue);
            self.reservation(Some(pool), bytes, None, Some(ticket))
        };
        is_granted.await.expect("a waiter stays in its queue until it is served");
        reservation
    }

    /// Counts bytes that are limited elsewhere.
    pub fn charge(self: &Arc<Account>, bytes: usize) -> Reservation {
        self.budget.adjust(0, bytes);
        self.reservation(None, bytes, None, None)
    }

    /// Counts bytes, unless they would take the connection's charges over its share.
    pub fn try_charge(self: &Arc<Account>, bytes: usize) -> Option<Reservation> {
        if self.budget.share() < self.charged.load(Relaxed) + bytes {
            self.budget.count_reached();
            return None;
        }
        Some(self.charge(bytes))
    }

    fn counter(&self, pool: Option<Pool>) -> &AtomicUsize {
        pool.map_or(&self.charged, |pool| &self.claimed[pool as usize])
    }

    fn reservation(
        self: &Arc<Account>,
        pool: Option<Pool>,
        bytes: usize,
        spare: Option<usize>,
        ticket: Option<Ticket>,
    ) -> Reservation {
        self.counter(pool).fetch_add(bytes, Relaxed);
        Reservation(Some(Box::new(Claim { account: self.clone(), pool, bytes, spare, ticket, permit: None })))
    }
}

/// Bytes that count against the budget until this is dropped. The default is empty, and costs nothing.
#[derive(Default)]
pub struct Reservation(Option<Box<Claim>>);

struct Claim {
    account: Arc<Account>,
    /// None for a charge.
    pool: Option<Pool>,
    bytes: usize,
    /// The size class whose spare part holds the bytes, if they are not in the shared part.
    spare: Option<usize>,
    /// Set if it had to wait. While the ticket is in the queue, the bytes are not granted.
    ticket: Option<Ticket>,
    permit: Option<OwnedSemaphorePermit>,
}

impl Reservation {
    /// How many bytes it covers.
    pub fn bytes(&self) -> usize {
        self.0.as_ref().map_or(0, |claim| claim.bytes)
    }

    /// Corrects the size without waiting, once the real size is known. An empty reservation stays empty.
    pub fn resize(&mut self, bytes: usize) {
        self.0.iter_mut().for_each(|claim| claim.resize(bytes));
    }

    /// Keeps `permit` for as long as the bytes.
    pub fn with(mut self, permit: OwnedSemaphorePermit) -> Reservation {
        self.0.as_mut().expect("it is not empty").permit = Some(permit);
        self
    }
}

impl std::fmt::Debug for Reservation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Reservation({})", self.bytes())
    }
}

impl Claim {
    fn resize(&mut self, bytes: usize) {
        let budget = &self.account.budget;
        let before = std::mem::replace(&mut self.bytes, bytes);
        self.account.counter(self.pool).fetch_add(bytes.wrapping_sub(before), Relaxed);
        let Some(pool) = self.pool else { return budget.adjust(before, bytes) };
        let mut queue = budget.queue(pool);
        let mut held = before;
        if let Some(ticket) = self.ticket.take() {
            let places = [ticket, deferred(ticket)];
            if places.iter().any(|place| queue.waiting[class_of(before)].remove(place).is_some()) {
                held = 0;
            } else if places.iter().any(|place| queue.diverted.remove(place)) {
                self.spare = Some(class_of(before));
            }
        }
        budget.adjust_part(&mut queue, self.spare, held, bytes);
        budget.serve(&mut queue);
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.resize(0);
    }
}

#[cfg(test)]
mod tests;
