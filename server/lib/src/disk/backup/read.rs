//! Parses and validates a snapshot file made by Evenkeel or etcd.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use evenkeel_auth::Auth;
use evenkeel_mvcc::{Key, LeaseId, Revision, VersionKind, VersionRow};
use evenkeel_proto::{authpb, etcdserverpb as pb, mvccpb, store as storepb};
use evenkeel_storage::bbolt::{Bucket, ReadError, Reader, Source};
use prost::Message;
use sha2::{Digest, Sha256};

use super::{ignored_grants, schema};
use crate::member::incarnation::Record;
use crate::state::auth::stored;
use crate::state::{Bump, from_wire};

const SHA_BYTES: u64 = 32;
/// The database is a whole number of sectors long, so any remainder is the SHA-256.
const SECTOR: u64 = 512;
/// Small enough to stay in the CPU's cache between reading and hashing.
const HASHED_AT_ONCE: usize = 128 << 10;

/// The reason why a snapshot file is invalid.
#[derive(Debug)]
pub enum Fault {
    /// The database pages cannot be read.
    Pages(ReadError),
    /// The file does not end in a SHA-256.
    NoChecksum,
    /// The SHA-256 does not match the contents.
    Checksum,
    /// The pages are readable, but their contents are invalid.
    Contents(String),
}

impl From<ReadError> for Fault {
    fn from(error: ReadError) -> Fault {
        Fault::Pages(error)
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Fault::Pages(error) => error.fmt(f),
            Fault::NoChecksum => f.write_str(
                "snapshot missing hash but --skip-hash-check=false; set that flag for a copy of etcd's member/snap/db",
            ),
            Fault::Checksum => {
                f.write_str("its sha256 does not match, so the file was corrupted after it was saved; use another copy")
            }
            Fault::Contents(what) => f.write_str(what),
        }
    }
}

impl std::error::Error for Fault {}

/// Verifies the SHA-256 at the end of a snapshot file.
pub fn verify(file: &dyn Source) -> Result<(), Fault> {
    let expected = checksum(file)?;
    let mut sha = Sha256::new();
    hashed_part(file, |bytes| sha.update(bytes))?;
    if expected[..] == sha.finalize()[..] { Ok(()) } else { Err(Fault::Checksum) }
}

/// Returns the SHA-256 at the end of a snapshot file.
pub fn checksum(file: &dyn Source) -> Result<Bytes, Fault> {
    // Check the structure first, so that a truncated file is not reported as merely lacking its checksum.
    Reader::open(file)?;
    if file.size() % SECTOR != SHA_BYTES {
        return Err(Fault::NoChecksum);
    }
    Ok(file.read(file.size() - SHA_BYTES, SHA_BYTES as usize).map_err(ReadError::Io)?)
}

/// Passes the bytes that the [`checksum`] covers to `update`, in order.
pub fn hashed_part(file: &dyn Source, mut update: impl FnMut(&[u8])) -> Result<(), Fault> {
    let end = file.size().saturating_sub(SHA_BYTES);
    for at in (0..end).step_by(HASHED_AT_ONCE) {
        update(&file.read(at, HASHED_AT_ONCE.min((end - at) as usize)).map_err(ReadError::Io)?);
    }
    Ok(())
}

/// The contents of a backup other than its key versions.
#[derive(Default)]
pub struct Contents {
    /// The hash of all bucket names and rows, as `etcdutl snapshot status` computes it.
    pub hash: u32,
    /// The total size of the pages.
    pub bytes: u64,
    /// The storage version. It is empty for etcd 3.5 and earlier.
    pub version: String,
    /// The revision of the newest row.
    pub revision: i64,
    /// The last revision bump.
    pub bump: Bump,
    /// The compact revision. Older versions may still be present, because etcd deletes them gradually.
    pub compacted: Option<Revision>,
    /// The leases and their TTLs.
    pub leases: Vec<(LeaseId, i64)>,
    /// Users and roles.
    pub auth: storepb::Auth,
    /// A warning for each grant that was left out of `auth` because etcd does not honour it.
    pub dropped_grants: Vec<String>,
    /// The active alarms.
    pub alarms: Vec<pb::AlarmMember>,
    /// The rows that only an import needs, such as the members and the applied index, by bucket and key.
    pub other: BTreeMap<&'static str, schema::Rows>,
}

/// A sink for the key versions of a backup, which arrive oldest first.
pub trait Versions {
    /// The error that aborts reading.
    type Error: From<Fault>;

    /// Consumes one version. Its value has no WAL location yet.
    fn take(&mut self, version: VersionRow, value: Bytes) -> impl Future<Output = Result<(), Self::Error>> + Send;
}

/// Reads every row of a file.
pub async fn read<V: Versions>(file: &dyn Source, versions: &mut V) -> Result<Contents, V::Error> {
    let (mut reader, buckets) = open(file)?;
    let mut contents = Contents { bytes: reader.size(), ..Contents::default() };
    for bucket in &buckets {
        if bucket.name != schema::KEY {
            contents.take_bucket(&mut reader, bucket)?;
            continue;
        }
        let mut rows = reader.rows(bucket).map_err(Fault::Pages)?;
        contents.hash = crc32c::crc32c_append(contents.hash, &bucket.name);
        while let Some((key, value)) = rows.next_row().map_err(Fault::Pages)? {
            contents.hash = crc32c::crc32c_append(crc32c::crc32c_append(contents.hash, &key), &value);
            let (row, value) = version_of(&key, value)?;
            contents.revision = row.main.0;
            if row.key.is_empty() {
                let is_bump = row.kind != VersionKind::Tombstone && row.sub == 0;
                contents.bump = if is_bump { Bump(row.main.0) } else { Bump::default() };
            } else {
                versions.take(row, value).await?;
            }
        }
    }
    Ok(contents)
}

/// Reads all buckets except the key versions. The hash, the revision and the bump of the result are meaningless.
pub fn read_metadata(file: &dyn Source) -> Result<Contents, Fault> {
    let (mut reader, buckets) = open(file)?;
    let mut contents = Contents { bytes: reader.size(), ..Contents::default() };
    for bucket in buckets.iter().filter(|bucket| bucket.name != schema::KEY) {
        contents.take_bucket(&mut reader, bucket)?;
    }
    Ok(contents)
}

/// Returns up to `limit` versions with their values, beginning at `revision`.
pub fn versions_from(file: &dyn Source, revision: Revision, limit: usize) -> Result<Vec<(VersionRow, Bytes)>, Fault> {
    let rows = rows_from(file, &revision.0.to_be_bytes(), |count, _| limit <= count)?;
    rows.into_iter().map(|(key, value)| version_of(&key, value)).collect()
}

/// Returns encoded versions, beginning at the row `start`, until `is_enough` accepts their number and total size.
pub fn rows_from(
    file: &dyn Source,
    start: &[u8],
    is_enough: impl Fn(usize, usize) -> bool,
) -> Result<Vec<(Bytes, Bytes)>, Fault> {
    let (mut reader, buckets) = open(file)?;
    let bucket = buckets.iter().find(|bucket| bucket.name == schema::KEY).expect("`open` has checked it");
    let mut rows = reader.rows_from(bucket, start)?;
    let mut found = Vec::new();
    let mut bytes = 0;
    while !is_enough(found.len(), bytes)
        && let Some((key, value)) = rows.next_row()?
    {
        bytes += key.len() + value.len();
        found.push((key, value));
    }
    Ok(found)
}

/// Decodes a row of [`rows_from`].
pub fn version_of(key: &Bytes, value: Bytes) -> Result<(VersionRow, Bytes), Fault> {
    version(key, value).ok_or_else(|| malformed(schema::KEY, key))
}

fn open(file: &dyn Source) -> Result<(Reader<'_>, Vec<Bucket>), Fault> {
    let mut reader = Reader::open(file)?;
    let buckets = reader.buckets()?;
    if !buckets.iter().any(|bucket| bucket.name == schema::KEY) {
        return Err(Fault::Contents("the file is not an etcd database: it has no bucket \"key\"".into()));
    }
    Ok((reader, buckets))
}

fn malformed(bucket: &str, key: &Bytes) -> Fault {
    Fault::Contents(format!("the row {:?} of the bucket {bucket:?} is malformed", key.slice(..key.len().min(64))))
}

fn version(key: &[u8], encoded: Bytes) -> Option<(VersionRow, Bytes)> {
    let (main, sub, is_deletion) = schema::revision(key)?;
    let is_bump = encoded.is_empty();
    let kv = mvccpb::KeyValue::decode(encoded).ok()?;
    let row = VersionRow {
        key: Key::from(&*kv.key),
        main,
        sub,
        create: Revision(kv.create_revision),
        version: kv.version,
        lease: LeaseId(kv.lease),
        kind: if is_deletion { VersionKind::Tombstone } else { VersionKind::Put(from_wire::unplaced(&kv.value)) },
    };
    let fits = if is_deletion { kv.value.is_empty() } else { kv.mod_revision == main.0 };
    (is_bump || fits && !kv.key.is_empty()).then_some((row, kv.value))
}

impl Contents {
    /// The incarnation of the cluster that has written the file, unless that ran etcd or an earlier release.
    pub fn incarnation(&self) -> Option<Record> {
        let row = self.other.get(schema::EXPORTED)?.get(schema::INCARNATION)?;
        evenkeel_proto::store::Incarnation::decode(&row[..]).ok().map(Record::from)
    }

    /// The peer URLs of the members that had started when the file was written.
    pub fn served_peer_urls(&self) -> Vec<String> {
        let rows = self.other.get(schema::MEMBERS).into_iter().flatten();
        let members = rows.filter_map(|(_, json)| serde_json::from_slice::<serde_json::Value>(json).ok());
        let started = members.filter(|member| member["name"].as_str().is_some_and(|name| !name.is_empty()));
        let urls = started.filter_map(|member| serde_json::from_value::<Vec<String>>(member["peerURLs"].clone()).ok());
        urls.flatten().collect()
    }

    /// The store's revision. A compaction may have removed the newest row.
    pub fn newest(&self) -> Revision {
        Revision(self.revision).max(self.compacted.unwrap_or(Revision(0))).max(Revision::EMPTY_STORE)
    }

    /// Validates the users and roles.
    pub fn users(&self) -> Result<Auth, Fault> {
        stored::from_proto(self.auth.clone())
            .map_err(|why| Fault::Contents(format!("its users and roles are invalid: {why}")))
    }

    fn take_bucket(&mut self, reader: &mut Reader<'_>, bucket: &Bucket) -> Result<(), Fault> {
        let name = String::from_utf8_lossy(&bucket.name);
        let mut rows = reader.rows(bucket)?;
        self.hash = crc32c::crc32c_append(self.hash, &bucket.name);
        while let Some((key, value)) = rows.next_row()? {
            self.hash = crc32c::crc32c_append(crc32c::crc32c_append(self.hash, &key), &value);
            self.take(&name, &key, &value).ok_or_else(|| malformed(&name, &key))?;
        }
        Ok(())
    }

    /// Decodes one row. Returns `None` if it is malformed.
    fn take(&mut self, bucket: &str, key: &[u8], value: &[u8]) -> Option<()> {
        match (bucket, key) {
            (schema::META, schema::COMPACTION_BEGUN | schema::COMPACTION_DONE) => {
                self.compacted = self.compacted.max(Some(schema::revision(value)?.0));
            }
            (schema::META, schema::STORAGE_VERSION) => {
                self.version =
                    str::from_utf8(value).ok().filter(|text| text.parse::<crate::release::Version>().is_ok())?.into();
            }
            (schema::AUTH, schema::AUTH_ENABLED) => {
                self.auth.enabled = matches!(value, [0 | 1]).then_some(value == [1])?
            }
            (schema::AUTH, schema::AUTH_REVISION) => self.auth.revision = u64::from_be_bytes(value.try_into().ok()?),
            (schema::USERS, _) => {
                // The backup does not record when a password last changed, so use the auth revision, whose bucket has
                // already been read.
                let mut user = authpb::User::decode(value).ok().filter(|user| user.name == key)?;
                let now = self.auth.revision;
                ignored_grants::drop_root_role(&mut user, &mut self.dropped_grants);
                self.auth.users.push(storepb::User { user: Some(user), added_at: now, logins_from: now });
            }
            (schema::ROLES, _) => {
                let mut role = authpb::Role::decode(value).ok().filter(|role| role.name == key)?;
                ignored_grants::drop_permissions(&mut role, &mut self.dropped_grants);
                self.auth.roles.push(role);
            }
            (schema::LEASE, _) => {
                let lease = schema::Lease::decode(value).ok().filter(|lease| lease.id.to_be_bytes() == key)?;
                self.leases.push((LeaseId(lease.id), lease.ttl));
            }
            (schema::ALARM, _) => self.alarms.push(pb::AlarmMember::decode(key).ok()?),
            _ => {
                let kept = [schema::META, schema::CLUSTER, schema::MEMBERS, schema::REMOVED, schema::EXPORTED];
                if let Some(bucket) = kept.into_iter().find(|kept| *kept == bucket) {
                    self.other.entry(bucket).or_default().insert(key.into(), value.into());
                }
            }
        }
        Some(())
    }
}
