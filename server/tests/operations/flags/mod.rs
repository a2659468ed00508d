//! End-to-end tests of the effects of flags. Flag parsing is tested next to the flag table.

mod deployments;
mod http;
mod listed;
mod logs;
mod machine;
mod records;
mod registry;
mod search_list;
mod util;
mod wal_dir;

use std::path::PathBuf;
use std::process::Command;

use crate::support::rpc::Rpc;
use crate::support::{Cluster, Node, run, skip};

/// Starts a member that must give up, with `words` in its last line.
#[track_caller]
fn refused(node: &mut Node, words: &str) {
    node.start();
    let (status, log) = node.ends();
    assert!(status.code() == Some(1) && log.lines().last().unwrap().contains(words), "{words:?} is missing:\n{log}");
}

/// What a command prints, which must succeed.
#[track_caller]
fn said(command: &mut Command) -> String {
    let output = run(command);
    assert!(
        output.status.success(),
        "{command:?}: {}{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    );
    String::from_utf8(output.stdout).unwrap()
}

#[track_caller]
fn shell(script: &str) -> String {
    said(Command::new("bash").args(["-ec", script]))
}

/// Members, not started, with these flags more.
fn cluster(size: usize, flags: &str) -> Cluster {
    let mut cluster = Cluster::new(size);
    cluster.nodes.iter_mut().for_each(|node| flags.split_whitespace().for_each(|flag| node.add(flag)));
    cluster
}

async fn members(node: &Node) -> usize {
    Rpc::to(&node.endpoint).ok("Cluster/MemberList", "").await.matches("peer_urls").count()
}

async fn backup(cluster: &Cluster) -> PathBuf {
    let mut pieces = Rpc::to(&cluster.nodes[0].endpoint).open("Maintenance/Snapshot", "").await.unwrap();
    let mut bytes = Vec::new();
    let file = cluster.directory().join("backup");
    while let Some(piece) = pieces.0.message().await.unwrap() {
        bytes.extend_from_slice(piece.get_field_by_name("blob").unwrap().as_bytes().unwrap());
    }
    std::fs::write(&file, bytes).unwrap();
    file
}

/// Whether this test has a network and a `/run` of its own. If not, it has just been run again with them.
fn is_apart() -> bool {
    const MARK: &str = "EVENKEEL_TEST_IS_APART";
    if std::env::var_os(MARK).is_some() {
        return true;
    }
    // The name servers first: their file may lie in /run.
    let prepare = r#"ip link set lo up; mount --bind /dev/null /etc/resolv.conf; mount -t tmpfs none /run; exec "$@""#;
    let apart = ["-rnm", "sh", "-ec", prepare, "-"];
    if Command::new("unshare").args(apart).arg("true").output().is_ok_and(|output| output.status.success()) {
        let program = std::env::current_exe().unwrap();
        let thread = std::thread::current();
        let report = said(
            Command::new("unshare").args(apart).arg(program).args(["--exact", thread.name().unwrap()]).env(MARK, "1"),
        );
        assert!(report.contains("1 passed"), "{report}");
    } else {
        const NEEDS: &str = "this needs unshare, ip, and the right to make namespaces";
        assert!(
            std::env::var_os("EVENKEEL_TEST_NO_NAMESPACES").is_some(),
            "{NEEDS}; EVENKEEL_TEST_NO_NAMESPACES=1 leaves it out"
        );
        skip(NEEDS);
    }
    false
}
