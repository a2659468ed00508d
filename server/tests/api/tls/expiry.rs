//! The metric for certificates that are about to expire.

use rcgen::{CertificateParams, date_time_ymd};

use super::pki::Ca;
use super::{file, give, secured};
use crate::support::{free_port, page, until};

fn ending_in(year: i32) -> impl FnOnce(&mut CertificateParams) {
    move |params| params.not_after = date_time_ymd(year, 1, 1)
}

#[tokio::test]
async fn the_expiry_of_each_file_in_use_is_a_metric_that_follows_reloads() {
    let ca = Ca::odd("ca", ending_in(2300));
    let short_lived = Ca::odd("short-lived", ending_in(2200));
    let mut cluster = secured(1, &ca);
    let metrics = format!("http://127.0.0.1:{}", free_port());
    let node = &mut cluster.nodes[0];
    give(node, &ca.issue(ending_in(2100)));
    std::fs::write(file(node, "ca"), ca.pem() + &short_lived.pem()).unwrap();
    let outgoing = ca.issue(ending_in(2150));
    for (flag, ending, text) in [("cert", "out.crt", outgoing.certificates), ("key", "out.key", outgoing.key)] {
        std::fs::write(file(node, ending), text).unwrap();
        node.add(&format!("--peer-client-{flag}-file={}", file(node, ending).display()));
    }
    node.add(&format!("--listen-metrics-urls={metrics}"));
    cluster.start();
    let node = &mut cluster.nodes[0];
    let shows = |usage: &str, year| {
        let scrape = page(&metrics, "/metrics");
        let end = date_time_ymd(year, 1, 1).unix_timestamp();
        let ports = if usage == "client-cert" { &["peer"][..] } else { &["client", "peer"] };
        ports.iter().all(|port| scrape.contains(&format!("port=\"{port}\",usage=\"{usage}\"}} {end}\n")))
    };
    assert!(shows("cert", 2100) && shows("client-cert", 2150) && shows("ca", 2200), "{}", page(&metrics, "/metrics"));

    let renewed = ca.issue(ending_in(2110));
    std::fs::write(file(node, "crt"), &renewed.certificates).unwrap();
    node.logged("private key does not match public key");
    assert!(shows("cert", 2100), "without its key, the new certificate is not in use");
    give(node, &renewed);
    std::fs::write(file(node, "ca"), ca.pem()).unwrap();
    until("both reloads show", async || shows("cert", 2110) && shows("ca", 2300)).await;
}
