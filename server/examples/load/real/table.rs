//! The samples of all rounds as a table.

use std::fmt::Write;

use super::Operation;
use super::measure::Sample;

fn median(samples: &[Sample], figure: impl Fn(&Sample) -> f64) -> f64 {
    let mut figures: Vec<f64> = samples.iter().map(figure).collect();
    figures.sort_by(f64::total_cmp);
    figures[figures.len() / 2]
}

/// One kind of measurement, with the samples of both programs.
pub struct Row {
    pub members: usize,
    pub clients: usize,
    pub operation: Operation,
    pub samples: [Vec<Sample>; 2],
}

pub fn table(rows: &[Row]) -> String {
    let mut text = format!(
        "{:>7} {:>7} {:>4} {:<9} {:>9} {:>8} {:>8} {:>9} {:>15} {:>7}\n",
        "members", "clients", "op", "server", "ops/s", "p50 ms", "p99 ms", "CPU us/op", "spread", "others"
    );
    for Row { members, clients, operation, samples } in rows {
        for (name, samples) in ["evenkeel", "etcd"].iter().zip(samples) {
            let cpu = |pick: fn(f64, f64) -> f64| samples.iter().map(|sample| sample.cpu_micros).reduce(pick).unwrap();
            let spread = format!("{:.1}..{:.1}", cpu(f64::min), cpu(f64::max));
            let others = samples.iter().map(|sample| sample.others_percent).fold(0.0, f64::max);
            writeln!(
                text,
                "{members:>7} {clients:>7} {:>4} {name:<9} {:>9.0} {:>8.2} {:>8.2} {:>9.1} {spread:>15} {others:>6.0}%",
                operation.name(),
                median(samples, |sample| sample.operations_per_second),
                median(samples, |sample| sample.p50_millis),
                median(samples, |sample| sample.p99_millis),
                median(samples, |sample| sample.cpu_micros),
            )
            .expect("a string takes everything");
        }
        let ratio = |figure: fn(&Sample) -> f64| median(&samples[1], figure) / median(&samples[0], figure);
        writeln!(
            text,
            "{:>20} etcd needs {:.2}x the CPU; its p99 is {:.2}x ours; we do {:.2}x its ops/s\n",
            "",
            ratio(|sample| sample.cpu_micros),
            ratio(|sample| sample.p99_millis),
            1.0 / ratio(|sample| sample.operations_per_second),
        )
        .expect("a string takes everything");
    }
    text
}
