//! The format of a table in a saved corpus: a list of keys, each with its value as TOML.
//!
//! Every release writes this format, and it does not record types. Loading a file infers them from the keys and the values.

use evenkeel_scenario::renamed::{KEYWORDS, LIMITS};
use evenkeel_scenario::{Link, Selector};
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use toml::de::DeValue;

use super::draft::Table;
use super::value::{Unit, Value, bound};

impl Serialize for Table {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.entries().map(|(key, value)| (key, value.toml())))
    }
}

impl<'de> Deserialize<'de> for Table {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Table, D::Error> {
        Vec::<(String, String)>::deserialize(deserializer)?.iter().try_fold(Table::new(), |table, (key, text)| {
            let value = DeValue::parse(text).ok().and_then(|value| read(key, value.get_ref()));
            Ok(table.with(key, value.ok_or_else(|| Error::custom(format!("`{key}` has the invalid value {text}")))?))
        })
    }
}

fn read(key: &str, value: &DeValue<'_>) -> Option<Value> {
    match value {
        DeValue::Boolean(value) => Some(Value::Bool(*value)),
        DeValue::Integer(number) => read_number(&number.to_string()),
        DeValue::Float(number) => read_number(number.as_str()),
        DeValue::String(text) => Some(read_string(key, text).unwrap_or_else(|| Value::Text(text.to_string()))),
        DeValue::Array(items) => items.iter().map(|it| read(key, it.get_ref())).collect::<Option<_>>().map(Value::List),
        DeValue::Table(entries) => {
            let (mut entries, mut table) = (Vec::from_iter(entries), Table::new());
            entries.sort_by_key(|(key, _)| key.span().start);
            for (key, value) in entries {
                table.set(LIMITS.old(key.get_ref()), read(key.get_ref(), value.get_ref())?);
            }
            Some(table.into())
        }
        DeValue::Datetime(_) => None,
    }
}

/// Returns `None` for plain text.
fn read_string(key: &str, text: &str) -> Option<Value> {
    let selector = |text| Selector::parse(text, u64::MAX, &[]).ok();
    let members = |text| selector(text).unwrap_or_else(|| bound(text));
    match key {
        "do" => serde_json::from_value(text.into()).ok().map(Value::Verb),
        "node" | "on" | "faulty" => Some(members(text).into()),
        "way" | "match" => Some(KEYWORDS.current(text).into()),
        "link" => [(" -/- ", true), (" -> ", false)].into_iter().find_map(|(arrow, both)| {
            text.split_once(arrow).map(|(from, to)| Link { from: members(from), to: members(to), both }.into())
        }),
        "ops" => {
            let (at, rest) = text.split_once("ms ")?;
            let (operation, size) = rest.split_once(" size=").map_or((rest, None), |(put, size)| (put, Some(size)));
            Some(Value::Request(at.parse().ok()?, operation.to_owned(), size.map(str::parse).transpose().ok()?))
        }
        _ => match text.split_once("..") {
            Some((low, high)) => Some((read_number(low)?..read_number(high)?).into()),
            None => read_quantity(text).or_else(|| selector(text).map(Value::Members)),
        },
    }
}

/// Reads a number with or without a unit.
fn read_number(text: &str) -> Option<Value> {
    let decimals = text.split_once('.').map_or(0, |(_, decimals)| decimals.len());
    read_quantity(text).or_else(|| Some(Value::Number(text.parse().ok()?, decimals)))
}

fn read_quantity(text: &str) -> Option<Value> {
    Unit::ALL.iter().find_map(|(unit, symbol)| Some(unit.of(text.strip_suffix(symbol)?.parse().ok()?)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::generate::draft::table;
    use crate::generate::profile::PROFILES;
    use crate::generate::{Draft, draft};

    /// This also fails if the generator uses text for a value that has a type.
    #[test]
    fn a_saved_draft_is_loaded_with_the_same_types() {
        for (profile, seed) in PROFILES.iter().flat_map(|profile| (0..50).map(move |seed| (profile, seed))) {
            let draft = draft(profile, seed, &Default::default());
            assert_eq!(serde_json::from_str::<Draft>(&serde_json::to_string(&draft).unwrap()).unwrap(), draft);
        }
    }

    #[test]
    fn released_spellings_are_loaded_and_invalid_values_are_rejected() {
        let table: Table = serde_json::from_str(r#"[["limits", "{ log_queue = 1, burst = 2 }"]]"#).unwrap();
        assert_eq!(table, table! { limits = table! { log_queue = 1, burst = 2 } });
        assert!(serde_json::from_str::<Table>(r#"[["at", "5ms"]]"#).is_err());
    }
}
