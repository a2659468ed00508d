//! Tests that configurations which installers write for etcd are accepted and have the intended effect, and that
//! settings without effect produce a warning.

use std::time::Duration;

use super::{run, serve};
use crate::flags::discovery::InitialMembers;
use crate::flags::table::{Effect, Flag};
use crate::flags::{Command, Settings};
use evenkeel_server::config::capacity::Capacity;
use evenkeel_server::config::checks::Checks;

fn of_file(file: &str) -> Settings {
    let Command::Serve(settings) = run("--config-file=f", &[], file).expect(file) else { panic!("{file}") };
    *settings
}

fn of_variables(text: &str) -> Settings {
    let variables: Vec<_> = text.split_whitespace().filter_map(|line| line.split_once('=')).collect();
    let Command::Serve(settings) = run("", &variables, "").expect(text) else { panic!("{text}") };
    *settings
}

/// What each warning is about.
fn warned(settings: &Settings) -> Vec<&str> {
    settings
        .warnings
        .iter()
        .filter_map(|line| line.trim_start_matches("unrecognized environment variable ").split(' ').next())
        .collect()
}

#[test]
fn the_static_pod_of_kubeadm_old_and_new() {
    let both = "--name=cp --data-dir=/var/lib/etcd --snapshot-count=10000 --initial-cluster=cp=https://192.0.2.1:2380
        --listen-client-urls=https://127.0.0.1:2379,https://192.0.2.1:2379 --advertise-client-urls=https://192.0.2.1:2379
        --listen-peer-urls=https://192.0.2.1:2380 --initial-advertise-peer-urls=https://192.0.2.1:2380
        --listen-metrics-urls=http://127.0.0.1:2381 --initial-cluster-state=existing
        --client-cert-auth=true --cert-file=s.crt --key-file=s.key --trusted-ca-file=ca.crt
        --peer-client-cert-auth=true --peer-cert-file=p.crt --peer-key-file=p.key --peer-trusted-ca-file=ca.crt";
    let new = serve(&format!("{both} --feature-gates=InitialCorruptCheck=true --watch-progress-notify-interval=5s"));
    let old = serve(&format!(
        "{both} --experimental-initial-corrupt-check=true --experimental-watch-progress-notify-interval=5s"
    ));
    assert_eq!(format!("{:?}", old.config), format!("{:?}", new.config));
    assert_eq!((new.warnings.len(), old.warnings.len()), (0, 2));
}

#[test]
fn the_file_of_k3s() {
    let settings = of_file(
        "
        name: server-1a2b
        data-dir: /var/lib/rancher/k3s/server/db/etcd
        initial-cluster: server-1a2b=https://192.0.2.1:2380
        initial-cluster-state: new
        initial-advertise-peer-urls: https://192.0.2.1:2380
        advertise-client-urls: https://192.0.2.1:2379
        listen-client-urls: https://127.0.0.1:2379,https://192.0.2.1:2379
        listen-client-http-urls: https://127.0.0.1:2382
        listen-metrics-urls: http://127.0.0.1:2381
        listen-peer-urls: https://127.0.0.1:2380,https://192.0.2.1:2380
        client-transport-security: {cert-file: s.crt, key-file: s.key, client-cert-auth: true, trusted-ca-file: ca.crt}
        peer-transport-security: {cert-file: p.crt, key-file: p.key, client-cert-auth: true, trusted-ca-file: ca.crt}
        heartbeat-interval: 500
        election-timeout: 5000
        snapshot-count: 10000
        logger: zap
        log-outputs: [stderr]
        socket-options: {reuse-address: true, reuse-port: true}
        experimental-initial-corrupt-check: true
        experimental-watch-progress-notify-interval: 5000000000",
    );
    assert_eq!(
        warned(&settings),
        ["experimental-watch-progress-notify-interval", "experimental-initial-corrupt-check", "socket-reuse-address"]
    );
    assert!(settings.config.socket_reuse_port);
    assert_eq!(settings.config.listen_client_http_urls, ["https://127.0.0.1:2382"]);
    assert_eq!(settings.config.watch_progress_notify_interval, Duration::from_secs(5));
}

#[test]
fn the_file_of_k3s_for_a_look_at_a_copy_of_its_data() {
    let none = "{cert-file: '', key-file: '', client-cert-auth: false, trusted-ca-file: ''}";
    let Settings { config, .. } = of_file(&format!(
        "{{data-dir: /copy, force-new-cluster: true, listen-client-urls: 'http://127.0.0.1:2399', socket-options: {{}},
        client-transport-security: {none}, peer-transport-security: {none}, experimental-watch-progress-notify-interval: 0}}"
    ));
    assert!(config.force_new_cluster && config.peer_tls.is_none());
}

#[test]
fn the_containers_of_patroni_mix_variables_and_flags_with_one_dash() {
    let flags = "--name a --initial-advertise-peer-urls http://a:2380 --auto-compaction-retention=1
        -advertise-client-urls http://192.0.2.1:2379";
    let variables = [("ETCD_LISTEN_CLIENT_URLS", "http://0.0.0.0:2379"), ("ETCD_INITIAL_CLUSTER", "a=http://a:2380")];
    let Command::Serve(settings) = run(flags, &variables, "").unwrap() else { panic!("{flags}") };
    assert_eq!(settings.config.advertise_client_urls, ["http://192.0.2.1:2379"]);
}

#[test]
fn the_variables_of_a_cluster_for_patroni() {
    let settings = of_variables(
        "ETCD_NAME=db1 ETCD_DATA_DIR=/var/lib/etcd ETCD_UNSUPPORTED_ARCH=arm64 ETCD_ENABLE_V2=true
        ETCD_LISTEN_PEER_URLS=http://0.0.0.0:2380 ETCD_INITIAL_ADVERTISE_PEER_URLS=http://db1:2380
        ETCD_LISTEN_CLIENT_URLS=http://0.0.0.0:2379 ETCD_ADVERTISE_CLIENT_URLS=http://db1:2379
        ETCD_INITIAL_CLUSTER=db1=http://db1:2380,db2=http://db2:2380,db3=http://db3:2380
        ETCD_INITIAL_CLUSTER_STATE=new ETCD_INITIAL_CLUSTER_TOKEN=pg ETCD_ENABLE_GRPC_GATEWAY=true
        ETCD_ELECTION_TIMEOUT=5000 ETCD_HEARTBEAT_INTERVAL=1000 ETCD_INITIAL_ELECTION_TICK_ADVANCE=false
        ETCD_AUTO_COMPACTION_RETENTION=1",
    );
    assert_eq!(warned(&settings), ["ETCD_ENABLE_V2=true", "http://0.0.0.0:2379", "http://0.0.0.0:2380"]);
    assert_eq!(settings.config.initial_cluster.len(), 3);
}

#[test]
fn the_variables_of_debians_unit_and_those_that_people_add() {
    let unit = "DAEMON_ARGS= ETCD_NAME=host ETCD_DATA_DIR=/var/lib/etcd/default";
    assert_eq!(warned(&of_variables(unit)), [""; 0]);
    let settings = of_variables(&format!(
        "{unit} ETCD_WAL_DIR=/fast ETCD_SNAPSHOT_COUNT=100000 ETCD_MAX_WALS=5 ETCD_CORS= ETCD_DISCOVERY=
        ETCD_DISCOVERY_FALLBACK=proxy ETCD_PROXY=off ETCD_FORCE_NEW_CLUSTER=false ETCD_AUTO_COMPACTION_RETENTION=0"
    ));
    assert_eq!(warned(&settings), ["ETCD_PROXY=off", "ETCD_DISCOVERY_FALLBACK", "ETCD_MAX_WALS"]);
    assert_eq!(settings.wal_dir.as_deref(), Some("/fast"));
}

#[test]
fn a_flag_without_effect_says_so_once_wherever_it_is_set() {
    for flag in Flag::all() {
        let Effect::Noop(why) = flag.effect else { continue };
        let name = flag.name;
        let value = if flag.default.is_empty() { "x" } else { flag.default };
        for settings in [
            serve(&format!("--name=a --{name}={value}")),
            of_variables(&format!("ETCD_NAME=a {}={value}", flag.variable())),
            of_file(&format!("name: a\n{name}: {value}")),
        ] {
            assert!(matches!(&settings.warnings[..], [line] if line.ends_with(why)), "{name}: {:?}", settings.warnings);
        }
    }
}

#[test]
fn an_old_spelling_is_todays_flag_unless_that_is_set() {
    for old in crate::flags::experimental::flags() {
        let value = ["1", "1s"].into_iter().find(|value| old.check(value).is_ok()).expect("one fits");
        let settings = serve(&format!("--{}={value}", old.name));
        let today = settings.warnings[0].split_once("; write ").expect("advice").1;
        assert_eq!(format!("{:?}", settings.config), format!("{:?}", serve(today).config), "{today}");
    }
    assert!(!serve("--experimental-initial-corrupt-check=false").config.checks.at_start);
    assert_eq!(serve("--max-learners=2 --experimental-max-learners=3").config.max_learners, 2);
}

#[test]
fn limits_follow_the_memory_limit_unless_a_flag_sets_them() {
    let fitted = |arguments, memory_limit| {
        let mut settings = serve(arguments);
        settings.fit_into_memory(memory_limit);
        (settings.config.capacity.bytes_in_flight, settings.config.capacity.watchers)
    };
    assert_eq!(fitted("", 512 << 20), (128 << 20, 65_536));
    assert_eq!(fitted("", 12 << 30), (3 << 30, Capacity::DEFAULT.watchers));
    assert_eq!(fitted("--max-bytes-in-flight=1073741824", 512 << 20), (1 << 30, 65_536));
    assert_eq!(fitted("--max-watchers=900000", 512 << 20), (128 << 20, 900_000));
}

#[test]
fn the_read_cache_follows_the_available_memory_and_always_fits_into_it() {
    let mebibytes = |arguments, limit: Option<u64>| {
        let mut settings = serve(arguments);
        limit.into_iter().for_each(|limit| settings.fit_into_memory(limit << 20));
        settings.fit_read_cache(16 << 30);
        (
            settings.config.read_cache_bytes.map(|bytes| bytes >> 20),
            settings.warnings.iter().filter(|it| it.contains("--read-cache-bytes")).count(),
        )
    };
    assert_eq!([None, Some(512), Some(1 << 20)].map(|limit| mebibytes("", limit).0), [1_024, 64, 1_024].map(Some));
    assert_eq!(mebibytes("--read-cache-bytes=0", None), (Some(0), 0));
    assert_eq!(mebibytes("--read-cache-bytes=4294967296", None), (Some(4_096), 0));
    assert_eq!(mebibytes("--read-cache-bytes=4294967296", Some(512)), (Some(256), 1));
    assert_eq!(mebibytes("--max-bytes-in-flight=33554432", None), (None, 0));
}

#[test]
fn checks_and_limits_reach_the_member() {
    let config = serve(
        "--feature-gates=CompactHashCheck=true,AllAlpha=false --corrupt-check-time=2s --compact-hash-check-time=3s
        --auto-repair=false --max-watchers=1 --max-watchers-per-stream=2 --max-watch-streams=3 --max-leases=4
        --max-calls-in-flight=8 --max-calls-per-connection=9 --max-bytes-in-flight=10 --max-bytes-per-connection=11
        --max-long-reads=5 --max-client-connections=6 --max-apply-backlog=7 --max-waiting-reads=64 --metrics=extensive",
    )
    .config;
    let [every, after_compaction] = [2, 3].map(|seconds| Some(Duration::from_secs(seconds)));
    assert_eq!(config.checks, Checks { at_start: false, every, after_compaction, repair: false, rejoin: true });
    assert_eq!(
        config.capacity,
        Capacity {
            calls_in_flight: 8,
            calls_per_connection: 9,
            bytes_in_flight: 10,
            bytes_per_connection: 11,
            watchers: 1,
            watchers_per_stream: 2,
            watch_streams: 3,
            leases: 4,
            long_reads: 5,
            client_connections: 6
        }
    );
    assert_eq!((config.limits.apply_backlog, config.limits.waiting_reads, config.extensive_metrics), (7, 64, true));
    assert!(config.feature_gates.contains(&("FastLeaseKeepAlive", "BETA", true)));
}

#[test]
fn zero_and_nothing_mean_what_they_mean_in_etcd() {
    let zeros =
        "--snapshot-count=0 --snapshot-catchup-entries=0 --warning-unary-request-duration=0 --cors= --host-whitelist=
        --listen-client-urls=http://localhost:2379 --advertise-client-urls= --metrics=";
    assert_eq!(format!("{:?}", serve(zeros).config), format!("{:?}", serve("").config));
    let config = serve("--watch-progress-notify-interval=50ms --downgrade-check-time=0s").config;
    assert_eq!(config.watch_progress_notify_interval, Duration::from_millis(100));
    assert!(Duration::from_hours(100_000) < config.downgrade_check_time);
    assert_eq!(of_file("version: 3\nlisten-client-urls: unix:/s").config.listen_client_urls, ["unix:///s"]);
}

#[test]
fn discovery_in_a_file_has_etcds_maps() {
    let client = "endpoints: ['a:1'], secure: {insecure-transport: false}, auth: {username: u, password: p, token: x}";
    let settings = of_file(&format!("discovery-config: {{token: t, client: {{{client}}}}}"));
    let InitialMembers::Registered(registry) = settings.initial_members else { panic!("{settings:?}") };
    assert_eq!(
        (&*registry.urls[0], &*registry.token, registry.login),
        ("https://a:1", "t", Some(("u".into(), "p".into())))
    );
}

#[test]
fn who_asks_for_the_discovery_of_older_etcds_founds_no_cluster_of_one() {
    for settings in [of_variables("ETCD_DISCOVERY=https://d.example/t"), of_file("discovery: https://d.example/t")] {
        assert!(matches!(settings.initial_members, InitialMembers::Unclear(_)), "{settings:?}");
    }
    assert!(matches!(of_file("discovery:").initial_members, InitialMembers::Alone));
}

#[test]
fn no_password_is_for_the_log() {
    let flags = serve("--discovery-password se=cret -discovery-password=secret --discovery-user u:secret");
    let variables = of_variables("ETCD_DISCOVERY_PASSWORD=secret ETCD_ROOT_PASSWORD=secret");
    assert!(!format!("{flags:?} {variables:?}").contains("cret"));
}
