//! Tests of TLS connections to a single member.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};

use rcgen::{
    BasicConstraints, CertificateParams, DnType, DnValue, ExtendedKeyUsagePurpose, IsCa, KeyUsagePurpose, SanType,
    date_time_ymd,
};
use rustls::version::{TLS12, TLS13};
use rustls::{CipherSuite, ClientConnection};

use super::answers;
use super::connect;
use super::file;
use super::give;
use super::pki::{Ca, Identity};
use super::refused;
use super::reloaded;
use super::secured;
use super::served;
use crate::support::{Cluster, Node, free_port};

/// The ports for clients, members and metrics.
fn all_ports(node: &mut Node) -> [String; 3] {
    let metrics = format!("https://127.0.0.1:{}", free_port());
    node.add(&format!("--listen-metrics-urls={metrics}"));
    [node.endpoint.clone(), node.peer.clone(), metrics]
}

fn host(name: &str) -> Vec<SanType> {
    vec![name.parse().map_or_else(|_| SanType::DnsName(name.try_into().unwrap()), SanType::IpAddress)]
}

#[test]
fn every_port_takes_a_good_certificate_and_no_other() {
    let (ca, namesake) = (Ca::new("ca"), Ca::new("ca"));
    let ended = Ca::odd("ended", |ca| ca.not_after = date_time_ymd(2001, 1, 1));
    let no_ca = Ca::odd("no ca", |ca| ca.is_ca = IsCa::ExplicitNoCa);
    let intermediate = ca.intermediate(|_| {});
    let good = ca.issue(|_| {});
    let old = ca.issue_version_1();
    let indirect = intermediate.issue(|_| {});
    let chained = Identity { certificates: indirect.certificates.clone() + &intermediate.pem(), ..indirect.clone() };
    let without_key = |identity: &Identity| Identity { key: indirect.key.clone(), ..identity.clone() };
    let bad = [
        (Ca::new("other").issue(|_| {}), "unknown authority"),
        (namesake.issue(|_| {}), "signature failure"),
        (namesake.issue_version_1(), "signature failure"),
        (ended.issue(|_| {}), "CN=ended is not valid: certificate has expired"),
        (no_ca.issue(|_| {}), "not authorized to sign"),
        (no_ca.issue_version_1(), "not authorized to sign"),
        (indirect.clone(), "unknown authority"),
        (ca.issue(|it| it.not_after = date_time_ymd(2001, 1, 1)), "x509: certificate has expired"),
        (ca.issue(|it| it.not_before = date_time_ymd(3000, 1, 1)), "is not yet valid"),
        (ca.issue(|it| it.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth]), "clientAuth"),
        (without_key(&good), "BadSignature"),
        (without_key(&old), "BadSignature"),
        (without_key(&ca.itself()), "BadSignature"),
    ];
    for version in [&TLS12, &TLS13] {
        let mut cluster = secured(1, &ca);
        let ports = all_ports(&mut cluster.nodes[0]);
        std::fs::write(file(&cluster.nodes[0], "ca"), ca.pem() + &ended.pem() + &no_ca.pem()).unwrap();
        cluster.start();
        for url in &ports {
            refused(&mut cluster.nodes[0], url, &ca.client(None, version), "no certificates");
            for (identity, reason) in &bad {
                refused(&mut cluster.nodes[0], url, &ca.client(Some(identity), version), reason);
            }
            for identity in [&good, &old, &chained, &ca.itself(), &no_ca.itself()] {
                served(url, &ca.client(Some(identity), version)).expect(&identity.certificates);
            }
            answers(connect(url)).expect_err("in the clear");
            cluster.nodes[0].logged("first record does not look like a TLS handshake");
        }
    }
}

#[test]
fn a_ca_vouches_only_as_far_as_it_may_whether_it_is_in_the_file_or_comes_along() {
    type Limit = fn(&mut CertificateParams);
    let limits: [(Limit, &str); 3] = [
        (|ca| ca.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth], "clientAuth"),
        (|ca| ca.key_usages = vec![KeyUsagePurpose::DigitalSignature], "not authorized to sign"),
        (|ca| ca.serial_number = Some(7.into()), "is revoked"),
    ];
    let (ca, flat) = (Ca::new("ca"), Ca::odd("flat", |ca| ca.is_ca = IsCa::Ca(BasicConstraints::Constrained(0))));
    let through = |ca: Ca| {
        let leaf = ca.issue(|_| {});
        Identity { certificates: leaf.certificates + &ca.pem(), key: leaf.key }
    };
    let mut trusted = ca.pem() + &flat.pem();
    let mut bad = vec![(through(flat.intermediate(|_| {})), "not authorized to sign")];
    let lists = [&ca, &Ca::new("listed")].map(|issuer| issuer.revoke(7).pem().unwrap()).concat();
    for (limit, reason) in limits {
        let listed = Ca::odd("listed", limit);
        trusted += &listed.pem();
        bad.extend(
            [listed.issue(|_| {}), listed.issue_version_1(), through(ca.intermediate(limit))]
                .map(|identity| (identity, reason)),
        );
    }
    let mut cluster = secured(1, &ca);
    let url = cluster.nodes[0].endpoint.clone();
    let node = &mut cluster.nodes[0];
    std::fs::write(file(node, "ca"), trusted).unwrap();
    std::fs::write(file(node, "crl"), lists).unwrap();
    node.add(&format!("--client-crl-file={}", file(node, "crl").display()));
    cluster.start();
    for (identity, reason) in &bad {
        refused(&mut cluster.nodes[0], &url, &ca.client(Some(identity), &TLS13), reason);
    }
    let any = flat.issue(|it| it.extended_key_usages = vec![ExtendedKeyUsagePurpose::Any]);
    served(&url, &ca.client(Some(&any), &TLS13)).unwrap();
}

#[test]
fn a_certificate_is_refused_on_every_port_once_it_is_revoked() {
    let ca = Ca::new("ca");
    let [first, second] =
        [1, 0x80].map(|serial: u64| ca.client(Some(&ca.issue(|it| it.serial_number = Some(serial.into()))), &TLS13));
    let mut cluster = secured(1, &ca);
    let ports = all_ports(&mut cluster.nodes[0]);
    let list = file(&cluster.nodes[0], "crl");
    std::fs::write(&list, ca.revoke(1).der()).unwrap();
    ["client", "peer"].iter().for_each(|side| cluster.nodes[0].add(&format!("--{side}-crl-file={}", list.display())));
    cluster.start();
    let node = &mut cluster.nodes[0];
    // A list that is gone revokes what it did.
    std::fs::remove_file(&list).unwrap();
    node.logged("changed TLS files cannot be used");
    for url in &ports {
        refused(node, url, &first, "is revoked");
        served(url, &second).unwrap();
    }
    std::fs::write(&list, ca.revoke(1).pem().unwrap() + &ca.revoke(0x80).pem().unwrap()).unwrap();
    reloaded(node);
    ports.iter().for_each(|url| refused(node, url, &second, "is revoked"));
}

#[test]
fn a_revocation_matches_issuer_and_serial() {
    let root = Ca::odd("root", |it| it.serial_number = Some(9.into()));
    let issuing = root.intermediate(|it| it.serial_number = Some(9.into()));
    let other = Ca::new("other");
    let client =
        |ca: &Ca, serial: u64| root.client(Some(&ca.issue(|it| it.serial_number = Some(serial.into()))), &TLS13);
    // The same name in another case and string type.
    let respelled = Ca::odd("", |it| {
        it.distinguished_name.push(DnType::CommonName, DnValue::PrintableString("OTHER".try_into().unwrap()))
    });
    let mut cluster = secured(1, &root);
    let url = cluster.nodes[0].endpoint.clone();
    let node = &mut cluster.nodes[0];
    std::fs::write(file(node, "ca"), root.pem() + &issuing.pem() + &other.pem()).unwrap();
    std::fs::write(file(node, "crl"), issuing.revoke(9).pem().unwrap() + &respelled.revoke(5).pem().unwrap()).unwrap();
    node.add(&format!("--client-crl-file={}", file(node, "crl").display()));
    cluster.start();
    for (ca, revoked, valid) in [(&issuing, 9, 5), (&other, 5, 9)] {
        refused(&mut cluster.nodes[0], &url, &client(ca, revoked), &format!("serial {revoked} is revoked"));
        served(&url, &client(ca, valid)).unwrap();
    }
}

#[test]
fn names_must_be_allowed_and_members_must_come_from_where_they_say() {
    let ca = Ca::new("ca");
    let of = |name: &str| ca.client(Some(&ca.issue(|it| it.subject_alt_names = host(name))), &TLS13);
    let mut cluster = secured(1, &ca);
    cluster.nodes[0].add("--client-cert-allowed-hostname=a.example,b.example");
    cluster.nodes[0].add("--peer-cert-allowed-cn=other,member");
    cluster.start();
    let node = &mut cluster.nodes[0];
    let clients = node.endpoint.clone();
    let peers = node.peer.clone();
    served(&clients, &of("b.example")).unwrap();
    refused(node, &clients, &of("c.example"), "none of the allowed names");
    let unlisted = ca.issue(|it| it.distinguished_name.push(DnType::CommonName, "unlisted"));
    refused(node, &peers, &ca.client(Some(&unlisted), &TLS13), "none of the allowed names");
    served(&peers, &of("localhost")).unwrap();
    refused(node, &peers, &of("127.0.0.9"), "does not match any of DNSNames");
    refused(node, &peers, &of("*.example.invalid"), "does not match any of DNSNames");
    node.kill();
    node.add("--peer-skip-client-san-verification");
    cluster.start();
    served(&peers, &of("127.0.0.9")).unwrap();
}

#[test]
fn only_the_versions_and_suites_that_were_named_are_spoken() {
    let ca = Ca::new("ca");
    let [older, newer] = [&TLS12, &TLS13].map(|version| ca.client(Some(&ca.issue(|_| {})), version));
    let mut cluster = secured(1, &ca);
    cluster.nodes[0].add("--tls-max-version=TLS1.2");
    cluster.nodes[0].add("--cipher-suites=TLS_RSA_WITH_AES_128_CBC_SHA,TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305");
    cluster.start();
    let url = cluster.nodes[0].endpoint.clone();
    let node = &mut cluster.nodes[0];
    let mut connection = ClientConnection::new(older.clone(), "localhost".try_into().unwrap()).unwrap();
    connection.complete_io(&mut connect(&url)).unwrap();
    assert_eq!(
        connection.negotiated_cipher_suite().unwrap().suite(),
        CipherSuite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256
    );
    refused(node, &url, &newer, "incompatible");

    // The hello of TLS 1.1: record, message, version, random, no session, one suite, no compression.
    let hello = [&[22, 3, 1, 0, 45, 1, 0, 0, 41, 3, 2][..], &[7; 32], &[0, 0, 2, 0xc0, 0x09, 1, 0]].concat();
    let mut stream = connect(&url);
    let mut record = [0];
    stream.write_all(&hello).and_then(|()| stream.read_exact(&mut record)).unwrap();
    assert_eq!(record, [21], "an alert");

    node.kill();
    ["--cipher-suites=", "--tls-max-version=", "--tls-min-version=TLS1.3"].iter().for_each(|flag| node.add(flag));
    cluster.start();
    served(&url, &newer).unwrap();
    refused(&mut cluster.nodes[0], &url, &older, "incompatible");
}

#[test]
fn handshakes_that_never_end_keep_nobody_out_and_are_ended() {
    let ca = Ca::new("ca");
    let mut cluster = secured(1, &ca);
    cluster.start();
    let url = &cluster.nodes[0].endpoint;
    let began = Instant::now();
    let mut idle: Vec<_> = (0..600).map(|_| connect(url)).collect();
    idle.iter_mut().step_by(2).for_each(|stream| _ = stream.write(&[22, 3, 1]));
    served(url, &ca.client(Some(&ca.issue(|_| {})), &TLS13)).unwrap();
    assert_eq!(idle[1].read(&mut [0]).unwrap(), 0, "the oldest have given way");
    assert!(began.elapsed() < Duration::from_secs(9), "and not by their deadline");
    idle[598..].iter_mut().for_each(|stream| assert_eq!(stream.read(&mut [0]).unwrap(), 0));
}

#[test]
fn a_certificate_is_taken_when_its_key_has_come_too() {
    let old = Ca::new("old");
    let new = Ca::new("new");
    let client = old.issue(|_| {});
    let next = new.issue(|_| {});
    let mut cluster = secured(1, &old);
    cluster.start();
    let node = &mut cluster.nodes[0];
    std::fs::write(file(node, "crt"), &next.certificates).unwrap();
    node.logged("private key does not match public key");
    served(&node.endpoint, &old.client(Some(&client), &TLS13)).unwrap();
    give(node, &next);
    reloaded(node);
    served(&node.endpoint, &new.client(Some(&client), &TLS13)).unwrap();
}

#[test]
fn a_file_that_cannot_be_used_ends_the_start_by_its_name() {
    let ca = Ca::new("ca");
    let other = ca.issue(|_| {});
    for (ending, text, said) in [
        ("crt", "", "n1.crt holds no certificate"),
        ("ca", &ca.pem()[..200], "n1.ca is cut short"),
        ("key", &other.certificates, "n1.key holds no private key"),
        ("key", &other.key, "n1.key is not that of"),
    ] {
        let mut cluster = secured(1, &ca);
        let node = &mut cluster.nodes[0];
        std::fs::write(file(node, ending), text).unwrap();
        node.start();
        let (status, log) = node.ends();
        assert!(status.code() == Some(1) && log.contains(said), "{log}");
    }
}

#[test]
fn a_port_that_is_named_with_both_schemes_serves_both() {
    let ca = Ca::new("ca");
    let mut cluster = secured(1, &ca);
    let url = cluster.nodes[0].endpoint.clone();
    cluster.nodes[0].add(&format!("--listen-client-urls={url},{}", url.replace("https", "http")));
    cluster.start();
    answers(connect(&url)).unwrap();
    served(&url, &ca.client(Some(&ca.issue(|_| {})), &TLS13)).unwrap();
    assert!(cluster.nodes[0].killed().contains("is served without TLS, although a certificate is configured"));
}

#[test]
fn a_socket_takes_the_place_of_a_dead_one_and_of_nothing_else() {
    let mut cluster = Cluster::new(1);
    let mut second = Cluster::new(1);
    let socket = cluster.directory().join("socket");
    let other = cluster.directory().join("other");
    std::fs::write(&other, "text").unwrap();
    cluster.nodes[0].add(&format!("--listen-client-urls=unix://{}", socket.display()));
    cluster.start();
    cluster.nodes[0].kill();
    cluster.start();
    for taken in [&socket, &other] {
        second.nodes[0].add(&format!("--listen-client-urls=unix://{}", taken.display()));
        second.nodes[0].start();
        assert!(second.nodes[0].ends().1.contains("choose a path that is free"));
    }
    answers(UnixStream::connect(&socket).unwrap()).unwrap();
    assert_eq!(std::fs::read(other).unwrap(), b"text");
}
