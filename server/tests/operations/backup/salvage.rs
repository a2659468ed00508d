//! End-to-end tests of `util salvage`, whose snapshot files are restored and served.

use std::fs;
use std::io::Read;
use std::os::unix::fs::FileExt;

use super::*;

fn salvage(cluster: &Cluster, name: &str, flags: &[&str]) -> Result<String, String> {
    said(util().arg("salvage").arg(cluster.nodes[0].data()).arg("-o").arg(cluster.directory().join(name)).args(flags))
}

fn restored(file: &Path) -> (Cluster, Rpc) {
    let mut cluster = Cluster::new(1);
    restore(util(), file, &cluster.nodes[0], &[]).unwrap();
    cluster.start();
    let client = Rpc::to(&cluster.nodes[0].endpoint);
    (cluster, client)
}

/// Overwrites the first byte of a text in the files of a folder.
fn spoil(cluster: &Cluster, folder: &str, text: &str) {
    for entry in fs::read_dir(cluster.nodes[0].data().join("member").join(folder)).unwrap() {
        let file = fs::File::options().read(true).write(true).open(entry.unwrap().path()).unwrap();
        let mut bytes = Vec::new();
        (&file).take(1 << 16).read_to_end(&mut bytes).unwrap();
        if let Some(at) = bytes.windows(text.len()).position(|window| window == text.as_bytes()) {
            file.write_all_at(&[!bytes[at]], at as u64).unwrap();
        }
    }
}

#[tokio::test]
async fn writes_after_a_gap_are_recovered_without_a_checkpoint_and_stay_protected() {
    let mut old = Cluster::serving(1);
    let update = |value| {
        format!(
            "compare {{ key: 'b' target: MOD mod_revision: 3 }} success {{ request_put {{ key: 'b' value: '{value}' }} }}"
        )
    };
    let client = Rpc::to(&old.nodes[0].endpoint);
    client.script("KV/Put key: 'a' value: 'doomed'\nKV/Put key: 'b'").await;
    client.script(&format!("KV/Txn {}\nKV/Txn {}", update("winner"), update("loser"))).await;
    client.script("Auth/UserAdd name: 'root' password: 'a long password'\nAuth/UserGrantRole user: 'root' role: 'root'\nAuth/AuthEnable").await;
    assert!(salvage(&old, "file", &[]).unwrap_err().contains("stop the member first"));
    old.nodes[0].terminate();
    fs::remove_dir_all(old.nodes[0].data().join("member/checkpoint")).unwrap();
    assert!(salvage(&old, "whole", &[]).unwrap().contains("authentication enabled. Nothing is known to be lost."));
    assert!(salvage(&old, "whole", &[]).unwrap_err().contains("exists already"));
    assert!(salvage(&old, old.nodes[0].data().join("file").to_str().unwrap(), &[]).unwrap_err().contains("is inside"));

    spoil(&old, "wal", "doomed");
    let report = salvage(&old, "file", &[]).unwrap();
    assert!(
        ["lost entries: ", "uncertain key: a ", "uncertain key: b "].iter().all(|it| report.contains(it)),
        "{report}"
    );
    let (_new, client) = restored(&old.directory().join("file"));
    assert!(client.call("KV/Range", ALL).await.is_err());
    let keys = client.with("token", &client.token("root", "a long password").await).ok("KV/Range", ALL).await;
    assert!(keys.contains("winner") && keys.contains("count:1"), "{keys}");

    spoil(&old, "wal", "root");
    assert!(salvage(&old, "open", &[]).unwrap_err().contains("--allow-no-auth"));
    assert!(salvage(&old, "open", &["--allow-no-auth"]).unwrap().contains("authentication disabled"));
}

#[tokio::test]
async fn the_keys_of_a_restored_member_are_found_in_its_corrupt_checkpoint() {
    let first = Cluster::serving(1);
    let client = Rpc::to(&first.nodes[0].endpoint);
    client.script("KV/Put key: 'a' value: 'kept'\nKV/Put key: 'b' value: 'doomed'").await;
    let (mut second, client) = restored(&keep(&first, "backup", &save(&client).await));
    client.ok("KV/Put", "key: 'c' value: 'later'").await;
    second.nodes[0].terminate();
    spoil(&second, "checkpoint", "http");
    spoil(&second, "wal", "doomed");
    let moved = second.directory().join("moved");
    fs::rename(second.nodes[0].data().join("member/wal"), &moved).unwrap();
    let report = salvage(&second, "file", &["--wal-dir", moved.to_str().unwrap()]).unwrap();
    assert!(["lost range: ", "uncertain key: a ", "lost key: b\n"].iter().all(|it| report.contains(it)), "{report}");
    let (_third, client) = restored(&second.directory().join("file"));
    let keys = client.ok("KV/Range", ALL).await;
    assert!(keys.contains("kept") && keys.contains("later") && keys.contains("count:2"), "{keys}");
}
