//! Finds earlier values for the keys whose current value is unreadable.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use evenkeel_mvcc::{Key, Store, VersionKind, VersionRow};
use evenkeel_storage::Purpose;

use crate::state::values::ValueReader;

/// Returns, for as many of the `lost` versions as possible, the newest earlier one in `stores` that is readable. A version from
/// before a deletion of the key does not count.
pub(super) async fn earlier_versions<'a>(
    lost: &[VersionRow],
    stores: impl Iterator<Item = &'a Store>,
    values: &ValueReader,
) -> Vec<VersionRow> {
    let lost: BTreeMap<&Key, &VersionRow> =
        lost.iter().filter(|row| 1 < row.version).map(|row| (&row.key, row)).collect();
    let mut candidates = Vec::new();
    for store in stores.filter(|_| !lost.is_empty()) {
        candidates.extend(store.versions().filter_map(|row| {
            let last = lost.get(&row.key).filter(|last| last.create == row.create && row.main <= last.main)?;
            Some(VersionRow { lease: last.lease, ..row })
        }));
    }
    candidates.sort_by_key(|row| Reverse(row.main));
    let mut found = BTreeMap::new();
    for row in candidates {
        if let VersionKind::Put(at) = row.kind
            && !found.contains_key(&row.key)
            && values.read(&[at], Purpose::PassOn).await.iter().all(Result::is_ok)
        {
            found.insert(row.key.clone(), row);
        }
    }
    found.into_values().collect()
}
