//! Reads the configuration file, in YAML or JSON (a subset of YAML). Keys have the names of the flags, with lists and
//! maps where etcd has them. A duration without a unit is in nanoseconds. As in etcd, unknown keys are tolerated,
//! because etcd's own sample file has some.
//!
//! The value of a text flag is used verbatim. A member named `007`, or a cluster with the token `1e3`, therefore gets
//! the same name and cluster ID from a file as from flags. (etcd rejects both values unless they are quoted.)

use super::table::{Flag, Kind};
use super::values::{Source, Values};
use super::yaml::{self, Node, Text};
use super::{ConfigError, hint};
use evenkeel_server::config::encoding::decoded;

/// Parses the contents of a configuration file. `path` is used only in messages.
pub(super) fn values(path: &str, bytes: Vec<u8>) -> Result<Values, ConfigError> {
    let wrong = |why: String| ConfigError::config(format!("configuration file {path}: {why}"));
    let text = decoded(bytes).map_err(wrong)?;
    let Node::Map(entries) = yaml::read(&text).map_err(wrong)? else {
        return Err(wrong("it must be a map of flag names (without --) to values".into()));
    };
    let mut values = Values::default();
    for (key, value) in &entries {
        // As in etcd, keys are case-insensitive.
        match key.to_lowercase().as_str() {
            "client-transport-security" => transport(&mut values, "", value).map_err(wrong)?,
            "peer-transport-security" => transport(&mut values, "peer-", value).map_err(wrong)?,
            "discovery-config" => section(&mut values, "discovery-", value).map_err(wrong)?,
            "socket-options" => section(&mut values, "socket-", value).map_err(wrong)?,
            // This key is not the `--version` flag. etcd ignores it, and people use it to version their files.
            "version" => {}
            // etcd 3.5 and 3.6 spell this key differently from its flag.
            name => match Flag::find(&name.replace("snapshot-catch-up-", "snapshot-catchup-")) {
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
        (Node::Text(text), kind) => flag_text(text, kind),
        (Node::List(items), Kind::Text) => {
            let items = items.iter().map(|item| match item {
                // The name would be split into two, and a certificate with either one would be accepted.
                Node::Text(text) if flag.name.ends_with("allowed-cn") && text.text.contains(',') => {
                    Err(format!("{}: a name with a comma cannot be allowed; use allowed-hostname", flag.name))
                }
                Node::Text(text) => Ok(text.text.as_str()),
                _ => Err(format!("{}: list items must be plain values", flag.name)),
            });
            items.collect::<Result<Vec<_>, _>>()?.join(",")
        }
        _ => return Err(format!("{}: expected a plain value", flag.name)),
    };
    if text.is_empty() {
        return Ok(());
    }
    // etcd does not validate these two values in a file.
    if !matches!(flag.name, "v2-deprecation" | "discovery-fallback") {
        flag.check(&text).map_err(|why| format!("invalid value {text:?} for {}: {why}", flag.name))?;
    }
    values.put(flag, text, Source::File);
    Ok(())
}

/// Converts a YAML scalar to the text that the flag would have on the command line.
fn flag_text(value: &Text, kind: Kind) -> String {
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

/// Whether a value is something other than null, false or empty.
fn is_set(value: &Node) -> bool {
    match value {
        Node::Text(text) => !text.is_null() && !text.text.is_empty() && text.truth() != Some(false),
        Node::List(items) => !items.is_empty(),
        Node::Map(entries) => entries.iter().any(|(_, value)| is_set(value)),
    }
}

/// Reads a `*-transport-security` map. etcd ignores unknown keys, and copied files contain some. Such a key is an error here
/// only if it seems to ask for a restriction that would not be in force.
fn transport(values: &mut Values, prefix: &str, value: &Node) -> Result<(), String> {
    let entries = match value {
        Node::Map(entries) => entries,
        Node::Text(text) if text.is_null() => return Ok(()),
        _ => return Err(format!("{prefix}transport-security: expected a map")),
    };
    let mut unknown = Vec::new();
    for (key, value) in entries.iter().filter(|(_, value)| is_set(value)) {
        let key = key.to_lowercase();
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
            None => unknown.push(key),
        }
    }
    let requires_certificates = values.set(&format!("{prefix}trusted-ca-file")).is_some()
        || values.is_true(&format!("{prefix}client-cert-auth"));
    for key in unknown {
        let mentions = |words: &[&str]| key.split(['-', '_']).any(|word| words.iter().any(|it| word.starts_with(it)));
        if mentions(&["allow", "crl", "cn"]) || mentions(&["auth", "ca", "trust"]) && !requires_certificates {
            return Err(format!(
                "unknown key {key} in a transport-security section, so this restriction would not apply; correct its name, \
                 or remove it"
            ));
        }
        values.warnings.push(format!("ignoring the unknown key {key} in a transport-security section"));
    }
    Ok(())
}

/// Reads a map whose keys are flag names without `prefix`. etcd nests the discovery settings in further maps.
fn section(values: &mut Values, prefix: &str, value: &Node) -> Result<(), String> {
    let Node::Map(entries) = value else {
        return if is_set(value) { Err(format!("the settings of {prefix}…: expected a map")) } else { Ok(()) };
    };
    for (key, value) in entries {
        let key = key.to_lowercase();
        let end = if key == "username" { "user" } else { key.trim_start_matches(prefix) };
        match (end, value, Flag::find(&format!("{prefix}{end}"))) {
            ("auth", Node::Map(entries), _) => {
                // This `token` is an authentication token, not the discovery token.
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
