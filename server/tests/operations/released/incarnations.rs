//! Incarnation files in recorded data: this build must read from them what the release itself read.

use crate::support::{Cluster, Node, READY};

/// Whether the member's directory has both incarnation files.
fn are_stored(node: &Node) -> bool {
    ["incarnation", "incarnation.copy"].iter().all(|name| node.data().join("member").join(name).exists())
}

/// Starts the cluster, and returns a line for each member with the incarnation that it found in its directory.
pub fn start(cluster: &mut Cluster) -> String {
    assert!(cluster.nodes.iter().all(are_stored), "a member has no incarnation files");
    cluster.nodes.iter_mut().for_each(Node::start);
    let mut lines = String::new();
    for node in &mut cluster.nodes {
        let opened: serde_json::Value = serde_json::from_str(&node.logged("opened the data directory")).unwrap();
        lines += &format!("{} {}\n", node.name, opened["incarnation"].as_str().unwrap());
        node.logged(READY);
    }
    lines
}
