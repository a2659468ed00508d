//! Fuzzes the configuration file, from its bytes to validated settings.
//!
//! Invariants: a file is either rejected with exit code 1 and a reason, or yields settings that pass the assertions of
//! `serve`. The same text encoded as UTF-16 yields the same settings.

use evenkeel_cli::flags::{self, Command, ConfigError};

use crate::Verdict;

fn parse(file: &[u8]) -> Result<Command, ConfigError> {
    flags::parse(&["--config-file=etcd.yaml".to_owned()], &[], |_| Ok(file))
}

pub fn check(input: &[u8]) -> Verdict {
    let settings = match parse(input) {
        Ok(Command::Serve(settings)) => settings,
        Ok(other) => panic!("a configuration file produced the command {other:?}"),
        Err(ConfigError { exit, message }) => {
            assert!(exit == 1 && !message.is_empty(), "exit code {exit}: {message}");
            return Err(message.into());
        }
    };
    settings.config.limits.check();
    if let Ok(text) = str::from_utf8(input)
        && !text.contains(['\0', '\u{feff}'])
    {
        let wide: Vec<u8> = format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(
            format!("{:?}", parse(&wide).expect("the file was accepted as UTF-8")),
            format!("{:?}", Command::Serve(settings))
        );
    }
    Ok(())
}

const FILES: [&str; 4] = [
    "name: a
listen-peer-urls: &peer https://127.0.0.1:2380
initial-advertise-peer-urls: *peer
initial-cluster: >-
  a=https://127.0.0.1:2380,b=https://[::1]:2381
client-transport-security: &tls {cert-file: c, key-file: 'k', trusted-ca-file: t, client-cert-auth: yes}
peer-transport-security:
  <<: *tls
  allowed-cn:
    - b # the other
",
    r#"{"heartbeat-interval": 1e2, "election-timeout": 0x400, "log-outputs": ["stderr"], "name": "\u00e9"}"#,
    "auto-compaction-mode: periodic\nauto-compaction-retention: 1h30.5m\nauth-token: jwt,priv-key=k,sign-method=RS256,ttl=5m\n",
    "enable-distributed-tracing: true
distributed-tracing-address: dns:///[::1]:4317
discovery-token: t
discovery-endpoints: HTTP://user@:2379/v3,[db]:2379
",
];

/// Returns `FILES`, plus one file per flag of `--help` that sets the flag to the first of a few values that it accepts.
pub fn seeds() -> Vec<Vec<u8>> {
    let Ok(Command::Print(help)) = flags::parse(&["--help".to_owned()], &[], |_| Ok("")) else {
        panic!("--help did not return a help text")
    };
    let names = help.split(|c: char| !c.is_ascii_alphanumeric() && c != '-').filter_map(|word| word.strip_prefix("--"));
    let line = |name| {
        let values = ["true", "9000000000000000000", "10m", "1000", "100", "http://127.0.0.1:1", "~"];
        values.into_iter().map(|value| format!("{name}: {value}\n").into_bytes()).find(|line| parse(line).is_ok())
    };
    FILES.into_iter().map(Vec::from).chain(names.filter_map(line)).collect()
}
