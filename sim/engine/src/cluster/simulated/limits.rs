//! Applies a scenario's limits to a member's configuration.

use evenkeel::config::Config;
use evenkeel_scenario::Limits as Settings;

/// Sets all limits that the scenario names.
pub fn set(settings: &Settings, config: &mut Config) {
    settings.iter().for_each(|(name, value)| set_one(name, value, config));
}

/// Sets one limit of the catalog.
pub fn set_one(name: &str, value: u64, config: &mut Config) {
    match name {
        "checkpoint_bytes" => config.checkpoint_log_bytes = value,
        "calls_per_connection" => config.capacity.calls_per_connection = value as usize,
        "bytes_in_flight" => config.capacity.bytes_in_flight = value as usize,
        "bytes_per_connection" => config.capacity.bytes_per_connection = value as usize,
        "calls_in_flight" => config.capacity.calls_in_flight = value as usize,
        "long_reads" => config.capacity.long_reads = value as usize,
        "leases" => config.capacity.leases = value as usize,
        "watchers" => config.capacity.watchers = value as usize,
        "watchers_per_stream" => config.capacity.watchers_per_stream = value as usize,
        "watch_streams" => config.capacity.watch_streams = value as usize,
        "value_cache" => config.value_cache_bytes = value as usize,
        "watch_bytes" => config.watch_limits.batch.bytes = value as usize,
        "watch_slices" => config.watch_limits.large_slices = value as usize,
        _ => assert!(config.limits.set(name, value), "unknown limit {name} passed scenario validation"),
    }
}
