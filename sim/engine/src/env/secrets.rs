//! The simulated implementation of the server's `Secrets` trait. It provides no security: tokens derive from the seed,
//! a password's hash is the password itself, and a signature is a checksum.
//!
//! The duration of hashing is simulated, because passwords and leaders can change during that time.

use std::ops::Range;
use std::time::Duration;

use evenkeel::env::secrets::{Password, Secrets};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;

use super::rng::Draws;
use super::timer::Time;

const HASH_TIME: Range<Duration> = Duration::from_millis(5)..Duration::from_millis(120);

/// The implementation that all members of a run use.
pub struct SimSecrets(pub Draws);

impl Secrets for SimSecrets {
    fn random(&self) -> u128 {
        // Include the number of draws so far, so that tokens stay unique when shrinking has set all draws to 0.
        let drawn = self.0.draw(self.0.label("secrets/token"));
        u128::from(drawn) << 64 | u128::from(self.0.with(|decisions| decisions.count()))
    }

    fn hash(&self, password: Password) -> BoxFuture<'_, Vec<u8>> {
        let takes = self.0.within(self.0.label("secrets/hash"), &HASH_TIME);
        Time::current().sleep(takes).map(move |()| password.as_bytes().to_vec()).boxed()
    }

    fn matches(&self, password: Password, hash: Vec<u8>) -> BoxFuture<'_, bool> {
        self.hash(password).map(move |made| made == hash).boxed()
    }

    fn hashes_at_once(&self) -> usize {
        4
    }

    fn sign(&self, message: &[u8]) -> Option<Vec<u8>> {
        Some(crc32c::crc32c(message).to_le_bytes().into())
    }

    fn has_signed(&self, message: &[u8], signature: &[u8]) -> bool {
        self.sign(message).is_some_and(|made| made == signature)
    }
}
