//! Checks that a peer connects from a host that its certificate is issued for, so that a stolen certificate cannot be
//! used elsewhere.
//!
//! The rule is etcd's. The certificate must have no SANs, or contain the remote IP address, or contain a DNS name that
//! matches the address by forward or reverse lookup. The check runs only after the certificate has been verified, so
//! untrusted clients cannot trigger DNS lookups.
#![allow(clippy::disallowed_methods, reason = "the system's resolver blocks")]

use std::net::IpAddr;

use futures_util::stream::{self, StreamExt};

use super::certificate::{self, Hosts};

/// The number of concurrent lookups. A name that does not resolve must not use up the time available for the others.
const LOOKUPS_MAX: usize = 8;

/// Checks the certificate `shown` against the remote address `from`. The error describes the mismatch.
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
        "the certificate is valid for {addresses:?} and {names:?}, not {from}; add that address to it, or, if a proxy \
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
