//! Scans the key index for the size of each prefix.

use std::time::Duration;

use evenkeel_mvcc::Store;
use evenkeel_proto::top::Row;

use super::table::{Table, add};
use crate::env::block_in_place;
use crate::member::Context;
use crate::state::shared::Shared;

/// A scan is reused for this long for each stored version. It takes about 150 ns for each, so repeated scans use about
/// a quarter of a percent of a core, however large the store is.
const REUSE_PER_VERSION: Duration = Duration::from_micros(60);
/// Scanning more versions than this takes a millisecond or longer.
const QUICKLY_SCANNED_VERSIONS: u64 = 16_384;

/// The time of a scan.
#[derive(Clone, Copy, Default)]
pub(super) struct Scanned {
    pub at: Duration,
    /// The scan should not be repeated before this time.
    pub valid_until: Duration,
}

/// Adds the keys that start with one of `prefixes` to a table, under the names that `group` returns for the prefix and
/// the key. The prefixes must not overlap.
pub(super) fn scan<P: AsRef<[u8]>>(
    context: &Context,
    shared: &Shared,
    prefixes: &[P],
    group: impl for<'a> Fn(&[u8], &'a [u8]) -> &'a [u8],
) -> (Table, Scanned) {
    let store = shared.view();
    let at = context.now();
    let is_long = QUICKLY_SCANNED_VERSIONS < store.version_count();
    // The copy of the store is dropped inside, because that can free much memory.
    let (table, versions) = block_in_place(&*context.env.clock, is_long, move || {
        let mut table = Table::default();
        let versions = prefixes.iter().map(|prefix| add_keys(&store, prefix.as_ref(), &group, &mut table)).sum::<u64>();
        (table, versions)
    });
    let reuse = REUSE_PER_VERSION.saturating_mul(u32::try_from(versions).unwrap_or(u32::MAX));
    (table, Scanned { at, valid_until: at + reuse })
}

/// Returns the number of versions that it has visited.
fn add_keys(
    store: &Store,
    prefix: &[u8],
    group: impl for<'a> Fn(&[u8], &'a [u8]) -> &'a [u8],
    table: &mut Table,
) -> u64 {
    // Neighboring keys are summed first, so that a large prefix is not evicted while it is still small.
    let mut name = Vec::new();
    let mut sum = None::<Row>;
    let mut versions = 0;
    store.each_key_usage(prefix, |key, usage| {
        let own_name = group(prefix, key);
        if own_name != name {
            sum.take().iter().for_each(|sum| table.add(&name, sum));
            own_name.clone_into(&mut name);
        }
        let row = Row {
            keys: usage.current_bytes.is_some().into(),
            bytes: usage.current_bytes.unwrap_or(0),
            history_versions: usage.history_versions,
            history_bytes: usage.history_bytes,
            ..Row::default()
        };
        versions += row.keys + row.history_versions;
        add(sum.get_or_insert_default(), &row);
    });
    sum.iter().for_each(|sum| table.add(&name, sum));
    versions
}
