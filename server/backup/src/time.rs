//! Times and durations as people type them.

use std::time::Duration;

use jiff::civil::{Date, Time};
use jiff::fmt::temporal::DateTimeParser;
use jiff::tz::TimeZone;
use jiff::{Span, SpanRelativeTo, Timestamp, Zoned};

const EXAMPLES: &str = "write a time such as \"2027-01-31 14:05:30\", \"14:05 UTC\", \"yesterday 23:50 +01:00\", \"10m ago\" or \"@1801404330\"";

/// Shows milliseconds since the Unix epoch in the local time zone, in a form that [`parse`] accepts.
pub fn show(time: u64) -> String {
    let time = Timestamp::from_millisecond(time as i64).unwrap_or(Timestamp::MAX);
    time.to_zoned(TimeZone::system()).strftime("%Y-%m-%dT%H:%M:%S%.3f%:z").to_string()
}

/// Parses a positive duration such as `90s`, `1h30m` or `3 days`.
pub fn duration(text: &str) -> Result<Duration, String> {
    let duration = text.trim().parse::<Span>().and_then(|span| span.to_duration(SpanRelativeTo::days_are_24_hours()));
    let duration = duration.ok().and_then(|it| Duration::try_from(it).ok()).filter(|it| 0 < it.as_millis());
    duration.ok_or_else(|| "write a positive duration with a unit, such as 500ms, 90s, 1h30m or 7d".into())
}

/// Parses a time into milliseconds since the Unix epoch.
pub fn parse(text: &str) -> Result<u64, String> {
    let time = parse_at(text.trim(), &Zoned::now()).map_err(|problem| format!("{problem}; {EXAMPLES}"))?;
    Ok(time.as_millisecond().max(0) as u64)
}

/// Parses the start of a period, for which a day alone is not ambiguous.
pub fn parse_start(text: &str) -> Result<u64, String> {
    parse(text).or_else(|error| parse(&format!("{text} 00:00")).ok().filter(|_| !text.trim().is_empty()).ok_or(error))
}

fn parse_at(text: &str, now: &Zoned) -> Result<Timestamp, &'static str> {
    if text == "now" {
        return Ok(now.timestamp());
    }
    if let Some(ago) = text.strip_suffix("ago").or(text.strip_prefix('-')) {
        return duration(ago).ok().and_then(|ago| now.timestamp().checked_sub(ago).ok()).ok_or("that is no duration");
    }
    if let Some(seconds) = text.strip_prefix('@') {
        let since = duration(&format!("{seconds}s")).ok();
        return since
            .and_then(|it| Timestamp::UNIX_EPOCH.checked_add(it).ok())
            .ok_or("that is no Unix time in seconds");
    }
    // These are RFC 3339, RFC 2822 and the output of `date -u`.
    let of_date = || jiff::civil::DateTime::strptime("%a %b %e %T UTC %Y", text)?.to_zoned(TimeZone::UTC);
    if let Ok(time) =
        text.parse().or_else(|_| jiff::fmt::rfc2822::parse(text).or_else(|_| of_date()).map(|it| it.timestamp()))
    {
        return Ok(time);
    }
    let colon = text.find(':').ok_or("it has neither a time of day, nor \"ago\", nor \"@\"")?;
    let (date, rest) = text.split_at(text[..colon].trim_end_matches(|it: char| it.is_ascii_digit()).len());
    let (clock, rest) =
        rest.split_at(rest.find(|it: char| !it.is_ascii_digit() && !":.,".contains(it)).unwrap_or(rest.len()));
    let padding = if clock.find(':') == Some(1) { "0" } else { "" };
    let mut clock: Time = format!("{padding}{clock}").parse().map_err(|_| "its time of day is invalid")?;
    let mut words = rest.split_whitespace().peekable();
    if let Some(half) = words.next_if(|word| ["am", "pm"].contains(&&*word.to_lowercase())) {
        let hour = clock.hour() % 12 + if half.eq_ignore_ascii_case("pm") { 12 } else { 0 };
        clock =
            clock.with().hour(hour).build().ok().filter(|_| clock.hour() <= 12).ok_or("its time of day is invalid")?;
    }
    let zone = zone(&Vec::from_iter(words), now.time_zone()).ok_or("its time zone is unknown or ambiguous")?;
    let today = now.with_time_zone(zone.clone()).date();
    let day: Date = match &*date.trim_end_matches(['T', ' ', '_']).to_lowercase() {
        "" | "today" => today,
        "yesterday" => today.yesterday().unwrap_or(today),
        date => date.replace('/', "-").parse().map_err(|_| "its date must have the form YEAR-MM-DD")?,
    };
    let time = zone.to_ambiguous_timestamp(day.to_datetime(clock)).unambiguous();
    let time = time.map_err(|_| "the clocks changed at that time, so it needs an offset")?;
    if date.is_empty() && now.timestamp() < time {
        Err("that time is still to come today, so it needs a date")
    } else {
        Ok(time)
    }
}

/// Abbreviations such as CST and IST have several meanings, so one may only follow an offset, as in Go's logs.
fn zone(words: &[&str], local: &TimeZone) -> Option<TimeZone> {
    let offset = |text: &str| DateTimeParser::new().parse_time_zone(text).ok().filter(|_| text.starts_with(['+', '-']));
    match words {
        [] => Some(local.clone()),
        [name] if ["z", "utc", "gmt"].contains(&&*name.to_lowercase()) => Some(TimeZone::UTC),
        [name] if name.contains('/') => TimeZone::get(name).ok(),
        [text] => offset(text),
        [text, name] if 2 < name.len() && name.chars().all(|it| it.is_ascii_uppercase()) => offset(text),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(text: &str) -> Result<String, &'static str> {
        let zone = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap();
        parse_at(text, &"2027-01-02T14:00:00Z".parse::<Timestamp>().unwrap().to_zoned(zone)).map(|it| it.to_string())
    }

    #[test]
    fn the_usual_spellings_mean_the_same_time() {
        let spellings = "2027-01-02T13:05:00Z|2027-01-02 14:05|2027/01/02 14:05:00|14:05|today 14:05|13:05 UTC|2:05pm|55m ago|-55m|\
            55 minutes ago|@1798895100|8:05 -05:00|2027-01-02 14:05:00 +0100 CET|Sat Jan  2 13:05:00 UTC 2027|2027-01-02T14:05|\
            Sat, 02 Jan 2027 14:05:00 +0100";
        for text in spellings.split('|') {
            assert_eq!(parsed(text).as_deref(), Ok("2027-01-02T13:05:00Z"), "{text}");
        }
        assert_eq!(parsed("yesterday 12:30 am").unwrap(), "2026-12-31T23:30:00Z");
        assert_eq!(parsed("now").unwrap(), "2027-01-02T14:00:00Z");
        assert_eq!(parse_start("2027-01-02").unwrap(), parse("2027-01-02 0:00").unwrap());
        assert_eq!(parse(&show(1_798_895_100_007)), Ok(1_798_895_100_007));
    }

    #[test]
    fn ambiguous_times_are_refused() {
        let texts = "|2027-01-02|01/02/2027 10:00|10:00 CST|2026-10-25 02:30|2026-03-29 02:30|23:00|12345|10m|13:00 am|é:|1 month ago";
        for text in texts.split('|') {
            assert!(parsed(text).is_err(), "{text}");
        }
    }
}
