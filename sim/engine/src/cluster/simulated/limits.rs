//! Applies a scenario's limits to a member's configuration.

use evenkeel::config::Config;
use evenkeel_scenario::Limits as Settings;
use evenkeel_types::thresholds;

/// Sets all limits that the scenario names.
pub fn set(settings: &Settings, config: &mut Config) {
    settings.iter().for_each(|(name, value)| set_one(name, value, config));
}

/// Sets one limit of the catalog.
pub fn set_one(name: &str, value: u64, config: &mut Config) {
    macro_rules! assign {
        ($($name:literal => $($field:ident).+, $usual:expr, $least:expr, $about:literal;)+) => {
            match name {
                $($name => config.$($field).+ = value as _,)+
                _ => assert!(config.limits.set(name, value) || thresholds::set(name, value), "unknown limit {name}"),
            }
        };
    }
    evenkeel_sim_base::config_limits!(assign);
}
