//! The seam for what must not be guessed: tokens, hashes of passwords, signatures.
//!
//! Not from the seed, which has 64 bits and shows in ids. And a hash takes a tenth of a second of a core, on purpose: in
//! production on threads of its own, in simulation as time that passes.

#[cfg(not(madsim))]
mod keys;
#[cfg(not(madsim))]
mod real;

use futures_core::future::BoxFuture;

#[cfg(not(madsim))]
pub use real::RealSecrets;

/// A password, wiped when it is dropped.
pub type Password = zeroize::Zeroizing<String>;

/// Chance, hashes and keys.
pub trait Secrets: Send + Sync {
    /// Bits that nobody can foresee.
    fn random(&self) -> u128;
    /// The salted hash of a new password.
    fn hash(&self, password: Password) -> BoxFuture<'_, Vec<u8>>;
    /// Whether this is the password's hash. Takes as long with bytes that are no hash at all.
    fn matches(&self, password: Password, hash: Vec<u8>) -> BoxFuture<'_, bool>;
    /// So many hashes are worked on at a time. Others wait.
    fn hashes_at_once(&self) -> usize;
    /// The signature of a token; none without a private key.
    fn sign(&self, message: &[u8]) -> Option<Vec<u8>>;
    /// Whether the configured key and method made this signature.
    fn has_signed(&self, message: &[u8], signature: &[u8]) -> bool;
}
