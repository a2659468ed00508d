//! Gives the previous release the settings that the engine chooses for a member, except its mutants and switches.

use evenkeel::config::auth::Tokens;
use evenkeel::config::{ClusterState, CompactionRetention, Config};
use evenkeel_scenario::Limits;

pub fn adapt(config: &Config, limits: &Limits) -> old::config::Config {
    let mut adapted = old::config::Config::default();
    macro_rules! copy {
        ($($($field:ident).+)*) => { $(adapted.$($field).+.clone_from(&config.$($field).+);)* };
    }
    copy! {
        name data_dir listen_client_urls listen_peer_urls advertise_client_urls initial_advertise_peer_urls
        initial_cluster initial_cluster_token replace heartbeat_interval election_timeout pre_vote check_quorum
        initial_election_tick_advance peer_indirect_paths snapshot_count snapshot_catchup_entries snapshot_transfer_rate
        snapshot_piece_bytes raft_log_bytes checkpoint_log_bytes quota_backend_bytes wal_segment_bytes
        backup_slice_versions value_cache_bytes watch_progress_notify_interval watch_fragment_bytes
        lease_checkpoint_interval auth.token_ttl auth.by_certificate
        watch_limits.log_events watch_limits.batch.events watch_limits.batch.bytes watch_limits.slice_events
        watch_limits.keys_per_turn watch_limits.large_slices
        checks.at_start checks.every checks.after_compaction checks.repair checks.rejoin
        capacity.watchers capacity.watchers_per_stream capacity.watch_streams capacity.leases capacity.long_reads
        capacity.calls_in_flight capacity.calls_per_connection capacity.bytes_in_flight capacity.bytes_per_connection
    }
    #[cfg(feature = "since-0-4")]
    copy! { read_cache_bytes }
    // The names that neither `set` knows are among the fields above, or are new.
    for (name, value) in limits.iter() {
        adapted.limits.set(name, value);
        // Without lower thresholds, a small store would have no incremental checkpoints, for example.
        #[cfg(feature = "since-0-4")]
        old_types::thresholds::set(name, value);
    }
    if config.initial_cluster_state == ClusterState::Existing {
        adapted.initial_cluster_state = old::config::ClusterState::Existing;
    }
    if let Tokens::Jwt(_) = config.auth.tokens {
        adapted.auth.tokens = old::config::auth::Tokens::Jwt(Default::default());
    }
    adapted.auto_compaction = config.auto_compaction.map(|retention| match retention {
        CompactionRetention::Time(time) => old::config::CompactionRetention::Time(time),
        CompactionRetention::Revisions { count, every } => old::config::CompactionRetention::Revisions { count, every },
    });
    adapted
}
