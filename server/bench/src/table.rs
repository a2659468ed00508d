//! Formats the samples of all rounds as a text table.

use std::fmt::Write;

use super::Load;
use super::measure::Sample;

fn median(samples: &[Sample], figure: impl Fn(&Sample) -> f64) -> f64 {
    let mut figures: Vec<f64> = samples.iter().map(figure).collect();
    figures.sort_by(f64::total_cmp);
    figures[figures.len() / 2]
}

/// One kind of measurement, with the samples of each program.
pub struct Row {
    pub members: usize,
    pub clients: usize,
    pub name: &'static str,
    pub load: Load,
    pub samples: Vec<Vec<Sample>>,
}

pub fn table(rows: &[Row], servers: &[&str]) -> String {
    let mut text = format!(
        "{:>7} {:>7} {:>11} {:<9} {:>9} {:>8} {:>8} {:>9} {:>15} {:>9} {:>7}\n",
        "members", "clients", "op", "server", "ops/s", "p50 ms", "p99 ms", "CPU us/op", "spread", "ops/CPU-s", "others"
    );
    for Row { members, clients, name, load, samples } in rows {
        for (server, samples) in servers.iter().zip(samples) {
            let cpu = |pick: fn(f64, f64) -> f64| samples.iter().map(|sample| sample.cpu_micros).reduce(pick).unwrap();
            let spread = format!("{:.2}..{:.2}", cpu(f64::min), cpu(f64::max));
            let others = samples.iter().map(|sample| sample.others_percent).fold(0.0, f64::max);
            let note = match load {
                Load::Calls(_) => String::new(),
                Load::Events { .. } => format!("  {:.1} a response", median(samples, |sample| sample.per_response)),
            };
            writeln!(
                text,
                "{members:>7} {clients:>7} {name:>11} {server:<9} {:>9.0} {:>8.2} {:>8.2} {:>9.2} {spread:>15} {:>9.0} {others:>6.0}%{note}",
                median(samples, |sample| sample.operations_per_second),
                median(samples, |sample| sample.p50_millis),
                median(samples, |sample| sample.p99_millis),
                median(samples, |sample| sample.cpu_micros),
                1e6 / median(samples, |sample| sample.cpu_micros),
            )
            .expect("writing to a String cannot fail");
        }
        let ([ours, reference, ..], [_, "etcd", ..]) = (&samples[..], servers) else { continue };
        let ratio = |figure: fn(&Sample) -> f64| median(reference, figure) / median(ours, figure);
        writeln!(
            text,
            "{:>24} etcd needs {:.2}x the CPU; its p99 is {:.2}x ours; we do {:.2}x its ops/s\n",
            "",
            ratio(|sample| sample.cpu_micros),
            ratio(|sample| sample.p99_millis),
            1.0 / ratio(|sample| sample.operations_per_second),
        )
        .expect("writing to a String cannot fail");
    }
    text
}
