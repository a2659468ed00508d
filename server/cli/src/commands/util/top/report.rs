//! Combines the samples of several members, and renders them as tables or as JSON.

use std::cmp::Reverse;
use std::time::Duration;

use crate::cli::table::printable;
use evenkeel_proto::top::{self, Row, SampleResponse};
use evenkeel_server::service::top::table::{MEASURES, Table, add};
use serde_json::{Map, Value, json};

use super::calls::{self, Rate};
use super::layout::{self, Screen};
use super::members::{self, Cluster};
use super::verdict::Verdict;
use crate::commands::util::status::size;

/// The columns that a narrow terminal omits, in this order.
const OPTIONAL_COLUMNS: [usize; 6] = [2, 6, 8, 3, 7, 9];
/// The number of columns that come from the scan of the store.
const STORED_COLUMNS: usize = 4;

/// The variants are in the order of [`MEASURES`].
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
        MEASURES[self as usize](row)
    }

    /// Returns the columns that show this measure.
    fn columns(self) -> &'static [usize] {
        match self {
            Order::Size => &[1, 3],
            Order::Keys => &[0],
            Order::History => &[3],
            Order::Operations => &[4, 5],
            Order::Traffic => &[6, 7],
            Order::Watchers => &[8],
            Order::Lag => &[9],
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

/// What the members have responded.
#[derive(Default)]
pub struct Responses {
    pub samples: Vec<SampleResponse>,
    /// The IDs of the members that are up, but do not support `top`.
    pub others: Vec<u64>,
    /// Why the members without a sample have none.
    pub failures: Vec<String>,
}

pub struct Report {
    pub verdict: Verdict,
    cluster: Cluster,
    rates: Vec<Rate>,
    members: usize,
    failures: Vec<String>,
    revision: i64,
    interval: Duration,
    stored_age: Duration,
    is_estimate: bool,
    order: Order,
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
    pub fn new(responses: Responses, interval: Duration, order: Option<Order>) -> Report {
        let Responses { samples, others, failures } = responses;
        let revision = |sample: &&SampleResponse| sample.header.unwrap_or_default().revision;
        // Every member stores all keys, so they are taken from the most up-to-date member only.
        let newest = samples.iter().max_by_key(revision);
        let mut tables = <[Table; 3]>::default();
        newest.iter().flat_map(|sample| &sample.stored).for_each(|stored| tables[0].merge(stored));
        for sample in &samples {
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
        let cluster = Cluster::new(&samples, &others);
        let rates = calls::rates(&samples, interval);
        let reader = tables[1].rows.iter().max_by_key(|row| row.sent_bytes);
        let reader = reader.map(|row| (row, row.sent_bytes as f64 / interval.as_secs_f64()));
        Report {
            verdict: Verdict::new(&cluster, &rates, reader),
            cluster,
            rates,
            members: samples.len(),
            failures,
            revision: newest.as_ref().map_or(0, revision),
            interval,
            stored_age: Duration::from_millis(newest.map_or(0, |sample| sample.stored_age_ms)),
            is_estimate: samples.iter().any(|sample| sample.is_estimate),
            order: orders[0],
            tables,
        }
    }

    /// Returns the rows that a table shows, and the sum of the others.
    fn shown(&self, index: usize, rows: usize) -> (&[Row], Row) {
        let table = &self.tables[index];
        let rows = if index == 0 { rows } else { rows.div_ceil(2) };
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
            "verdict": self.verdict.json(),
            "memberStates": self.cluster.json(),
            "calls": calls::json(&self.rates[..rows.unwrap_or(usize::MAX).min(self.rates.len())]),
            "members": self.members,
            "failures": self.failures,
            "revision": self.revision,
            "intervalSeconds": self.interval.as_secs_f64(),
            "sizesAgeSeconds": self.stored_age.as_secs_f64(),
            "isEstimate": self.is_estimate,
            "total": numbers(&self.total(), &COLUMNS),
        });
        for (index, (_, name, columns)) in TABLES.into_iter().enumerate() {
            let (shown, other) = self.shown(index, rows.unwrap_or(usize::MAX));
            let columns = &COLUMNS[columns];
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

    /// Renders up to `rows` prefixes, and omits the rows and columns that do not fit on the screen.
    pub fn text(&self, rows: usize, screen: Screen) -> String {
        let candidates = (2..=rows.min(screen.height)).rev().map(|rows| self.lines(rows, screen));
        let mut fitting = candidates.filter(|lines| screen.holds(lines));
        let mut lines = fitting.next().unwrap_or_else(|| self.lines(1, screen));
        // The verdict must not scroll out of view.
        while 1 < lines.len() && !screen.holds(&lines) {
            lines.pop();
        }
        lines.join("\n")
    }

    fn lines(&self, rows: usize, screen: Screen) -> Vec<String> {
        if self.members == 0 {
            return [&["No member responds. Retrying.".to_owned()], &self.failures[..]].concat();
        }
        let plural = if self.members == 1 { "" } else { "s" };
        let mut lines = self.verdict.lines();
        lines.extend(table(&members::HEADINGS, self.cluster.rows().collect(), &[7], screen));
        lines.extend([
            String::new(),
            format!(
                "{} member{plural} at revision {}; rates over {:?}{}{}",
                self.members,
                self.revision,
                self.interval,
                if self.is_estimate { ", estimated from a sample" } else { "" },
                match self.stored_age.as_secs() {
                    0 => String::new(),
                    age => format!("; sizes from {age}s ago"),
                }
            ),
        ]);
        lines.extend(self.failures.iter().map(|failure| format!("Not included: {failure}")));
        lines.extend(table(&calls::HEADINGS, calls::rows(&self.rates, rows.div_ceil(2)), &[], screen));
        let is_stored = |row: &Row| 0 < row.keys || 0 < row.history_versions;
        let is_incomplete = self.tables[0].other.as_ref().is_some_and(is_stored);
        let mut grid: Vec<Vec<String>> = Vec::new();
        for (index, (heading, _, columns)) in TABLES.into_iter().enumerate() {
            let (shown, other) = self.shown(index, rows);
            // Columns that a table lacks stay empty, so that equal columns are below each other.
            let line = |name: String, cell: &dyn Fn(usize, &Column) -> String| {
                let cells = COLUMNS.iter().enumerate().map(|(at, it)| columns.contains(&at).then(|| cell(at, it)));
                Vec::from_iter([name].into_iter().chain(cells.map(Option::unwrap_or_default)))
            };
            grid.extend([Vec::new(), line(heading.into(), &|_, column| column.0.into())]);
            let other = (other != Row::default()).then(|| ("(other)".to_owned(), other));
            let total = (index == 0).then(|| ("(total)".to_owned(), self.total()));
            for (name, row) in shown.iter().map(|row| (printable(&row.name), row.clone())).chain(other).chain(total) {
                // The size of a small prefix may be part of `other`, although its traffic has a row.
                let is_unknown = |at| at < STORED_COLUMNS && is_incomplete && !is_stored(&row);
                let name = if name.is_empty() { "(no prefix)".into() } else { name };
                grid.push(line(name, &|at, column| if is_unknown(at) { "?".into() } else { self.cell(column, &row) }));
            }
        }
        let optional = OPTIONAL_COLUMNS.into_iter().filter(|at| !self.order.columns().contains(at));
        lines.extend(layout::align(&grid, optional.map(|at| at + 1), screen));
        lines
    }
}

/// Renders a table after an empty line, or nothing if it has no rows.
fn table(headings: &[&str], rows: Vec<Vec<String>>, optional: &[usize], screen: Screen) -> Vec<String> {
    let start = [Vec::new(), headings.iter().map(|heading| (*heading).to_owned()).collect()];
    let grid = if rows.is_empty() { rows } else { start.into_iter().chain(rows).collect() };
    layout::align(&grid, optional.iter().copied(), screen)
}

#[cfg(test)]
mod tests {
    use unicode_width::UnicodeWidthStr;

    use super::*;

    fn report(order: Order) -> Report {
        let stored = |name: String| Row { name: name.into(), keys: 123_456, bytes: 999 << 20, ..Row::default() };
        let busy = |name: String| Row { name: name.into(), reads: 50_000, watch_lag: 7, ..Row::default() };
        let table = |row: &dyn Fn(String) -> Row, start: &str| {
            let rows = Vec::from_iter((0..30).map(|number| row(format!("/{start}/{}/", "名".repeat(number)))));
            Some(top::Table { rows, other: Some(row(String::new())) })
        };
        let [prefixes, clients, keys] = ["busy", "client", "key"].map(|start| table(&busy, start));
        let sample = SampleResponse { stored: table(&stored, "stored"), prefixes, clients, keys, ..Default::default() };
        let responses = Responses { samples: vec![sample], others: Vec::new(), failures: vec!["x".repeat(30)] };
        Report::new(responses, Duration::from_secs(1), Some(order))
    }

    #[test]
    fn a_small_terminal_shows_all_tables_and_the_sorted_column() {
        for (order, heading) in [(Order::Size, "HISTORY"), (Order::Traffic, "IN/s"), (Order::Watchers, "WATCHERS")] {
            let text = report(order).text(30, Screen { width: 80, height: 24 });
            assert!((20..24).contains(&text.lines().count()) && text.lines().all(|line| line.width() <= 80), "{text}");
            assert!([heading, "CLIENT", "HOTTEST KEY"].iter().all(|word| text.contains(word)), "{text}");
        }
    }

    #[test]
    fn wide_characters_are_aligned_and_unknown_sizes_are_marked() {
        let text = report(Order::Lag).text(30, Screen::UNLIMITED);
        let rows = Vec::from_iter(text.lines().filter(|line| line.starts_with("/busy/")));
        assert_eq!(rows.len(), 30);
        assert!(rows.iter().all(|row| row.width() == rows[0].width() && row.matches('?').count() == 4), "{text}");
    }
}
