//! One line of the log: what an event says, as zap's JSON or in columns.
//!
//! However much a value says, a line has a limit: the rest of a value longer than [`VALUE_BYTES_MAX`] is left out.
#![allow(clippy::disallowed_methods, reason = "lines carry the real time")]

use std::fmt::{self, Write};
use std::time::{Duration, SystemTime};

use serde_json::json;
use tracing::field::{Field, Visit};

use crate::process::flags::LogFormat;

/// Of one value.
const VALUE_BYTES_MAX: usize = 32 << 10;

/// The time of a line.
pub(super) fn now() -> Duration {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default()
}

/// The last folder and the file.
pub(super) fn short(file: &str) -> &str {
    file.rmatch_indices('/').nth(1).map_or(file, |(at, _)| &file[at + 1..])
}

/// Text that ends where it would become too long.
#[derive(Default)]
struct Limited {
    text: String,
    is_full: bool,
}

impl Write for Limited {
    fn write_str(&mut self, more: &str) -> fmt::Result {
        if self.is_full {
            return Err(fmt::Error);
        }
        let fits = more.floor_char_boundary(VALUE_BYTES_MAX - self.text.len());
        self.text.push_str(&more[..fits]);
        self.is_full = fits < more.len();
        if self.is_full { Err(fmt::Error) } else { Ok(()) }
    }
}

impl Limited {
    fn of(value: fmt::Arguments<'_>) -> String {
        let mut limited = Limited::default();
        // An error of the value's own ends it as well.
        let _ = limited.write_fmt(value);
        if limited.is_full {
            limited.text.push('…');
        }
        limited.text
    }
}

/// What an event says.
#[derive(Default)]
pub(super) struct Fields {
    pub(super) message: String,
    pub(super) others: Vec<(&'static str, serde_json::Value)>,
}

impl Fields {
    fn add(&mut self, field: &Field, value: serde_json::Value) {
        self.others.push((field.name(), value));
    }
}

impl Visit for Fields {
    fn record_f64(&mut self, field: &Field, value: f64) {
        self.add(field, json!(value));
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.add(field, json!(value));
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.add(field, json!(value));
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.add(field, json!(value));
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        let text = Limited::of(format_args!("{value}"));
        if field.name() == "message" {
            self.message = text;
        } else {
            self.add(field, text.into());
        }
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        let text = Limited::of(format_args!("{value:?}"));
        if field.name() == "message" {
            self.message = text;
        } else {
            // A list of texts or numbers looks the same in Rust and in JSON.
            let list = text.starts_with('[').then(|| serde_json::from_str(&text).ok()).flatten();
            self.add(field, list.unwrap_or_else(|| text.into()));
        }
    }
}

/// An event of the log, before it is rendered.
pub(super) struct Line<'a> {
    pub(super) level: &'a str,
    pub(super) since_epoch: Duration,
    pub(super) caller: &'a str,
    pub(super) message: &'a str,
    pub(super) fields: &'a [(&'static str, serde_json::Value)],
}

impl Line<'_> {
    pub(super) fn render(&self, format: LogFormat) -> String {
        match format {
            LogFormat::Json => self.json(),
            LogFormat::Console => self.console(),
        }
    }

    fn json(&self) -> String {
        let ts = timestamp(self.since_epoch);
        let mut text = format!(
            r#"{{"level":"{}","ts":"{ts}","caller":{},"msg":{}"#,
            self.level,
            json!(self.caller),
            json!(self.message)
        );
        for (name, value) in self.fields {
            let _ = write!(text, r#","{name}":{value}"#);
        }
        text.push_str("}\n");
        text
    }

    fn console(&self) -> String {
        let ts = timestamp(self.since_epoch);
        let mut text = format!("{ts}\t{}\t{}\t{}", self.level, self.caller, self.message);
        let fields: Vec<String> = self.fields.iter().map(|(name, value)| format!(r#""{name}": {value}"#)).collect();
        if !fields.is_empty() {
            let _ = write!(text, "\t{{{}}}", fields.join(", "));
        }
        text.push('\n');
        text
    }
}

/// Go's `2006-01-02T15:04:05.999999Z0700` in UTC: microseconds, trailing zeros left out.
pub(super) fn timestamp(since_epoch: Duration) -> String {
    let seconds = since_epoch.as_secs();
    let (days, second) = (seconds / 86_400, seconds % 86_400);
    let (year, month, day) = date(days);
    let mut text =
        format!("{year:04}-{month:02}-{day:02}T{:02}:{:02}:{:02}", second / 3600, second / 60 % 60, second % 60);
    let micros = since_epoch.subsec_micros();
    if micros != 0 {
        let digits = format!("{micros:06}");
        let _ = write!(text, ".{}", digits.trim_end_matches('0'));
    }
    text.push('Z');
    text
}

/// The Gregorian date of a day after 1970-01-01 (Hinnant, "chrono-compatible low-level date algorithms").
fn date(days: u64) -> (u64, u64, u64) {
    let days = days + 719_468; // since 0000-03-01
    let (era, day_of_era) = (days / 146_097, days % 146_097);
    let year_of_era = (day_of_era - day_of_era / 1_460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
    let day_of_year = day_of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
    let shifted = (5 * day_of_year + 2) / 153; // 0 is March
    let day = day_of_year - (153 * shifted + 2) / 5 + 1;
    let month = if shifted < 10 { shifted + 3 } else { shifted - 9 };
    (era * 400 + year_of_era + u64::from(month <= 2), month, day)
}
