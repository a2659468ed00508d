//! Collects the samples of several servers over several rounds, and formats their medians as Markdown tables.

use crate::measure::Sample;
use crate::options::BASELINE;
use crate::report::chart;
use crate::report::numbers::{median, median_and_range, rounded};
use crate::report::regressions::{self, Comparison};

/// A summary includes this many of the rows with the lowest ratios.
const WEAKEST_ROWS: usize = 2;

/// A table with one number for each row and server.
#[derive(Clone, Copy)]
pub enum ValueTable {
    Memory,
    LargeStore,
}

/// The direction in which a value is better.
#[derive(Clone, Copy)]
pub enum Better {
    Higher,
    Lower,
}

/// Rows in the order in which they were first recorded. Each has a label and the samples of each server.
struct Rows<T>(Vec<(String, Vec<Vec<T>>)>);

impl<T: Clone> Rows<T> {
    fn push(&mut self, label: &str, server: usize, servers: usize, sample: T) {
        let index = self.0.iter().position(|row| row.0 == label).unwrap_or_else(|| {
            self.0.push((label.to_owned(), vec![Vec::new(); servers]));
            self.0.len() - 1
        });
        self.0[index].1[server].push(sample);
    }
}

fn values(samples: &[(Better, f64)]) -> Vec<f64> {
    samples.iter().map(|sample| sample.1).collect()
}

fn ratio_cell(samples: &[Vec<(Better, f64)>]) -> String {
    ratio(samples).map_or(String::new(), |ratio| format!("{}x", rounded(ratio)))
}

/// Returns how many times better Evenkeel's median is than that of the second server, if there is one.
fn ratio(samples: &[Vec<(Better, f64)>]) -> Option<f64> {
    let of = |server: usize| Some(median(&values(samples.get(server)?)));
    Some(match samples[0][0].0 {
        Better::Higher => of(0)? / of(1)?,
        Better::Lower => of(1)? / of(0)?,
    })
}

pub struct Results {
    servers: Vec<&'static str>,
    requests: Rows<Sample>,
    watches: Rows<Sample>,
    memory: Rows<f64>,
    large_store: Rows<f64>,
    objects: Rows<(Better, f64)>,
    other_load_percent: f64,
}

impl Results {
    pub fn new(servers: Vec<&'static str>) -> Results {
        let requests = Rows(Vec::new());
        let watches = Rows(Vec::new());
        let memory = Rows(Vec::new());
        let large_store = Rows(Vec::new());
        let objects = Rows(Vec::new());
        Results { servers, requests, watches, memory, large_store, objects, other_load_percent: 0.0 }
    }

    /// Records the measurement of a workload, and prints it as progress.
    pub fn record_sample(&mut self, server: usize, label: &str, sample: Sample) {
        let [rate, p50, p99, cpu] =
            [sample.operations_per_second, sample.p50_millis, sample.p99_millis, sample.cpu_micros].map(rounded);
        eprintln!("  {label}: {rate} per second, p50 {p50} ms, p99 {p99} ms, {cpu} µs of CPU time each");
        self.note_other_load(sample);
        let rows = if sample.events_per_response.is_some() { &mut self.watches } else { &mut self.requests };
        rows.push(label, server, self.servers.len(), sample);
    }

    /// Records a single number, and prints it as progress.
    pub fn record_value(&mut self, server: usize, table: ValueTable, label: &str, value: f64) {
        eprintln!("  {label}: {}", rounded(value));
        let rows = match table {
            ValueTable::Memory => &mut self.memory,
            ValueTable::LargeStore => &mut self.large_store,
        };
        rows.push(label, server, self.servers.len(), value);
    }

    /// Records a number for the table of objects, and prints it as progress.
    pub fn record_comparison(&mut self, server: usize, label: &str, better: Better, value: f64) {
        eprintln!("  {label}: {}", rounded(value));
        self.objects.push(label, server, self.servers.len(), (better, value));
    }

    pub fn note_other_load(&mut self, sample: Sample) {
        self.other_load_percent = self.other_load_percent.max(sample.other_load_percent);
    }

    /// Returns the highest share of the machine's CPU time, in percent, that other processes used in any measurement.
    pub fn other_load_percent(&self) -> f64 {
        self.other_load_percent
    }

    /// Returns the name and the text of each generated section. A table without rows is empty.
    pub fn sections(&self, environment: &str) -> [(&'static str, String); 5] {
        [
            ("environment", format!("{environment}\n")),
            ("requests", self.sample_table(&self.requests, "Operations/s", "operation")),
            ("watches", self.sample_table(&self.watches, "Events/s", "event")),
            ("memory", self.value_table(&self.memory)),
            ("large store", self.value_table(&self.large_store)),
        ]
    }

    /// Returns the table of objects. Its ratio says how many times better Evenkeel is than the second server.
    pub fn objects_table(&self, bare_io: &[(&str, Vec<f64>)]) -> String {
        let names = self.servers.join(" | ");
        let alignment = "--:|".repeat(self.servers.len() + 3);
        let mut table = format!("| Measurement | {names} | Ratio | Bare I/O | Sending only |\n|---|{alignment}\n");
        for (label, samples) in &self.objects.0 {
            let cells = Vec::from_iter(samples.iter().map(|samples| median_and_range(&values(samples)))).join(" | ");
            let ratio = ratio_cell(samples);
            let bound = |column: usize| Some(rounded(*bare_io.iter().find(|row| row.0 == label)?.1.get(column)?));
            let bare = [0, 1].map(|column| bound(column).unwrap_or_default()).join(" | ");
            table += &format!("| {label} | {cells} | {ratio} | {bare} |\n");
        }
        table
    }

    /// Returns a short form of that table: the `chosen` rows under new titles, and then the weakest of the others.
    pub fn summary_table(&self, chosen: &[(&str, &str)]) -> String {
        let mut rows = Vec::new();
        for (label, title) in chosen {
            rows.extend(self.objects.0.iter().filter(|row| row.0 == *label).map(|row| (*title, &row.1)));
        }
        let mut others = Vec::from_iter(self.objects.0.iter().filter(|row| chosen.iter().all(|it| it.0 != row.0)));
        let strength = |samples| ratio(samples).unwrap_or(f64::INFINITY);
        others.sort_by(|one, other| strength(&one.1).total_cmp(&strength(&other.1)));
        rows.extend(others.iter().take(WEAKEST_ROWS).map(|row| (row.0.as_str(), &row.1)));

        let alignment = "--:|".repeat(self.servers.len() + 1);
        let mut table = format!("| Measurement | {} | Ratio |\n|---|{alignment}\n", self.servers.join(" | "));
        for (title, samples) in rows {
            let cells = Vec::from_iter(samples.iter().map(|samples| rounded(median(&values(samples))))).join(" | ");
            table += &format!("| {title} | {cells} | {} |\n", ratio_cell(samples));
        }
        table
    }

    /// Returns the ratios of the table of objects as an SVG image, if it has any.
    pub fn objects_chart(&self) -> Option<String> {
        let rows = self.objects.0.iter().filter_map(|(label, samples)| Some((label.as_str(), ratio(samples)?)));
        Some(chart::ratios(&format!("How many times better Evenkeel is than {}", self.servers.get(1)?), rows.collect()))
    }

    /// Compares all results with those of the baseline. Returns `None` if there is nothing to compare.
    pub fn regressions(&self) -> Option<String> {
        let baseline = self.servers.iter().position(|server| *server == BASELINE)?;
        let mut all = Vec::new();
        for (label, samples) in self.requests.0.iter().chain(&self.watches.0) {
            let mut compare = |column: &str, cost: fn(&Sample) -> f64| {
                all.push(Comparison::new(format!("{label}: {column}"), &samples[0], &samples[baseline], cost));
            };
            compare("throughput", |sample| sample.operations_per_second.recip());
            compare("p50", |sample| sample.p50_millis);
            compare("p99", |sample| sample.p99_millis);
            compare("CPU time", |sample| sample.cpu_micros);
        }
        for (label, values) in self.memory.0.iter().chain(&self.large_store.0) {
            all.push(Comparison::new(label.clone(), &values[0], &values[baseline], |value| *value));
        }
        for (label, values) in &self.objects.0 {
            all.push(Comparison::new(label.clone(), &values[0], &values[baseline], |(better, value)| match better {
                Better::Higher => value.recip(),
                Better::Lower => *value,
            }));
        }
        (!all.is_empty()).then(|| regressions::report(&all))
    }

    fn sample_table(&self, rows: &Rows<Sample>, rate: &str, unit: &str) -> String {
        let Some((_, first)) = rows.0.first() else { return String::new() };
        let has_events = first.iter().flatten().any(|sample| sample.events_per_response.is_some());
        let (heading, alignment) = if has_events { (" Events per response |", "--:|") } else { ("", "") };
        let mut table =
            format!("| Workload | Server | {rate} | p50 (ms) | p99 (ms) | CPU per {unit} (µs) |{heading}\n");
        table += &format!("|---|---|--:|--:|--:|--:|{alignment}\n");
        for (label, samples) in &rows.0 {
            for (index, (server, samples)) in self.servers.iter().zip(samples).enumerate() {
                let column = |value: fn(&Sample) -> f64| Vec::from_iter(samples.iter().map(value));
                let mut cells = vec![
                    median_and_range(&column(|sample| sample.operations_per_second)),
                    rounded(median(&column(|sample| sample.p50_millis))),
                    rounded(median(&column(|sample| sample.p99_millis))),
                    median_and_range(&column(|sample| sample.cpu_micros)),
                ];
                if has_events {
                    cells.push(rounded(median(&column(|sample| sample.events_per_response.unwrap_or_default()))));
                }
                table += &format!("| {} | {server} | {} |\n", if index == 0 { label } else { "" }, cells.join(" | "));
            }
        }
        table
    }

    fn value_table(&self, rows: &Rows<f64>) -> String {
        if rows.0.is_empty() {
            return String::new();
        }
        let mut table =
            format!("| Measurement | {} |\n|---|{}\n", self.servers.join(" | "), "--:|".repeat(self.servers.len()));
        for (label, samples) in &rows.0 {
            let cells = Vec::from_iter(samples.iter().map(|samples| median_and_range(samples)));
            table += &format!("| {label} | {} |\n", cells.join(" | "));
        }
        table
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ratio_above_one_always_means_that_evenkeel_is_better() {
        let mut results = Results::new(vec!["Evenkeel", "etcd"]);
        for (server, value) in [(0, 2.0), (1, 8.0)] {
            results.record_comparison(server, "Time", Better::Lower, value);
            results.record_comparison(server, "Rate", Better::Higher, value);
        }
        let rows = "| Time | 2.00 | 8.00 | 4.00x | 1.00 | 0.50 |\n| Rate | 2.00 | 8.00 | 0.25x |  |  |\n";
        assert!(results.objects_table(&[("Time", vec![1.0, 0.5])]).ends_with(rows));
    }

    #[test]
    fn a_summary_has_the_chosen_rows_and_the_weakest_others() {
        let mut results = Results::new(vec!["Evenkeel", "etcd"]);
        for (label, ours) in [("Strong", 1.0), ("Weak", 4.0), ("Chosen", 16.0), ("Weakest", 8.0)] {
            results.record_comparison(0, label, Better::Lower, ours);
            results.record_comparison(1, label, Better::Lower, 4.0);
        }
        let rows =
            "| Title | 16.0 | 4.00 | 0.25x |\n| Weakest | 8.00 | 4.00 | 0.50x |\n| Weak | 4.00 | 4.00 | 1.00x |\n";
        let expected = format!("| Measurement | Evenkeel | etcd | Ratio |\n|---|--:|--:|--:|\n{rows}");
        assert_eq!(results.summary_table(&[("Chosen", "Title")]), expected);
    }

    #[test]
    fn a_cell_has_the_median_and_the_range_of_its_own_server() {
        let mut results = Results::new(vec!["Evenkeel", "etcd"]);
        for (server, value) in [(1, 1_002_003.0), (0, 30.0), (0, 1.234), (1, 999.6), (0, 10.06)] {
            results.record_value(server, ValueTable::Memory, "Idle", value);
        }
        let row = "| Idle | 10.1 (1.23–30.0) | 501,501 (1,000–1,002,003) |\n";
        assert_eq!(results.sections("")[3].1, format!("| Measurement | Evenkeel | etcd |\n|---|--:|--:|\n{row}"));
    }
}
