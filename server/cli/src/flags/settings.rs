//! Validates the flag values and builds the [`Settings`]. Every error names the flag and says how to correct it.

use std::time::Duration;

use super::discovery::InitialMembers;
use super::gates::Gates;
use super::log::AuditSettings;
use super::table::Effect;
use super::values::{Source, Values, without_secrets};
use super::{ConfigError, LogSettings, limits, urls};
use evenkeel_server::config::{ClusterState, Config, DEFAULT_QUOTA_BYTES, LEASE_CHECKPOINT_INTERVAL, TracingConfig};
use evenkeel_server::member::address;

/// etcd's longest election timeout.
const ELECTION_TIMEOUT_MAX_MS: u64 = 50_000;
/// The minimum interval for progress notifications (as in etcd) and for downgrade checks, each of which makes the
/// leader query every member.
const INTERVAL_MIN: Duration = Duration::from_millis(100);
/// Longer than any process runs.
const NEVER: Duration = Duration::from_secs(30 * 365 * 86_400);
/// Larger requests and quotas work, but hurt performance elsewhere. etcd warns at the same sizes.
const REQUEST_BYTES_WARN: u64 = 10 << 20;
const QUOTA_BYTES_WARN: i64 = 8 << 30;

/// Everything `main` needs.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The member's configuration.
    pub config: Config,
    /// The logging configuration.
    pub log: LogSettings,
    /// The audit log, if there is one.
    pub audit: Option<AuditSettings>,
    /// The path of the file with the limits on clients.
    pub client_limits_file: Option<String>,
    /// How a member without data finds the initial members.
    pub initial_members: InitialMembers,
    /// The WAL directory, if it is outside the data directory.
    pub wal_dir: Option<String>,
    /// Whether the directory of a member of a live etcd cluster may be imported.
    pub import_etcd_data: bool,
    /// Whether `--release-level` is set explicitly.
    pub has_release_level: bool,
    /// Whether these settings come from a configuration file.
    pub is_from_file: bool,
    /// Whether to lock the process's memory in RAM.
    pub memory_mlock: bool,
    /// The cgroup's memory limit, once the default limits have been scaled to it.
    pub memory_limit: Option<u64>,
    /// Flags that were set explicitly, and therefore do not scale with the memory limit.
    pub fixed_limits: Vec<&'static str>,
    /// Whether fsync is disabled.
    pub unsafe_no_fsync: bool,
    /// Warnings to log at startup, such as for flags that were accepted but have no effect.
    pub warnings: Vec<String>,
    /// The environment variables that were used, for logging.
    pub used_environment: Vec<(String, String)>,
    /// The command line without passwords, for logging.
    pub arguments: Vec<String>,
}

pub(super) fn settings(mut values: Values, arguments: &[String]) -> Result<Settings, ConfigError> {
    let mut warnings = std::mem::take(&mut values.warnings);
    warnings.extend(without_effect(&values));
    let log = super::log::settings(&values, &mut warnings)?;
    let initial_members = InitialMembers::read(&values, &mut warnings)?;
    let mut config = config(&values, &mut warnings)?;
    super::tls::configure(&mut config, &values, &mut warnings)?;
    if config.name == "default" {
        warnings.push(
            "it isn't recommended to use default name, please set a value for --name: \
             members with equal names are hard to tell apart"
                .into(),
        );
    }
    let unsafe_no_fsync = values.is_true("unsafe-no-fsync");
    if unsafe_no_fsync {
        warnings.push("--unsafe-no-fsync is set: a power loss will lose acknowledged data".into());
    }
    let is_from_file = values.iter().any(|(.., source)| source == Source::File);
    Ok(Settings {
        config,
        log,
        audit: super::log::audit(&values)?,
        client_limits_file: values.set("client-limits-file").map(str::to_owned),
        initial_members,
        wal_dir: values.set("wal-dir").map(str::to_owned),
        import_etcd_data: values.is_true("import-etcd-data"),
        has_release_level: values.source("release-level").is_some(),
        is_from_file,
        memory_mlock: values.is_true("memory-mlock"),
        memory_limit: None,
        fixed_limits: limits::fixed_limits(&values),
        arguments: without_secrets(arguments),
        unsafe_no_fsync,
        warnings,
        used_environment: values.used_environment,
    })
}

/// Returns a warning for each flag that is set but has no effect.
fn without_effect(values: &Values) -> impl Iterator<Item = String> {
    values.iter().filter(|(_, value, _)| !value.is_empty()).filter_map(|(flag, _, source)| {
        let is_of_registry = flag.name.starts_with("discovery-") && !flag.name.starts_with("discovery-srv");
        let is_audited = values.set("audit-log-path").is_some();
        let why = match (flag.effect, flag.name) {
            (Effect::Noop(why), _) => why,
            (_, "log-rotation-config-json") if !values.is_true("enable-log-rotation") && !is_audited => {
                "--enable-log-rotation is off"
            }
            (_, "audit-log-reads" | "audit-log-prefixes") if !is_audited => "--audit-log-path is not set",
            (_, "metrics") if !matches!(values.text("metrics"), "basic" | "extensive") => {
                "the value must be basic or extensive"
            }
            (_, name) if name.starts_with("distributed-tracing-") && !values.is_true("enable-distributed-tracing") => {
                "--enable-distributed-tracing is off"
            }
            (_, "discovery-srv-name") if values.set("discovery-srv").is_none() => "--discovery-srv is not set",
            _ if is_of_registry && values.set("discovery-endpoints").is_none() => "--discovery-endpoints is not set",
            _ => return None,
        };
        Some(format!("{} has no effect: {why}", source.spell(flag)))
    })
}

fn config(values: &Values, warnings: &mut Vec<String>) -> Result<Config, ConfigError> {
    let name = values.text("name").to_owned();
    let (heartbeat, election) = timing(values)?;
    let listen = |flag| {
        let list = urls::list(flag, values.text(flag))?;
        urls::can_be_bound(flag, &list)?;
        Ok::<_, ConfigError>(list)
    };
    let listen_peer_urls = listen("listen-peer-urls")?;
    let listen_client_urls = listen("listen-client-urls")?;
    let listen_if_set = |flag| if values.set(flag).is_some() { listen(flag) } else { Ok(Vec::new()) };
    let listen_metrics_urls = listen_if_set("listen-metrics-urls")?;
    let mut listen_client_http_urls = listen_if_set("listen-client-http-urls")?;
    if address::overlap(&listen_client_http_urls, &listen_client_urls) {
        let why =
            "cannot bind both --listen-client-urls and --listen-client-http-urls on the same url; choose another port";
        values.refuse("listen-client-http-urls", why, warnings)?;
        listen_client_http_urls.clear();
    }
    let is_by_flag =
        values.set("listen-client-urls").is_some() && values.source("listen-client-urls") != Some(Source::File);
    if is_by_flag && values.source("advertise-client-urls").is_none() {
        return Err(ConfigError::config(
            "--advertise-client-urls is required when --listen-client-urls is set explicitly; \
             set it to the URL that clients can reach",
        ));
    }
    let peer_urls = urls::list("initial-advertise-peer-urls", values.text("initial-advertise-peer-urls"))?;
    let initial_cluster = match values.set("initial-cluster") {
        // `InitialMembers` reports an error here, because only a member without data reads the list.
        Some(text) => urls::cluster(text).unwrap_or_default(),
        None => vec![(name.clone(), peer_urls.clone())],
    };
    let gates = Gates::read(values, warnings)?;
    let usual = Config::default();
    let only = |flag| Some(values.list(flag)).filter(|names| !names.is_empty() && names.iter().all(|name| name != "*"));
    let count = |flag| Some(values.unsigned(flag)).filter(|count| 0 < *count);
    Ok(Config {
        release: values.text("release-level").parse().expect("checked when set"),
        downgrade_check_time: interval(values, "downgrade-check-time", warnings).unwrap_or(NEVER),
        data_dir: values.set("data-dir").map_or_else(|| format!("{name}.etcd"), str::to_owned),
        name,
        listen_client_urls,
        listen_peer_urls,
        listen_metrics_urls,
        listen_client_http_urls,
        enable_grpc_gateway: values.is_true("enable-grpc-gateway"),
        tracing: tracing(values)?,
        cors: only("cors"),
        host_whitelist: only("host-whitelist"),
        advertise_client_urls: urls::list("advertise-client-urls", values.text("advertise-client-urls"))?,
        initial_advertise_peer_urls: peer_urls,
        initial_cluster,
        initial_cluster_token: values.text("initial-cluster-token").to_owned(),
        initial_cluster_state: match values.text("initial-cluster-state") {
            "existing" => ClusterState::Existing,
            _ => ClusterState::New,
        },
        heartbeat_interval: heartbeat,
        election_timeout: election,
        pre_vote: values.is_true("pre-vote"),
        initial_election_tick_advance: values.is_true("initial-election-tick-advance"),
        snapshot_count: count("snapshot-count").unwrap_or(usual.snapshot_count),
        snapshot_catchup_entries: count("snapshot-catchup-entries").unwrap_or(usual.snapshot_catchup_entries),
        snapshot_transfer_rate: values.unsigned("snapshot-transfer-rate"),
        read_cache_bytes: limits::read_cache_bytes(values),
        max_request_bytes: request_bytes(values, warnings)?,
        max_txn_ops: usize::try_from(values.unsigned("max-txn-ops")).unwrap_or(usize::MAX),
        quota_backend_bytes: quota(values.signed("quota-backend-bytes"), warnings),
        auth: super::auth::config(values, warnings)?,
        auto_compaction: super::compaction::keep(values, warnings)?,
        watch_progress_notify_interval: interval(values, "watch-progress-notify-interval", warnings)
            .unwrap_or(usual.watch_progress_notify_interval),
        peer_indirect_paths: values.is_true("peer-indirect-paths"),
        transfer_slow_leader: values.is_true("transfer-slow-leader"),
        metrics_key_prefixes: (values.text("metrics-key-prefixes") != "auto")
            .then(|| values.list("metrics-key-prefixes")),
        socket_reuse_port: values.is_true("socket-reuse-port"),
        max_concurrent_streams: match values.unsigned("max-concurrent-streams") {
            // In gRPC, 0 means no limit.
            0 => u32::MAX,
            streams => u32::try_from(streams).unwrap_or(u32::MAX),
        },
        grpc_keepalive_interval: values.duration("grpc-keepalive-interval"),
        grpc_keepalive_timeout: values.duration("grpc-keepalive-timeout"),
        warning_apply_duration: values.duration("warning-apply-duration"),
        lease_checkpoint_interval: gates.is_on("LeaseCheckpoint").then_some(LEASE_CHECKPOINT_INTERVAL),
        strict_reconfig_check: values.is_true("strict-reconfig-check"),
        max_learners: max_learners(values)?,
        force_new_cluster: values.is_true("force-new-cluster"),
        force_new_cluster_unchecked: values.is_true("force-new-cluster-unchecked"),
        replace: replace(values)?,
        auto_promote_learners: values.is_true("auto-promote-learners"),
        checks: limits::checks(values, &gates)?,
        capacity: limits::capacity(values)?,
        limits: limits::limits(values)?,
        warning_unary_request_duration: values
            .interval("warning-unary-request-duration")
            .unwrap_or(usual.warning_unary_request_duration),
        extensive_metrics: values.text("metrics") == "extensive",
        feature_gates: gates.0,
        ..usual
    })
}

fn tracing(values: &Values) -> Result<Option<TracingConfig>, ConfigError> {
    if !values.is_true("enable-distributed-tracing") {
        return Ok(None);
    }
    let rate = values.signed("distributed-tracing-sampling-rate");
    let samples_per_million = u32::try_from(rate).ok().filter(|rate| *rate <= 1_000_000).ok_or_else(|| {
        ConfigError::config(format!(
            "--distributed-tracing-sampling-rate must be between 0 and 1000000 (set to {rate})"
        ))
    })?;
    Ok(Some(TracingConfig {
        address: super::addresses::grpc_target(values.text("distributed-tracing-address")),
        service_name: values.text("distributed-tracing-service-name").to_owned(),
        instance_id: values.set("distributed-tracing-instance-id").map(str::to_owned),
        samples_per_million,
    }))
}

fn timing(values: &Values) -> Result<(Duration, Duration), ConfigError> {
    let heartbeat = values.unsigned("heartbeat-interval");
    let election = values.unsigned("election-timeout");
    let wrong = if heartbeat == 0 {
        "--heartbeat-interval must be >0 (set to 0ms)".to_owned()
    } else if election == 0 {
        "--election-timeout must be >0 (set to 0ms)".to_owned()
    } else if heartbeat.saturating_mul(5) > election {
        format!("--election-timeout[{election}ms] should be at least as 5 times as --heartbeat-interval[{heartbeat}ms]")
    } else if election > ELECTION_TIMEOUT_MAX_MS {
        format!("--election-timeout[{election}ms] is too long, and should be set less than {ELECTION_TIMEOUT_MAX_MS}ms")
    } else {
        return Ok((Duration::from_millis(heartbeat), Duration::from_millis(election)));
    };
    Err(ConfigError::config(wrong))
}

fn at_least_one(values: &Values, flag: &str) -> Result<u64, ConfigError> {
    match values.unsigned(flag) {
        0 => Err(ConfigError::config(format!("--{flag} must be >0; remove it to use the default"))),
        value => Ok(value),
    }
}

fn max_learners(values: &Values) -> Result<usize, ConfigError> {
    let most = values.signed("max-learners");
    usize::try_from(most).map_err(|_| {
        ConfigError::config(format!("--max-learners must be 0 or more (set to {most}); remove it to allow 1"))
    })
}

fn replace(values: &Values) -> Result<bool, ConfigError> {
    let replace = values.is_true("replace");
    if replace && values.text("initial-cluster-state") != "existing" {
        return Err(ConfigError::config(
            "--replace needs --initial-cluster-state existing, because it joins a running cluster",
        ));
    }
    Ok(replace)
}

/// Reads an interval and raises it to the minimum. Returns `None` for zero.
fn interval(values: &Values, flag: &str, warnings: &mut Vec<String>) -> Option<Duration> {
    let interval = values.interval(flag)?;
    if interval < INTERVAL_MIN {
        warnings.push(format!("--{flag}={} is below the minimum; using {INTERVAL_MIN:?}", values.text(flag)));
    }
    Some(interval.max(INTERVAL_MIN))
}

fn request_bytes(values: &Values, warnings: &mut Vec<String>) -> Result<usize, ConfigError> {
    let bytes = at_least_one(values, "max-request-bytes")?;
    // A request must fit into one WAL record, together with its framing.
    let most = evenkeel_storage::RECORD_BYTES_MAX as u64 / 2;
    if bytes > most {
        return Err(ConfigError::config(format!("--max-request-bytes must be at most {most} (set to {bytes})")));
    }
    if bytes > REQUEST_BYTES_WARN {
        warnings.push(format!("--max-request-bytes={bytes} is larger than the recommended {REQUEST_BYTES_WARN}"));
    }
    Ok(usize::try_from(bytes).expect("bounded above"))
}

fn quota(bytes: i64, warnings: &mut Vec<String>) -> Option<u64> {
    if bytes > QUOTA_BYTES_WARN {
        warnings.push(format!("--quota-backend-bytes={bytes} is larger than etcd's recommended {QUOTA_BYTES_WARN}"));
    }
    match bytes {
        0 => Some(DEFAULT_QUOTA_BYTES),
        _ => u64::try_from(bytes).ok(),
    }
}
