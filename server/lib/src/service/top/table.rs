//! Sums by name in bounded memory, and the grouping of keys into prefixes.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use bytes::Bytes;
use evenkeel_proto::top::{self, Row};

/// The number of rows that a table keeps. It holds at most twice as many between two evictions.
pub const ROWS_MAX: usize = 256;
/// Longer names are truncated.
pub const NAME_BYTES_MAX: usize = 256;
/// When rows are sorted, an operation or a watcher counts as much as this many bytes.
const OPERATION_BYTES: u64 = 4 << 10;

/// Rows by name. When there are too many, those that lead by no measure are added to `other`, so the total is always exact.
/// A name that returns after its eviction starts from zero again.
#[derive(Clone, Default)]
pub struct Table {
    rows: BTreeMap<Bytes, Row>,
    other: Row,
}

/// Adds the numbers of `more` to `sum`. The lag is the larger of the two.
pub fn add(sum: &mut Row, more: &Row) {
    macro_rules! add {
        ($($field:ident),*) => { $(sum.$field = sum.$field.saturating_add(more.$field);)* };
    }
    add!(keys, bytes, history_versions, history_bytes, reads, writes, received_bytes, sent_bytes, watchers);
    sum.watch_lag = sum.watch_lag.max(more.watch_lag);
}

/// The measures by which a report can be sorted: size, keys, history, operations, traffic, watchers and lag.
pub const MEASURES: [fn(&Row) -> u64; 7] = [
    |row| row.bytes.saturating_add(row.history_bytes),
    |row| row.keys,
    |row| row.history_bytes,
    |row| row.reads.saturating_add(row.writes),
    |row| row.received_bytes.saturating_add(row.sent_bytes),
    |row| row.watchers,
    |row| row.watch_lag,
];

fn weight(row: &Row) -> u64 {
    let operations = [row.reads, row.writes, row.watchers, row.watch_lag].map(|it| it.saturating_mul(OPERATION_BYTES));
    let bytes = [row.bytes, row.history_bytes, row.received_bytes, row.sent_bytes];
    operations.into_iter().chain(bytes).fold(0, u64::saturating_add)
}

impl Table {
    /// Adds `more` to the row with this name.
    pub fn add(&mut self, name: &[u8], more: &Row) {
        let name = &name[..name.len().min(NAME_BYTES_MAX)];
        if let Some(row) = self.rows.get_mut(name) {
            return add(row, more);
        }
        if 2 * ROWS_MAX <= self.rows.len() {
            self.keep(ROWS_MAX);
        }
        self.rows.insert(Bytes::copy_from_slice(name), Row { name: Bytes::new(), ..*more });
    }

    /// Adds all rows of another table.
    pub fn merge(&mut self, table: &top::Table) {
        table.rows.iter().for_each(|row| self.add(&row.name, row));
        table.other.iter().for_each(|other| add(&mut self.other, other));
    }

    /// Keeps the `most` rows with the best rank by any of the [`MEASURES`].
    fn keep(&mut self, most: usize) {
        if self.rows.len() <= most {
            return;
        }
        let mut ranks =
            Vec::from_iter(self.rows.values().enumerate().map(|(at, row)| (usize::MAX, Reverse(weight(row)), at)));
        for measure in MEASURES {
            let values = self.rows.values().map(measure).zip(&ranks).filter(|(value, _)| 0 < *value);
            let mut order = Vec::from_iter(values.map(|(value, &(_, weight, at))| (Reverse(value), weight, at)));
            order.sort_unstable();
            order.into_iter().enumerate().for_each(|(rank, (.., at))| ranks[at].0 = rank.min(ranks[at].0));
        }
        let first_evicted = *ranks.clone().select_nth_unstable(most).1;
        let mut ranks = ranks.into_iter();
        let evicted = self.rows.extract_if(.., |_, _| Some(first_evicted) <= ranks.next());
        evicted.for_each(|(_, row)| add(&mut self.other, &row));
    }

    /// Returns the `most` leading rows in descending order, and the sum of the rest.
    pub fn finish(mut self, most: usize) -> top::Table {
        self.keep(most);
        let mut rows = Vec::from_iter(self.rows.into_iter().map(|(name, row)| Row { name, ..row }));
        rows.sort_by_key(|row| Reverse(weight(row)));
        top::Table { rows, other: Some(self.other) }
    }
}

/// Which keys are reported, and how they are grouped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Grouping {
    pub prefix: Bytes,
    pub depth: usize,
}

impl Grouping {
    /// Returns the start of `key` up to the slash that ends the segment `depth` after the prefix, or up to its last
    /// slash if it has fewer segments. Returns `None` if the key does not have the prefix.
    pub fn group<'a>(&self, key: &'a [u8]) -> Option<&'a [u8]> {
        let rest = key.strip_prefix(&self.prefix[..])?;
        let mut end = 0;
        let mut segments = 0;
        for (at, _) in rest.iter().enumerate().take(NAME_BYTES_MAX).filter(|(_, byte)| **byte == b'/') {
            // A leading slash ends no segment.
            (end, segments) = (at + 1, segments + usize::from(0 < at));
            if segments == self.depth {
                break;
            }
        }
        Some(&key[..self.prefix.len() + end])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_grouped_by_their_leading_segments() {
        for (prefix, depth, key, expected) in [
            ("", 2, "/registry/pods/default/web", Some("/registry/pods/")),
            ("", 2, "/registry/pods/", Some("/registry/pods/")),
            ("", 1, "/registry/pods/", Some("/registry/")),
            ("", 2, "service/db/leader", Some("service/db/")),
            ("", 2, "/registry/health", Some("/registry/")),
            ("", 2, "/key", Some("/")),
            ("", 2, "compact_rev_key", Some("")),
            ("/registry/pods/", 1, "/registry/pods/default/web", Some("/registry/pods/default/")),
            ("/registry/pods", 1, "/registry/pods/default/web", Some("/registry/pods/default/")),
            ("/registry/pods/", 1, "/registry/nodes/a", None),
        ] {
            let grouping = Grouping { prefix: prefix.into(), depth };
            assert_eq!(grouping.group(key.as_bytes()), expected.map(str::as_bytes), "{prefix} {depth} {key}");
        }
    }

    #[test]
    fn the_leader_of_each_measure_survives_many_larger_rows() {
        let mut table = Table::default();
        let none = Row::default;
        let leaders = [
            Row { keys: 2, ..none() },
            Row { history_bytes: 1, ..none() },
            Row { writes: 1, ..none() },
            Row { sent_bytes: 1, ..none() },
            Row { watchers: 1, ..none() },
            Row { watch_lag: 1, ..none() },
        ];
        leaders.iter().zip(0..).for_each(|(row, name)| table.add(&[name], row));
        (0..2_000_u64).for_each(|it| table.add(&it.to_be_bytes(), &Row { keys: 1, bytes: 50_000 + it, ..none() }));
        let rows = table.finish(MEASURES.len()).rows;
        assert_eq!(MEASURES.map(|measure| rows.iter().map(measure).max().unwrap()), [51_999, 2, 1, 1, 1, 1, 1]);
    }

    #[test]
    fn a_table_keeps_its_size_its_total_and_its_largest_rows() {
        let mut table = Table::default();
        let read = Row { reads: 1, ..Row::default() };
        for number in 0..100_000 {
            table.add(format!("{number:0300}").as_bytes(), &read);
            table.add(format!("{number}").as_bytes(), &read);
            if number % 50 == 0 {
                table.add(b"hot", &read);
            }
            assert!(table.rows.len() <= 2 * ROWS_MAX);
        }
        let top::Table { rows, other } = table.finish(2);
        let found = Vec::from_iter(rows.iter().map(|row| (row.name.len(), row.reads)));
        assert_eq!(found, [(NAME_BYTES_MAX, 100_000), (3, 2_000)]);
        assert_eq!(other.unwrap().reads, 100_000);
    }
}
