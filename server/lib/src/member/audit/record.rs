//! Formats one record of the audit log as a line of JSON. It allocates nothing for a usual record, because every write has one.

use std::fmt::Write;
use std::net::SocketAddr;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};

use super::Requester;

/// Longer keys and names are truncated.
const TEXT_BYTES_MAX: usize = 4 << 10;
/// Once the keys of a record have this size, further ones are only counted.
const KEYS_BYTES_MAX: usize = 256 << 10;

/// A record that is being built.
#[derive(Default)]
pub struct Record {
    line: String,
    /// The items of the array `keys`.
    keys: String,
    omitted_keys: i64,
    /// The second and the address of the previous record, with their texts.
    second: (u64, String),
    address: (Option<SocketAddr>, String),
}

impl Record {
    pub(super) fn begin(&mut self, time: Duration, member: &str, requester: &Requester, operation: &str) {
        if self.second.0 != time.as_secs() || self.second.1.is_empty() {
            let second = jiff::Timestamp::from_second(time.as_secs().cast_signed()).unwrap_or(jiff::Timestamp::MAX);
            self.second = (time.as_secs(), second.strftime("%FT%T").to_string());
        }
        if self.address.0 != requester.address {
            let canonical = requester.address.map(|it| SocketAddr::new(it.ip().to_canonical(), it.port()));
            self.address.0 = requester.address;
            self.address.1.clear();
            canonical.into_iter().for_each(|address| _ = write!(self.address.1, "{address}"));
        }
        self.keys.clear();
        self.line.clear();
        self.omitted_keys = 0;
        // The leading 1 keeps the zeros.
        let mut micros = itoa::Buffer::new();
        let micros = &micros.format(1_000_000 + time.subsec_micros())[1..];
        self.line.extend([r#"{"time":""#, &self.second.1, ".", micros, r#"Z","member":""#, member]);
        self.line.extend([r#"","address":""#, &self.address.1, r#"","operation":""#, operation, "\""]);
        self.text("user", requester.user.as_deref().unwrap_or_default());
        requester.certificate.iter().for_each(|name| _ = self.text("certificate", name));
    }

    /// Adds a field with any text.
    pub fn text(&mut self, name: &str, text: &str) -> &mut Record {
        push_name(&mut self.line, name, "");
        push_string(&mut self.line, &text[..text.floor_char_boundary(TEXT_BYTES_MAX)]);
        self
    }

    /// Adds a field with a number.
    pub fn number(&mut self, name: &str, number: i64) -> &mut Record {
        push_name(&mut self.line, name, "");
        self.line.push_str(itoa::Buffer::new().format(number));
        self
    }

    /// Adds the ID of a lease or a member, in hexadecimal as `etcdctl` shows it.
    pub fn id(&mut self, name: &str, id: i64) -> &mut Record {
        _ = write!(self.line, r#","{name}":"{id:x}""#);
        self
    }

    /// Adds an operation on a key or a range. Returns false if the record had no room for it.
    pub fn key(&mut self, operation: &str, key: &[u8], range_end: &[u8]) -> bool {
        if KEYS_BYTES_MAX <= self.keys.len() {
            self.omitted_keys += 1;
            return false;
        }
        let separator = if self.keys.is_empty() { "" } else { "}," };
        self.keys.extend([separator, r#"{"op":""#, operation, "\""]);
        push_bytes(&mut self.keys, "key", key);
        if !range_end.is_empty() {
            push_bytes(&mut self.keys, "rangeEnd", range_end);
        }
        true
    }

    /// Adds a number to the last operation.
    pub fn number_of_key(&mut self, name: &str, number: i64) {
        push_name(&mut self.keys, name, "");
        self.keys.push_str(itoa::Buffer::new().format(number));
    }

    /// Adds an ID to the last operation.
    pub fn id_of_key(&mut self, name: &str, id: i64) {
        _ = write!(self.keys, r#","{name}":"{id:x}""#);
    }

    /// Whether an operation has been added.
    pub fn has_keys(&self) -> bool {
        !self.keys.is_empty()
    }

    pub(super) fn finish(&mut self) -> &str {
        if 0 < self.omitted_keys {
            self.number("omittedKeys", self.omitted_keys);
        }
        self.line.extend([r#","keys":["#, &self.keys, if self.keys.is_empty() { "]}\n" } else { "}]}\n" }]);
        &self.line
    }
}

fn push_name(out: &mut String, name: &str, suffix: &str) {
    out.extend([",\"", name, suffix, "\":"]);
}

/// Adds text as it is, and other bytes in Base64 under another name.
fn push_bytes(out: &mut String, name: &str, bytes: &[u8]) {
    let kept = match std::str::from_utf8(bytes) {
        Ok(text) => {
            let kept = &text[..text.floor_char_boundary(TEXT_BYTES_MAX)];
            push_name(out, name, "");
            push_string(out, kept);
            kept.len()
        }
        Err(_) => {
            let kept = &bytes[..bytes.len().min(TEXT_BYTES_MAX)];
            push_name(out, name, "Base64");
            push_string(out, &BASE64_STANDARD.encode(kept));
            kept.len()
        }
    };
    if kept < bytes.len() {
        push_name(out, name, "Bytes");
        out.push_str(itoa::Buffer::new().format(bytes.len()));
    }
}

/// Also escapes what JSON allows, but what could end a line or control a terminal.
fn push_string(out: &mut String, text: &str) {
    out.push('"');
    if text.bytes().all(|byte| matches!(byte, b' '..=b'~') && byte != b'"' && byte != b'\\') {
        out.push_str(text);
    } else {
        for character in text.chars() {
            match character {
                '"' | '\\' => out.extend(['\\', character]),
                '\0'..'\x20' | '\x7f'..'\u{a0}' | '\u{2028}'..='\u{202e}' => {
                    _ = write!(out, "\\u{:04x}", character as u32)
                }
                _ => out.push(character),
            }
        }
    }
    out.push('"');
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::{Value, json};

    use super::*;

    fn parsed(user: &str, fill: impl FnOnce(&mut Record)) -> Value {
        let requester =
            Requester { user: Some(user.into()), certificate: None, address: "[::ffff:10.0.0.1]:7".parse().ok() };
        let mut record = Record::default();
        record.begin(Duration::from_micros(86_400_000_042), "a1", &requester, "Txn");
        fill(&mut record);
        let line = record.finish().strip_suffix('\n').unwrap();
        assert!(!line.contains(|character: char| character.is_control() || character == '\u{2028}'));
        serde_json::from_str(line).unwrap()
    }

    #[test]
    fn a_record_has_its_fields_and_binary_keys_in_base64() {
        let record = parsed("ann", |record| {
            record.key("delete", b"a", b"\xff");
            record.number_of_key("deleted", 2);
            record.key("put", "ü".as_bytes(), b"");
            record.id_of_key("lease", 255);
            record.text("result", "OK");
        });
        let keys = json!([{"op": "delete", "key": "a", "rangeEndBase64": "/w==", "deleted": 2}, {"op": "put", "key": "ü", "lease": "ff"}]);
        let expected = json!({"time": "1970-01-02T00:00:00.000042Z", "member": "a1", "address": "10.0.0.1:7",
            "operation": "Txn", "user": "ann", "result": "OK", "keys": keys});
        assert_eq!(record, expected);
    }

    #[test]
    fn long_and_many_keys_are_cut_and_counted() {
        let key = "名".repeat(TEXT_BYTES_MAX);
        let record = parsed("", |record| (0..100).for_each(|_| _ = record.key("put", key.as_bytes(), b"")));
        let keys = record["keys"].as_array().unwrap();
        assert!(keys[0]["keyBytes"] == key.len() && key.starts_with(keys[0]["key"].as_str().unwrap()));
        assert!(keys.len() < 100 && record["omittedKeys"] == 100 - keys.len());
    }

    proptest! {
        #[test]
        fn any_text_comes_back_unchanged(text in "(?s).{0,20}") {
            let record = parsed(&text, |record| _ = record.key("put", text.as_bytes(), b""));
            prop_assert!(record["user"] == text && record["keys"][0]["key"] == text);
        }
    }
}
