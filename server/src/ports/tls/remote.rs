//! Whether a member's certificate comes from a machine to which it is made out, so that a stolen one is of no use elsewhere.
//!
//! etcd's rule: it names no host at all, or the address, or a name that leads to the address or that the address leads to. Only
//! who has shown a trusted certificate gets this far, and makes us ask a resolver.
#![allow(clippy::disallowed_methods, reason = "the system's resolver blocks")]

use std::net::IpAddr;

use futures_util::stream::{self, StreamExt};

use super::certificate::{self, Hosts};

/// Names that are looked up at once: one that no resolver knows must not use up the time of the others.
const LOOKUPS_MAX: usize = 8;

/// The error says what does not fit.
pub async fn check(shown: &[u8], from: IpAddr) -> Result<(), String> {
    let Hosts { addresses, names } = Hosts::of(&certificate::parse(shown)?);
    if addresses.contains(&from) || addresses.is_empty() && names.is_empty() {
        return Ok(());
    }
    let answers =
        stream::iter(names.clone()).map(move |name| tokio::task::spawn_blocking(move || is_name_of(&name, from)));
    if answers.buffer_unordered(LOOKUPS_MAX).any(|fits| std::future::ready(fits.unwrap_or(false))).await {
        return Ok(());
    }
    Err(format!(
        "the certificate is valid for {addresses:?} and {names:?}, not {from}; next: add that address to it, or, where a proxy \
         is between members, set --peer-skip-client-san-verification"
    ))
}

fn is_name_of(name: &str, address: IpAddr) -> bool {
    let called = || dns_lookup::lookup_addr(&address).map(|called| certificate::plain(&called));
    if name.starts_with("*.") {
        return called().is_ok_and(|called| called.ends_with(&name[1..]));
    }
    dns_lookup::lookup_host(name).is_ok_and(|mut found| found.any(|found| found.to_canonical() == address))
        || called().is_ok_and(|called| called == name)
}
