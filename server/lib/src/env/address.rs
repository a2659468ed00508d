//! Canonicalizes and compares peer URLs, which can spell the same address in different ways.
//!
//! An initial member's ID is derived from the [`canonical`] form. Members that spell an address differently therefore
//! bootstrap the same cluster, and the usual spellings produce the same IDs as in etcd.
//!
//! Host names are resolved only while bootstrapping or joining a cluster, when waiting is acceptable. They are never
//! resolved while applying an entry, because all members must get the same result there.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use evenkeel_proto::url::{Address, Host};

use crate::config::{Config, DEFAULT_PEER_URL};
use crate::env::Env;

/// The timeout for resolving a host name.
const RESOLVER_TIMEOUT: Duration = Duration::from_secs(5);

/// The canonical form of a URL.
pub fn canonical(url: &str) -> String {
    Address::of(url).map_or_else(|| url.to_owned(), |address| address.to_string())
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
    resolve(env, urls).await.iter().all(|(_, ips)| !ips.is_empty())
}

/// The advertised peer URLs, or none if they are the default.
pub fn advertised_peer_urls(config: &Config) -> &[String] {
    let urls = &config.initial_advertise_peer_urls;
    if *urls == [DEFAULT_PEER_URL] { &[] } else { urls }
}

#[doc(hidden)]
pub use self::advertised_peer_urls as told;

/// As [`same`], with names resolved.
pub async fn resolve_to_same(env: &Env, one: &[String], other: &[String]) -> bool {
    if same(one, other) {
        return true;
    }
    let (one, other) = (canonical_all(one), canonical_all(other));
    if one.len() != other.len() {
        return false;
    }
    let (one, other) = (resolve(env, &one).await, resolve(env, &other).await);
    one.iter().all(|a| other.iter().any(|b| meet(a, b))) && other.iter().all(|b| one.iter().any(|a| meet(a, b)))
}

#[doc(hidden)]
pub use self::resolve_to_same as lead_to_the_same;

/// As [`overlap`], with names resolved.
pub(crate) async fn resolve_to_overlap(env: &Env, one: &[String], other: &[String]) -> bool {
    if overlap(one, other) {
        return true;
    }
    let (one, other) = (resolve(env, one).await, resolve(env, other).await);
    one.iter().any(|a| other.iter().any(|b| meet(a, b)))
}

/// Whether one of the listeners accepts connections to one of `urls`, if those belong to this machine.
pub(crate) async fn listen_on(env: &Env, listeners: &[String], urls: &[String]) -> bool {
    let ports = Vec::from_iter(urls.iter().filter_map(|url| Some(Address::of(url)?.port)));
    let covers = |it: Address| matches!(it.host, Host::Ip(ip) if ip.is_unspecified()) && ports.contains(&it.port);
    listeners.iter().filter_map(|url| Address::of(url)).any(covers) || resolve_to_overlap(env, listeners, urls).await
}

fn meet(one: &Resolved, other: &Resolved) -> bool {
    one.0 == other.0 && !one.1.is_disjoint(&other.1)
}

/// A scheme and port, and the IP addresses of the host.
type Resolved = ((String, String), BTreeSet<IpAddr>);

async fn resolve(env: &Env, urls: &[String]) -> Vec<Resolved> {
    let mut resolved = Vec::new();
    for Address { scheme, host, port } in urls.iter().filter_map(|url| Address::of(url)) {
        let ips = match host {
            Host::Ip(ip) => vec![ip],
            Host::Name(name) => tokio::select! {
                biased;
                ips = env.network.resolve(name) => ips,
                () = env.clock.sleep(RESOLVER_TIMEOUT) => Vec::new(),
            },
        };
        resolved.push(((scheme, port), ips.into_iter().map(|ip| ip.to_canonical()).collect()));
    }
    resolved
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
