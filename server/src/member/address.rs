//! Canonicalizes and compares peer URLs, which can spell the same address in different ways.
//!
//! An initial member's ID is derived from the [`canonical`] form. Members that spell an address differently therefore
//! bootstrap the same cluster, and the usual spellings produce the same IDs as in etcd.
//!
//! Host names are resolved only while bootstrapping or joining a cluster, when waiting is acceptable. They are never
//! resolved while applying an entry, because all members must get the same result there.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv6Addr};
use std::time::Duration;

use crate::config::{Config, DEFAULT_PEER_URL};
use crate::env::Env;

/// The timeout for resolving a host name.
const RESOLVER_TIMEOUT: Duration = Duration::from_secs(5);

/// Scheme, host and port of an address.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Place {
    scheme: String,
    host: Host,
    port: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Host {
    Number(IpAddr),
    Name(String),
}

impl Place {
    /// Returns `None` unless it is an HTTP or HTTPS URL. A Unix socket has a path instead of an address.
    fn of(url: &str) -> Option<Place> {
        let (scheme, rest) = url.trim().split_once("://")?;
        let scheme = scheme.to_ascii_lowercase();
        let usual_port = match scheme.as_str() {
            "http" => "80",
            "https" => "443",
            _ => return None,
        };
        let place = rest.strip_suffix('/').unwrap_or(rest);
        let (host, port) = match place.rsplit_once(':') {
            // The last group of a bracketed IPv6 address is not a port.
            Some((host, port)) if !port.ends_with(']') => (host, port),
            _ => (place, usual_port),
        };
        let port = port.parse::<u16>().map_or_else(|_| port.to_owned(), |port| port.to_string());
        let number = match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
            Some(bare) => bare.parse::<Ipv6Addr>().ok().map(|number| number.to_canonical()),
            None => host.parse::<IpAddr>().ok(),
        };
        let name = || Host::Name(host.strip_suffix('.').unwrap_or(host).to_ascii_lowercase());
        Some(Place { scheme, host: number.map_or_else(name, Host::Number), port })
    }

    fn text(&self) -> String {
        let Place { scheme, host, port } = self;
        match host {
            Host::Number(IpAddr::V6(number)) => format!("{scheme}://[{number}]:{port}"),
            Host::Number(number) => format!("{scheme}://{number}:{port}"),
            Host::Name(name) => format!("{scheme}://{name}:{port}"),
        }
    }
}

/// The canonical form of a URL.
pub fn canonical(url: &str) -> String {
    Place::of(url).map_or_else(|| url.to_owned(), |place| place.text())
}

/// The canonical forms of a member's URLs, sorted and without duplicates.
pub fn canonical_all(urls: &[String]) -> Vec<String> {
    urls.iter().map(|url| canonical(url)).collect::<BTreeSet<_>>().into_iter().collect()
}

/// Whether both lists have the same addresses, without resolving names.
pub fn same(one: &[String], other: &[String]) -> bool {
    canonical_all(one) == canonical_all(other)
}

/// Whether an address of one list is in the other, too.
pub fn overlap(one: &[String], other: &[String]) -> bool {
    let other = canonical_all(other);
    one.iter().any(|url| other.contains(&canonical(url)))
}

/// Whether every host is an IP address or a name that resolves.
pub async fn are_known(env: &Env, urls: &[String]) -> bool {
    places(env, urls).await.iter().all(|(_, numbers)| !numbers.is_empty())
}

/// The advertised peer URLs, or none if they are the default.
pub fn advertised_peer_urls(config: &Config) -> &[String] {
    let urls = &config.initial_advertise_peer_urls;
    if *urls == [DEFAULT_PEER_URL] { &[] } else { urls }
}

/// As [`same`], with names resolved.
pub async fn lead_to_the_same(env: &Env, one: &[String], other: &[String]) -> bool {
    if same(one, other) {
        return true;
    }
    let (one, other) = (canonical_all(one), canonical_all(other));
    if one.len() != other.len() {
        return false;
    }
    let (one, other) = (places(env, &one).await, places(env, &other).await);
    let meet = |a: &Reached, b: &Reached| a.0 == b.0 && !a.1.is_disjoint(&b.1);
    one.iter().all(|a| other.iter().any(|b| meet(a, b))) && other.iter().all(|b| one.iter().any(|a| meet(a, b)))
}

/// A scheme and port, and the IP addresses of the host.
type Reached = ((String, String), BTreeSet<IpAddr>);

async fn places(env: &Env, urls: &[String]) -> Vec<Reached> {
    let mut places = Vec::new();
    for Place { scheme, host, port } in urls.iter().filter_map(|url| Place::of(url)) {
        let numbers = match host {
            Host::Number(number) => vec![number],
            Host::Name(name) => tokio::select! {
                biased;
                numbers = env.network.resolve(name) => numbers,
                () = env.clock.sleep(RESOLVER_TIMEOUT) => Vec::new(),
            },
        };
        places.push(((scheme, port), numbers.into_iter().map(|number| number.to_canonical()).collect()));
    }
    places
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_usual_spelling_stays() {
        for url in [
            "http://localhost:2380",
            "http://127.0.0.1:2380",
            "https://etcd-0.etcd.default.svc:2380",
            "http://[::1]:2380",
            "http://[2001:db8::1:0:0:1]:2380",
            "unix:///tmp/Peer:2380",
            "nonsense",
        ] {
            assert_eq!(canonical(url), url);
        }
    }

    #[test]
    fn one_address_has_many_spellings() {
        for (url, plain) in [
            ("http://[0:0::0001]:2380", "http://[::1]:2380"),
            ("HTTP://[0:0:0:0:0:0:0:1]:02380/", "http://[::1]:2380"),
            ("http://[2001:DB8::A]:1", "http://[2001:db8::a]:1"),
            ("http://[::ffff:10.0.0.1]:2380", "http://10.0.0.1:2380"),
            ("http://N1.Example:2380", "http://n1.example:2380"),
            ("http://n1.example.:2380/", "http://n1.example:2380"),
            ("http://n1", "http://n1:80"),
            ("https://[::1]", "https://[::1]:443"),
            (" http://10.0.0.1:2380", "http://10.0.0.1:2380"),
        ] {
            assert_eq!(canonical(url), plain, "{url}");
        }
    }

    #[test]
    fn lists_are_compared_as_sets_of_addresses() {
        let list = |urls: &[&str]| urls.iter().map(|url| (*url).to_owned()).collect::<Vec<_>>();
        let one = list(&["http://[::1]:1", "http://a:2"]);
        assert!(same(&one, &list(&["http://A:2", "http://[0::1]:1", "http://a:2/"])));
        assert!(!same(&one, &list(&["http://a:2"])) && overlap(&one, &list(&["http://A:2"])));
        assert!(!overlap(&one, &list(&["http://a:3", "https://a:2"])));
    }
}
