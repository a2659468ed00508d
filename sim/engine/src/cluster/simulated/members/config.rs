//! Translates a scenario's cluster settings into the configuration of a member.

use std::time::Duration;

use evenkeel::config::auth::{AuthConfig, Tokens};
use evenkeel::config::checks::Checks;
use evenkeel::config::{ClusterState, CompactionRetention, Config, WatchLimits};
use evenkeel_mvcc::PullLimit;
use evenkeel_scenario::cluster::Cluster as Settings;

use super::{SimHost, TOKEN, client_url, peer_url};
use crate::cluster::machine::name;
use crate::cluster::simulated::{gateway, limits};
use crate::cluster::{Machine, mutant_config};

/// Returns the configuration of the machine's next process.
pub(crate) fn start_config(machine: &Machine<SimHost>) -> Config {
    let options = machine.start_options();
    let checks = machine.config.checks;
    Config {
        checks: if machine.rejoins() { Checks { repair: true, rejoin: true, ..checks } } else { checks },
        release: options.release,
        initial_cluster: options.members.iter().map(|n| (name(*n), vec![peer_url(*n)])).collect(),
        initial_cluster_state: if options.joins { ClusterState::Existing } else { ClusterState::New },
        replace: options.replaces,
        ..machine.config.clone()
    }
}

/// Returns the configuration that the scenario gives to a member.
pub fn base_config(number: u64, settings: &Settings) -> Config {
    let tick = settings.tick.to_std();
    let mut config = Config {
        name: name(number),
        data_dir: format!("{}.etcd", name(number)),
        listen_client_urls: vec![client_url(number)],
        listen_client_http_urls: vec![gateway::url_beside(&client_url(number))],
        listen_peer_urls: vec![peer_url(number)],
        advertise_client_urls: vec![client_url(number)],
        initial_advertise_peer_urls: vec![peer_url(number)],
        initial_cluster_token: TOKEN.into(),
        heartbeat_interval: tick * settings.heartbeat_ticks as u32,
        election_timeout: tick * settings.election_ticks as u32,
        pre_vote: settings.pre_vote,
        check_quorum: settings.check_quorum,
        initial_election_tick_advance: settings.tick_advance,
        peer_indirect_paths: settings.has_indirect_paths(number),
        transfer_slow_leader: settings.transfer_slow_leader.unwrap_or(settings.indirect_paths),
        snapshot_count: settings.snapshot_count.min(settings.checkpoint_every),
        snapshot_catchup_entries: settings.snapshot_catchup,
        snapshot_transfer_rate: settings.snapshot_rate.0,
        snapshot_piece_bytes: settings.snapshot_piece.0 as usize,
        raft_log_bytes: settings.raft_log_bytes.0 as usize,
        quota_backend_bytes: Some(settings.quota.0).filter(|quota| 0 < *quota),
        wal_segment_bytes: settings.segment_bytes.0 as u32,
        backup_slice_versions: 32,
        auth: AuthConfig {
            tokens: if settings.auth_token == evenkeel_scenario::cluster::Tokens::Jwt {
                Tokens::Jwt(Default::default())
            } else {
                Tokens::Simple
            },
            token_ttl: settings.auth_token_ttl.to_std(),
            by_certificate: true,
            ..AuthConfig::default()
        },
        value_cache_bytes: 256 * 1024,
        watch_progress_notify_interval: settings.watch_progress.to_std(),
        watch_fragment_bytes: Some(settings.watch_fragment.0 as usize),
        watch_limits: watch_limits(settings),
        auto_compaction: auto_compaction(settings),
        lease_checkpoint_interval: Some(settings.lease_checkpoint.to_std()).filter(|interval| !interval.is_zero()),
        checks: checks(settings),
        mutants: mutant_config::of(settings, number),
        ..Config::default()
    };
    limits::set(&settings.limits, &mut config);
    config
}

/// Configures the corruption checks. Automatic rejoining is off unless a step asks for it, because the checkers learn of a
/// new member only from the step that creates it.
fn checks(settings: &Settings) -> Checks {
    let every = settings.corrupt_check.to_std();
    if every.is_zero() { Checks::NONE } else { Checks { every: Some(every), rejoin: false, ..Checks::DEFAULT } }
}

/// Configures auto-compaction. Revision mode runs every second, because the default interval is longer than any run.
fn auto_compaction(settings: &Settings) -> Option<CompactionRetention> {
    let time = settings.auto_compaction.to_std();
    let count = i64::try_from(settings.auto_compaction_revisions).unwrap_or(i64::MAX);
    let revisions = (0 < count).then_some(CompactionRetention::Revisions { count, every: Duration::from_secs(1) });
    if time.is_zero() { revisions } else { Some(CompactionRetention::Time(time)) }
}

/// Starts from the production limits. If the scenario uses smaller batches, history is scanned in smaller parts too.
fn watch_limits(settings: &Settings) -> WatchLimits {
    let usual = WatchLimits::DEFAULT;
    let events = settings.watch_batch as usize;
    WatchLimits {
        log_events: settings.watch_log as usize,
        batch: PullLimit { events, ..usual.batch },
        slice_events: usual.slice_events.min(events * 4),
        keys_per_turn: usual.keys_per_turn.min(events * 4),
        large_slices: usual.large_slices,
    }
}
