//! Reads, writes and lists the objects of an archive.
//!
//! An object that cannot be read, although others can, counts as corrupt after five attempts.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use evenkeel_raft::{Mutants, mutant};
use futures_util::stream::BoxStream;
use futures_util::{StreamExt, TryStreamExt, stream};
use prost::Message;

use crate::env::{Cipher, Storage};
use crate::error::{Error, Problem, Result};
use crate::format::{
    self, Framer, HEADS, Head, Kind, Manifest, Object, SNAPSHOTS, Segment, TimelineId, Version, name_prefix,
};

/// Only snapshot files and segments are larger. The rest of a larger object is not read, so its checksum fails.
const SMALL_OBJECT_BYTES_MAX: u64 = 16 << 20;
/// An object counts as corrupt after so many failed reads, if another one could be read after each.
const READ_ATTEMPTS: u32 = 5;
/// So many other objects are tried, because those may be unreadable too.
const OTHER_OBJECTS_MAX: usize = 3;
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
    /// The enabled mutants.
    pub mutants: Mutants,
}

/// The result of [`Archive::recovered_heads`].
pub(crate) struct RecoveredHeads {
    pub heads: BTreeMap<TimelineId, Option<Head>>,
    /// Why some head objects could not be read.
    pub problems: Vec<String>,
    /// The snapshots, which were listed after the heads.
    pub snapshots: Listing,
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

    /// Writes a message that holds no secrets.
    pub(crate) async fn write(&self, name: &str, message: &impl Message) -> Result<()> {
        let bytes = Framer::new(name, Version::Whole, false).push(&message.encode_to_vec(), true);
        self.storage.put(name, stream::iter([Ok(bytes)]).boxed()).await
    }

    /// Writes a segment from its pieces, each with whether it is the last. Their encodings add up to one message.
    pub(crate) async fn write_segment(
        &self,
        name: &str,
        version: Version,
        pieces: BoxStream<'_, Result<(Segment, bool)>>,
    ) -> Result<()> {
        let mut framer = Framer::new(name, version, self.is_encrypted());
        let mut encryptor = self.is_encrypted().then(|| self.cipher.encryptor());
        let encoded = pieces.map_ok(|(piece, is_last)| {
            let plain = Bytes::from(piece.encode_to_vec());
            drop(piece);
            let bytes = encryptor.as_mut().map(|encryptor| encryptor.push(&plain, is_last)).unwrap_or(plain);
            framer.push(&bytes, is_last)
        });
        self.storage.put(name, encoded.boxed()).await
    }

    /// Reads a part of an object. Real storage reports corruption as an error, which only other objects tell from an outage.
    pub(crate) async fn get(&self, name: &str, range: Range<u64>) -> Result<Bytes> {
        let mut attempts = 0;
        loop {
            let error = match self.storage.get(name, range.clone()).await {
                Ok(found) => return found.ok_or_else(|| Error::corrupt(name, MISSING)),
                Err(error) => error,
            };
            mutant!(self.mutants, UnreadableObjectBlocks => return Err(error));
            if !self.reads_other_than(name).await.unwrap_or(false) {
                return Err(error.of_reading(name));
            }
            attempts += 1;
            if attempts == READ_ATTEMPTS {
                return Err(Error::corrupt(name, format!("cannot be read: {error}")));
            }
        }
    }

    /// Whether another object can be read, or there is none.
    async fn reads_other_than(&self, name: &str) -> Result<bool> {
        let mut has_failed = false;
        for directory in [HEADS, SNAPSHOTS] {
            let files = self.storage.list(directory, ALL_NAMES).await?.into_iter();
            let others = files.map(|(file, _)| format!("{directory}/{file}")).filter(|other| other != name);
            for other in others.take(OTHER_OBJECTS_MAX) {
                if self.storage.get(&other, 0..1).await.is_ok() {
                    return Ok(true);
                }
                has_failed = true;
            }
        }
        Ok(!has_failed)
    }

    /// Verifies the checksum of an object with at most `size` bytes, which needs no key. Returns its message, and whether that
    /// is encrypted.
    pub(crate) async fn check(&self, name: &str, size: u64) -> Result<(Bytes, bool)> {
        format::decode(name, &self.get(name, 0..size.max(SMALL_OBJECT_BYTES_MAX)).await?)
    }

    /// Reads an object other than a segment.
    pub(crate) async fn read<M: Message + Default>(&self, name: &str) -> Result<M> {
        self.read_up_to(name, SMALL_OBJECT_BYTES_MAX).await
    }

    pub(crate) async fn read_segment(&self, name: &str, size: u64) -> Result<Segment> {
        let segment: Segment = self.read_up_to(name, size).await?;
        segment.joined(self.mutants).ok_or_else(|| Error::corrupt(name, "has parts that do not fit together"))
    }

    async fn read_up_to<M: Message + Default>(&self, name: &str, size: u64) -> Result<M> {
        let (mut bytes, is_encrypted) = self.check(name, size).await?;
        if is_encrypted {
            let mut plain = Vec::with_capacity(bytes.len());
            self.cipher.decrypt(name, &bytes, &mut plain)?;
            bytes = plain.into();
        }
        M::decode(bytes).map_err(|error| Error::corrupt(name, format!("is malformed: {error}")))
    }

    /// Reads the heads of all timelines.
    pub(crate) async fn heads(&self) -> Result<BTreeMap<TimelineId, Checked<Head>>> {
        let mut heads = BTreeMap::new();
        for (file, _) in self.storage.list(HEADS, ALL_NAMES).await? {
            if let Some(id) = TimelineId::parse(&file) {
                heads.insert(id, if_intact(self.read(&id.head()).await)?);
            }
        }
        Ok(heads)
    }

    /// Like [`Archive::heads`], but takes a corrupt or missing one from the timeline's newest intact manifest, if that has one.
    pub(crate) async fn recovered_heads(&self) -> Result<RecoveredHeads> {
        let mut heads = BTreeMap::new();
        let mut problems = Vec::new();
        for (id, head) in self.heads().await? {
            heads.insert(id, head.inspect_err(|problem| problems.push(problem.to_string())).ok());
        }
        let snapshots = self.snapshots().await?;
        let mut attempts = BTreeMap::<TimelineId, usize>::new();
        for object in snapshots.sizes.keys().rev().filter(|it| it.kind == Kind::Manifest) {
            let head = heads.entry(object.timeline).or_default();
            let attempts = attempts.entry(object.timeline).or_default();
            if head.is_none() && *attempts < OTHER_OBJECTS_MAX {
                *attempts += 1;
                *head = if_intact(self.read::<Manifest>(&object.name()).await)?.ok().and_then(|manifest| manifest.head);
            }
        }
        Ok(RecoveredHeads { heads, problems, snapshots })
    }

    /// Lists the snapshot files and manifests of all timelines.
    pub(crate) async fn snapshots(&self) -> Result<Listing> {
        self.list(SNAPSHOTS, ALL_NAMES).await
    }

    /// Lists the segments, gaps and hashes that end at one of these indexes.
    pub(crate) async fn changes(&self, timeline: TimelineId, indexes: Range<u64>) -> Result<Listing> {
        let first = name_prefix(indexes.start);
        let end = name_prefix(indexes.end);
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

/// The contents of an object, or why it cannot be used.
pub(crate) type Checked<T> = std::result::Result<T, Problem>;

/// Separates a corrupt or missing object from other errors.
pub(crate) fn if_intact<T>(result: Result<T>) -> Result<Checked<T>> {
    if let Err(Error::Corrupt(problem)) = result { Ok(Err(problem)) } else { result.map(Ok) }
}
