//! Parses the assertions that a program writes, each as one line of JSON.

use std::collections::BTreeMap;

use evenkeel_check::Revision;
use evenkeel_check::program::{Assertion, Entry};
use serde::Deserialize;

#[derive(Deserialize)]
#[serde(tag = "assert", rename_all = "snake_case", deny_unknown_fields)]
enum Line {
    View { prefix: String, entries: Option<BTreeMap<String, Copy>> },
    ActsAs { role: String, prefix: String },
    Once { id: String, prefix: String },
    Present { key: String },
    Always { name: String, holds: bool },
    Sometimes { name: String, holds: bool },
}

#[derive(Deserialize)]
#[serde(untagged, expecting = "an entry must be a value (a string or a list of bytes) or a modification revision")]
enum Copy {
    Text(String),
    Bytes(Vec<u8>),
    Revision(i64),
}

pub(super) fn parse(line: &[u8]) -> Result<Assertion, String> {
    let entry = |(key, copy): (String, Copy)| match copy {
        Copy::Text(text) => (key.into(), Entry::Value(text.into())),
        Copy::Bytes(bytes) => (key.into(), Entry::Value(bytes.into())),
        Copy::Revision(revision) => (key.into(), Entry::Revision(Revision(revision))),
    };
    let line = line.strip_prefix("\u{feff}".as_bytes()).unwrap_or(line);
    Ok(match serde_json::from_slice(line).map_err(|error| error.to_string())? {
        // Go writes a map that was never assigned as null.
        Line::View { prefix, entries } => {
            let entries = entries.unwrap_or_default();
            if let Some(key) = entries.keys().find(|key| !key.starts_with(&prefix)) {
                return Err(format!(
                    "the view of {prefix:?} has the key {key:?}; use complete keys, with their prefix"
                ));
            }
            Assertion::View { prefix: prefix.into(), entries: entries.into_iter().map(entry).collect() }
        }
        Line::ActsAs { role, prefix } => Assertion::ActsAs { role, prefix: prefix.into() },
        Line::Once { id, prefix } => Assertion::Once { id, prefix: prefix.into() },
        Line::Present { key } => Assertion::Present(key.into()),
        Line::Always { name, holds } => Assertion::Always(name, holds),
        Line::Sometimes { name, holds } => Assertion::Sometimes(name, holds),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_view_has_values_or_revisions() {
        let parsed = parse(br#"{"assert":"view","prefix":"a/","entries":{"a/1":"x","a/2":[255],"a/3":7}}"#);
        let entries = [Entry::Value("x".into()), Entry::Value(vec![255].into()), Entry::Revision(Revision(7))];
        let entries = ["a/1", "a/2", "a/3"].map(Into::into).into_iter().zip(entries).collect();
        assert_eq!(parsed, Ok(Assertion::View { prefix: "a/".into(), entries }));
    }

    #[test]
    fn an_invalid_line_is_explained() {
        for (line, error) in [
            (r#"{"assert":"veiw"}"#, "unknown variant `veiw`, expected one of `view`"),
            (r#"{"assert":"once","id":"1"}"#, "missing field `prefix`"),
            (r#"{"assert":"present","key":"a","count":1}"#, "unknown field `count`"),
            (r#"{"assert":"view","prefix":"a/","entries":{"b":"1"}}"#, "use complete keys"),
            (r#"{"assert":"view","prefix":"a","entries":{"a":true}}"#, "an entry must be a value"),
        ] {
            let found = parse(line.as_bytes()).unwrap_err();
            assert!(found.contains(error), "{line}: {found}");
        }
    }
}
