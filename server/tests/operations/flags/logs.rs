//! Tests of log outputs: rotated files and the systemd journal.

use std::fs;
use std::io::{BufRead, BufReader};
use std::os::unix::net::UnixListener;
use std::time::{Duration, Instant};

use super::{cluster, is_apart, refused, shell};
use crate::support::rpc::Rpc;
use crate::support::{READY, TIMEOUT};

#[test]
fn a_full_file_makes_way_and_old_ones_go_by_number_or_age() {
    for limit in [r#""maxbackups":1"#, r#""MaxAge":30"#] {
        let logs = tempfile::tempdir().unwrap();
        let path = logs.path().join("etcd.log");
        let full = "earlier\n".repeat((1 << 17) - 1);
        for name in
            ["etcd.log", "etcd-2001-01-01T00-00-00.000.log.gz", "etcd-2002-01-01T00-00-00.000.log", "etcd-notes.log"]
        {
            fs::write(logs.path().join(name), &full).unwrap();
        }
        let json = format!(r#"{{"maxsize":1,"compress":true,{limit}}}"#);
        let mut cluster = cluster(
            1,
            &format!("--enable-log-rotation --log-rotation-config-json={json} --log-outputs=stderr,{}", path.display()),
        );
        cluster.start();
        let there = |script| shell(&format!("cd {:?}; {script}", logs.path()));
        let deadline = Instant::now() + TIMEOUT;
        while there("LC_ALL=C ls | sed '/-200/!s/[0-9]/0/g'")
            != "etcd-0000-00-00T00-00-00.000.log.gz\netcd-notes.log\netcd.log\n"
        {
            assert!(Instant::now() < deadline, "{}", there("ls"));
            std::thread::sleep(Duration::from_millis(20));
        }
        let (_, log) = cluster.nodes[0].terminate();
        assert!(there("gzip -dc *.gz") == full);
        assert_eq!(fs::read_to_string(path).unwrap().lines().count(), log.lines().count());
    }
}

#[test]
fn the_journal_gets_each_line_with_its_priority() {
    if !is_apart() {
        return;
    }
    let mut cluster = cluster(1, "--log-outputs=systemd/journal,stderr --enable-pprof");
    refused(&mut cluster.nodes[0], "cannot log to systemd/journal");
    fs::create_dir_all("/run/systemd/journal").unwrap();
    let journal = UnixListener::bind("/run/systemd/journal/stdout").unwrap();
    cluster.start();
    cluster.nodes[0].terminate();
    journal.set_nonblocking(true).unwrap();
    let lines: Vec<_> = BufReader::new(journal.accept().unwrap().0).lines().map(Result::unwrap).collect();
    assert_eq!(lines[..7], ["evenkeel", "", "4", "1", "0", "0", "0"]);
    for (start, text) in [("<4>{", "--enable-pprof has no effect"), ("<6>{", READY)] {
        assert!(lines.iter().any(|line| line.starts_with(start) && line.contains(text)), "{lines:#?}");
    }
}

#[tokio::test]
async fn control_characters_are_escaped_in_messages_and_fields() {
    let text = "é\u{1b}\u{7f}\u{9b}\u{61c}\u{2028}\u{202e}\u{2066}";
    let escaped = r"é\u001b\u007f\u009b\u061c\u2028\u202e\u2066\n.";
    for format in ["json", "console"] {
        let mut cluster = cluster(1, &format!("--log-format={format}"));
        cluster.nodes[0].environment("ETCD_UNKNOWN", format!("{text}\n.").as_ref());
        cluster.start();
        Rpc::to(&cluster.nodes[0].endpoint).ok("Auth/RoleAdd", &format!(r"name: '{text}\n.'")).await;
        let (_, log) = cluster.nodes[0].terminate();
        assert!(log.contains(&format!("ETCD_UNKNOWN={escaped}")) && log.contains(&format!("\"{escaped}\"")), "{log}");
    }
}
