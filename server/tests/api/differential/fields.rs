//! Represents messages as trees of fields, and finds the differences between two messages. A field with its default
//! value counts as absent.

use std::collections::BTreeSet;

use prost_reflect::{DynamicMessage, Value as Field};
use serde_json::Value;

/// Fields that our protocol files lack are kept too, by their numbers.
pub fn tree(message: &DynamicMessage) -> Value {
    let known = message.fields().map(|(field, value)| (field.name().to_owned(), of(value)));
    let unknown = message.unknown_fields().map(|field| (field.number().to_string(), format!("{field:?}").into()));
    Value::Object(known.chain(unknown).collect())
}

fn of(field: &Field) -> Value {
    match field {
        Field::Bool(it) => (*it).into(),
        Field::I32(it) | Field::EnumNumber(it) => (*it).into(),
        Field::I64(it) => (*it).into(),
        Field::U32(it) => (*it).into(),
        Field::U64(it) => (*it).into(),
        Field::F32(it) => (*it).into(),
        Field::F64(it) => (*it).into(),
        Field::String(it) => it.as_str().into(),
        // A character for each byte, so that the order stays.
        Field::Bytes(it) if it.is_ascii() => String::from_utf8_lossy(it).into(),
        Field::Bytes(it) => String::from_iter(it.iter().copied().map(char::from)).into(),
        Field::Message(it) => tree(it),
        Field::List(it) => it.iter().map(of).collect(),
        Field::Map(it) => Value::Object(it.iter().map(|(key, value)| (format!("{key:?}"), of(value))).collect()),
    }
}

/// A line for each field that differs.
pub fn differences(path: &str, ours: &Value, etcds: &Value) -> Vec<String> {
    match (ours, etcds) {
        _ if ours == etcds => Vec::new(),
        (Value::Object(a), Value::Object(b)) => BTreeSet::from_iter(a.keys().chain(b.keys()))
            .into_iter()
            .flat_map(|name| differences(&format!("{path}/{name}"), &ours[name], &etcds[name]))
            .collect(),
        (Value::Array(a), Value::Array(b)) => (0..a.len().max(b.len()))
            .flat_map(|at| differences(&format!("{path}/{at}"), &ours[at], &etcds[at]))
            .collect(),
        _ => vec![format!("{path}: ours {:.200}, etcd's {:.200}", ours.to_string(), etcds.to_string())],
    }
}

pub fn number(field: &Value) -> i64 {
    field.as_i64().unwrap_or_default()
}

pub fn text(field: &Value) -> &str {
    field.as_str().unwrap_or_default()
}

pub fn list(field: &Value) -> &[Value] {
    field.as_array().map_or(&[], Vec::as_slice)
}

/// The items of a repeated field of `message`.
pub fn items<'a>(message: &'a mut Value, name: &str) -> &'a mut [Value] {
    message.get_mut(name).and_then(Value::as_array_mut).map_or(&mut [], Vec::as_mut_slice)
}

/// All messages in a tree, itself too.
pub fn messages(tree: &Value) -> Vec<&Value> {
    match tree {
        Value::Object(fields) => fields.values().flat_map(messages).chain([tree]).collect(),
        other => list(other).iter().flat_map(messages).collect(),
    }
}

/// A range in it ends before it begins, or just there.
pub fn has_empty_range(request: &Value) -> bool {
    let is_empty = |key, end| !matches!(end, "" | "\0") && end <= key;
    messages(request).iter().any(|keys| is_empty(text(&keys["key"]), text(&keys["range_end"])))
}
