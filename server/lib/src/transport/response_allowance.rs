//! Reserves memory for the responses of one connection.
//!
//! A short request can have a huge response, so a call reserves memory in the member's [budget](crate::member::budget)
//! before it builds one. It first takes a share of its connection's allowance, so that one connection cannot exhaust a
//! pool. Each size class has its own allowance, so a small response never waits behind larger ones on a connection that
//! a proxy shares between many clients.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::call::MessageSource;
use crate::config::capacity::Capacity;
use crate::error::RequestError;
use crate::member::Context;
use crate::member::budget::{Account, BACKUP_BYTES, Budget, Pool, Reservation, SMALL_BYTES, UNRESERVED_BYTES};

/// The largest response of each size class but the last.
const CLASS_BYTES: [usize; 2] = [SMALL_BYTES, 1 << 20];
/// Each allowance is `--max-bytes-per-connection` divided by this.
const ALLOWANCE_DIVISOR: usize = 16;
/// Rows up to this size are charged to the budget without waiting.
const FEW_ROWS_BYTES: usize = 32 << 10;
/// The maximum number of responses that one connection sends in parts at the same time.
const STREAMED_MAX: usize = 16;
/// The maximum number of concurrent calls to generated services on one connection.
const RARE_CALLS_MAX: usize = 128;
/// This many calls may wait even on a connection that is full.
const WAITING_MIN: usize = 8;
/// The maximum time that a call waits for memory. The values of its response may be pinned during the wait.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// The allowances of one connection.
pub struct ResponseAllowance {
    /// The connection's account in the member's budget.
    pub account: Arc<Account>,
    /// The watch fast path, which is created with the connection's first watch stream.
    pub feed: OnceLock<Arc<dyn MessageSource>>,
    allowance: u32,
    classes: [Arc<Semaphore>; 3],
    rows: Arc<Semaphore>,
    streamed: Arc<Semaphore>,
    rare: Arc<Semaphore>,
    waiting: AtomicUsize,
    is_full: AtomicBool,
}

/// For a call that came without a connection.
impl Default for ResponseAllowance {
    fn default() -> ResponseAllowance {
        ResponseAllowance::new(&Budget::unlimited(), &Capacity::DEFAULT)
    }
}

impl ResponseAllowance {
    /// Creates the allowances of a new connection.
    pub fn new(budget: &Arc<Budget>, capacity: &Capacity) -> ResponseAllowance {
        let allowance = (capacity.bytes_per_connection / ALLOWANCE_DIVISOR).clamp(1, 1 << 28);
        let semaphore = |permits| Arc::new(Semaphore::new(permits));
        ResponseAllowance {
            account: budget.account(),
            feed: OnceLock::new(),
            allowance: allowance as u32,
            classes: [allowance; 3].map(semaphore),
            rows: semaphore(allowance),
            streamed: semaphore(STREAMED_MAX),
            rare: semaphore(RARE_CALLS_MAX),
            waiting: AtomicUsize::new(0),
            is_full: AtomicBool::new(false),
        }
    }

    /// Returns the number of calls that are waiting for memory or a permit.
    pub fn waiting(&self) -> usize {
        self.waiting.load(Relaxed)
    }

    /// While the connection is full, further calls fail instead of waiting. That leaves room for calls that need not
    /// wait.
    pub fn set_full(&self, is_full: bool) {
        self.is_full.store(is_full, Relaxed);
    }

    /// Whether a large response would probably have to wait.
    pub(crate) fn is_congested(&self) -> bool {
        0 < self.waiting() || self.account.budget().has_waiters(Pool::Large)
    }

    /// Acquires a permit for a call whose response size is unknown.
    pub async fn rare_turn(&self) -> Result<OwnedSemaphorePermit, RequestError> {
        if let Ok(turn) = self.rare.clone().try_acquire_owned() {
            return Ok(turn);
        }
        let _waiting = self.begin_wait()?;
        Ok(acquire(&self.rare, 1).await)
    }

    /// Acquires a permit to send a response in parts. Each part has its own reservation.
    pub(crate) async fn streaming_turn(&self, context: &Context) -> Result<OwnedSemaphorePermit, RequestError> {
        match self.streamed.clone().try_acquire_owned() {
            Ok(turn) => Ok(turn),
            Err(_) => self.wait(context, acquire(&self.streamed, 1)).await,
        }
    }

    /// Reserves `bytes` for building a response of length `len`, if that is possible without waiting.
    pub(crate) fn try_response(&self, len: usize, bytes: usize) -> Option<Reservation> {
        if len <= UNRESERVED_BYTES {
            return Some(Reservation::default());
        }
        self.try_reserve(self.class_of(len), len, Pool::of_response(len), bytes)
    }

    /// Reserves `bytes` for building a response of length `len`.
    pub(crate) async fn response(
        &self,
        context: &Context,
        len: usize,
        bytes: usize,
    ) -> Result<Reservation, RequestError> {
        match self.try_response(len, bytes) {
            Some(reservation) => Ok(reservation),
            // Boxed, so that calls that do not wait stay small.
            None => Box::pin(self.reserve(context, self.class_of(len), len, Pool::of_response(len), bytes)).await,
        }
    }

    /// Reserves memory for rows that are about to be looked up.
    pub(crate) async fn rows(&self, context: &Context, bytes: usize) -> Result<Reservation, RequestError> {
        match bytes {
            ..=UNRESERVED_BYTES => Ok(Reservation::default()),
            _ if bytes <= FEW_ROWS_BYTES => Ok(self.account.charge(bytes)),
            _ => match self.try_reserve(&self.rows, bytes, Pool::Rows, bytes) {
                Some(reservation) => Ok(reservation),
                None => Box::pin(self.reserve(context, &self.rows, bytes, Pool::Rows, bytes)).await,
            },
        }
    }

    /// Reserves the memory of a backup, if that is possible without waiting.
    pub(crate) fn try_backup(&self) -> Option<Reservation> {
        self.account.try_reserve(Pool::Backups, BACKUP_BYTES)
    }

    /// Reserves the memory of a backup.
    pub(crate) async fn backup(&self, context: &Context) -> Result<Reservation, RequestError> {
        evenkeel_raft::mutant!(context.config.mutants, BackupOutsidePool => return Ok(self.account.charge(BACKUP_BYTES)));
        self.wait(context, self.account.clone().reserve(Pool::Backups, BACKUP_BYTES)).await
    }

    fn class_of(&self, len: usize) -> &Arc<Semaphore> {
        &self.classes[CLASS_BYTES.iter().filter(|most| **most < len).count()]
    }

    /// A response that is larger than the allowance takes all of it.
    fn permits(&self, len: usize) -> u32 {
        self.allowance.min(len.try_into().unwrap_or(u32::MAX))
    }

    fn try_reserve(&self, allowance: &Arc<Semaphore>, len: usize, pool: Pool, bytes: usize) -> Option<Reservation> {
        if self.account.budget().largest() < bytes {
            return None;
        }
        let permit = allowance.clone().try_acquire_many_owned(self.permits(len)).ok()?;
        Some(self.account.try_reserve(pool, bytes)?.with(permit))
    }

    async fn reserve(
        &self,
        context: &Context,
        allowance: &Arc<Semaphore>,
        len: usize,
        pool: Pool,
        bytes: usize,
    ) -> Result<Reservation, RequestError> {
        if self.account.budget().largest() < bytes {
            context.metrics.limits.bytes_in_flight.reached.inc();
            return Err(RequestError::ExceedsMemoryBudget);
        }
        let reserved = async {
            let permit = acquire(allowance, self.permits(len)).await;
            self.account.clone().reserve(pool, bytes).await.with(permit)
        };
        self.wait(context, reserved).await
    }

    async fn wait<T>(&self, context: &Context, until: impl Future<Output = T>) -> Result<T, RequestError> {
        let _waiting = self.begin_wait()?;
        tokio::select! {
            biased;
            granted = until => Ok(granted),
            () = context.timer(WAIT_MAX) => Err(RequestError::NoMemoryForResponse),
        }
    }

    fn begin_wait(&self) -> Result<Waiting<'_>, RequestError> {
        if self.is_full.load(Relaxed) && WAITING_MIN <= self.waiting() {
            return Err(RequestError::NoMemoryForResponse);
        }
        self.waiting.fetch_add(1, Relaxed);
        Ok(Waiting(&self.waiting))
    }
}

async fn acquire(semaphore: &Arc<Semaphore>, permits: u32) -> OwnedSemaphorePermit {
    semaphore.clone().acquire_many_owned(permits).await.expect("it is never closed")
}

struct Waiting<'a>(&'a AtomicUsize);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}
