//! Tests what deployments written for etcd rely on: leftover flags and log lines.

use super::{cluster, refused};
use crate::support::{Cluster, READY};

#[test]
fn leftover_flags_cause_a_warning_unless_a_restriction_would_be_lost() {
    let mut cluster = cluster(1, "--cert-file=gone.crt --peer-cert-allowed-cn=member");
    let node = &mut cluster.nodes[0];
    node.start();
    node.logged("ignoring the client TLS settings");
    node.logged("ignoring the peer TLS settings");
    node.logged(READY);
    node.kill();

    // Only a member without data reads the list of initial members.
    node.add("--initial-cluster=${NEVER_EXPANDED}");
    node.start();
    node.logged(READY);
    node.kill();
    node.wipe();
    refused(node, "--initial-cluster: empty URL given for");
    node.rewrite_urls("http://", "https://");
    refused(node, "--key-file");
}

#[test]
fn a_restarted_member_logs_the_line_for_which_bitnamis_scripts_wait() {
    let mut cluster = Cluster::serving(3);
    cluster.nodes[2].kill();
    cluster.nodes[2].start();
    cluster.nodes[2].logged("established TCP streaming connection with remote peer");
}
