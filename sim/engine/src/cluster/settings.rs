//! Draws the settings of the client library, the gRPC proxy and the backup agent. A scenario gives those of the members.
//!
//! `sim/tests/settings.rs` requires that every setting is either drawn or has a stated reason.

use std::time::Duration;

use evenkeel_client::ConnectOptions;

/// Returns a random number below a limit. The text is the label of the choice.
pub type Below<'a> = &'a dyn Fn(&'static str, u64) -> u64;

/// Changes some of the library's options, in a way that does not slow its failover.
pub fn of_client(options: ConnectOptions, below: Below<'_>) -> ConnectOptions {
    let second = Duration::from_secs(1);
    let options = match below("options", 4) {
        0 => options.with_gzip(),
        1 => options.with_backoff(second / 200, second / 2).with_connect_timeout(2 * second),
        2 => options.with_health_check(second, second),
        _ => options.with_max_decoding_message_size(1 << 30),
    };
    match below("more-options", 4) {
        0 => options.with_keep_alive(6 * second, 2 * second),
        1 => options.with_health_check(2 * second, second / 2),
        _ => options,
    }
}

/// Returns the settings of a proxy.
#[cfg(madsim)]
pub fn of_proxy(below: Below<'_>) -> evenkeel::proxy::ProxyConfig {
    evenkeel::proxy::ProxyConfig { budget_bytes: (32 << 20) << below("budget", 4), ..Default::default() }
}

/// The shortest snapshot interval of a backup agent.
pub const SNAPSHOT_INTERVAL: Duration = Duration::from_millis(300);

/// Returns the settings of a backup agent that has no endpoints yet.
#[cfg(madsim)]
pub fn of_agent(below: Below<'_>) -> evenkeel_archive::agent::Settings {
    evenkeel_archive::agent::Settings {
        endpoints: Vec::new(),
        options: ConnectOptions::new(),
        interval: Duration::from_millis(30 + below("interval", 150)),
        snapshot_interval: SNAPSHOT_INTERVAL * (1 << below("snapshot_interval", 5)),
        snapshot_now: below("snapshot_now", 4) == 1,
        hash_interval: Duration::from_millis(200 << below("hash_interval", 4)),
        retention: None,
        expires_other_clusters: below("expires_other_clusters", 4) != 1,
        segment_bytes: 4_096 << below("segment_bytes", 6),
        id: below("id", 1 << 32) as u32,
        expiring: Vec::new(),
    }
}
