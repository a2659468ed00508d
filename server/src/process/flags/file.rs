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
            "discovery-config" => section(&mut values, "discovery-", value).map_err(wrong)?,
            "socket-options" => section(&mut values, "socket-", value).map_err(wrong)?,
            // No setting: etcd passes over it, and people number their files.
            "version" => {}
            name => match Flag::find(name) {
                Some(flag) => put(&mut values, flag, value).map_err(wrong)?,
                None if is_set(value) => {
                    values.wants_v2_discovery |= name == "discovery";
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
    // In a file etcd does not look at these words.
    if !matches!(flag.name, "v2-deprecation" | "discovery-fallback") {
        flag.check(&text).map_err(|why| format!("invalid value {text:?} for {}: {why}", flag.name))?;
    }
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
            "skip-client-san-verification" if prefix.is_empty() => {
                values.warnings.push(format!("{key} has no effect for clients: their addresses are never checked"));
                continue;
            }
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

/// A map whose keys are the ends of names of flags. etcd has those of discovery in further maps.
fn section(values: &mut Values, prefix: &str, value: &Node) -> Result<(), String> {
    let Node::Map(entries) = value else {
        return if is_set(value) { Err(format!("the settings of {prefix}…: expected a map")) } else { Ok(()) };
    };
    for (key, value) in entries {
        let key = key.to_lowercase();
        let end = if key == "username" { "user" } else { key.trim_start_matches(prefix) };
        match (end, value, Flag::find(&format!("{prefix}{end}"))) {
            ("auth", Node::Map(entries), _) => {
                // This token is a login's, not the cluster's.
                let is_token = |key: &str| key.eq_ignore_ascii_case("token");
                let apart = |(key, value): &(String, Node)| {
                    (if is_token(key) { "auth-token".into() } else { key.clone() }, value.clone())
                };
                section(values, prefix, &Node::Map(entries.iter().map(apart).collect()))?;
            }
            ("client" | "secure", ..) => section(values, prefix, value)?,
            (.., Some(flag)) => put(values, flag, value)?,
            _ if is_set(value) => values
                .warnings
                .push(format!("{key} in the configuration file has no effect: there is no --{prefix}{end}")),
            _ => {}
        }
    }
    Ok(())
}
