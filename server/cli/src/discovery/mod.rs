//! Cluster discovery: determines the initial members when `--initial-cluster` is not set, either from DNS SRV records
//! (`records`) or from a discovery service (`registry`).
//!
//! Only a member without data runs discovery, so a restart never depends on it. A member that does not get a complete
//! result does not start.

mod records;
mod registry;

use crate::flags::discovery::InitialMembers;
use evenkeel_server::config::Config;
use evenkeel_server::env::Env;
use evenkeel_storage::checkpoint::stored_identity;

/// Member names and their peer URLs, sorted by name.
type Members = Vec<(String, Vec<String>)>;

/// Runs discovery if it is needed, and stores the initial members in `config`.
pub async fn complete(config: &mut Config, initial_members: &InitialMembers, env: &Env) -> Result<(), String> {
    let found = match initial_members {
        InitialMembers::Alone | InitialMembers::Named => return Ok(()),
        // Unreadable data also skips discovery. The boot code then rejects it with better advice, and bootstraps
        // nothing.
        _ if !matches!(stored_identity(&*env.disk).await, Ok(None)) => {
            tracing::info!("skipping discovery because this member has data");
            config.initial_cluster.clear();
            return Ok(());
        }
        InitialMembers::Unclear(why) => return Err(why.clone()),
        InitialMembers::Records { domain, suffix } => records::members(config, env, domain, suffix).await,
        InitialMembers::Registered(registry) => {
            config.initial_cluster_token.clone_from(&registry.token);
            registry::members(config, registry).await
        }
    };
    config.initial_cluster = found.map_err(|why| format!("discovery failed: {why}"))?;
    let cluster = written(&config.initial_cluster);
    match config.initial_cluster.len() {
        1 => tracing::warn!(cluster, "discovery found only this member; bootstrapping a single-member cluster"),
        _ => tracing::info!(cluster, "discovery got cluster successfully"),
    }
    Ok(())
}

/// Formats members in the syntax of `--initial-cluster`.
pub fn written(members: &[(String, Vec<String>)]) -> String {
    let pairs = members.iter().flat_map(|(name, urls)| urls.iter().map(move |url| format!("{name}={url}")));
    pairs.collect::<Vec<_>>().join(",")
}
