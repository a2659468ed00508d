//! The interfaces to the object storage, the encryption and the local machine.

use std::io::{self, Write};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use evenkeel_storage::Disk;
use evenkeel_storage::bbolt::Source;
use futures_util::stream::BoxStream;

use crate::error::Result;

/// Object storage. Objects appear atomically, and a listing shows every completed write. A call that fails may take effect.
#[tonic::async_trait]
pub trait Storage: Send + Sync {
    /// Creates or replaces an object durably, unless a part is an error.
    async fn put(&self, name: &str, parts: BoxStream<'_, Result<Bytes>>) -> Result<()>;
    /// Reads a part of an object, or less at its end. Returns `None` if the object does not exist.
    async fn get(&self, name: &str, range: Range<u64>) -> Result<Option<Bytes>>;
    /// Returns the file names and sizes of the objects in a directory whose file names are in `range`, in any order.
    async fn list(&self, directory: &str, range: Range<&str>) -> Result<Vec<(String, u64)>>;
    /// Deletes those of the objects that exist.
    async fn delete(&self, names: Vec<String>) -> Result<()>;
}

/// Public-key encryption.
pub trait Cipher: Send + Sync {
    /// The public keys to which new objects are encrypted. It is empty if they are not.
    fn recipients(&self) -> String;
    /// Begins to encrypt an object.
    fn encryptor(&self) -> Box<dyn Encryptor>;
    /// Decrypts the object `name`, whose checksum is correct.
    fn decrypt(&self, name: &str, from: &dyn Source, to: &mut dyn Write) -> Result<()>;
}

/// Encrypts one object.
pub trait Encryptor: Send {
    /// Takes the next bytes, and returns the output that is ready.
    fn push(&mut self, bytes: &[u8], is_last: bool) -> Bytes;
}

/// A temporary file, which is written and then read.
pub trait Spool: Write + Send {
    /// Ends the writing. Reading the file is the activity `label`.
    fn finish(self: Box<Self>, label: &'static str) -> io::Result<Box<dyn Source + Send>>;
}

impl Spool for Vec<u8> {
    fn finish(self: Box<Self>, _: &'static str) -> io::Result<Box<dyn Source + Send>> {
        Ok(Box::new(Bytes::from(*self)))
    }
}

/// The machine on which a restore runs.
pub trait Host: Send + Sync {
    /// Creates a temporary file.
    fn spool(&self) -> io::Result<Box<dyn Spool>>;
    /// Returns an empty disk, and the size for its files.
    fn scratch_disk(&self) -> io::Result<(Arc<dyn Disk>, u32)>;
    /// Counts `bytes` of the `total` of an activity.
    fn progress(&self, label: &'static str, bytes: u64, total: u64);
    /// Begins an activity whose length is unknown. It lasts until the next one.
    fn busy(&self, label: &'static str);
}
