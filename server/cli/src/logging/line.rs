//! Formats one log line, as zap's JSON or as console columns.
//!
//! The length of a line is bounded: a value longer than [`VALUE_BYTES_MAX`] is truncated. Clients choose some of the
//! text, so characters that could end a line, control a terminal or reorder the text are escaped.
#![allow(clippy::disallowed_methods, reason = "lines carry the real time")]

use std::fmt::{self, Write};
use std::sync::LazyLock;
use std::time::{Duration, SystemTime};

use crate::flags::LogFormat;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use serde_json::json;
use tracing::field::{Field, Visit};

/// The maximum length of one value.
const VALUE_BYTES_MAX: usize = 32 << 10;

/// The system time zone. It is loaded once, so that logging never waits for file I/O.
pub(super) static ZONE: LazyLock<TimeZone> = LazyLock::new(TimeZone::system);

/// The time of a line.
pub(super) fn now() -> Duration {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default()
}

/// Shortens a source path to its last directory and file name.
pub(super) fn short(file: &str) -> &str {
    file.rmatch_indices('/').nth(1).map_or(file, |(at, _)| &file[at + 1..])
}

/// A string buffer that truncates at the maximum length.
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
        // A formatting error from the value itself also ends the text.
        let _ = limited.write_fmt(value);
        if limited.is_full {
            limited.text.push('…');
        }
        limited.text
    }
}

/// The message and fields of an event.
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

    /// The type `i128` is used only for timestamps, in nanoseconds since the Unix epoch.
    fn record_i128(&mut self, field: &Field, value: i128) {
        self.add(field, timestamp(Duration::from_nanos(value as u64), &ZONE).into());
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
            self.add(field, list.unwrap_or_else(|| go_duration(&text).unwrap_or(text).into()));
        }
    }
}

/// A log event before it is rendered.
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

    /// The fields with etcd's hyphenated names, which Rust identifiers cannot express.
    fn fields(&self) -> impl Iterator<Item = (String, &serde_json::Value)> {
        self.fields.iter().map(|(name, value)| (name.replace('_', "-"), value))
    }

    fn json(&self) -> String {
        let ts = timestamp(self.since_epoch, &ZONE);
        let mut text = format!(
            r#"{{"level":"{}","ts":"{ts}","caller":{},"msg":{}"#,
            self.level,
            json!(self.caller),
            json!(self.message)
        );
        for (name, value) in self.fields() {
            let _ = write!(text, r#","{name}":{value}"#);
        }
        escaped(text) + "}\n"
    }

    fn console(&self) -> String {
        let ts = timestamp(self.since_epoch, &ZONE);
        let mut text = format!("{ts}\t{}\t{}\t{}", self.level, self.caller, escaped(self.message.into()));
        let fields: Vec<String> = self.fields().map(|(name, value)| format!(r#""{name}": {value}"#)).collect();
        if !fields.is_empty() {
            let _ = write!(text, "\t{{{}}}", escaped(fields.join(", ")));
        }
        text.push('\n');
        text
    }
}

/// Replaces control characters, line separators, and bidirectional and zero-width formatting characters with JSON escapes.
fn escaped(text: String) -> String {
    let needs_escape = |it: char| {
        it.is_control() || matches!(u32::from(it), 0x61c | 0x200b..=0x200f | 0x2028..=0x202e | 0x2060..=0x206f | 0xfeff)
    };
    if !text.contains(needs_escape) {
        return text;
    }
    let mut safe = String::with_capacity(text.len());
    for it in text.chars() {
        match it {
            '\n' => safe.push_str("\\n"),
            _ if needs_escape(it) => _ = write!(safe, "\\u{:04x}", u32::from(it)),
            _ => safe.push(it),
        }
    }
    safe
}

/// Go's `2006-01-02T15:04:05.000000Z0700`.
pub(super) fn timestamp(since_epoch: Duration, zone: &TimeZone) -> String {
    let time = Timestamp::UNIX_EPOCH.checked_add(since_epoch).unwrap_or(Timestamp::MAX).to_zoned_datetime(zone.clone());
    time.strftime(if time.offset().is_zero() { "%FT%T%.6fZ" } else { "%FT%T%.6f%z" }).to_string()
}

/// Converts Rust's format of a duration to Go's where they differ: for zero, and for a minute or more.
fn go_duration(text: &str) -> Option<String> {
    if text == "0ns" {
        return Some("0s".into());
    }
    let number = text.strip_suffix('s').filter(|number| number.bytes().all(|c| c.is_ascii_digit() || c == b'.'))?;
    let (whole, fraction) = number.split_at(number.find('.').unwrap_or(number.len()));
    let seconds = whole.parse::<u64>().ok().filter(|seconds| 60 <= *seconds)?;
    let hours = if seconds < 3600 { String::new() } else { format!("{}h", seconds / 3600) };
    Some(format!("{hours}{}m{}{fraction}s", seconds / 60 % 60, seconds % 60))
}
