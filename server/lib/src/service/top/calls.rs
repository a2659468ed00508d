//! Counts calls by client, kind and result, in bounded memory.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use evenkeel_proto::top::Calls;

use super::table::{NAME_BYTES_MAX, ROWS_MAX};

/// The counts by client, call, result and error. When there are too many, the rare ones move to the row without names.
#[derive(Default)]
pub struct CallTable(BTreeMap<[String; 4], u64>);

impl CallTable {
    /// Counts more calls with these names.
    pub fn add(&mut self, names: [&str; 4], count: u64) {
        let names = names.map(|name| name[..name.floor_char_boundary(NAME_BYTES_MAX)].to_owned());
        *self.0.entry(names).or_default() += count;
        if 2 * ROWS_MAX < self.0.len() {
            let mut rows = Vec::from_iter(std::mem::take(&mut self.0));
            rows.sort_by_key(|(_, count)| Reverse(*count));
            let rare: u64 = rows.drain(ROWS_MAX..).map(|(_, count)| count).sum();
            self.0.extend(rows);
            *self.0.entry(Default::default()).or_default() += rare;
        }
    }

    /// Returns the rows, the most frequent first.
    pub fn finish(self) -> Vec<Calls> {
        let row =
            |([client, call, result, error], count): ([String; 4], u64)| Calls { client, call, result, error, count };
        let mut rows = Vec::from_iter(self.0.into_iter().map(row));
        rows.sort_by_key(|row| Reverse(row.count));
        rows
    }
}

#[test]
fn the_table_keeps_its_size_its_total_and_its_most_frequent_row() {
    let mut table = CallTable::default();
    for number in 0..10_000 {
        table.add([&number.to_string(), "Put", "OK", ""], 1);
        table.add(["flood", "LeaseGrant", "OK", ""], 2);
    }
    let rows = table.finish();
    assert!(rows.len() <= 2 * ROWS_MAX && (&*rows[0].client, rows[0].count) == ("flood", 20_000));
    assert_eq!(rows.iter().map(|row| row.count).sum::<u64>(), 30_000);
}
