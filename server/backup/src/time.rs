//! Times and durations as people type them.
//!
//! Besides the usual forms, `yesterday 23:50 +01:00` and `9:30 Europe/Berlin` are accepted. An abbreviation such as
//! `CET` has its local meaning, or else the only one that it has anywhere at that time.
//!
//! These are rejected as ambiguous: a date alone, `01/02/2027`, `CST` in Europe, `CET` in July, the hour in which the
//! clocks change, and a local time if `TZ` names no zone. The commands also reject a time past which the agent's clock
//! was set back.

mod written;
mod zone;

use std::time::Duration;

use jiff::tz::TimeZone;
use jiff::{Span, SpanRelativeTo, Timestamp};

use self::written::Written;

/// A number with so many digits is a Unix time even without `@`, as journald prints it.
const UNIX_TIME_DIGITS: usize = 10;
const EXAMPLES: &str = "write a time such as \"2027-01-31 14:05:30\", \"14:05 UTC\", \"yesterday 23:50 +01:00\", \"10m ago\" or \"@1801404330\"";

/// Shows milliseconds since the Unix epoch in the local time zone, in a form that [`parse`] accepts.
pub fn show(time: u64) -> String {
    let time = Timestamp::from_millisecond(time as i64).unwrap_or(Timestamp::MAX);
    time.to_zoned_datetime(TimeZone::system()).strftime("%Y-%m-%dT%H:%M:%S%.3f%:z").to_string()
}

/// A system without a zone has UTC, but a `TZ` that names none is a mistake.
fn local_zone() -> Option<TimeZone> {
    let is_set = std::env::var_os("TZ").is_some_and(|name| !name.is_empty());
    TimeZone::try_system().ok().or((!is_set).then_some(TimeZone::UTC))
}

/// Parses a positive duration such as `90s`, `1h30m` or `3 days`.
pub fn duration(text: &str) -> Result<Duration, String> {
    let duration = text.trim().parse::<Span>().and_then(|span| span.to_duration(SpanRelativeTo::days_are_24_hours()));
    let duration = duration.ok().and_then(|it| Duration::try_from(it).ok()).filter(|it| 0 < it.as_millis());
    duration.ok_or_else(|| "write a positive duration with a unit, such as 500ms, 90s, 1h30m or 7d".into())
}

/// Parses a time into milliseconds since the Unix epoch.
pub fn parse(text: &str) -> Result<u64, String> {
    let time = parse_at(text.trim(), Timestamp::now(), local_zone().as_ref());
    let time = time.map_err(|problem| format!("{problem}; {EXAMPLES}"))?;
    Ok(time.as_millisecond().max(0) as u64)
}

/// Parses the start of a period, for which a day alone is not ambiguous.
pub fn parse_start(text: &str) -> Result<u64, String> {
    parse(text).or_else(|error| parse(&format!("{text} 00:00")).ok().filter(|_| !text.trim().is_empty()).ok_or(error))
}

fn parse_at(text: &str, now: Timestamp, local: Option<&TimeZone>) -> Result<Timestamp, &'static str> {
    if text == "now" {
        return Ok(now);
    }
    if let Some(ago) = text.strip_suffix("ago").or(text.strip_prefix('-')) {
        return duration(ago).ok().and_then(|ago| now.checked_sub(ago).ok()).ok_or("that is no duration");
    }
    let whole = text.split('.').next().unwrap_or_default();
    let is_unix_time = whole.len() == UNIX_TIME_DIGITS && whole.bytes().all(|it| it.is_ascii_digit());
    if let Some(seconds) = text.strip_prefix('@').or(is_unix_time.then_some(text)) {
        let since = duration(&format!("{seconds}s")).ok();
        return since
            .and_then(|it| Timestamp::UNIX_EPOCH.checked_add(it).ok())
            .ok_or("that is no Unix time in seconds");
    }
    // This is RFC 3339.
    text.parse().or_else(|_| Written::parse(text)?.resolve(now, local))
}

#[cfg(test)]
mod tests;
