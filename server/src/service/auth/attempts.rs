//! Limits on logins: anybody may ask for one, and each takes a tenth of a second of a core.
//!
//! Addresses take turns, so that one that floods delays the others by one hash. Failures are counted by user and address together:
//! nobody can lock a user out from elsewhere, or, from behind the same proxy, all users.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use tokio::sync::Semaphore;

use crate::error::RequestError;
use crate::state::auth::sessions::{Fingerprint, fingerprint};

/// Logins that wait, in all and of one address.
const WAITING_MAX: usize = 4_096;
const WAITING_OF_ONE_MAX: usize = 1_024;
/// After so many failures there is one attempt for each that is forgiven.
const FAILURES_FREE: u32 = 10;
const FORGIVEN_EVERY: Duration = Duration::from_secs(1);

/// The logins of one member.
pub struct Attempts {
    at_once: usize,
    waiting: Semaphore,
    queues: Mutex<BTreeMap<Option<IpAddr>, Weak<Semaphore>>>,
    /// When all is forgiven. No more of them than hashes can be made until then.
    failures: Mutex<BTreeMap<(Option<IpAddr>, Fingerprint), Duration>>,
}

impl Attempts {
    /// Where so many hashes are made at a time.
    pub fn new(at_once: usize) -> Attempts {
        Attempts { at_once, waiting: Semaphore::new(WAITING_MAX), queues: Mutex::default(), failures: Mutex::default() }
    }

    /// What `matches` says when its turn has come, unless this is one attempt too many.
    pub async fn attempt(
        &self,
        name: &str,
        from: Option<IpAddr>,
        now: impl Fn() -> Duration,
        matches: impl Future<Output = bool>,
    ) -> Result<bool, RequestError> {
        let _waits = self.waiting.try_acquire().map_err(|_| RequestError::TooManyRequests)?;
        let queue = self.queue(from).ok_or(RequestError::TooManyRequests)?;
        let _turn = queue.acquire().await.expect("never closed");
        let who = (from, fingerprint(name.as_bytes()));
        let forgiven_at = self.failures.lock().expect("not poisoned").get(&who).copied();
        if forgiven_at.is_some_and(|at| now() + FORGIVEN_EVERY * (FAILURES_FREE - 1) < at) {
            return Err(RequestError::TooManyRequests);
        }
        let matches = matches.await;
        if !matches {
            let (mut failures, now) = (self.failures.lock().expect("not poisoned"), now());
            failures.retain(|_, forgiven_at| now < *forgiven_at);
            *failures.entry(who).or_insert(now) += FORGIVEN_EVERY;
        }
        Ok(matches)
    }

    fn queue(&self, from: Option<IpAddr>) -> Option<Arc<Semaphore>> {
        let mut queues = self.queues.lock().expect("not poisoned");
        queues.retain(|_, queue| 0 < queue.strong_count());
        let queue = queues.get(&from).and_then(Weak::upgrade).unwrap_or_else(|| Arc::new(Semaphore::new(self.at_once)));
        queues.insert(from, Arc::downgrade(&queue));
        (Arc::strong_count(&queue) <= WAITING_OF_ONE_MAX).then_some(queue)
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use futures_util::FutureExt;

    use super::*;

    const REFUSED: Option<Result<bool, RequestError>> = Some(Err(RequestError::TooManyRequests));

    fn guess(attempts: &Attempts, name: &str, host: u8, second: u64) -> Option<Result<bool, RequestError>> {
        attempts
            .attempt(name, Some([10, 0, 0, host].into()), || Duration::from_secs(second), ready(false))
            .now_or_never()
    }

    #[test]
    fn who_guesses_gets_one_attempt_a_second_and_locks_nobody_else_out() {
        let attempts = &Attempts::new(1);
        let taken = |name, host, second| (0..100).filter(|_| guess(attempts, name, host, second) != REFUSED).count();
        assert_eq!([taken("root", 1, 0), taken("root", 2, 0), taken("app", 1, 0)], [10, 10, 10]);
        assert_eq!([taken("root", 1, 1), taken("root", 1, 4), taken("root", 1, 60)], [1, 3, 10]);
    }

    #[test]
    fn an_address_that_floods_waits_behind_itself() {
        let attempts = &Attempts::new(1);
        let waits = |_| Box::pin(attempts.attempt("root", Some([10, 0, 0, 1].into()), Duration::default, pending()));
        let mut flood: Vec<_> = (0..WAITING_OF_ONE_MAX).map(waits).collect();
        assert!(flood.iter_mut().all(|attempt| attempt.now_or_never().is_none()));
        assert_eq!([guess(attempts, "root", 1, 0), guess(attempts, "root", 2, 0)], [REFUSED, Some(Ok(false))]);
        drop(flood);
        assert_eq!(guess(attempts, "root", 1, 0), Some(Ok(false)));
    }
}
