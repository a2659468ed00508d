//! Lists the settings of a run that differ from the defaults. After shrinking, each of them is a clue to the faulty code.

use evenkeel_scenario::client::ClientKnobs;
use evenkeel_scenario::renamed::{KEYS, LIMITS};
use evenkeel_scenario::{Cluster, Nanos, Resolved, Spread};

/// The shrinker prefers these to the default ranges, so they are no clue.
pub(super) const FIXED_LATENCY: Nanos = Nanos::from_millis(2);
pub(super) const FIXED_FSYNC: Nanos = Nanos::from_millis(1);
/// The keys of `[cluster]` that a timeline describes elsewhere, and the tables whose keys are listed one by one.
const DESCRIBED: [&str; 7] = ["nodes", "mutants", "switches", "net", "disk", "clock", "limits"];
/// The keys of a client group that choose a way to the server.
const CLIENT_KEYS: [&str; 5] = ["balanced", "proxy", "gateway", "lock_services", "key_form"];

type Literals = Vec<(&'static str, Option<String>)>;

/// Returns each setting as `key = value`, with the key that `--set` takes.
pub(super) fn changed(resolved: &Resolved) -> Vec<String> {
    let (cluster, mut usual) =
        (&resolved.cluster, Cluster::defaults().expect("every key of the cluster has a default"));
    if cluster.net.latency == Spread::fixed(FIXED_LATENCY) {
        usual.net.latency = cluster.net.latency.clone();
    }
    if cluster.disk.fsync == Spread::fixed(FIXED_FSYNC) {
        usual.disk.fsync = cluster.disk.fsync.clone();
    }
    let mut settings = differences("", cluster.literals(), &usual.literals(), |key| !DESCRIBED.contains(&key));
    settings.extend(differences("net.", cluster.net.literals(), &usual.net.literals(), |_| true));
    settings.extend(differences("disk.", cluster.disk.literals(), &usual.disk.literals(), |_| true));
    settings.extend(differences("clock.", cluster.clock.literals(), &usual.clock.literals(), |_| true));
    settings.extend(cluster.limits.iter().map(|(name, value)| format!("limits.{} = {value}", LIMITS.current(name))));
    let usual = ClientKnobs::defaults().expect("every key of a client has a default").literals();
    for group in &resolved.clients {
        let prefix = format!("client.{}.", group.id);
        settings.extend(differences(&prefix, group.knobs.literals(), &usual, |key| CLIENT_KEYS.contains(&key)));
    }
    settings
}

fn differences(prefix: &str, own: Literals, usual: &Literals, is_listed: fn(&str) -> bool) -> Vec<String> {
    let own = own.into_iter().filter(|literal| is_listed(literal.0) && !usual.contains(literal));
    own.filter_map(|(key, value)| Some(format!("{prefix}{} = {}", KEYS.current(key), value?))).collect()
}
