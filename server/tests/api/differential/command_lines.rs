//! Generates spellings of the command lines of the proxies and of `etcdutl`, which both programs must accept.

use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Stdio};

use rand::SeedableRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand_xoshiro::SplitMix64;

use crate::support::rpc::Rpc;
use crate::support::{Cluster, differential_rounds, free_port, program, reference, run, server, until};

/// A command line has one spelling from each row. `MEMBER`, `OWN` and `METRICS` stand for ports.
const GRPC_PROXY: &[&str] = &[
    r#"--endpoints=:MEMBER | --endpoints "http://127.0.0.1:MEMBER" | --endpoints=HTTP://localhost:MEMBER/v3?a
     | --endpoints=":MEMBER","localhost:MEMBER" | --endpoints= --endpoints http://user@:MEMBER/ | --endpoints [127.0.0.1]:MEMBER"#,
    "--listen-addr=:OWN | --listen-addr localhost:OWN | --listen-addr=[127.0.0.1]:OWN",
    "--metrics-addr=http://:METRICS | --metrics-addr HTTP://LOCALHOST:METRICS/metrics | --metrics-addr=tcp://127.0.0.1:METRICS",
    "--debug true | --debug=T | --debug=0 --debug=False",
    "--max-send-bytes=0x100000 | --max-recv-bytes -1 | --max-concurrent-streams 1_000",
    "--namespace start | --namespace -a | --namespace=a=b",
    "--advertise-client-url=",
];
const GATEWAY: &[&str] = &[
    r#"--endpoints=tcp://127.0.0.1:MEMBER | --endpoints "https://localhost:MEMBER/v3" | --endpoints=//127.0.0.1:MEMBER"#,
    "--listen-addr=127.0.0.1:OWN | --listen-addr localhost:OWN",
    "--retry-delay 1m30s | --retry-delay=.5h",
    "--insecure-discovery true | --insecure-discovery=f",
];
const RESTORE: &[&str] = &[
    "--data-dir restore | --data-dir=other --data-dir=restore",
    "--bump-revision 0x10 | --bump-revision=1_6",
    "--mark-compacted=1 | --mark-compacted=True",
    "--skip-hash-check=F | -w json | -wjson",
    "--initial-cluster-token -a | --initial-cluster-token snapshot",
];

/// Puts the flags before, between and after `words`. The first rounds use every spelling.
fn command_line(rows: &[&str], words: &[&str], round: usize) -> String {
    let random = &mut SplitMix64::seed_from_u64(round as u64);
    let mut parts = Vec::from_iter(rows.iter().map(|row| {
        let spellings = Vec::from_iter(row.split('|'));
        *spellings.get(round).or(spellings.choose(random)).unwrap()
    }));
    parts.extend(words.iter().map(|_| "WORD"));
    parts.shuffle(random);
    words.iter().fold(parts.join(" "), |line, word| line.replacen("WORD", word, 1))
}

struct Proxy(Child);

impl Drop for Proxy {
    fn drop(&mut self) {
        _ = self.0.kill();
        _ = self.0.wait();
    }
}

async fn assert_serves(path: &Path, line: &str, cluster: &Cluster) {
    let own = free_port();
    let metrics = free_port();
    let ports = if line.contains("METRICS") { [own, metrics] } else { [own; 2] };
    let line = line.replace("MEMBER", cluster.nodes[0].endpoint.rsplit(':').next().unwrap());
    let line = line.replace("OWN", &own.to_string()).replace("METRICS", &metrics.to_string());
    let mut command = program(path, line.split_whitespace());
    println!("{command:?}");
    let mut proxy = Proxy(command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
    until("the proxy listens", async || {
        assert_eq!(proxy.0.try_wait().unwrap(), None);
        ports.iter().all(|port| TcpStream::connect(("127.0.0.1", *port)).is_ok())
    })
    .await;
    Rpc::to(&format!("http://127.0.0.1:{own}")).ok("KV/Put", "key: 'a'").await;
}

#[tokio::test]
async fn the_proxies_serve_with_the_command_lines_of_etcds() {
    let Some(etcd) = reference("etcd") else { return };
    let cluster = Cluster::serving(1);
    let stray_word_first = "grpc-proxy --debug true start --endpoints=:MEMBER --listen-addr=127.0.0.1:OWN";
    assert_serves(&server(), stray_word_first, &cluster).await;
    for (name, rows, rounds) in [("grpc-proxy", GRPC_PROXY, 6), ("gateway", GATEWAY, 3)] {
        for round in 0..rounds * differential_rounds() {
            let line =
                format!("{name} {} {}", command_line(rows, &["start"], round), ["", "word", "-- --word"][round % 3]);
            for path in [&etcd, &server()] {
                assert_serves(path, &line, &cluster).await;
            }
        }
    }
}

#[test]
fn a_spelling_that_would_do_something_unintended_is_rejected() {
    for (flags, why) in [
        ("--insecure-skip-tls-verify false", "write --insecure-skip-tls-verify=false"),
        ("--namespace --auto-tls", "a value is required for '--namespace"),
        ("--namespaces a", "'--namespaces'"),
    ] {
        // Without endpoints, the proxy exits even if it accepts the flags.
        let line = format!("grpc-proxy start --listen-addr=127.0.0.1:0 --endpoints= {flags}");
        let output = run(&mut program(&server(), line.split(' ')));
        assert!(output.status.code() == Some(1) && String::from_utf8_lossy(&output.stderr).contains(why), "{output:?}");
    }
}

#[test]
fn a_snapshot_is_restored_with_the_command_lines_of_etcdutl() {
    let (Some(etcdctl), Some(etcdutl)) = (reference("etcdctl"), reference("etcdutl")) else { return };
    let cluster = Cluster::serving(1);
    let succeeds = |path: &Path, line: String| {
        let output = run(program(path, line.split_whitespace()).current_dir(cluster.directory()));
        assert!(output.status.success(), "{line}: {output:?}");
    };
    succeeds(&etcdctl, format!("--endpoints={} --dial-timeout=1m snapshot save file", cluster.nodes[0].endpoint));
    for round in 0..3 * differential_rounds() {
        for (path, prefix) in [(&etcdutl, ""), (&server(), "util")] {
            succeeds(path, format!("{prefix} {}", command_line(RESTORE, &["snapshot", "restore", "file"], round)));
            std::fs::remove_dir_all(cluster.directory().join("restore")).unwrap();
        }
    }
}
