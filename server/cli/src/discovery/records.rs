//! DNS discovery (`--discovery-srv`): each SRV record is one member.
//!
//! A record counts even if its host does not resolve yet. etcd skips such records, with the result that members which
//! start early bootstrap a smaller cluster. For the same reason, the queries for both services must succeed.

use std::collections::BTreeSet;
use std::slice::from_ref;

use evenkeel_server::config::Config;
use evenkeel_server::env::Env;
use evenkeel_server::member::address;
use evenkeel_server::transport::dns::{Resolver, Target};

use super::Members;

/// The members that `domain` lists. This member must be one of them.
pub(super) async fn members(config: &Config, env: &Env, domain: &str, suffix: &str) -> Result<Members, String> {
    let services = [("https", "etcd-server-ssl"), ("http", "etcd-server")];
    let services = services.map(|(scheme, service)| (scheme, format!("_{service}{suffix}._tcp.{domain}")));
    // An attacker who forges a record could get a publicly trusted certificate for a host in another domain.
    let trusts_public =
        config.peer_tls.as_ref().is_some_and(|tls| tls.trusted_ca_file.is_none() && tls.self_signed_years.is_none());
    let within = format!(".{}", domain.trim_end_matches('.').to_lowercase());
    let found = Resolver::of_system().targets([&services[0].1, &services[1].1]).await;
    let mut urls = BTreeSet::new();
    for ((scheme, service), targets) in services.iter().zip(found) {
        for Target { host, port, .. } in
            targets.map_err(|why| format!("error querying DNS SRV records for {service}: {why}"))?
        {
            if trusts_public && !format!(".{host}").ends_with(&within) {
                return Err(format!(
                    "{service} names {host}, outside of {domain}; set --peer-trusted-ca-file to allow that"
                ));
            }
            urls.insert(format!("{scheme}://{host}:{port}"));
        }
    }
    let mut own = Vec::new();
    let mut members = Members::new();
    for url in &urls {
        match is_own(config, env, url).await {
            true => own.push(url.clone()),
            // This name is a placeholder. Each member publishes its real name when it starts.
            false => members.push((format!("{}-peer-{}", config.name, members.len()), vec![url.clone()])),
        }
    }
    if own.is_empty() {
        let [(_, secure), (_, plain)] = services;
        return Err(format!(
            "cannot find local etcd member {:?} in SRV records: {secure} and {plain} have {urls:?}; one of them must \
             resolve to --initial-advertise-peer-urls",
            config.name
        ));
    }
    members.push((config.name.clone(), own));
    members.sort();
    Ok(members)
}

async fn is_own(config: &Config, env: &Env, url: &String) -> bool {
    for own in &config.initial_advertise_peer_urls {
        if address::resolve_to_same(env, from_ref(own), from_ref(url)).await {
            return true;
        }
    }
    false
}
