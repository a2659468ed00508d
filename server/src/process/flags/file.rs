//! The configuration file, YAML or JSON (which is YAML, too): the same names as flags, with lists and maps where
//! etcd has them, and durations as nanoseconds. Unknown keys are tolerated, as etcd does: its own sample has some.
//!
//! What is text for a flag is text here, as it stands: a member called `007` has the same name, and with a token `1e3`
//! computes the same cluster, whether a file or a flag says so. (etcd refuses both without quotes.)

use evenkeel::config::encoding::decoded;

use super::table::{Flag, Kind};
use super::values::{Source, Values};
use super::yaml::{self, Node, Text};
use super::{Refusal, hint};

/// Reads a file. `path` is for messages.
pub(super) fn values(path: &str, bytes: Vec<u8>) -> Result<Values, Refusal> {
    let wrong = |why: String| Refusal::config(format!("configuration file {path}: {why}"));
    let text = decoded(bytes).map_err(wrong)?;
    let Node::Map(entries) = yaml::read(&text).map_err(wrong)? else {
        return Err(wrong("it must be a map of flag names (without --) to values".into()));
    };
    let mut values = Values::default();
    for (key, value) in &entries {
        // As etcd, in any case.
        match key.to_lowercase().as_str() {
            "client-transport-security" => transport(&mut values, "", value).map_err(wrong)?,
            "peer-transport-security" => transport(&mut values, "peer-", value).map_err(wrong)?,
            "discovery-config" => discovery(&mut values, value).map_err(wrong)?,
            name => match Flag::find(name) {
                Some(flag) => put(&mut values, flag, value).map_err(wrong)?,
                None if is_set(value) => {
                    values
                        .warnings
                        .push(format!("configuration file {path}: unknown key {key}; {}", hint::advice(key)));
                }
                None => {}
            },
        }
    }
    Ok(values)
}

fn put(values: &mut Values, flag: &Flag, value: &Node) -> Result<(), String> {
    let text = match (value, flag.kind) {
        (Node::Text(text), _) if text.is_null() => return Ok(()),
        (Node::Text(text), kind) => meant(text, kind),
        (Node::List(items), Kind::Text) => {
            let items = items.iter().map(|item| match item {
                // It would become two names, and let in who has either.
                Node::Text(text) if flag.name.ends_with("allowed-cn") && text.text.contains(',') => {
                    Err(format!("{}: a name with a comma cannot be allowed; use allowed-hostname", flag.name))
                }
                Node::Text(text) => Ok(text.text.as_str()),
                _ => Err(format!("{}: a list may hold plain values only", flag.name)),
            });
            items.collect::<Result<Vec<_>, _>>()?.join(",")
        }
        _ => return Err(format!("{}: expected a plain value", flag.name)),
    };
    if text.is_empty() {
        return Ok(());
    }
    flag.check(&text).map_err(|why| format!("invalid value {text:?} for {}: {why}", flag.name))?;
    values.put(flag, text, Source::File);
    Ok(())
}

/// A scalar as a flag would be told it.
fn meant(value: &Text, kind: Kind) -> String {
    let as_it_stands = || value.text.clone();
    match kind {
        Kind::Bool => value.truth().map_or_else(as_it_stands, |truth| truth.to_string()),
        Kind::Uint | Kind::Int => value.whole().unwrap_or_else(as_it_stands),
        Kind::Duration if value.is_plain => {
            let number = value.whole().unwrap_or_else(as_it_stands);
            match super::go::signed(&number) {
                Some(nanoseconds) => format!("{nanoseconds}ns"),
                None => number,
            }
        }
        _ => as_it_stands(),
    }
}

/// Neither nothing, nor off, nor empty.
fn is_set(value: &Node) -> bool {
    match value {
        Node::Text(text) => !text.is_null() && !text.text.is_empty() && text.truth() != Some(false),
        Node::List(items) => !items.is_empty(),
        Node::Map(entries) => entries.iter().any(|(_, value)| is_set(value)),
    }
}

/// What concerns TLS must not be overlooked: an unknown key here is an error.
fn transport(values: &mut Values, prefix: &str, value: &Node) -> Result<(), String> {
    let entries = match value {
        Node::Map(entries) => entries,
        Node::Text(text) if text.is_null() => return Ok(()),
        _ => return Err(format!("{prefix}transport-security: expected a map")),
    };
    for (key, value) in entries.iter().filter(|(_, value)| is_set(value)) {
        let name = match key.as_str() {
            "allowed-cn" | "allowed-cns" if prefix.is_empty() => "client-cert-allowed-cn".to_owned(),
            "allowed-cn" | "allowed-cns" => "peer-cert-allowed-cn".to_owned(),
            "allowed-hostname" | "allowed-hostnames" if prefix.is_empty() => "client-cert-allowed-hostname".to_owned(),
            "allowed-hostname" | "allowed-hostnames" => "peer-cert-allowed-hostname".to_owned(),
            "crl-file" if prefix.is_empty() => "client-crl-file".to_owned(),
            _ => format!("{prefix}{key}"),
        };
        match Flag::find(&name) {
            Some(flag) => put(values, flag, value)?,
            None => return Err(format!("unknown key {key} about TLS; remove it or correct its name")),
        }
    }
    Ok(())
}

fn discovery(values: &mut Values, value: &Node) -> Result<(), String> {
    let Node::Map(entries) = value else { return Ok(()) };
    for (key, value) in entries.iter().filter(|(_, value)| is_set(value)) {
        let name = if key.starts_with("discovery-") { key.clone() } else { format!("discovery-{key}") };
        if let Some(flag) = Flag::find(&name) {
            put(values, flag, value)?;
        }
    }
    Ok(())
}
