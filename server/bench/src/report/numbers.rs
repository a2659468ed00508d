//! Computes medians and formats numbers.

pub fn median(values: &[f64]) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    sorted[(sorted.len() - 1) / 2].midpoint(sorted[sorted.len() / 2])
}

pub fn median_and_range(values: &[f64]) -> String {
    let [min, max] = [f64::min, f64::max].map(|pick| rounded(values.iter().copied().fold(values[0], pick)));
    let median = rounded(median(values));
    if values.len() == 1 { median } else { format!("{median} ({min}–{max})") }
}

/// Formats a number with two decimals below 10, with one below 100, and otherwise as an integer.
pub fn rounded(value: f64) -> String {
    match value {
        _ if value.is_nan() => "unknown".to_owned(),
        ..9.995 => format!("{value:.2}"),
        ..99.95 => format!("{value:.1}"),
        _ => grouped(value.round() as u64),
    }
}

/// Formats an integer with thousands separators.
pub fn grouped(number: u64) -> String {
    if number < 1_000 { number.to_string() } else { format!("{},{:03}", grouped(number / 1_000), number % 1_000) }
}

pub fn counted(count: usize, noun: &str) -> String {
    format!("{} {noun}{}", grouped(count as u64), if count == 1 { "" } else { "s" })
}
