//! The archive's format.
//!
//! | Object | Contents |
//! |---|---|
//! | `timelines/TIMELINE` | A [`Head`], which is the only object that is ever replaced |
//! | `snapshots/TIMELINE-NAME.db`, `.db.age` | A snapshot file in etcd's format, or that file encrypted with age |
//! | `snapshots/TIMELINE-NAME.manifest` | Its [`Manifest`], which is written after it |
//! | `changes/TIMELINE/NAME.changes` | A [`Segment`] of the stream of changes, which may be encrypted |
//! | `changes/TIMELINE/NAME.gap` | Nothing. It records that the cluster no longer had these changes |
//! | `changes/TIMELINE/NAME.hash` | The cluster's `HashKV` at this point |
//!
//! A *timeline* is one linear history, in which an index of the Raft log identifies a state. Segments may therefore overlap, and
//! agents need neither a lock nor conditional writes. A name consists of the [`Point`] at which the object ends, and the index
//! after which it begins.
//!
//! Every object but a snapshot file consists of a magic string, the version, a flag for encryption, a protobuf message and a
//! SHA-256. That also covers the object's name, so an object is valid only in its own place.
//!
//! A segment with the parts of one large change has version 2, which release 0.4.0 refuses. All other objects have version 1.

use std::fmt;

use bytes::Bytes;
use evenkeel::member::incarnation::Record;
use evenkeel_proto::changes::{Change, Position};
use evenkeel_proto::mvccpb::KeyValue;
use evenkeel_proto::store::Incarnation;
use evenkeel_raft::{Mutants, mutant};
use sha2::{Digest, Sha256};

use crate::error::{Error, Result};

const MAGIC: &[u8] = b"evenkeel-backup\n";
const HEADER_BYTES: usize = MAGIC.len() + 2;
const CHECKSUM_BYTES: usize = 32;
/// The stored form of [`KeyChange::Replaced`]. It must equal no agent's keys and must not be empty, because release 0.4.0 also
/// concludes from this that a snapshot is due and that encryption is required.
const MIXED_RECIPIENTS: &str = "mixed";
/// The directory with the head of each timeline.
pub const HEADS: &str = "timelines";
pub(crate) const SNAPSHOTS: &str = "snapshots";

/// The version of an object.
#[derive(Clone, Copy)]
pub(crate) enum Version {
    Whole = 1,
    InParts = 2,
}

/// The ID of a timeline.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TimelineId(u32);

impl TimelineId {
    /// Derives an ID, so that agents which begin a timeline together choose the same one.
    pub(crate) fn of(origin: &[u8]) -> TimelineId {
        TimelineId(u32::from_be_bytes(Sha256::digest(origin)[..4].try_into().expect("four bytes")))
    }

    /// Parses the form in which an ID is displayed.
    pub fn parse(text: &str) -> Option<TimelineId> {
        u32::from_str_radix(text, 16).ok().map(TimelineId).filter(|id| id.to_string() == text)
    }

    /// The name of the timeline's head.
    pub fn head(self) -> String {
        format!("{HEADS}/{self}")
    }

    pub(crate) fn directory(self) -> String {
        format!("changes/{self}")
    }
}

impl fmt::Display for TimelineId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", self.0)
    }
}

/// A state of the cluster, and a time at which the cluster had reached it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, prost::Message)]
pub struct Point {
    /// The index of the last entry.
    #[prost(uint64, tag = "1")]
    pub index: u64,
    /// Milliseconds since the Unix epoch, on the agent's clock.
    #[prost(uint64, tag = "2")]
    pub time: u64,
    /// The revision.
    #[prost(int64, tag = "3")]
    pub revision: i64,
    #[prost(fixed64, tag = "4")]
    state_hash: u64,
}

impl Point {
    pub(crate) fn new(position: Option<Position>, time: u64) -> Point {
        let Position { index, revision, state_hash } = position.unwrap_or_default();
        Point { index, time, revision, state_hash }
    }

    pub(crate) fn position(self) -> Position {
        Position { index: self.index, revision: self.revision, state_hash: self.state_hash }
    }
}

/// The kinds of objects that are never replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[allow(missing_docs, reason = "the module's table describes them")]
pub enum Kind {
    Snapshot,
    EncryptedSnapshot,
    Manifest,
    Changes,
    Gap,
    Hash,
}

const EXTENSIONS: [(Kind, &str); 6] = [
    (Kind::Snapshot, "db"),
    (Kind::EncryptedSnapshot, "db.age"),
    (Kind::Manifest, "manifest"),
    (Kind::Changes, "changes"),
    (Kind::Gap, "gap"),
    (Kind::Hash, "hash"),
];

/// What the name of an object says.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Object {
    /// Its timeline.
    pub timeline: TimelineId,
    /// The point at which it ends.
    pub end: Point,
    /// The index after which it begins. A snapshot has its agent's random ID instead, because members' files differ.
    pub after: u64,
    /// Its kind.
    pub kind: Kind,
}

/// The beginning of the names of the objects that end at `index`. Names sort by it.
pub(crate) fn name_prefix(index: u64) -> String {
    format!("{index:020}")
}

impl Object {
    /// Its name in the storage.
    pub fn name(&self) -> String {
        let Object { timeline, end: Point { index, time, revision, state_hash }, after, kind } = *self;
        let place =
            if kind <= Kind::Manifest { format!("{SNAPSHOTS}/{timeline}-") } else { timeline.directory() + "/" };
        let extension = EXTENSIONS[kind as usize].1;
        format!("{place}{}-{time}-r{revision}-{state_hash:x}-{after}.{extension}", name_prefix(index))
    }

    /// The inverse of [`Object::name`].
    pub fn parse(name: &str) -> Option<Object> {
        let (stem, extension) = name.split_once('.')?;
        let [_, timeline, index, time, revision, hash, after] = Vec::from_iter(stem.split(['/', '-']))[..] else {
            return None;
        };
        let end = Point {
            index: index.parse().ok().filter(|index| *index < u64::MAX)?,
            time: time.parse().ok()?,
            revision: revision.strip_prefix('r')?.parse().ok()?,
            state_hash: u64::from_str_radix(hash, 16).ok()?,
        };
        let kind = EXTENSIONS.iter().find(|known| known.1 == extension)?.0;
        Some(Object { timeline: TimelineId::parse(timeline)?, end, after: after.parse().ok()?, kind })
            .filter(|it| it.name() == name)
    }
}

/// What a timeline has at least. It reveals the loss of the newest objects, and tells an agent where to resume.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Head {
    #[prost(message, optional, tag = "1")]
    pub(crate) incarnation: Option<Incarnation>,
    #[prost(message, required, tag = "2")]
    pub(crate) end: Point,
    /// The name of the newest manifest.
    #[prost(string, tag = "3")]
    pub(crate) manifest: String,
    /// The public keys to which that snapshot and the later changes are encrypted, or `mixed` if those differ.
    #[prost(string, tag = "4")]
    pub(crate) recipients: String,
    /// The retention that an agent has last used. An agent without one of its own must not shorten it.
    #[prost(uint64, tag = "5")]
    pub(crate) retention_millis: u64,
    /// How many unrelated histories came to the archive before this one. A recovery has the number of its source.
    #[prost(uint32, tag = "6")]
    pub(crate) arrival: u32,
}

/// How an agent's public keys compare with those of a timeline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeyChange {
    /// The timeline has no snapshot yet.
    First,
    /// The newest snapshot and all later changes have these keys.
    Unchanged,
    /// Some of them have other keys. That lasts until the next snapshot, even if the earlier keys return.
    Replaced,
}

impl Head {
    /// Records that the next objects are encrypted to `recipients`.
    pub(crate) fn adopt_recipients(&mut self, recipients: String) -> KeyChange {
        if self.manifest.is_empty() {
            self.recipients = recipients;
            KeyChange::First
        } else if self.recipients == recipients {
            KeyChange::Unchanged
        } else {
            self.recipients = MIXED_RECIPIENTS.into();
            KeyChange::Replaced
        }
    }

    pub(crate) fn record(&self) -> Record {
        self.incarnation.clone().unwrap_or_default().into()
    }

    pub(crate) fn cluster_id(&self) -> u64 {
        self.incarnation.as_ref().map_or(0, |incarnation| incarnation.cluster_id)
    }
}

/// Describes a snapshot file as it is stored.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Manifest {
    #[prost(uint64, tag = "1")]
    pub(crate) bytes: u64,
    #[prost(bytes = "vec", tag = "2")]
    pub(crate) sha256: Vec<u8>,
    #[prost(bool, tag = "3")]
    pub(crate) is_encrypted: bool,
    /// The head at that time, for an agent that cannot read the current one. Release 0.4.0 has stored none.
    #[prost(message, optional, tag = "4")]
    pub(crate) head: Option<Head>,
}

impl Manifest {
    pub(crate) fn file(&self, manifest: &Object) -> Object {
        Object { kind: if self.is_encrypted { Kind::EncryptedSnapshot } else { Kind::Snapshot }, ..*manifest }
    }
}

/// Consecutive changes. One without any shows that the cluster was idle.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Segment {
    #[prost(message, required, tag = "1")]
    pub(crate) start: Position,
    /// The time from which the ages of the changes count.
    #[prost(uint64, tag = "2")]
    pub(crate) received: u64,
    #[prost(message, repeated, tag = "3")]
    pub(crate) changes: Vec<Change>,
    /// A few intervals after the last time at which none of the changes had happened, or 0 if the agent knows no such time.
    /// A later time of a change rests on the member alone, which may have applied it long after the commit.
    #[prost(uint64, tag = "4")]
    pub(crate) exact_until: u64,
}

impl Segment {
    pub(crate) fn point_of(&self, change: &Change) -> Point {
        Point::new(change.position, self.received.saturating_sub(change.age_ms))
    }

    /// Joins the parts of a large change, if that is what the segment has. Returns `None` if they do not fit together.
    pub(crate) fn joined(mut self, mutants: Mutants) -> Option<Segment> {
        if self.changes.iter().all(|change| change.part.is_none()) {
            return Some(self);
        }
        let count: usize = self.changes.iter().map(|change| change.versions.len()).sum();
        let mut versions = vec![KeyValue::default(); count];
        let mut whole = None;
        for mut change in self.changes.drain(..) {
            let places = change.part.take().filter(|part| part.version_count == count as u64)?.places;
            mutant!(mutants, ChangePartsMisordered, when !places.is_empty() => let places = Vec::from_iter(
                (versions.iter().take_while(|it| !it.key.is_empty()).count() as u32..).take(places.len())));
            for (place, version) in places.into_iter().zip(std::mem::take(&mut change.versions)) {
                *versions.get_mut(place as usize).filter(|it| it.key.is_empty())? = version;
            }
            whole.get_or_insert(change);
        }
        self.changes.extend(whole.map(|change| Change { versions, ..change }));
        Some(self)
    }
}

fn checksum(name: &str, contents: &[u8]) -> [u8; CHECKSUM_BYTES] {
    Sha256::new().chain_update(name).chain_update(contents).finalize().into()
}

/// Adds the header and the checksum to the pieces of a message.
pub(crate) struct Framer {
    header: Vec<u8>,
    sha: Sha256,
}

impl Framer {
    pub fn new(name: &str, version: Version, is_encrypted: bool) -> Framer {
        let header = [MAGIC, &[version as u8, is_encrypted.into()]].concat();
        Framer { sha: Sha256::new().chain_update(name).chain_update(&header), header }
    }

    pub fn push(&mut self, piece: &[u8], is_last: bool) -> Bytes {
        self.sha.update(piece);
        let sum = if is_last { self.sha.finalize_reset().to_vec() } else { Vec::new() };
        [&std::mem::take(&mut self.header), piece, &sum].concat().into()
    }
}

/// Checks and removes what a [`Framer`] has added. Also returns whether the message is encrypted.
pub(crate) fn decode(name: &str, bytes: &Bytes) -> Result<(Bytes, bool)> {
    let end = bytes.len().saturating_sub(CHECKSUM_BYTES);
    if end < HEADER_BYTES || !bytes.starts_with(MAGIC) || bytes[end..] != checksum(name, &bytes[..end]) {
        return Err(Error::corrupt(name, "has a wrong checksum: it is truncated, altered or from another place"));
    }
    match bytes[MAGIC.len()] {
        version if [Version::Whole as u8, Version::InParts as u8].contains(&version) => {
            Ok((bytes.slice(HEADER_BYTES..end), bytes[MAGIC.len() + 1] != 0))
        }
        version => Err(Error::Refused(format!("{name} has format {version}; use a newer evenkeel-backup"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NAME: &str = "changes/00000001/name";

    /// An object as the module's comment defines it.
    fn object(version: u8) -> Bytes {
        let contents = [&b"evenkeel-backup\n"[..], &[version, 0], b"message"].concat();
        let sum = Sha256::digest([NAME.as_bytes(), &contents].concat());
        [&contents[..], &sum[..]].concat().into()
    }

    /// Release 0.4.0 reads the byte after the magic string, and refuses everything but 1. It would take a part for a whole change.
    #[test]
    fn only_a_change_in_parts_has_the_version_that_the_first_release_refuses() {
        assert_eq!(Framer::new(NAME, Version::Whole, false).push(b"message", true), object(1));
        let mut framer = Framer::new(NAME, Version::InParts, false);
        assert_eq!([framer.push(b"mes", false), framer.push(b"sage", true)].concat(), object(2));
    }

    #[test]
    fn an_unknown_version_is_refused_and_does_not_count_as_corruption() {
        for version in [1, 2] {
            assert_eq!(decode(NAME, &object(version)).unwrap(), (Bytes::from("message"), false));
        }
        for version in [0, 3] {
            assert!(matches!(decode(NAME, &object(version)), Err(Error::Refused(_))), "version {version}");
        }
    }

    #[test]
    fn earlier_keys_do_not_count_as_unchanged_after_others_were_used() {
        let mut head = Head::default();
        assert_eq!(head.adopt_recipients("right".into()), KeyChange::First);
        head.manifest = "newest".into();
        assert_eq!(head.adopt_recipients("right".into()), KeyChange::Unchanged);
        assert_eq!(head.adopt_recipients("wrong".into()), KeyChange::Replaced);
        assert_eq!(head.adopt_recipients("right".into()), KeyChange::Replaced);
        assert_eq!(head.recipients, "mixed");
    }
}
