//! Computes the `HashKV` result for a snapshot file. Nothing is written to disk; the values are held in memory.

use bytes::Bytes;
use evenkeel_mvcc::{Loader, VersionKind, VersionRow};
use evenkeel_storage::bbolt::Source;

use crate::disk::backup::load;
use crate::disk::backup::read::{self, Fault, Versions};
use crate::error::RequestError;
use crate::state::hash_kv::hash_kv;
use crate::state::to_wire::{Fetch, ValueRequest};

/// Returns the hash up to `revision` (0 means the latest), the revision that was hashed, and the compact revision.
pub async fn of_backup(file: &dyn Source, revision: i64) -> Result<(u32, i64, i64), String> {
    let mut held = Held::default();
    let contents = read::read(file, &mut held).await.map_err(|fault| fault.to_string())?;
    let revisions = (contents.newest(), contents.compacted);
    let store = load::index(&contents, std::mem::take(&mut held.versions), revisions, (1, 1), &mut Vec::new());
    let found = hash_kv(&store.map_err(|fault| fault.to_string())?, contents.bump, revision, &held).await;
    found.map(|found| (found.hash, found.revision.0, found.compacted.0)).map_err(|error| error.to_string())
}

/// The revision history in memory. The offset in each row is an index into `values`.
#[derive(Default)]
struct Held {
    versions: Loader,
    values: Vec<Bytes>,
}

impl Versions for Held {
    type Error = Fault;

    async fn take(&mut self, mut row: VersionRow, value: Bytes) -> Result<(), Fault> {
        if let VersionKind::Put(at) = &mut row.kind
            && !at.is_empty()
        {
            at.offset = self.values.len().try_into().map_err(|_| Fault::Contents("it has too many versions".into()))?;
            self.values.push(value);
        }
        self.versions.push(row).map_err(|error| Fault::Contents(error.to_string()))
    }
}

impl Fetch for Held {
    async fn fetch(&self, shown: &[ValueRequest<'_>]) -> Result<Vec<Bytes>, RequestError> {
        let value = |ValueRequest { at, .. }: &ValueRequest<'_>| {
            if at.is_empty() { Bytes::new() } else { self.values[at.offset as usize].clone() }
        };
        Ok(shown.iter().map(value).collect())
    }
}
