//! Describes calls, watches, keys and times in the messages of findings.

use std::fmt;

use super::history::*;
use crate::history::KeyRange;
use crate::ids::*;
use crate::model::Write;

/// The maximum number of characters of a key that are printed.
const KEY_CHARS_MAX: usize = 120;

/// Escapes the characters that a terminal would interpret, so that a program's keys and values stay text.
pub fn inert(text: &str) -> String {
    let is_active = |c: char| c.is_control() || matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    text.chars().map(|c| if is_active(c) { c.escape_default().to_string() } else { c.to_string() }).collect()
}

pub(super) fn key(key: &[u8]) -> String {
    let text = String::from_utf8_lossy(key);
    match text.char_indices().nth(KEY_CHARS_MAX) {
        Some((end, _)) => format!("`{}…`", &text[..end]),
        None => format!("`{text}`"),
    }
}

pub(super) fn range(keys: &KeyRange) -> String {
    match keys {
        _ if keys.end.is_empty() => key(&keys.key),
        _ if *keys == KeyRange::all() => "all keys".to_owned(),
        _ if *keys == prefixed(&keys.key) => format!("the prefix {}", key(&keys.key)),
        _ => format!("the keys from {}", key(&keys.key)),
    }
}

pub(super) fn seconds(nanos: u64) -> String {
    format!("{:.3} s", nanos as f64 / 1e9)
}

pub(super) fn length(nanos: u64) -> String {
    format!("{:.1} s", nanos as f64 / 1e9)
}

/// Describes a change as a noun phrase.
pub(super) fn change(revision: Revision, write: &Write) -> String {
    let kind = if write.live.is_some() { "put" } else { "deletion" };
    format!("the {kind} of {} at revision {}", key(&write.key), revision.0)
}

fn delayed(nanos: u64) -> String {
    if nanos == 0 { String::new() } else { format!(", delayed by {}", length(nanos)) }
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Operation::Store(request) => request.fmt(f),
            Operation::Acquire(name) => write!(f, "acquire {}", String::from_utf8_lossy(name)),
            Operation::Release(key) => write!(f, "release {}", String::from_utf8_lossy(key)),
            Operation::Other(method) => f.write_str(method),
        }
    }
}

impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sent = seconds(self.sent.nanos);
        let delay = delayed(self.delay);
        let error = self.error.as_ref().map(|error| format!("; {error}")).unwrap_or_default();
        write!(f, "`{}` ({}, sent to {} at {sent}{delay}{error})", self.operation, self.op, self.member)
    }
}

impl fmt::Display for Watch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let keys = range(&self.request.keys);
        let sent = seconds(self.sent.nanos);
        let delay = delayed(self.delay);
        write!(f, "watch on {keys} (sent to {} at {sent}{delay})", self.member)
    }
}
