//! Tests of the program when it is invoked as `etcdutl`, and of the files that it generates for packages.

use std::process::Command;

use super::{backup, said, shell};
use crate::support::rpc::Rpc;
use crate::support::{Cluster, evenkeel, reference, run};

#[tokio::test]
async fn by_the_name_etcdutl_it_answers_as_that() {
    let cluster = Cluster::serving(1);
    let node = &cluster.nodes[0];
    let ours = cluster.directory().join("etcdutl");
    std::os::unix::fs::symlink(&node.program, &ours).unwrap();
    assert!(said(Command::new(&ours).args(["defrag", "--data-dir"]).arg(node.data())).contains("nothing to do"));
    let migrate = run(Command::new(&ours).args(["migrate", "--target-version", "3.6"]));
    assert!(!migrate.status.success() && String::from_utf8_lossy(&migrate.stderr).contains("downgrade enable"));

    let Some(theirs) = reference("etcdutl") else { return };
    assert!(said(Command::new(&ours).arg("version")).starts_with(&said(Command::new(&theirs).arg("version"))));
    let history = "KV/Put key: 'a' value: '1'
        KV/Put key: 'a' value: '2'
        KV/Put key: 'b'
        KV/Compact revision: 3 physical: true
        KV/DeleteRange key: 'a'
        KV/Put key: 'c' value: '3'";
    Rpc::to(&node.endpoint).script(history).await;
    let file = backup(&cluster).await;
    for flag in ["-wsimple", "-wjson", "-wtable", "-wfields", "--rev=4"] {
        let hash = |program| said(Command::new(program).args(["hashkv", flag]).arg(&file));
        assert_eq!(hash(&ours), hash(&theirs));
    }
}

#[test]
fn completions_and_manual_pages_know_flags_and_commands() {
    let place = tempfile::tempdir().unwrap();
    let script = place.path().join("bash");
    std::fs::write(&script, said(&mut evenkeel(["util", "completion", "bash"]))).unwrap();
    for (before, word, expected) in [("", "--wal", "--wal-dir"), ("util snapshot restore", "--bu", "--bump-revision")] {
        let typed =
            format!("COMP_WORDS=(evenkeel {before} {word}); COMP_CWORD={}", 1 + before.split_whitespace().count());
        assert_eq!(shell(&format!(". {script:?}; {typed}; _evenkeel evenkeel {word}; echo -n $COMPREPLY")), expected);
    }
    said(evenkeel(["util", "manual"]).arg(place.path()));
    for (page, word) in [("evenkeel.1", r"\-\-max\-watchers"), ("evenkeel-util.1", r"\-\-bump\-revision")] {
        assert!(std::fs::read_to_string(place.path().join(page)).unwrap().contains(word), "{page}");
    }
}
