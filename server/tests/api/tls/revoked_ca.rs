//! Tests that revoking a CA rejects the certificates below it, wherever the certificates of the chain come from.

use rcgen::{DnType, IsCa};
use rustls::version::{TLS12, TLS13};

use super::pki::{Ca, Identity};
use super::{file, give, refused, reloaded, secured, served};
use crate::support::Node;

const SERIAL: u64 = 7;
const REVOKED: &str = "serial 7 is revoked (CA CN=department";

fn below(issuer: &Ca, name: &str, serial: u64) -> Ca {
    issuer.intermediate(|it| {
        it.distinguished_name.push(DnType::CommonName, name);
        it.serial_number = Some(serial.into());
    })
}

/// Returns a department's CA, which the tests revoke, and two levels of CAs below it.
fn hierarchy(root: &Ca, suffix: &str) -> [Ca; 3] {
    let department = below(root, &format!("department{suffix}"), SERIAL);
    let team = below(&department, &format!("team{suffix}"), 1);
    let issuing = below(&team, &format!("issuing{suffix}"), 1);
    [department, team, issuing]
}

fn sending(leaf: Identity, chain: &str) -> Identity {
    Identity { certificates: leaf.certificates + chain, key: leaf.key }
}

fn configure(node: &mut Node, trusted: &str, list: &[u8]) {
    std::fs::write(file(node, "ca"), trusted).unwrap();
    std::fs::write(file(node, "crl"), list).unwrap();
    for side in ["client", "peer"] {
        node.add(&format!("--{side}-crl-file={}", file(node, "crl").display()));
    }
}

#[test]
fn a_revoked_ca_counts_however_the_chain_is_split_between_the_file_and_the_client() {
    let root = Ca::new("root");
    let mut trusted = root.pem();
    let mut clients = Vec::new();
    for in_file in 0..16 {
        let cas = hierarchy(&root, &in_file.to_string());
        let mut sent = String::new();
        let leaf = cas[2].issue(|_| {});
        for (bit, pem) in cas.iter().map(Ca::pem).chain([leaf.certificates.clone()]).enumerate() {
            if in_file >> bit & 1 == 1 { &mut trusted } else { &mut sent }.push_str(&pem);
        }
        clients.push(root.client(Some(&sending(leaf, &sent)), [&TLS12, &TLS13][in_file % 2]));
    }
    let mut cluster = secured(1, &root);
    configure(&mut cluster.nodes[0], &trusted, root.revoke(SERIAL + 1).der());
    cluster.start();
    let node = &mut cluster.nodes[0];
    let urls = [node.endpoint.clone(), node.peer.clone()];
    let attempts = || urls.iter().flat_map(|url| clients.iter().map(move |client| (url, client)));
    // These clients would resume their sessions if the member offered that.
    attempts().for_each(|(url, client)| served(url, client).unwrap());
    std::fs::write(file(node, "crl"), root.revoke(SERIAL).der()).unwrap();
    reloaded(node);
    attempts().for_each(|(url, client)| refused(node, url, client, REVOKED));
}

#[test]
fn only_a_valid_chain_around_the_revoked_certificate_restores_trust() {
    let root = Ca::new("root");
    let [department, team, issuing] = hierarchy(&root, "");
    // This CA has the name of the revoked one, but another key. Its own certificate is not known.
    let successor = below(&below(&root, "department", SERIAL + 1), "successor", 1);
    // Only the cross-signed certificate of this root is revoked.
    let partner = below(&root, "partner", SERIAL);
    let no_ca = root.intermediate(|it| it.is_ca = IsCa::ExplicitNoCa);
    let trusted = [&issuing, &team, &department, &root, &successor, &partner].map(Ca::pem).concat();
    let mut cluster = secured(1, &root);
    configure(&mut cluster.nodes[0], &(trusted + &partner.reissued("partner", None)), root.revoke(SERIAL).der());
    cluster.start();
    let url = cluster.nodes[0].endpoint.clone();
    let node = &mut cluster.nodes[0];
    let client = |ca: &Ca, chain: &str| root.client(Some(&sending(ca.issue(|_| {}), chain)), &TLS13);
    for issuer in [None, Some(&issuing), Some(&no_ca), Some(&Ca::new("root"))] {
        let chain = department.reissued("department", issuer) + &issuer.map(Ca::pem).unwrap_or_default();
        refused(node, &url, &client(&issuing, &chain), REVOKED);
    }
    served(&url, &client(&issuing, &department.reissued("department", Some(&root)))).unwrap();
    served(&url, &client(&successor, "")).unwrap();
    served(&url, &client(&partner, "")).unwrap();
}

#[test]
fn a_member_does_not_connect_to_a_peer_below_a_revoked_ca() {
    let root = Ca::new("root");
    let cas = hierarchy(&root, "");
    let mut cluster = secured(2, &root);
    configure(&mut cluster.nodes[0], &(root.pem() + &cas.each_ref().map(Ca::pem).concat()), root.revoke(SERIAL).der());
    give(&cluster.nodes[1], &cas[2].issue(|_| {}));
    cluster.nodes[1].start();
    cluster.nodes[0].start();
    while !cluster.nodes[0].logged("lost the connection to a peer").contains(REVOKED) {}
}
