//! Formats sizes for messages.

/// Formats a size with the same rounding as `etcdutl`.
pub fn size(bytes: u64) -> String {
    let power = bytes.max(1).ilog(1_000);
    let number = (bytes as f64 / 1_000_u64.pow(power) as f64 * 10.0).round() / 10.0;
    format!("{number:.*} {}", usize::from(number < 10.0), ["B", "kB", "MB", "GB", "TB", "PB", "EB"][power as usize])
}
