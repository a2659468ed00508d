//! Reads, writes and lists the objects of an archive.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use prost::Message;

use crate::env::{Cipher, Storage};
use crate::error::{Error, Result};
use crate::format::{self, HEADS, Head, Object, SNAPSHOTS, Segment, TimelineId, name_prefix};

/// No object but a snapshot file is larger. The rest of a larger one is not read, so its checksum fails.
const OBJECT_BYTES_MAX: u64 = 1 << 30;
const ALL_NAMES: Range<&str> = "".."\u{10ffff}";
pub(crate) const ALL_INDEXES: Range<u64> = 0..u64::MAX;
pub(crate) const MISSING: &str = "is missing";

/// An archive, and the keys for it.
#[derive(Clone)]
pub struct Archive {
    /// Where it is.
    pub storage: Arc<dyn Storage>,
    /// How it is encrypted.
    pub cipher: Arc<dyn Cipher>,
}

/// The objects in a directory.
#[derive(Default)]
pub(crate) struct Listing {
    pub sizes: BTreeMap<Object, u64>,
    /// The names that the format does not know.
    pub foreign: Vec<String>,
}

impl Archive {
    pub(crate) fn is_encrypted(&self) -> bool {
        !self.cipher.recipients().is_empty()
    }

    async fn put(&self, name: &str, bytes: Bytes) -> Result<()> {
        self.storage.put(name, stream::iter([Ok(bytes)]).boxed()).await
    }

    /// Writes a message that holds no secrets.
    pub(crate) async fn write(&self, name: &str, message: &impl Message) -> Result<()> {
        self.put(name, format::encode(name, &message.encode_to_vec(), false)).await
    }

    pub(crate) async fn write_segment(&self, name: &str, segment: Segment) -> Result<()> {
        let mut bytes = Bytes::from(segment.encode_to_vec());
        drop(segment);
        if self.is_encrypted() {
            bytes = self.cipher.encryptor().push(&bytes, true);
        }
        bytes = format::encode(name, &bytes, self.is_encrypted());
        self.put(name, bytes).await
    }

    /// Verifies the checksum of an object, which needs no key. Returns its message, and whether that is encrypted.
    pub(crate) async fn check(&self, name: &str) -> Result<(Bytes, bool)> {
        let bytes = self.storage.get(name, 0..OBJECT_BYTES_MAX).await?;
        format::decode(name, &bytes.ok_or_else(|| Error::corrupt(name, MISSING))?)
    }

    pub(crate) async fn read<M: Message + Default>(&self, name: &str) -> Result<M> {
        let (mut bytes, is_encrypted) = self.check(name).await?;
        if is_encrypted {
            let mut plain = Vec::new();
            self.cipher.decrypt(name, &bytes, &mut plain)?;
            bytes = plain.into();
        }
        M::decode(bytes).map_err(|error| Error::corrupt(name, format!("is malformed: {error}")))
    }

    /// Reads the heads of all timelines. A corrupt one is `None`.
    pub(crate) async fn heads(&self) -> Result<BTreeMap<TimelineId, Option<Head>>> {
        let mut heads = BTreeMap::new();
        for (file, _) in self.storage.list(HEADS, ALL_NAMES).await? {
            if let Some(id) = TimelineId::parse(&file) {
                heads.insert(id, if_intact(self.read(&id.head()).await)?);
            }
        }
        Ok(heads)
    }

    /// Lists the snapshot files and manifests of all timelines.
    pub(crate) async fn snapshots(&self) -> Result<Listing> {
        self.list(SNAPSHOTS, ALL_NAMES).await
    }

    /// Lists the segments, gaps and hashes that end at one of these indexes.
    pub(crate) async fn changes(&self, timeline: TimelineId, indexes: Range<u64>) -> Result<Listing> {
        let (first, end) = (name_prefix(indexes.start), name_prefix(indexes.end));
        self.list(&timeline.directory(), if indexes == ALL_INDEXES { ALL_NAMES } else { &*first..&*end }).await
    }

    async fn list(&self, directory: &str, range: Range<&str>) -> Result<Listing> {
        let mut listing = Listing::default();
        for (file, size) in self.storage.list(directory, range).await? {
            let name = format!("{directory}/{file}");
            match Object::parse(&name) {
                Some(object) => _ = listing.sizes.insert(object, size),
                None => listing.foreign.push(name),
            }
        }
        Ok(listing)
    }
}

/// Turns the error for a corrupt or missing object into `None`.
pub(crate) fn if_intact<T>(result: Result<T>) -> Result<Option<T>> {
    if matches!(result, Err(Error::Corrupt(_))) { Ok(None) } else { result.map(Some) }
}
