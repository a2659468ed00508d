//! Checks that a peer connects from a host that its certificate is issued for, so that a stolen certificate cannot be
//! used elsewhere.
//!
//! The rule is etcd's. The certificate must have no SANs, or contain the remote IP address, or contain a DNS name that
//! matches the address by forward or reverse lookup. The check runs only after the certificate has been verified, so
//! untrusted clients cannot trigger DNS lookups.
#![allow(clippy::disallowed_methods, reason = "the system's resolver blocks")]

use std::net::IpAddr;

use futures_util::FutureExt;
use futures_util::stream::{self, StreamExt};

use super::certificate::{self, Hosts};
use crate::transport::dns::Resolver;

/// The number of concurrent lookups. A name that does not resolve must not use up the time available for the others.
const LOOKUPS_MAX: usize = 8;

/// Checks the certificate `shown` against the remote address `from`. The error describes the mismatch.
pub async fn check(shown: &[u8], from: IpAddr) -> Result<(), String> {
    let Hosts { addresses, names } = Hosts::of(&certificate::parse(shown)?);
    if addresses.contains(&from) || addresses.is_empty() && names.is_empty() {
        return Ok(());
    }
    let resolves = |name: String| {
        let found = move || dns_lookup::lookup_host(&name).is_ok_and(|mut all| all.any(|it| it.to_canonical() == from));
        tokio::task::spawn_blocking(found).map(|fits| fits.unwrap_or(false))
    };
    let exact = Vec::from_iter(names.iter().filter(|name| !name.starts_with("*.")).cloned());
    let forward = stream::iter(exact).map(resolves).buffer_unordered(LOOKUPS_MAX);
    // The C library also knows names from sources other than the hosts file and DNS, but it returns only one.
    let first = tokio::task::spawn_blocking(move || dns_lookup::lookup_addr(&from));
    let first = first.map(|found| Vec::from_iter(found.into_iter().flatten().map(|name| certificate::plain(&name))));
    let all = async { Resolver::of_system().names_of(from).await };
    let reverse = stream::select(first.into_stream(), Box::pin(all).into_stream());
    let reverse = reverse.map(|found| found.iter().any(|called| names.iter().any(|name| matches(name, called))));
    if stream::select(forward, reverse).any(std::future::ready).await {
        return Ok(());
    }
    Err(format!(
        "tls: \"{from}\" does not match any of DNSNames {names:?} or IP addresses {addresses:?}; add that address to the \
         certificate, or, if a proxy is between members, set --peer-skip-client-san-verification"
    ))
}

/// Whether a name in a certificate matches a name of the address. As in etcd, a wildcard matches any number of labels.
fn matches(name: &str, called: &str) -> bool {
    name.strip_prefix('*').map_or(called == name, |domain| domain.starts_with('.') && called.ends_with(domain))
}
