//! The production implementation of `Secrets`: the system's randomness, bcrypt, and keys from files.
#![allow(clippy::disallowed_methods, reason = "this is where real randomness is drawn, and threads hash")]

use std::sync::Arc;

use aws_lc_rs::digest;
use futures_core::future::BoxFuture;
use tokio::sync::Semaphore;

use super::jwt_keys::Key;
use crate::config::auth::{AuthConfig, Tokens};
use crate::env::secrets::{Password, Secrets, Sha256};

/// The `Secrets` of a real process.
pub struct RealSecrets {
    cost: u32,
    key: Option<Key>,
    threads: usize,
    idle: Arc<Semaphore>,
}

impl RealSecrets {
    /// Reads the JWT keys, if any are configured. An error names the file that caused it.
    pub fn open(config: &AuthConfig) -> Result<RealSecrets, String> {
        let key = match &config.tokens {
            Tokens::Jwt(keys) => Some(Key::read(keys).map_err(|why| format!("--auth-token: {why}"))?),
            Tokens::Simple | Tokens::None => None,
        };
        // Anyone who can connect can trigger password hashing, so half of the cores are kept for authenticated clients.
        let threads = std::thread::available_parallelism().map_or(1, |cores| cores.get().div_ceil(2));
        Ok(RealSecrets { cost: config.bcrypt_cost, key, threads, idle: Arc::new(Semaphore::new(threads)) })
    }

    async fn on_a_thread<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        // The blocking thread holds the permit, so a caller that disconnects does not free it early.
        let busy = self.idle.clone().acquire_owned().await.expect("never closed");
        match tokio::task::spawn_blocking(move || (work(), busy).0).await {
            Ok(done) => done,
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            Err(_) => std::future::pending().await, // The runtime is shutting down.
        }
    }
}

/// Hashes a password in the format that Go's bcrypt uses (`$2a$`).
fn hash(password: &Password, cost: u32, salt: u128) -> Vec<u8> {
    let hashed = bcrypt::hash_with_salt(password, cost, salt.to_le_bytes()).expect("the flags have checked the cost");
    hashed.format_for_version(bcrypt::Version::TwoA).into_bytes()
}

impl Secrets for RealSecrets {
    fn random(&self) -> u128 {
        let mut bytes = [0; 16];
        getrandom::fill(&mut bytes).expect("the system provided random numbers at startup");
        u128::from_le_bytes(bytes)
    }

    fn hash(&self, password: Password) -> BoxFuture<'_, Vec<u8>> {
        let cost = self.cost;
        let salt = self.random();
        Box::pin(self.on_a_thread(move || hash(&password, cost, salt)))
    }

    fn matches(&self, password: Password, known: Vec<u8>) -> BoxFuture<'_, bool> {
        let cost = self.cost;
        Box::pin(self.on_a_thread(move || {
            let known = str::from_utf8(&known).ok().filter(|known| known.is_ascii());
            known.and_then(|known| bcrypt::verify(&password, known).ok()).unwrap_or_else(|| {
                std::hint::black_box(hash(&password, cost, 0));
                false
            })
        }))
    }

    fn hashes_at_once(&self) -> usize {
        self.threads
    }

    fn sign(&self, message: &[u8]) -> Option<Vec<u8>> {
        self.key.as_ref()?.sign(message)
    }

    fn has_signed(&self, message: &[u8], signature: &[u8]) -> bool {
        self.key.as_ref().is_some_and(|key| key.has_signed(message, signature))
    }

    fn sha256(&self) -> Box<dyn Sha256> {
        // Without the CPU's SHA instructions, AWS-LC is twice as fast as the portable implementation.
        Box::new(digest::Context::new(&digest::SHA256))
    }
}

impl Sha256 for digest::Context {
    fn append(&mut self, bytes: &[u8]) {
        self.update(bytes);
    }

    fn into_hash(self: Box<Self>) -> Vec<u8> {
        (*self).finish().as_ref().to_vec()
    }
}
