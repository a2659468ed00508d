//! The interface for cryptographic operations: random tokens, password hashes, signatures and the checksums of backups.
//!
//! These do not use the seed, which has only 64 bits and can be inferred from IDs. Hashing a password deliberately
//! takes about 100 ms of CPU time. Production runs it on separate threads, and the simulator models it as elapsed time.

use futures_core::future::BoxFuture;
use sha2::Digest;

#[cfg(not(madsim))]
pub use super::real::secrets::RealSecrets;

/// A password, wiped when it is dropped.
pub type Password = zeroize::Zeroizing<String>;

/// Cryptographic randomness, password hashing and token signing.
pub trait Secrets: Send + Sync {
    /// Unpredictable random bits.
    fn random(&self) -> u128;
    /// The salted hash of a new password.
    fn hash(&self, password: Password) -> BoxFuture<'_, Vec<u8>>;
    /// Whether `hash` is the hash of this password. It takes just as long if `hash` is not a valid hash.
    fn matches(&self, password: Password, hash: Vec<u8>) -> BoxFuture<'_, bool>;
    /// The number of hashes that are computed concurrently. Further ones wait.
    fn hashes_at_once(&self) -> usize;
    /// Signs a token. Returns `None` if there is no private key.
    fn sign(&self, message: &[u8]) -> Option<Vec<u8>>;
    /// Whether the configured key and method made this signature.
    fn has_signed(&self, message: &[u8], signature: &[u8]) -> bool;
    /// Starts to hash a large amount of data. The default implementation is portable.
    fn sha256(&self) -> Box<dyn Sha256> {
        Box::new(sha2::Sha256::new())
    }
}

/// A SHA-256 that is being computed.
pub trait Sha256: Send {
    /// Adds bytes to the hashed data.
    fn append(&mut self, bytes: &[u8]);
    /// Returns the hash.
    fn into_hash(self: Box<Self>) -> Vec<u8>;
}

impl Sha256 for sha2::Sha256 {
    fn append(&mut self, bytes: &[u8]) {
        self.update(bytes);
    }

    fn into_hash(self: Box<Self>) -> Vec<u8> {
        (*self).finalize().to_vec()
    }
}
