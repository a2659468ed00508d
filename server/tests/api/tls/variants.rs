//! Generates unusual certificates and keys, mostly with OpenSSL, and checks that Evenkeel and etcd accept the same ones.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use rcgen::date_time_ymd;
use rustls::version::{TLS12, TLS13};

use super::pki::{Ca, Identity};
use super::{file, give, secured, served};
use crate::support::{self, Cluster};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Accepted {
    Both,
    Neither,
    /// The documented differences.
    OnlyEtcd,
    OnlyEvenkeel,
}

use Accepted::*;

const P256: &str = "-newkey ec -pkeyopt ec_paramgen_curve:P-256";

/// Each variant is a chain from the CA in the file to the client's certificate. A certificate is described by words: an
/// extension such as `keyUsage=keyCertSign`, `v1`, `key:ARGUMENTS`, or an option of `openssl x509`.
#[rustfmt::skip]
const CHAINS: &[(&[&str], Accepted)] = &[
    (&["", ""], Both),
    (&["", "v1"], Both),
    (&["v1", "v1"], Both),
    (&["", "", "v1"], Both),
    (&["", "basicConstraints=critical,CA:TRUE"], Both),
    (&["", "basicConstraints=CA:FALSE,pathlen:0"], Both),
    (&["", "basicConstraints=DER:30:03:01:01:00"], Both),
    (&["", "basicConstraints=CA:FALSE", ""], Neither),
    (&["", "v1", ""], Neither),
    (&["basicConstraints=CA:FALSE", ""], Neither),
    (&["basicConstraints=CA:TRUE,pathlen:0", ""], Both),
    (&["basicConstraints=CA:TRUE,pathlen:0", "", ""], Neither),
    (&["keyUsage=digitalSignature", ""], Neither),
    (&["", "keyUsage=critical,keyEncipherment"], Both),
    (&["", "extendedKeyUsage=anyExtendedKeyUsage"], Both),
    (&["", "extendedKeyUsage=critical,clientAuth,1.2.3.4"], Both),
    (&["", "extendedKeyUsage=serverAuth"], Neither),
    (&["", "extendedKeyUsage=serverAuth", ""], Neither),
    (&["", "1.2.3.4=ASN1:NULL"], Both),
    (&["", "1.2.3.4=critical,ASN1:NULL"], Neither),
    (&["", "certificatePolicies=critical,1.2.3.4"], Both),
    (&["", "certificatePolicies=critical,2.5.29.32.0", "certificatePolicies=1.2.3.4"], Both),
    (&["", "certificatePolicies=1.2.3.4 policyConstraints=critical,requireExplicitPolicy:0 inhibitAnyPolicy=critical,0", "certificatePolicies=1.2.3.4"], Both),
    (&["", "certificatePolicies=1.2.3.4 policyConstraints=critical,requireExplicitPolicy:0", "certificatePolicies=1.2.3.5"], Neither),
    (&["", "certificatePolicies=1.2.3.4 policyMappings=critical,1.2.3.4:1.2.3.5", "certificatePolicies=1.2.3.5"], Both),
    (&["", "subjectAltName=critical,DNS:under_score.example,DNS:*.*.example,email:a@b.example"], Both),
    (&["", "crlDistributionPoints=critical,URI:http://ca.example/crl"], Both),
    (&["nameConstraints=critical,permitted;URI:example.org", "subjectAltName=URI:spiffe://example.org/app"], Both),
    (&["nameConstraints=critical,permitted;URI:example.org", "subjectAltName=URI:spiffe://example.com/app"], Neither),
    (&["nameConstraints=critical,permitted;URI:.example.org", "subjectAltName=URI:spiffe://eu.example.org/app"], Both),
    (&["nameConstraints=critical,permitted;URI:example.org", "subjectAltName=URI:spiffe://eu.example.org/app"], Both),
    (&["nameConstraints=critical,permitted;URI:example.org", "subjectAltName=URI:spiffe://badexample.org/app"], Neither),
    (&["", "nameConstraints=excluded;URI:example.org", "subjectAltName=URI:spiffe://eu.example.org/app"], Neither),
    (&["nameConstraints=critical,permitted;email:example.org", "subjectAltName=email:app@eu.example.org"], Both),
    (&["nameConstraints=critical,excluded;email:example.org", "subjectAltName=email:app@eu.example.org"], Neither),
    (&["nameConstraints=critical,permitted;DNS:example.org", "subjectAltName=DNS:*.example.org,IP:10.0.0.1"], Both),
    (&["nameConstraints=critical,permitted;DNS:.example.org", "subjectAltName=DNS:a.example.org"], Both),
    (&["nameConstraints=critical,permitted;DNS:example.org", ""], Both),
    (&["", "nameConstraints=permitted;DNS:example.org", "subjectAltName=DNS:example.com"], Neither),
    (&["nameConstraints=critical,excluded;DNS:example.org", "subjectAltName=DNS:a.example.org"], Neither),
    (&["nameConstraints=critical,permitted;email:example.org", "subjectAltName=email:app@example.org"], Both),
    (&["nameConstraints=critical,permitted;IP:10.0.0.0/255.0.0.0", "subjectAltName=IP:10.1.2.3"], Both),
    (&["nameConstraints=critical,permitted;IP:10.0.0.0/255.0.0.0", "subjectAltName=IP:11.1.2.3"], Neither),
    (&["", "-set_serial 0"], Both),
    (&["", "-set_serial 0x0102030405060708090a0b0c0d0e0f101112131415161718"], Both),
    (&["", "-set_serial -5"], OnlyEvenkeel),
    (&["", "-days 36500"], Both),
    (&["", "-days -1"], Neither),
    (&["-days -1", ""], Neither),
    (&["", "-sha512"], Both),
    (&["key:-newkey,ec,-pkeyopt,ec_paramgen_curve:P-521", "key:-newkey,ec,-pkeyopt,ec_paramgen_curve:P-521"], Both),
    (&["key:-newkey,ec,-pkeyopt,ec_paramgen_curve:P-224", ""], Both),
    (&["key:-newkey,ed25519", "key:-newkey,ed25519"], Both),
    (&["key:-newkey,rsa:2048,-pkeyopt,rsa_keygen_pubexp:3", "key:-newkey,rsa:2048"], Both),
    (&["key:-newkey,rsa:2048", "-sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:digest"], Both),
    (&["-sha1", ""], Both),
    (&["", "-sha1"], Neither),
    (&["key:-newkey,rsa:1024", ""], OnlyEtcd),
];

/// Runs OpenSSL in `directory`, and returns its output.
fn openssl(directory: &Path, arguments: &str) -> String {
    let output = support::run(Command::new("openssl").current_dir(directory).args(arguments.split_whitespace()));
    assert!(output.status.success(), "openssl {arguments}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

fn has_openssl() -> bool {
    let is_found = Command::new("openssl").arg("version").output().is_ok_and(|it| it.stdout.starts_with(b"OpenSSL 3"));
    is_found || {
        support::skip("OpenSSL 3 is not installed");
        false
    }
}

/// Creates a chain. Returns its CA, and the client's identity with the intermediates. `mask` selects the string types.
fn generate(directory: &Path, name: &str, chain: &[&str], mask: &str) -> (String, Identity) {
    std::fs::write(directory.join("config"), format!("[req]\ndistinguished_name=dn\nstring_mask={mask}\n[dn]\n"))
        .unwrap();
    let mut certificates = Vec::new();
    for (at, description) in chain.iter().enumerate() {
        let words = Vec::from_iter(description.split_whitespace());
        let key =
            words.iter().find_map(|word| word.strip_prefix("key:")).map_or(P256.into(), |key| key.replace(',', " "));
        let (mut extensions, options): (Vec<&str>, Vec<&str>) = words
            .iter()
            .filter(|word| !word.starts_with("key:") && **word != "v1")
            .partition(|word| word.contains('='));
        if at + 1 < chain.len() && !description.contains("basicConstraints") {
            extensions.push("basicConstraints=critical,CA:TRUE");
        }
        std::fs::write(directory.join("extensions"), extensions.join("\n")).unwrap();
        let extensions = if words.contains(&"v1") { "" } else { "-extfile extensions" };
        let signer = at.checked_sub(1).map_or("-key 0.key".into(), |ca| format!("-CA {ca}.crt -CAkey {ca}.key"));
        let suffix = if at + 1 < chain.len() { format!("-ca{at}") } else { String::new() };
        openssl(
            directory,
            &format!(
                "req -new -utf8 -config config {key} -nodes -subj /CN={name}{suffix} -keyout {at}.key -out request"
            ),
        );
        openssl(directory, &format!("x509 -req -in request {signer} {extensions} {} -out {at}.crt", options.join(" ")));
        certificates.insert(0, std::fs::read_to_string(directory.join(format!("{at}.crt"))).unwrap());
    }
    let key = std::fs::read_to_string(directory.join(format!("{}.key", chain.len() - 1))).unwrap();
    (certificates.pop().unwrap(), Identity { certificates: certificates.concat(), key })
}

/// Returns Evenkeel and etcd, each as one member with mutual TLS that has not started.
fn both(ca: &Ca, etcd: PathBuf) -> [Cluster; 2] {
    let mut both = [secured(1, ca), secured(1, ca)];
    both[1].nodes[0].program = etcd;
    both
}

#[test]
fn client_certificates_are_accepted_as_by_etcd() {
    let (Some(etcd), true) = (support::reference("etcd"), has_openssl()) else { return };
    let ca = Ca::new("ca");
    let directory = tempfile::tempdir().unwrap();
    let mut variants = Vec::new();
    for (number, (chain, accepted)) in CHAINS.iter().enumerate() {
        variants.push((
            format!("{chain:?}"),
            generate(directory.path(), &format!("app{number}.prod"), chain, "utf8only"),
            *accepted,
        ));
    }
    for mask in ["MASK:0x4", "MASK:0x800"] {
        variants.push((mask.into(), generate(directory.path(), &format!("zoë_{}", mask.len()), &["", ""], mask), Both));
    }
    for (from, until) in [(1950, 2049), (1900, 2050), (1, 9999)] {
        let valid = |it: &mut rcgen::CertificateParams| {
            (it.not_before, it.not_after) = (date_time_ymd(from, 1, 1), date_time_ymd(until, 12, 31))
        };
        let old = Ca::odd(&format!("since {from}"), valid);
        variants.push((format!("{from} to {until}"), (old.pem(), old.issue(valid)), Both));
    }
    let trusted = String::from_iter(variants.iter().map(|(_, (ca, _), _)| &ca[..])) + &ca.pem();
    let mut servers = both(&ca, etcd);
    for server in &mut servers {
        std::fs::write(file(&server.nodes[0], "ca"), &trusted).unwrap();
        server.start();
    }
    let mut wrong = Vec::new();
    for ((name, (_, identity), expected), version) in variants.iter().flat_map(|it| [(it, &TLS12), (it, &TLS13)]) {
        let client = ca.client(Some(identity), version);
        let found = match servers.each_ref().map(|server| served(&server.nodes[0].endpoint, &client).is_ok()) {
            [true, true] => Both,
            [false, false] => Neither,
            [false, true] => OnlyEtcd,
            [true, false] => OnlyEvenkeel,
        };
        wrong.extend(
            (found != *expected)
                .then(|| format!("{name} with {:?}: {found:?} instead of {expected:?}", version.version)),
        );
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn a_common_name_of_any_string_type_identifies_the_client() {
    if !has_openssl() {
        return;
    }
    let ca = Ca::new("ca");
    let directory = tempfile::tempdir().unwrap();
    let clients =
        ["MASK:0x4", "MASK:0x800", "utf8only"].map(|mask| generate(directory.path(), "zoë_1", &["", ""], mask));
    let mut cluster = secured(1, &ca);
    std::fs::write(file(&cluster.nodes[0], "ca"), String::from_iter(clients.iter().map(|(ca, _)| &ca[..])) + &ca.pem())
        .unwrap();
    cluster.nodes[0].add("--client-cert-allowed-cn=zoë_1");
    cluster.start();
    for (_, identity) in &clients {
        served(&cluster.nodes[0].endpoint, &ca.client(Some(identity), &TLS13)).unwrap();
    }
}

#[test]
fn a_key_is_read_whatever_its_label_and_its_surroundings() {
    let (Some(etcd), true) = (support::reference("etcd"), has_openssl()) else { return };
    let ca = Ca::new("ca");
    let directory = tempfile::tempdir().unwrap();
    for (key, convert, label, written) in [
        ("key:-newkey,rsa:2048", "rsa -traditional", "RSA PRIVATE", "PRIVATE"),
        ("key:-newkey,rsa:2048", "pkey", "PRIVATE", "RSA PRIVATE"),
        ("", "ec", "EC PRIVATE", "PRIVATE"),
        ("", "pkey -text", "PRIVATE", "ECDSA PRIVATE"),
    ] {
        let (_, mut identity) = generate(directory.path(), "member", &["", key], "utf8only");
        let key =
            openssl(directory.path(), &format!("{convert} -in 1.key")).replace(label, written).replace('\n', " \r\n");
        identity.key = openssl(directory.path(), "ecparam -name prime256v1") + "Bag Attributes\n" + &key;
        for mut server in both(&ca, etcd.clone()) {
            give(&server.nodes[0], &identity);
            server.start();
        }
    }
}

#[test]
fn any_server_name_is_accepted_and_the_handshake_names_the_trusted_cas() {
    let (Some(etcd), true) = (support::reference("etcd"), has_openssl()) else { return };
    let ca = Ca::new("the CA of the clients");
    for mut server in both(&ca, etcd) {
        server.start();
        let node = &server.nodes[0];
        std::fs::write(file(node, "request"), "GET /version HTTP/1.0\r\n\r\n").unwrap();
        for name in ["localhost", "localhost:2379", "127.0.0.1", "[::1]:2379", "-a..b", "/run/etcd.sock"] {
            for version in ["-tls1_2", "-tls1_3"] {
                let mut client = Command::new("openssl");
                client.args([
                    "s_client",
                    "-ign_eof",
                    version,
                    "-servername",
                    name,
                    "-connect",
                    node.endpoint.trim_start_matches("https://"),
                ]);
                client.arg("-cert").arg(file(node, "crt")).arg("-key").arg(file(node, "key"));
                let output =
                    client.stdin(std::fs::File::open(file(node, "request")).unwrap()).stderr(Stdio::null()).output();
                let output = String::from_utf8_lossy(&output.unwrap().stdout).into_owned();
                let hints =
                    output.split_once("Acceptable client certificate CA names\n").map(|(_, rest)| rest.lines().next());
                assert!(output.contains("etcdserver"), "{name} {version}: {output}");
                assert!(hints.flatten().is_some_and(|line| line.ends_with("the CA of the clients")), "{output}");
            }
        }
    }
}
