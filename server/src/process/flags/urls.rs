//! Parses URL lists and the `--initial-cluster` map.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use evenkeel::config::url::Url;
use evenkeel::member::address::canonical;

use super::ConfigError;

/// Parses the comma-separated URL list of `flag`. The result is sorted, as in etcd.
pub fn list(flag: &str, text: &str) -> Result<Vec<String>, ConfigError> {
    let urls = text.split(',').map(|url| read(flag, url.trim())).collect::<Result<Vec<_>, _>>()?;
    Ok(once(urls))
}

/// Sorts the URLs and removes those that are different spellings of the same address.
fn once(mut urls: Vec<String>) -> Vec<String> {
    urls.sort_unstable();
    let mut seen = BTreeSet::new();
    urls.retain(|url| seen.insert(canonical(url)));
    urls
}

/// Validates one URL and lowercases its scheme, as Go does. A trailing slash does not count as a path.
fn read(flag: &str, url: &str) -> Result<String, ConfigError> {
    let wrong = |why: &str| Err(ConfigError::config(format!("--{flag}: {why} (in {url:?})")));
    let socket = || url.split_once(':').filter(|(scheme, _)| matches!(*scheme, "unix" | "unixs"));
    let Some((scheme, rest)) = url.split_once("://").or_else(socket) else {
        return wrong("a URL must look like http://HOST:PORT");
    };
    let (scheme, rest) = (scheme.to_ascii_lowercase(), rest.strip_suffix('/').unwrap_or(rest));
    match scheme.as_str() {
        "http" | "https" => {}
        "unix" | "unixs" if rest.is_empty() => return wrong("the path of the socket is missing"),
        "unix" | "unixs" => return Ok(format!("{scheme}://{rest}")),
        _ => return wrong("URL scheme must be http, https, unix, or unixs"),
    }
    if rest.contains(['/', '?', '#']) {
        return wrong("URL must not contain a path; end it after the port");
    }
    let Some((host, port)) = rest.rsplit_once(':') else {
        return wrong("URL address does not have the form \"host:port\"; add the port");
    };
    if host.is_empty() {
        return wrong("the host is missing; use an IP address, or 0.0.0.0 to listen on all interfaces");
    }
    if port.parse::<u16>().is_err() {
        return wrong("the port must be a number from 0 to 65535");
    }
    Ok(format!("{scheme}://{rest}"))
}

/// Checks that each listen URL has an IP address or `localhost`. A host name may resolve to several addresses, and they
/// can change.
pub(super) fn can_be_bound(flag: &str, urls: &[String]) -> Result<(), ConfigError> {
    for url in urls.iter().filter(|url| !Url::of(url).is_unix) {
        let host = Url::of(url).host();
        if host != "localhost" && host.parse::<IpAddr>().is_err() {
            return Err(ConfigError::config(format!(
                "--{flag}: expected IP in URL for binding ({url}); use the address instead of the name, or 0.0.0.0"
            )));
        }
    }
    Ok(())
}

/// Parses `name=URL,name=URL`. A name may appear more than once.
pub fn cluster(text: &str) -> Result<Vec<(String, Vec<String>)>, ConfigError> {
    let mut members: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for part in text.split(',').map(str::trim).filter(|part| !part.is_empty()) {
        let (name, url) = part.split_once('=').unwrap_or((part, ""));
        if url.is_empty() {
            return Err(ConfigError::config(format!(
                "--initial-cluster: empty URL given for {name:?}; write it as {name}=http://HOST:PORT"
            )));
        }
        members.entry(name.to_owned()).or_default().push(read("initial-cluster", url)?);
    }
    Ok(members.into_iter().map(|(name, urls)| (name, once(urls))).collect())
}
