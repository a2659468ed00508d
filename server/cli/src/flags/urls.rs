//! Parses URL lists and the `--initial-cluster` map.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use evenkeel_proto::url::{Url, normalize};

use super::ConfigError;
use evenkeel_server::member::address::canonical;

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

fn read(flag: &str, url: &str) -> Result<String, ConfigError> {
    normalize(url).map_err(|why| ConfigError::config(format!("--{flag}: {why} (in {url:?})")))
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
