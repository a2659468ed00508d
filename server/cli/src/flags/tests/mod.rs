//! Tests that map arguments, environment variables and configuration files to settings, or to an error and exit code.

mod documented;
mod installers;
mod released;

use std::io;
use std::time::Duration;

use super::*;
use evenkeel_server::config::{ClusterState, Config, DEFAULT_QUOTA_BYTES};

pub(super) fn run(arguments: &str, environment: &[(&str, &str)], file: &str) -> Result<Command, ConfigError> {
    let arguments: Vec<String> = arguments.split_whitespace().map(str::to_owned).collect();
    let environment: Vec<_> = environment.iter().map(|(n, v)| ((*n).to_owned(), (*v).to_owned())).collect();
    parse(&arguments, &environment, |path| match path {
        "f" => Ok(file.to_owned()),
        _ => Err(io::ErrorKind::NotFound.into()),
    })
}

pub(super) fn serve(arguments: &str) -> Settings {
    match run(arguments, &[], "") {
        Ok(Command::Serve(settings)) => *settings,
        other => panic!("{arguments}: {other:?}"),
    }
}

fn refused(result: Result<Command, ConfigError>) -> (u8, String) {
    let refusal = result.expect_err("refused");
    assert!(!refusal.message.contains('\n'), "{}", refusal.message);
    (refusal.exit, refusal.message)
}

#[test]
fn without_flags_the_defaults_are_etcds() {
    let settings = serve("");
    assert_eq!(
        format!("{:?}", Config { feature_gates: Vec::new(), ..settings.config }),
        format!("{:?}", Config::default())
    );
    assert_eq!(settings.log, LogSettings::default());
}

#[test]
fn syntax_is_gos() {
    for arguments in ["--name=a", "-name a", "--name a", "-name=a", "--name=x --name=a", "--name a --"] {
        assert_eq!(serve(arguments).config.name, "a", "{arguments}");
    }
    assert!(!serve("--pre-vote=false").config.pre_vote);
    assert!(serve("--pre-vote").config.pre_vote);
    assert_eq!(serve("--snapshot-count=0x10").config.snapshot_count, 16);
}

#[test]
fn a_name_alone_makes_a_cluster_of_one() {
    let config = serve("--name a").config;
    assert_eq!(config.data_dir, "a.etcd");
    assert_eq!(config.initial_cluster, [("a".to_owned(), vec!["http://localhost:2380".to_owned()])]);
}

#[test]
fn a_member_of_three_is_described_as_by_etcd() {
    let settings = serve(
        "--name b --data-dir /d --listen-peer-urls http://10.0.0.2:2380 --initial-advertise-peer-urls \
         http://10.0.0.2:2380 --listen-client-urls http://10.0.0.2:2379,http://127.0.0.1:2379 --advertise-client-urls \
         http://b.example:2379 --initial-cluster c=http://10.0.0.3:2380,a=http://10.0.0.1:2380,b=http://10.0.0.2:2380 \
         --initial-cluster-token t --initial-cluster-state existing --heartbeat-interval 50 --election-timeout 500 \
         --quota-backend-bytes -1 --watch-progress-notify-interval=5s --log-level warn --log-outputs stdout,/l",
    );
    let config = settings.config;
    assert_eq!(config.listen_client_urls, ["http://10.0.0.2:2379", "http://127.0.0.1:2379"]);
    let names: Vec<&str> = config.initial_cluster.iter().map(|(name, _)| name.as_str()).collect();
    assert_eq!((names, config.initial_cluster_token.as_str()), (vec!["a", "b", "c"], "t"));
    assert_eq!(config.initial_cluster_state, ClusterState::Existing);
    assert_eq!(
        (config.heartbeat_interval, config.election_timeout),
        (Duration::from_millis(50), Duration::from_millis(500))
    );
    assert_eq!(config.quota_backend_bytes, None);
    assert_eq!(config.watch_progress_notify_interval, Duration::from_secs(5));
    assert_eq!(settings.log.level, LogLevel::Warn);
    assert_eq!(settings.log.outputs, [LogOutput::Stdout, LogOutput::File("/l".into(), None)]);
}

#[test]
fn an_address_is_read_in_any_spelling_and_taken_once() {
    let config = serve(
        "--listen-peer-urls http://127.0.0.1:2380,HTTP://127.0.0.1:2380/,http://[::1]:2380 --listen-client-urls \
         http://[0::0001]:2379,http://[::1]:2379 --advertise-client-urls http://Name.example:2379/ --initial-cluster \
         default=http://localhost:2380/,default=http://LOCALHOST:2380",
    )
    .config;
    assert_eq!(config.listen_peer_urls, ["http://127.0.0.1:2380", "http://[::1]:2380"]);
    assert_eq!(config.listen_client_urls.len(), 1);
    assert_eq!(config.advertise_client_urls, ["http://Name.example:2379"]);
    assert_eq!(config.initial_cluster[0].1.len(), 1);
}

#[test]
fn history_is_kept_as_long_as_in_etcd() {
    use evenkeel_server::config::CompactionRetention::{self, Revisions, Time};
    const HOUR: u64 = 3600;
    let time = |seconds| Some(Time(Duration::from_secs(seconds)));
    let revisions = |count| Some(Revisions { count, every: Duration::from_secs(300) });
    let rows: [(&str, Option<CompactionRetention>, Option<CompactionRetention>); 13] = [
        ("0", None, None),
        ("0h", None, None),
        ("0s", None, None),
        ("-0", None, None),
        ("1h", time(HOUR), revisions(3_600_000_000_000)),
        ("30m", time(HOUR / 2), revisions(1_800_000_000_000)),
        ("1h30m", time(HOUR * 3 / 2), revisions(5_400_000_000_000)),
        ("8", time(8 * HOUR), revisions(8)),
        ("+8", time(8 * HOUR), revisions(8)),
        ("010", time(10 * HOUR), revisions(10)),
        ("1000", time(1000 * HOUR), revisions(1000)),
        ("5s", time(5), revisions(5_000_000_000)),
        ("9223372036854775807", time(u64::MAX), revisions(i64::MAX)),
    ];
    for (text, periodic, revision) in rows {
        for (mode, expected) in [("periodic", periodic), ("revision", revision)] {
            let flags = format!("--auto-compaction-mode={mode} --auto-compaction-retention={text}");
            let settings = serve(&flags);
            assert_eq!(settings.config.auto_compaction, expected, "{flags}");
            let is_odd = mode == "revision" && revision.is_some() && text.parse::<i64>().is_err();
            let warned = settings.warnings.iter().any(|warning| warning.contains("one for each nanosecond"));
            assert_eq!(warned, is_odd, "{flags}");
            for file in [
                format!("auto-compaction-mode: {mode}\nauto-compaction-retention: {text}"),
                format!("{{\"auto-compaction-mode\": \"{mode}\", \"auto-compaction-retention\": \"{text}\"}}"),
            ] {
                assert_eq!(from_file(&file).config.auto_compaction, expected, "{file}");
            }
        }
    }
    let environment = [("ETCD_AUTO_COMPACTION_RETENTION", "1000"), ("ETCD_AUTO_COMPACTION_MODE", "revision")];
    let Ok(Command::Serve(settings)) = run("", &environment, "") else { panic!() };
    assert_eq!(settings.config.auto_compaction, revisions(1000));
}

#[test]
fn nothing_is_refused_for_being_zero_that_etcd_takes() {
    let config = serve("--max-concurrent-streams=0 --grpc-keepalive-interval=0 --grpc-keepalive-timeout=0s").config;
    assert_eq!(config.max_concurrent_streams, u32::MAX);
    assert_eq!((config.grpc_keepalive_interval, config.grpc_keepalive_timeout), Default::default());
    assert_eq!(
        serve("--grpc-keepalive-timeout=-1s --grpc-keepalive-interval=-1s").config.grpc_keepalive_timeout,
        Duration::ZERO
    );
}

#[test]
fn lease_checkpoints_are_on_unless_turned_off() {
    let interval = |flags: &str| serve(flags).config.lease_checkpoint_interval.map(|interval| interval.as_secs());
    let cases = [
        ("", Some(300)),
        ("--feature-gates=LeaseCheckpoint=true,LeaseCheckpointPersist=true", Some(300)),
        ("--feature-gates=LeaseCheckpoint=false", None),
        ("--feature-gates=LeaseCheckpoint=false,LeaseCheckpoint=true", Some(300)),
        ("--feature-gates=CompactHashCheck=false", Some(300)),
    ];
    for (flags, expected) in cases {
        assert_eq!(interval(flags), expected, "{flags}");
    }
}

#[test]
fn wrong_usage_exits_2() {
    for (arguments, message) in [
        ("--nam a", "flag provided but not defined: -nam; did you mean --name?"),
        (
            "--listen-client-url x",
            "flag provided but not defined: -listen-client-url; did you mean --listen-client-urls?",
        ),
        ("--whatever", "flag provided but not defined: -whatever; see --help for the list"),
        ("--name", "flag needs an argument: -name"),
        ("---name a", "bad flag syntax: ---name"),
        ("--=a", "bad flag syntax: --=a"),
        ("--pre-vote=maybe", "invalid value \"maybe\" for flag -pre-vote: parse error; it must be true or false"),
        (
            "--election-timeout=1s",
            "invalid value \"1s\" for flag -election-timeout: parse error; it must be a number, 0 or more",
        ),
        (
            "--grpc-keepalive-timeout 5",
            "invalid value \"5\" for flag -grpc-keepalive-timeout: parse error; \
             it must be a duration like 100ms, 5s or 1h30m",
        ),
        (
            "--initial-cluster-state old",
            "invalid value \"old\" for flag -initial-cluster-state: it must be one of new, existing",
        ),
    ] {
        assert_eq!(refused(run(arguments, &[], "")), (2, message.to_owned()), "{arguments}");
    }
    let (exit, message) = refused(run("--feature-gates=Nope=true", &[], ""));
    assert!(exit == 2 && message.contains("unrecognized feature gate: Nope"), "{message}");
}

#[test]
fn bad_configuration_exits_1() {
    for (arguments, message) in [
        ("serve", "'serve' is not a valid flag"),
        ("--pre-vote false", "'false' is not a valid flag"),
        ("-- x", "'x' is not a valid flag"),
        ("--name a grpc-proxy start", "the subcommand 'grpc-proxy' must come before all flags"),
        ("--heartbeat-interval 0", "--heartbeat-interval must be >0"),
        (
            "--election-timeout 400",
            "--election-timeout[400ms] should be at least as 5 times as --heartbeat-interval[100ms]",
        ),
        ("--election-timeout 50001", "--election-timeout[50001ms] is too long"),
        ("--listen-client-urls http://127.0.0.1:1", "--advertise-client-urls is required when --listen-client-urls"),
        ("--listen-peer-urls http://example.org:2380", "--listen-peer-urls: expected IP in URL for binding"),
        ("--listen-peer-urls 127.0.0.1:2380", "--listen-peer-urls: a URL must look like http://HOST:PORT"),
        ("--listen-peer-urls http://127.0.0.1", "--listen-peer-urls: URL address does not have the form"),
        ("--listen-peer-urls http://127.0.0.1:1/x", "--listen-peer-urls: URL must not contain a path"),
        ("--listen-peer-urls http://127.0.0.1:70000", "--listen-peer-urls: the port must be a number"),
        (
            "--listen-peer-urls https://127.0.0.1:1",
            "cannot listen on TLS for https://127.0.0.1:1: set --peer-cert-file",
        ),
        ("--listen-metrics-urls unix://", "--listen-metrics-urls: the path of the socket is missing"),
        ("--auth-token jwt,sign-method", "invalid auth options: \"sign-method\" is not NAME=VALUE"),
        ("--auth-token jwt,ttl=5", "invalid auth options: ttl=5 is not a duration"),
        ("--auth-token oauth", "invalid auth options: unknown token type"),
        ("--auto-compaction-mode=", "undefined auto-compaction-mode"),
        ("--auto-compaction-mode x", "unknown auto-compaction-mode \"x\""),
        (
            "--auto-compaction-retention 5d",
            "error parsing CompactionRetention: time: unknown unit \"d\" in duration \"5d\"; --auto-compaction-retention must",
        ),
        (
            "--auto-compaction-retention=-5 --auto-compaction-mode revision",
            "error parsing CompactionRetention: time: missing unit in duration \"-5\"; --auto-compaction-retention must be a \
             number of revisions",
        ),
        ("--auto-compaction-retention=-5m", "error parsing CompactionRetention: the duration \"-5m\" is negative"),
        ("--max-watchers 0", "--max-watchers must be at least 1"),
        ("--max-waiting-reads 63", "--max-waiting-reads must be at least 64"),
        ("--replace", "--replace needs --initial-cluster-state existing"),
        ("--max-learners=-1", "--max-learners must be 0 or more"),
        ("--discovery-srv a.test --initial-cluster a=http://a:1", "multiple discovery or bootstrap flags"),
        ("--listen-client-http-urls http://localhost:2379", "cannot bind both"),
        ("--enable-log-rotation", "--log-outputs requires a single file path"),
        ("--enable-log-rotation --log-outputs l --log-rotation-config-json {", "improperly formatted"),
        ("--log-level loud", "unrecognized level: \"loud\""),
        ("--log-format xml", "unknown log format: \"xml\""),
        ("--logger syslog", "unknown logger option \"syslog\""),
        ("--max-request-bytes 999999999999", "--max-request-bytes must be at most"),
        ("--compact-hash-check-time 0", "--compact-hash-check-time must be >0"),
        ("--config-file nowhere", "cannot read the configuration file nowhere"),
    ] {
        let (exit, found) = refused(run(arguments, &[], ""));
        assert_eq!(exit, 1, "{arguments}: {found}");
        assert!(found.starts_with(message), "{arguments}: {found}");
    }
}

#[test]
fn help_and_version_are_printed() {
    for arguments in ["-h", "--help", "-help --name"] {
        let Ok(Command::Print(text)) = run(arguments, &[], "") else { panic!("{arguments}") };
        assert!(text.contains("--listen-client-urls 'http://localhost:2379'"), "{text}");
    }
    let Ok(Command::Version(release)) = run("--version", &[], "") else { panic!("version") };
    let text = version(release, "0123456789ab");
    let lines: Vec<&str> = text.lines().collect();
    assert_eq!(lines[0], "etcd Version: 3.7.3");
    assert!(lines[1] == "Git SHA: 0123456789ab" && lines[2].starts_with("Go Version: "), "{text}");
    assert!(lines[3].starts_with("Go OS/Arch: linux/"), "{text}");
    assert_eq!(lines[4], concat!("Evenkeel Version: ", env!("CARGO_PKG_VERSION")));
}

#[test]
fn the_environment_counts_unless_a_flag_says_the_same() {
    let environment = [("ETCD_NAME", "e"), ("ETCD_WHAT", "x"), ("ETCD_DATA_DIR", ""), ("HOME", "/")];
    let Ok(Command::Serve(settings)) = run("--data-dir d", &environment, "") else { panic!() };
    assert_eq!((settings.config.name.as_str(), settings.config.data_dir.as_str()), ("e", "d"));
    assert_eq!(settings.warnings, ["unrecognized environment variable ETCD_WHAT=x"]);
    assert_eq!(settings.used_environment, [("ETCD_NAME".into(), "e".into())]);

    let (exit, message) = refused(run("--name a", &[("ETCD_NAME", "a")], ""));
    assert_eq!(exit, 1);
    assert!(message.starts_with("conflicting environment variable \"ETCD_NAME\" is shadowed"), "{message}");
    let (exit, message) = refused(run("", &[("ETCD_HEARTBEAT_INTERVAL", "x")], ""));
    assert_eq!(exit, 1);
    assert!(message.starts_with("invalid value \"x\" for ETCD_HEARTBEAT_INTERVAL"), "{message}");
}

fn from_file(file: &str) -> Settings {
    // Flags and environment beside a file are ignored.
    match run("--config-file f --name flag", &[("ETCD_NAME", "e"), ("ETCD_X", "y")], file) {
        Ok(Command::Serve(settings)) => *settings,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_file_replaces_flags_and_environment() {
    let file = "name: n\nheartbeat-interval: 50\ngrpc-keepalive-timeout: 3000000000\nwatch-progress-notify-interval: 5s\n\
        pre-vote: false\nlog-outputs: [stdout, stderr]\ninitial-cluster: n=http://localhost:2380\n";
    let settings = from_file(file);
    let config = settings.config;
    assert_eq!((config.name.as_str(), config.heartbeat_interval), ("n", Duration::from_millis(50)));
    assert_eq!(config.grpc_keepalive_timeout, Duration::from_secs(3));
    assert_eq!(config.watch_progress_notify_interval, Duration::from_secs(5));
    assert!(!config.pre_vote);
    assert_eq!(settings.log.outputs, [LogOutput::Stdout, LogOutput::Stderr]);
    assert_eq!(config.quota_backend_bytes, Some(DEFAULT_QUOTA_BYTES));
    assert_eq!(from_file(r#"{"name": "j", "snapshot-count": 7}"#).config.snapshot_count, 7);
    let Ok(Command::Serve(settings)) = run("", &[("ETCD_CONFIG_FILE", "f")], "name: v") else { panic!() };
    assert_eq!(settings.config.name, "v");
}

/// The keys and values of the sample that etcd ships.
const SAMPLE: &str = "
name: 'default'
data-dir:
wal-dir:
snapshot-count: 10000
quota-backend-bytes: 0
listen-peer-urls: http://localhost:2380
listen-client-urls: http://localhost:2379
max-snapshots: 5
cors:
initial-advertise-peer-urls: http://localhost:2380
advertise-client-urls: http://localhost:2379
discovery:
discovery-fallback: 'proxy'
discovery-proxy:
discovery-srv:
initial-cluster:
initial-cluster-token: 'etcd-cluster'
initial-cluster-state: 'new'
strict-reconfig-check: false
enable-pprof: true
proxy: 'off'
proxy-failure-wait: 5000
proxy-read-timeout: 0
client-transport-security:
  cert-file:
  client-cert-auth: false
  trusted-ca-file:
  auto-tls: false
peer-transport-security:
  cert-file:
  client-cert-auth: false
self-signed-cert-validity: 1
log-level: debug
logger: zap
log-outputs: [stderr]
force-new-cluster: false
auto-compaction-mode: periodic
auto-compaction-retention: \"1\"
cipher-suites: [
  TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
  TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384
]
tls-min-version: 'TLS1.2'
tls-max-version: 'TLS1.3'
";

#[test]
fn etcds_sample_file_starts_a_server_and_says_what_is_missing() {
    let settings = from_file(SAMPLE);
    assert_eq!(settings.config.data_dir, "default.etcd");
    let missing = |name: &str| {
        settings.warnings.iter().any(|warning| warning.starts_with(&format!("{name} in the configuration file has no")))
    };
    assert!(missing("enable-pprof"), "{:?}", settings.warnings);
    assert!(settings.config.auto_compaction.is_some());
}

/// A member has the same name and computes the same cluster, whether a file or flags tell it.
#[test]
fn text_in_a_file_is_text_as_in_a_flag() {
    for text in [
        "007",
        "7.0",
        "1e3",
        "0x10",
        "0o7",
        "1_000",
        "yes",
        "no",
        "True",
        "on",
        "n",
        "2026-01-02",
        "12:30",
        "-1",
        ".5",
        "1.10",
        "99999999999999999999999",
        "a#b",
        "é",
    ] {
        let flags = format!("--name={text} --initial-cluster-token={text}");
        let by_flag = serve(&flags).config;
        for quote in ["", "'", "\""] {
            let file = format!("name: {quote}{text}{quote}\ninitial-cluster-token: {quote}{text}{quote} # comment\n");
            let by_file = from_file(&file).config;
            assert_eq!(format!("{by_file:?}"), format!("{by_flag:?}"), "{file}");
        }
    }
    assert_eq!(from_file("name: ~\ninitial-cluster-token: null").config.name, "default");
    assert_eq!(
        from_file("log-outputs: [stdout, 007]").log.outputs,
        [LogOutput::Stdout, LogOutput::File("007".into(), None)]
    );
}

#[test]
fn numbers_and_truths_in_a_file_are_yamls() {
    let config =
        from_file("snapshot-count: 1e3\nheartbeat-interval: 0x10\npre-vote: no\ngrpc-keepalive-timeout: 3e9").config;
    assert_eq!((config.snapshot_count, config.heartbeat_interval), (1000, Duration::from_millis(16)));
    assert_eq!((config.pre_vote, config.grpc_keepalive_timeout), (false, Duration::from_secs(3)));
    assert!(from_file("Pre-Vote: Yes").config.pre_vote);
}

#[test]
fn a_file_may_be_saved_by_any_editor() {
    let text = "name: é\r\ndata-dir: d\r\n";
    let sixteen = |mark: [u8; 2], unit: fn(u16) -> [u8; 2]| -> Vec<u8> {
        mark.into_iter().chain(text.encode_utf16().flat_map(unit)).collect()
    };
    let little = sixteen([0xff, 0xfe], u16::to_le_bytes);
    let big = sixteen([0xfe, 0xff], u16::to_be_bytes);
    let file = |bytes: Vec<u8>| parse(&["--config-file=f".to_owned()], &[], |_| Ok(bytes));
    for bytes in [text.into(), format!("\u{feff}{text}").into(), little.clone(), big] {
        let Ok(Command::Serve(settings)) = file(bytes) else { panic!() };
        assert_eq!((settings.config.name.as_str(), settings.config.data_dir.as_str()), ("é", "d"));
    }
    for (bytes, why) in [
        (little[2..].to_vec(), "it has zero bytes"),
        (little[..little.len() - 1].to_vec(), "it is not valid UTF-16"),
        (b"a: 1\nname: \xe9\n".to_vec(), "line 2 is not UTF-8; save it as UTF-8"),
    ] {
        let (exit, found) = refused(file(bytes));
        assert!(exit == 1 && found.contains(why), "{found}");
    }
}

#[test]
fn wrong_tls_flags_are_an_error_only_on_a_side_that_uses_tls() {
    for (arguments, message) in [
        ("--cert-file /c", "--cert-file and --key-file must both be present"),
        ("--client-cert-auth", "--client-cert-auth and --trusted-ca-file need --cert-file"),
        ("--peer-auto-tls --peer-client-cert-auth", "--peer-client-cert-auth and --peer-trusted-ca-file need"),
        ("--auto-tls --client-crl-file /l", "--client-crl-file and --client-cert-allowed-* require"),
        ("--auto-tls --tls-min-version TLS1.1", "--tls-min-version: unexpected TLS version"),
        ("--auto-tls --tls-min-version TLS1.3 --tls-max-version TLS1.2", "--tls-min-version is greater"),
        ("--auto-tls --tls-min-version TLS1.3 --cipher-suites A", "cipher suites cannot be configured"),
        ("--auto-tls --self-signed-cert-validity 0", "--self-signed-cert-validity must be 1 or more"),
    ] {
        let side = if arguments.starts_with("--peer") { "peer" } else { "metrics" };
        let (exit, found) = refused(run(&format!("{arguments} --listen-{side}-urls https://127.0.0.1:1"), &[], ""));
        assert!(exit == 1 && found.starts_with(message), "{arguments}: {found}");
        let Ok(Command::Serve(settings)) = run(arguments, &[], "") else { panic!("{arguments}") };
        assert!(settings.warnings.iter().any(|warning| warning.contains(message)), "{arguments}");
    }
}

#[test]
fn a_wrong_file_is_refused_with_its_place() {
    for (file, message) in [
        ("a: [", "configuration file f: "),
        ("name: a\n\tdata-dir: b", "configuration file f: "),
        ("name: a\nname: b", "configuration file f: duplicate key name at line 2; remove one"),
        ("- a", "configuration file f: it must be a map"),
        ("pre-vote: 3", "configuration file f: invalid value \"3\" for pre-vote"),
        ("name: {a: b}", "configuration file f: name: expected a plain value"),
        (
            "listen-peer-urls: https://127.0.0.1:1\npeer-transport-security: {cert-file: /c}",
            "--peer-cert-file and --peer-key-file must both be present",
        ),
        (
            "listen-metrics-urls: https://127.0.0.1:1\nclient-transport-security: {allowed-hostnames: [a]}",
            "--client-crl-file and --client-cert-allowed-* require",
        ),
        (
            "client-transport-security: {alowed-cn: a}",
            "configuration file f: unknown key alowed-cn in a transport-security section",
        ),
        ("replace: true", "--replace needs --initial-cluster-state existing"),
    ] {
        let (exit, found) = refused(run("--config-file f", &[], file));
        assert_eq!(exit, 1, "{file}");
        assert!(found.starts_with(message), "{file}: {found}");
    }
}

#[test]
fn every_flag_has_one_row_and_a_fitting_default() {
    let mut names: Vec<&str> = Vec::new();
    for flag in table::FLAGS.iter().flat_map(|(_, flags)| *flags) {
        assert!(!names.contains(&flag.name), "{} twice", flag.name);
        names.push(flag.name);
        assert_eq!(flag.check(flag.default), Ok(()), "{}", flag.name);
    }
}
