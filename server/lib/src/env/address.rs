//! Compares peer URLs whose host names may resolve to the same addresses.
//!
//! Host names are resolved only while bootstrapping or joining a cluster, when waiting is acceptable. They are never
//! resolved while applying an entry, because all members must get the same result there.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

pub use evenkeel_history::address::{canonical, canonical_all, overlap, same};
use evenkeel_proto::url::{Address, Host};

use crate::config::{Config, DEFAULT_PEER_URL};
use crate::env::Env;

/// The timeout for resolving a host name.
const RESOLVER_TIMEOUT: Duration = Duration::from_secs(5);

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
    let one = canonical_all(one);
    let other = canonical_all(other);
    if one.len() != other.len() {
        return false;
    }
    let one = resolve(env, &one).await;
    let other = resolve(env, &other).await;
    one.iter().all(|a| other.iter().any(|b| meet(a, b))) && other.iter().all(|b| one.iter().any(|a| meet(a, b)))
}

#[doc(hidden)]
pub use self::resolve_to_same as lead_to_the_same;

/// As [`overlap`], with names resolved.
pub(crate) async fn resolve_to_overlap(env: &Env, one: &[String], other: &[String]) -> bool {
    if overlap(one, other) {
        return true;
    }
    let one = resolve(env, one).await;
    let other = resolve(env, other).await;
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
