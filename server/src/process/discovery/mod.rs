//! Finds out what `--initial-cluster` would have said: from SRV records (`records`, by `dns`) or from another cluster (`registry`).
//!
//! Only a member without data asks, so none depends on either for a restart. Who gets no whole answer does not start.

mod dns;
mod records;
mod registry;

use evenkeel::config::Config;
use evenkeel::env::Env;
use evenkeel_storage::checkpoint::stored_identity;

use super::flags::discovery::Founders;

/// Names and peer URLs, by name.
type Members = Vec<(String, Vec<String>)>;

/// Puts the first members into `config`.
pub async fn complete(config: &mut Config, founders: &Founders, env: &Env) -> Result<(), String> {
    let found = match founders {
        Founders::Alone | Founders::Named => return Ok(()),
        // Data that cannot be read are refused by who reads them next, with better advice. Nobody is founded of them.
        _ if !matches!(stored_identity(&*env.disk).await, Ok(None)) => {
            tracing::info!("discovery is not used: this member has data");
            config.initial_cluster.clear();
            return Ok(());
        }
        Founders::Unclear(why) => return Err((*why).to_owned()),
        Founders::Records { domain, suffix } => records::members(config, env, domain, suffix).await,
        Founders::Registered(registry) => {
            config.initial_cluster_token.clone_from(&registry.token);
            registry::members(config, registry).await
        }
    };
    config.initial_cluster = found.map_err(|why| format!("discovery failed: {why}"))?;
    let cluster = written(&config.initial_cluster);
    match config.initial_cluster.len() {
        1 => tracing::warn!(cluster, "discovery names this member alone: its cluster has no other"),
        _ => tracing::info!(cluster, "discovery got cluster successfully"),
    }
    Ok(())
}

/// As in `--initial-cluster`.
pub fn written(members: &[(String, Vec<String>)]) -> String {
    let pairs = members.iter().flat_map(|(name, urls)| urls.iter().map(move |url| format!("{name}={url}")));
    pairs.collect::<Vec<_>>().join(",")
}
