//! Combines the samples of several members, and renders them as tables or as JSON.

use std::cmp::Reverse;
use std::time::Duration;

use evenkeel::service::top::table::{Table, add};
use evenkeel_proto::top::{self, Row, SampleResponse};
use serde_json::{Map, Value, json};

use crate::process::util::status::size;
use crate::process::util::table::printable;

/// A longer name is shortened in the middle. JSON has the complete name.
const NAME_WIDTH_MAX: usize = 44;

#[derive(Clone, Copy, clap::ValueEnum)]
pub enum Order {
    /// The size of the keys, their values and their history
    Size,
    /// The number of keys
    Keys,
    /// The size of the history
    History,
    /// Reads and writes per second
    #[value(alias = "calls")]
    Operations,
    /// Bytes per second, received and sent
    Traffic,
    /// The number of watchers
    Watchers,
    /// The lag of the slowest watcher
    Lag,
}

impl Order {
    fn value(self, row: &Row) -> u64 {
        match self {
            Order::Size => row.bytes.saturating_add(row.history_bytes),
            Order::Keys => row.keys,
            Order::History => row.history_bytes,
            Order::Operations => row.reads.saturating_add(row.writes),
            Order::Traffic => row.received_bytes.saturating_add(row.sent_bytes),
            Order::Watchers => row.watchers,
            Order::Lag => row.watch_lag,
        }
    }
}

/// A column's heading, its name in JSON, and its value.
struct Column(&'static str, &'static str, fn(&Row) -> u64);

impl Column {
    fn is_rate(&self) -> bool {
        self.1.ends_with("PerSecond")
    }

    fn is_size(&self) -> bool {
        self.1.to_lowercase().contains("bytes")
    }
}

const COLUMNS: [Column; 10] = [
    Column("KEYS", "keys", |row| row.keys),
    Column("SIZE", "bytes", |row| row.bytes),
    Column("OLD", "historyVersions", |row| row.history_versions),
    Column("HISTORY", "historyBytes", |row| row.history_bytes),
    Column("READS/s", "readsPerSecond", |row| row.reads),
    Column("WRITES/s", "writesPerSecond", |row| row.writes),
    Column("IN/s", "receivedBytesPerSecond", |row| row.received_bytes),
    Column("OUT/s", "sentBytesPerSecond", |row| row.sent_bytes),
    Column("WATCHERS", "watchers", |row| row.watchers),
    Column("LAG", "watchLagRevisions", |row| row.watch_lag),
];
/// The heading, the name in JSON and the columns of the three tables.
const TABLES: [(&str, &str, std::ops::Range<usize>); 3] =
    [("PREFIX", "prefixes", 0..10), ("CLIENT", "clients", 4..10), ("HOTTEST KEY", "hottestKeys", 4..8)];

pub struct Report {
    members: usize,
    failures: Vec<String>,
    revision: i64,
    interval: Duration,
    stored_age: Duration,
    is_estimate: bool,
    /// In the order of [`TABLES`].
    tables: [top::Table; 3],
}

/// Scales the operations of a member that has observed for `actual` to the requested interval.
fn scaled(table: &top::Table, actual: Duration, interval: Duration) -> top::Table {
    let factor = interval.div_duration_f64(actual.max(interval));
    let mut table = table.clone();
    for row in table.rows.iter_mut().chain(&mut table.other) {
        for count in [&mut row.reads, &mut row.writes, &mut row.received_bytes, &mut row.sent_bytes] {
            *count = (*count as f64 * factor).round() as u64;
        }
    }
    table
}

impl Report {
    pub fn new(samples: &[SampleResponse], failures: Vec<String>, interval: Duration, order: Option<Order>) -> Report {
        let revision = |sample: &&SampleResponse| sample.header.unwrap_or_default().revision;
        // Every member stores all keys, so they are taken from the most up-to-date member only.
        let (newest, mut tables) = (samples.iter().max_by_key(revision), <[Table; 3]>::default());
        newest.iter().flat_map(|sample| &sample.stored).for_each(|stored| tables[0].merge(stored));
        for sample in samples {
            for (sum, table) in tables.iter_mut().zip([&sample.prefixes, &sample.clients, &sample.keys]) {
                let actual = Duration::from_millis(sample.interval_ms);
                table.iter().for_each(|table| sum.merge(&scaled(table, actual, interval)));
            }
        }
        let mut tables = tables.map(|table| table.finish(usize::MAX));
        let orders = [order.unwrap_or(Order::Size), Order::Operations, Order::Traffic];
        let has_rates = |order: &Order| !matches!(order, Order::Size | Order::Keys | Order::History);
        for (index, table) in tables.iter_mut().enumerate() {
            let first = if index == 0 { orders[0] } else { order.filter(has_rates).unwrap_or(Order::Operations) };
            table.rows.sort_by_key(|row| Reverse((first.value(row), orders.map(|order| order.value(row)))));
        }
        Report {
            members: samples.len(),
            failures,
            revision: newest.as_ref().map_or(0, revision),
            interval,
            stored_age: Duration::from_millis(newest.map_or(0, |sample| sample.stored_age_ms)),
            is_estimate: samples.iter().any(|sample| sample.is_estimate),
            tables,
        }
    }

    /// Returns the rows that a table shows, and the sum of the others.
    fn shown(&self, index: usize, rows: usize) -> (&[Row], Row) {
        let (table, rows) = (&self.tables[index], if index == 0 { rows } else { rows.div_ceil(2) });
        let (shown, rest) = table.rows.split_at(rows.min(table.rows.len()));
        let mut other = table.other.clone().unwrap_or_default();
        rest.iter().for_each(|row| add(&mut other, row));
        (shown, other)
    }

    fn total(&self) -> Row {
        self.shown(0, 0).1
    }

    fn rate(&self, count: u64) -> f64 {
        count as f64 / self.interval.as_secs_f64()
    }

    pub fn json(&self, rows: Option<usize>) -> Value {
        let numbers = |row: &Row, columns: &[Column]| {
            let value = |column: &Column| match column.is_rate() {
                true => json!(self.rate(column.2(row))),
                false => json!(column.2(row)),
            };
            Map::from_iter(columns.iter().map(|column| (column.1.to_owned(), value(column))))
        };
        let mut object = json!({
            "members": self.members,
            "failures": self.failures,
            "revision": self.revision,
            "intervalSeconds": self.interval.as_secs_f64(),
            "sizesAgeSeconds": self.stored_age.as_secs_f64(),
            "isEstimate": self.is_estimate,
            "total": numbers(&self.total(), &COLUMNS),
        });
        for (index, (_, name, columns)) in TABLES.into_iter().enumerate() {
            let ((shown, other), columns) = (self.shown(index, rows.unwrap_or(usize::MAX)), &COLUMNS[columns]);
            let named = |row: &Row| {
                let mut numbers = numbers(row, columns);
                numbers.insert("name".into(), printable(&row.name).into());
                numbers
            };
            object[name] = json!({"rows": Vec::from_iter(shown.iter().map(named)), "other": numbers(&other, columns)});
        }
        object
    }

    fn cell(&self, column: &Column, row: &Row) -> String {
        let value = if column.is_rate() { self.rate(column.2(row)) } else { column.2(row) as f64 };
        match value {
            0.0 => "-".into(),
            ..999.0 if column.is_size() => format!("{} B", value.ceil()),
            _ if column.is_size() => size(value.ceil() as u64),
            ..9.95 if column.is_rate() => format!("{value:.1}"),
            _ => format!("{value:.0}"),
        }
    }

    pub fn text(&self, rows: usize) -> String {
        let plural = if self.members == 1 { "" } else { "s" };
        let mut lines = vec![format!(
            "{} member{plural} at revision {}; rates over {:?}{}{}",
            self.members,
            self.revision,
            self.interval,
            if self.is_estimate { ", estimated from a sample" } else { "" },
            match self.stored_age.as_secs() {
                0 => String::new(),
                age => format!("; sizes from {age}s ago"),
            }
        )];
        lines.extend(self.failures.iter().map(|failure| format!("Not included: {failure}")));
        let mut grid: Vec<Vec<String>> = Vec::new();
        for (index, (heading, _, columns)) in TABLES.into_iter().enumerate() {
            let (shown, other) = self.shown(index, rows);
            // Columns that a table lacks stay empty, so that equal columns are below each other.
            let line = |name: String, cell: &dyn Fn(&Column) -> String| {
                let cells = COLUMNS.iter().enumerate().map(|(at, it)| columns.contains(&at).then(|| cell(it)));
                Vec::from_iter([name].into_iter().chain(cells.map(Option::unwrap_or_default)))
            };
            grid.extend([Vec::new(), line(heading.into(), &|column| column.0.into())]);
            let other = (other != Row::default()).then(|| ("(other)".to_owned(), other));
            let total = (index == 0).then(|| ("(total)".to_owned(), self.total()));
            for (name, row) in shown.iter().map(|row| (shortened(&row.name), row.clone())).chain(other).chain(total) {
                grid.push(line(name, &|column| self.cell(column, &row)));
            }
        }
        let width = |at: usize| grid.iter().filter_map(|cells| cells.get(at)).map(|cell| cell.chars().count()).max();
        let widths = Vec::from_iter((0..=COLUMNS.len()).map(|at| width(at).unwrap_or(0)));
        lines.extend(grid.iter().map(|cells| {
            let padded = cells.iter().zip(&widths).enumerate().map(|(at, (cell, width))| match at {
                0 => format!("{cell:<width$}"),
                _ => format!("  {cell:>width$}"),
            });
            String::from_iter(padded).trim_end().to_owned()
        }));
        lines.join("\n")
    }
}

fn shortened(name: &[u8]) -> String {
    let characters = Vec::from_iter(printable(name).chars());
    match characters.len() {
        0 => "(no prefix)".into(),
        1..=NAME_WIDTH_MAX => characters.into_iter().collect(),
        len => {
            let (start, end) = (NAME_WIDTH_MAX / 2, len - (NAME_WIDTH_MAX / 2 - 1));
            characters[..start].iter().chain(&['…']).chain(&characters[end..]).collect()
        }
    }
}
