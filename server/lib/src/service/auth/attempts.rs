//! Rate limits for logins. Any client may attempt a login, and each attempt takes about 0.1 seconds of CPU time.
//!
//! Client addresses take turns, so an address that floods the member delays the others by only one hash. Failures are
//! counted per pair of user and address. An attacker therefore cannot lock a user out from another address, or lock out
//! all users behind the same proxy.
//!
//! A client that retries one wrong password is not guessing. Such repeats have a budget of their own, so they never use
//! up the attempts that a client with the correct password needs. A repeat is recognized by 32 bits of a digest whose
//! key exists only in this process; no password is kept.
//!
//! A correct password is remembered by the whole digest, so further logins need no hash. A slow response then reveals
//! that a guess is wrong. The limits therefore apply first, and an attempt must never be dropped before its end.
//!
//! A remembered digest is void as soon as the password changes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use sha2::{Digest, Sha256};
use tokio::sync::Semaphore;

use crate::error::RequestError;
use crate::state::auth::sessions::{Fingerprint, fingerprint};

/// The maximum number of waiting logins, in total and per address.
const WAITING_MAX: usize = 4_096;
const WAITING_OF_ONE_MAX: usize = 1_024;
/// After this many failures, one more attempt is allowed each time a failure expires.
const FAILURES_FREE: u32 = 10;
const FAILURE_DECAY_INTERVAL: Duration = Duration::from_secs(1);
/// The number of wrong passwords that are remembered for each user and address.
const WRONG_PASSWORDS_MAX: usize = 16;
/// The number of correct passwords at which all of them are forgotten.
const VERIFIED_MAX: usize = 16_384;

/// Identifies a password, together with the hash that it is compared with.
pub type PasswordDigest = [u8; 32];
/// A part of that, which is too short to reveal a mistyped password.
type PasswordTag = [u8; 4];

/// The login rate limiter of one member.
pub struct Attempts {
    at_once: usize,
    tag_key: u128,
    waiting: Semaphore,
    queues: Mutex<BTreeMap<Option<IpAddr>, Weak<Semaphore>>>,
    /// Each entry costs a hash and is removed when its failures expire, so the hashing rate bounds the number of
    /// entries.
    failures: Mutex<BTreeMap<(Option<IpAddr>, Fingerprint), Failures>>,
    verified: Mutex<BTreeSet<PasswordDigest>>,
}

/// The recent failures of one user from one address.
#[derive(Default)]
struct Failures {
    /// The times at which all failures expire: those with a new password, and those with a password that had failed
    /// before.
    guesses_until: Duration,
    repeats_until: Duration,
    /// Oldest first.
    wrong: VecDeque<PasswordTag>,
}

impl Failures {
    /// While guesses are throttled, repeats are too. Otherwise the response would reveal, at any rate, whether a guess
    /// matches another client's old or mistyped password.
    fn throttles(&self, password: PasswordTag, now: Duration) -> bool {
        let is_used_up = |until| now + FAILURE_DECAY_INTERVAL * (FAILURES_FREE - 1) < until;
        is_used_up(self.guesses_until) || self.wrong.contains(&password) && is_used_up(self.repeats_until)
    }

    fn add(&mut self, password: PasswordTag, now: Duration) {
        let is_repeat = self.wrong.contains(&password);
        let until = if is_repeat { &mut self.repeats_until } else { &mut self.guesses_until };
        *until = now.max(*until) + FAILURE_DECAY_INTERVAL;
        if !is_repeat {
            if self.wrong.len() == WRONG_PASSWORDS_MAX {
                self.wrong.pop_front();
            }
            self.wrong.push_back(password);
        }
    }
}

impl Attempts {
    /// Computes `at_once` hashes at a time. `tag_key` must be random and secret.
    pub fn new(at_once: usize, tag_key: u128) -> Attempts {
        Attempts {
            at_once,
            tag_key,
            waiting: Semaphore::new(WAITING_MAX),
            queues: Mutex::default(),
            failures: Mutex::default(),
            verified: Mutex::default(),
        }
    }

    /// Returns the number of attempts that are waiting or running.
    pub fn in_progress(&self) -> usize {
        WAITING_MAX - self.waiting.available_permits()
    }

    /// The digest of `password` while the user has the password hash `hash`. A password change thus ends all that is remembered.
    pub fn digest(&self, password: &str, hash: &[u8]) -> PasswordDigest {
        let keyed = Sha256::new().chain_update(self.tag_key.to_le_bytes()).chain_update(fingerprint(hash));
        keyed.chain_update(password).finalize().into()
    }

    /// Waits for this attempt's turn and returns whether the password is correct. Fails if the attempt exceeds a limit.
    pub async fn attempt(
        &self,
        name: &str,
        digest: PasswordDigest,
        from: Option<IpAddr>,
        now: impl Fn() -> Duration,
        matches: impl Future<Output = bool>,
    ) -> Result<bool, RequestError> {
        let _waits = self.waiting.try_acquire().map_err(|_| RequestError::TooManyRequests)?;
        let queue = self.queue(from).ok_or(RequestError::TooManyRequests)?;
        let _turn = queue.acquire().await.expect("never closed");
        let who = (from, fingerprint(name.as_bytes()));
        let password = *digest.first_chunk().expect("a tag is shorter");
        if self.failures.lock().expect("not poisoned").get(&who).is_some_and(|known| known.throttles(password, now())) {
            return Err(RequestError::TooManyRequests);
        }
        if self.verified.lock().expect("not poisoned").contains(&digest) {
            return Ok(true);
        }
        let matches = matches.await;
        if matches {
            let mut verified = self.verified.lock().expect("not poisoned");
            if verified.len() == VERIFIED_MAX {
                verified.clear();
            }
            verified.insert(digest);
        } else {
            let mut failures = self.failures.lock().expect("not poisoned");
            let now = now();
            failures.retain(|_, known| now < known.guesses_until.max(known.repeats_until));
            failures.entry(who).or_default().add(password, now);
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

    /// The correct password is `right`.
    fn log_in(
        attempts: &Attempts,
        name: &str,
        password: &str,
        host: u8,
        second: u64,
    ) -> Option<Result<bool, RequestError>> {
        let tag = attempts.digest(password, b"hash");
        let from = Some([10, 0, 0, host].into());
        attempts.attempt(name, tag, from, || Duration::from_secs(second), ready(password == "right")).now_or_never()
    }

    fn guess(attempts: &Attempts, name: &str, host: u8, second: u64) -> Option<Result<bool, RequestError>> {
        log_in(attempts, name, "wrong", host, second)
    }

    #[test]
    fn who_guesses_gets_one_attempt_a_second_and_locks_nobody_else_out() {
        let attempts = &Attempts::new(1, 7);
        let taken = |name, host, second| {
            (0..100).filter(|n| log_in(attempts, name, &format!("{second}/{n}"), host, second) != REFUSED).count()
        };
        assert_eq!([taken("root", 1, 0), taken("root", 2, 0), taken("app", 1, 0)], [10, 10, 10]);
        assert_eq!([taken("root", 1, 1), taken("root", 1, 4), taken("root", 1, 60)], [1, 3, 10]);
    }

    #[test]
    fn repeated_wrong_passwords_are_throttled_without_blocking_the_correct_one() {
        let attempts = &Attempts::new(1, 7);
        let mut hashed = 0;
        for second in 0..60 {
            for password in ["old", "older", "oldest"].repeat(30) {
                hashed += usize::from(log_in(attempts, "root", password, 1, second) != REFUSED);
                assert_eq!(log_in(attempts, "root", "right", 1, second), Some(Ok(true)));
            }
        }
        assert_eq!(hashed, 3 + 10 + 59);
    }

    #[test]
    fn repeats_between_guesses_buy_no_more_guesses() {
        let attempts = &Attempts::new(1, 7);
        let is_taken = |n: &u32| {
            guess(attempts, "root", 1, 0);
            log_in(attempts, "root", &n.to_string(), 1, 0) != REFUSED
        };
        assert_eq!((0..100).filter(is_taken).count(), 9);
        assert_eq!(log_in(attempts, "root", "right", 1, 0), REFUSED);
    }

    #[test]
    fn what_is_remembered_is_bounded_and_ends_with_a_password_change() {
        let attempts = &Attempts::new(1, 7);
        for n in 0..200 {
            log_in(attempts, "root", &n.to_string(), 1, n / 2);
        }
        let remembered = || Vec::from_iter(attempts.failures.lock().unwrap().values().map(|known| known.wrong.len()));
        assert_eq!(remembered(), [WRONG_PASSWORDS_MAX]);
        guess(attempts, "app", 1, 1_000);
        assert_eq!(remembered(), [1]);
        assert_ne!(attempts.digest("next", b"old hash"), attempts.digest("next", b"new hash"));
    }

    #[test]
    fn only_a_correct_password_for_the_same_hash_needs_no_further_hash() {
        let attempts = &Attempts::new(1, 7);
        assert_eq!(
            [log_in(attempts, "root", "right", 1, 0), guess(attempts, "root", 1, 0)],
            [true, false].map(Ok).map(Some)
        );
        let without_hashing = |password, hash: &[u8]| {
            attempts.attempt("root", attempts.digest(password, hash), None, Duration::default, pending()).now_or_never()
        };
        assert_eq!(without_hashing("right", b"hash"), Some(Ok(true)));
        assert_eq!([without_hashing("wrong", b"hash"), without_hashing("right", b"new hash")], [None, None]);
        (0..FAILURES_FREE).for_each(|n| _ = log_in(attempts, "root", &n.to_string(), 1, 0));
        assert_eq!(log_in(attempts, "root", "right", 1, 0), REFUSED, "the throttle comes first");
    }

    #[test]
    fn an_address_that_floods_waits_behind_itself() {
        let attempts = &Attempts::new(1, 7);
        let waits =
            |_| Box::pin(attempts.attempt("root", [0; 32], Some([10, 0, 0, 1].into()), Duration::default, pending()));
        let mut flood: Vec<_> = (0..WAITING_OF_ONE_MAX).map(waits).collect();
        assert!(flood.iter_mut().all(|attempt| attempt.now_or_never().is_none()));
        assert_eq!([guess(attempts, "root", 1, 0), guess(attempts, "root", 2, 0)], [REFUSED, Some(Ok(false))]);
        drop(flood);
        assert_eq!(guess(attempts, "root", 1, 0), Some(Ok(false)));
    }
}
