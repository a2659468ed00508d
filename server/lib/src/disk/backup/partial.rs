//! Builds a store that can be saved although some of its keys, values or leases are missing.
//!
//! A history with holes would give wrong results to reads and watches, so it is compacted instead.

use std::collections::BTreeMap;

use evenkeel_mvcc::{Command, Header, Key, LeaseId, LeaseRecord, Revision, Store, VersionKind, VersionRow, restore};
use evenkeel_storage::Purpose;
use evenkeel_types::thresholds;

use crate::state::lookup::NoValues;
use crate::state::values::ValueReader;

/// The TTL of a lease whose grant is lost. It leaves the holder time to renew the lease, and the operator to save its keys.
pub const UNKNOWN_TTL_SECONDS: i64 = 3_600;

/// Yields each version, and the revision of its key's next version.
fn with_successors(store: &Store) -> impl Iterator<Item = (VersionRow, Option<Revision>)> {
    let mut rows = store.versions().peekable();
    std::iter::from_fn(move || {
        let row = rows.next()?;
        let successor = rows.peek().filter(|next| next.key == row.key).map(|next| next.main);
        Some((row, successor))
    })
}

/// The latest version of each existing key, in key order.
pub fn current(store: &Store) -> impl Iterator<Item = VersionRow> {
    with_successors(store)
        .filter_map(|(row, next)| (next.is_none() && row.kind != VersionKind::Tombstone).then_some(row))
}

/// Builds a store without a history from valid [`current`] versions, and creates the leases that they lack.
pub fn store_of(header: Header, leases: impl IntoIterator<Item = LeaseRecord>, rows: Vec<VersionRow>) -> Store {
    let mut leases = BTreeMap::from_iter(leases.into_iter().map(|lease| (lease.id, lease)));
    for id in rows.iter().map(|row| row.lease).filter(|id| *id != LeaseId::NONE) {
        leases.entry(id).or_insert(LeaseRecord {
            id,
            ttl_seconds: UNKNOWN_TTL_SECONDS,
            remaining_seconds: 0,
            granted_at: 0,
        });
    }
    restore(Header { compacted: header.revision, ..header }, leases.into_values(), rows)
        .expect("the versions are valid")
}

/// Removes what needs an unreadable value. Returns the keys whose current value is unreadable, in order.
pub async fn drop_unreadable(store: &mut Store, values: &ValueReader) -> Vec<Key> {
    let source = store.clone();
    let mut floor = store.compacted();
    let mut lost = Vec::new();
    let mut rows = with_successors(&source).peekable();
    while rows.peek().is_some() {
        let mut group = Vec::new();
        let mut places = Vec::new();
        let mut bytes = 0;
        while let Some((row, successor)) = rows.next_if(|_| bytes < thresholds::EXPORT_STEP_BYTES.get()) {
            if let VersionKind::Put(at) = row.kind {
                bytes += size_of::<VersionRow>() + at.len as usize;
                places.push(at);
                group.push((row.key, successor));
            }
        }
        for ((key, successor), read) in group.into_iter().zip(values.read(&places, Purpose::PassOn).await) {
            match successor {
                _ if read.is_ok() => {}
                // A compaction keeps all changes of its own revision.
                Some(successor) => floor = floor.max(Revision(successor.0 + 1)),
                None => lost.push(key),
            }
        }
    }
    if !lost.is_empty() || source.revision() < floor {
        let kept = current(&source).filter(|row| lost.binary_search(&row.key).is_err());
        *store = store_of(source.header(), source.lease_records(), kept.collect());
    } else if source.compacted() < floor {
        let (index, term) = store.applied();
        let Ok(_) = store.apply(index + 1, term, &Command::Compact { revision: floor }, &NoValues);
    }
    lost
}
