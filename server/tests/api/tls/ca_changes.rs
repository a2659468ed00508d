//! Generates the certificates that renewals, cross-signing, key rollovers and revocations leave behind, and checks that
//! Evenkeel and etcd accept the same clients.
//!
//! etcd checks only the certificates that a client sends against a revocation list. It therefore serves as the reference
//! without a list, and does not get the revoked certificates at all.

use rand::SeedableRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand_xoshiro::SplitMix64;
use rcgen::{
    BasicConstraints, CertificateParams, CustomExtension, DnType, ExtendedKeyUsagePurpose, GeneralSubtree, IsCa,
    Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose, NameConstraints, date_time_ymd,
};
use rustls::version::TLS13;

use super::pki::{Ca, Identity};
use super::{file, refused, secured, served};
use crate::support;

/// Each owner has its own key, so a repeated name is a rollover. The last two owners are clients.
const OWNERS: [&str; 7] = ["root", "root", "partner", "issuing", "issuing", "client", "issuing"];
/// The owner and the signer of each CA certificate that a case may have. Repetitions are renewals.
#[rustfmt::skip]
const SIGNED: [(usize, usize); 16] = [
    (0, 0), (0, 0), (1, 1), (2, 2), (1, 0), (0, 1), (0, 2), (2, 0), (1, 2), (3, 0), (3, 0), (3, 1), (3, 2), (4, 1), (4, 3), (3, 4),
];
const REVOKED_SERIAL: u64 = 7;
const CASES_PER_ROUND: usize = 30;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Flaw {
    Expired,
    Revoked,
    NotACa,
    NoSigning,
    PathLength(u8),
    OnlyServers,
    OtherNames,
}

/// What a certificate's authority key identifier says.
#[derive(Clone, Copy, Debug)]
enum Hint {
    Absent,
    KeyId,
    OtherKeyId,
    OtherSerial,
}

#[derive(Debug)]
struct Certificate {
    owner: usize,
    signer: usize,
    flaw: Option<Flaw>,
    hint: Hint,
    is_in_file: bool,
}

fn one_in(count: usize, random: &mut SplitMix64) -> bool {
    Vec::from_iter(0..count).choose(random) == Some(&0)
}

impl Certificate {
    fn random(owner: usize, signer: usize, random: &mut SplitMix64) -> Certificate {
        use Flaw::*;
        let flaws =
            [Expired, Revoked, Revoked, NotACa, NoSigning, PathLength(0), PathLength(1), OnlyServers, OtherNames];
        Certificate {
            owner,
            signer,
            flaw: flaws.choose(random).copied().filter(|_| one_in(3, random)),
            hint: *[Hint::Absent, Hint::KeyId, Hint::OtherKeyId, Hint::OtherSerial].choose(random).unwrap(),
            is_in_file: one_in(if owner == signer { 2 } else { 20 }, random),
        }
    }

    fn pem(&self, case: usize, keys: &[KeyPair]) -> String {
        let [mut it, mut issuer] = [self.owner, self.signer].map(|owner| {
            let mut it = CertificateParams::new(Vec::from_iter((4 < owner).then(|| "app.example".to_owned()))).unwrap();
            it.distinguished_name.push(DnType::CommonName, format!("{}{case}", OWNERS[owner]));
            it.is_ca = if 4 < owner { IsCa::ExplicitNoCa } else { IsCa::Ca(BasicConstraints::Unconstrained) };
            it
        });
        it.use_authority_key_identifier_extension = matches!(self.hint, Hint::KeyId | Hint::OtherKeyId);
        match self.hint {
            Hint::OtherKeyId => issuer.key_identifier_method = KeyIdMethod::Sha512,
            Hint::OtherSerial => {
                it.custom_extensions
                    .push(CustomExtension::from_oid_content(&[2, 5, 29, 35], vec![0x30, 3, 0x82, 1, 99]));
            }
            Hint::Absent | Hint::KeyId => {}
        }
        match self.flaw {
            Some(Flaw::Expired) => it.not_after = date_time_ymd(2001, 1, 1),
            Some(Flaw::Revoked) => it.serial_number = Some(REVOKED_SERIAL.into()),
            Some(Flaw::NotACa) => it.is_ca = IsCa::ExplicitNoCa,
            Some(Flaw::NoSigning) => it.key_usages = vec![KeyUsagePurpose::DigitalSignature],
            Some(Flaw::PathLength(max)) => it.is_ca = IsCa::Ca(BasicConstraints::Constrained(max)),
            Some(Flaw::OnlyServers) => it.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth],
            Some(Flaw::OtherNames) => {
                let permitted_subtrees = vec![GeneralSubtree::DnsName("other.example".into())];
                it.name_constraints = Some(NameConstraints { permitted_subtrees, excluded_subtrees: Vec::new() });
            }
            None => {}
        }
        it.signed_by(&keys[self.owner], &Issuer::new(issuer, &keys[self.signer])).unwrap().pem()
    }
}

/// Returns a client's certificate, followed by those of some CAs.
fn random_case(random: &mut SplitMix64) -> Vec<Certificate> {
    let mut case = Vec::from(SIGNED.map(|(owner, signer)| Certificate::random(owner, signer, random)));
    case.shuffle(random);
    case.truncate(11);
    let owner = *[5, 5, 6].choose(random).unwrap();
    let signer = *[0, 1, 3, 3, 4].choose(random).unwrap();
    case.insert(0, Certificate { flaw: None, is_in_file: false, ..Certificate::random(owner, signer, random) });
    case
}

#[test]
fn clients_are_accepted_as_by_etcd_while_their_cas_change() {
    let Some(etcd) = support::reference("etcd") else { return };
    let ca = Ca::new("ca");
    let keys = OWNERS.map(|_| KeyPair::generate().unwrap());
    let rounds = support::differential_rounds();
    let mut accepted = 0;
    for seed in 0..rounds {
        let random = &mut SplitMix64::seed_from_u64(seed as u64);
        let mut files = [ca.pem(), ca.pem()];
        let mut lists = ca.revoke(1).pem().unwrap();
        let mut cases = Vec::new();
        for number in 0..CASES_PER_ROUND {
            let case = random_case(random);
            let mut sent = [String::new(), String::new()];
            for it in &case {
                let pem = it.pem(number, &keys);
                let [ours, etcds] = if it.is_in_file { &mut files } else { &mut sent };
                ours.push_str(&pem);
                match it.flaw {
                    Some(Flaw::Revoked) => {
                        lists +=
                            &Ca::new(&format!("{}{number}", OWNERS[it.signer])).revoke(REVOKED_SERIAL).pem().unwrap();
                    }
                    _ => etcds.push_str(&pem),
                }
            }
            cases.push((
                sent.map(|certificates| Identity { certificates, key: keys[case[0].owner].serialize_pem() }),
                case,
            ));
        }
        let mut servers = [secured(1, &ca), secured(1, &ca)];
        let list = file(&servers[0].nodes[0], "crl");
        std::fs::write(&list, lists).unwrap();
        servers[0].nodes[0].add(&format!("--client-crl-file={}", list.display()));
        servers[1].nodes[0].program = etcd.clone();
        for (server, trusted) in servers.iter_mut().zip(files) {
            std::fs::write(file(&server.nodes[0], "ca"), trusted).unwrap();
            server.start();
        }
        for (identities, case) in cases {
            let [ours, etcds] = [0, 1]
                .map(|at| served(&servers[at].nodes[0].endpoint, &ca.client(Some(&identities[at]), &TLS13)).is_ok());
            // A revocation also counts above an intermediate CA of the file, which `revoked_ca` tests.
            let may_be_stricter = case.iter().any(|it| it.flaw == Some(Flaw::Revoked))
                && case.iter().any(|it| it.is_in_file && it.owner != it.signer);
            assert!(ours == etcds || !ours && may_be_stricter, "seed {seed}: ours {ours}, etcd's {etcds}: {case:?}");
            accepted += usize::from(ours);
        }
    }
    println!("{accepted} of {} clients were accepted", rounds * CASES_PER_ROUND);
    assert!((20..80).contains(&(100 * accepted / rounds / CASES_PER_ROUND)), "the cases are one-sided");
}

#[test]
fn the_search_finds_the_valid_path_among_thousands_and_is_bounded() {
    let mut cas = vec![Ca::new("root")];
    let mut chain = String::new();
    for level in 0..15 {
        let name = format!("level{level}");
        let next = cas[level].intermediate(|it| {
            it.distinguished_name.push(DnType::CommonName, &name);
            it.not_after = date_time_ymd(2001, 1, 1);
        });
        chain += &(next.pem() + &next.reissued(&name, Some(&cas[level])));
        cas.push(next);
    }
    let mut cluster = secured(1, &cas[0]);
    cluster.start();
    let client = |ca: &Ca| {
        let Identity { certificates, key } = ca.issue(|_| {});
        cas[0].client(Some(&Identity { certificates: certificates + &chain, key }), &TLS13)
    };
    let url = cluster.nodes[0].endpoint.clone();
    served(&url, &client(&cas[15])).unwrap();
    refused(&mut cluster.nodes[0], &url, &client(&Ca::new("other")), "attempts limit reached");
}
