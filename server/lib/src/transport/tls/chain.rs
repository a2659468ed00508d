//! Verifies that a certificate chains to a trusted CA.
//!
//! AWS-LC validates the path ([`evenkeel_x509`]). It is as tolerant as Go about encodings, certificate versions and
//! extensions, and it enforces the CA's own constraints and validity period. This module adds what depends on the
//! configuration or on Go's rules: a certificate that is itself in the CA file is trusted, every certificate of the chain
//! must permit the extended key usage and must not be revoked, and weak signatures are rejected.
//!
//! A CA that was renewed, cross-signed or given a new key has several certificates. As in Go, names and signatures alone
//! decide which of them form a path, and one valid path is enough. The search starts at the trust anchor, so it never
//! computes with a key that an unknown client has chosen.
//!
//! A path ends at the first certificate of the CA file, but a revocation above that certificate must count too. A certificate
//! below a revoked CA is therefore no trust anchor. It remains an intermediate, because the CA may have been issued again.

use std::collections::{BTreeSet, VecDeque};

use evenkeel_x509::{Error, is_signed_by, verify_path};
use rustls::pki_types::{CertificateDer, UnixTime};
use x509_parser::oid_registry as oid;
use x509_parser::prelude::{X509Certificate, X509Version};
use x509_parser::public_key::PublicKey;
use x509_parser::signature_algorithm::SignatureAlgorithm;

use super::certificate::{self, is_current, same_name};
use super::revoked::Revoked;

const UNKNOWN: &str = "certificate signed by unknown authority";
const MAY_NOT_SIGN: &str = "certificate is not authorized to sign other certificates";
/// The minimum size of a CA's RSA key.
const RSA_BITS_MIN: usize = 2048;
/// The maximum number of certificates that a peer may send in addition to its own.
const INTERMEDIATES_MAX: usize = 32;
/// The number of signature checks after which the search below one trust anchor ends. CAs that have signed each other
/// can form very many paths.
const SIGNATURES_MAX: usize = 100;

/// The role in which a certificate is presented.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Role {
    Client,
    Server,
}

/// The inputs against which a certificate is verified.
pub struct Rules<'a> {
    /// The certificates of the CA file.
    pub trusted: &'a [CertificateDer<'a>],
    /// The revocation lists.
    pub revoked: &'a Revoked,
    /// The role in which the certificate is presented.
    pub role: Role,
    /// The time of the verification.
    pub now: UnixTime,
}

/// A certificate that may be part of a path.
struct Link<'a> {
    der: &'a [u8],
    parsed: X509Certificate<'a>,
}

impl Link<'_> {
    /// Whether this certificate names the first CA of `path` as its issuer, and would not close a loop.
    fn may_extend(&self, path: &[&Link<'_>]) -> bool {
        same_name(self.parsed.issuer(), path[0].parsed.subject()) && path.iter().all(|ca| ca.owner() != self.owner())
    }

    /// Returns the subject, the key and the alternative names, by which Go recognizes a loop.
    fn owner(&self) -> [&[u8]; 3] {
        let names = self.parsed.extensions().iter().find(|it| it.oid == oid::OID_X509_EXT_SUBJECT_ALT_NAME);
        [self.parsed.subject().as_raw(), self.parsed.public_key().raw, names.map_or(&[][..], |it| it.value)]
    }
}

/// The reason why a path was rejected. The least one belongs to the path that was most likely intended.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Objection {
    /// AWS-LC accepts the path, but a rule of this module does not.
    Forbidden(String),
    Invalid(String),
    BadSignature(String),
    NoPath,
}

impl Objection {
    fn invalid(anchor: &Link<'_>, why: &str) -> Objection {
        Objection::Invalid(format!("the chain to {} is not valid: {why}", anchor.parsed.subject()))
    }

    fn bad_signature(anchor: &Link<'_>) -> Objection {
        Objection::BadSignature(format!("{UNKNOWN} ({})", Objection::invalid(anchor, "signature failure").into_text()))
    }

    fn into_text(self) -> String {
        match self {
            Objection::Forbidden(text) | Objection::Invalid(text) | Objection::BadSignature(text) => text,
            Objection::NoPath => UNKNOWN.into(),
        }
    }
}

impl Rules<'_> {
    /// Verifies `der`, which was presented with the intermediate certificates `others`. The error is a message for
    /// operators, in Go's words where Go has the same error.
    pub fn verify(&self, der: &CertificateDer<'_>, others: &[CertificateDer<'_>]) -> Result<(), String> {
        let anchor = self.find_anchor(der, others)?;
        if self.revoked.is_empty() {
            return Ok(());
        }
        let others = &others[..others.len().min(INTERMEDIATES_MAX)];
        let affected = self.affected_by_revocation(others);
        let Some((_, why)) = affected.iter().find(|(der, _)| *der == anchor) else { return Ok(()) };
        let (trusted, mut intermediates): (Vec<_>, Vec<_>) =
            self.trusted.iter().cloned().partition(|known| affected.iter().all(|(der, _)| *der != &known[..]));
        intermediates.extend_from_slice(others);
        intermediates.retain(|der| certificate::parse(der).is_ok_and(|it| it.is_ca() && !self.revoked.contains(&it)));
        Rules { trusted: &trusted, ..*self }.find_anchor(der, &intermediates).map(drop).map_err(|_| why.clone())
    }

    /// Returns the certificates of the CA file and of `others` that are revoked or below a revoked one, each with the reason.
    fn affected_by_revocation<'c>(&'c self, others: &'c [CertificateDer<'c>]) -> Vec<(&'c [u8], String)> {
        let known = self.trusted.iter().chain(others).filter_map(|der| Some((&der[..], certificate::parse(der).ok()?)));
        let (revoked, mut rest): (Vec<_>, Vec<_>) = known.partition(|(_, it)| self.revoked.contains(it));
        let mut affected = Vec::new();
        for (der, ca) in revoked {
            let why = format!("certificate serial {:x} is revoked (CA {})", ca.serial, ca.subject());
            let mut pending = vec![(der, ca)];
            while let Some((issuer_der, issuer)) = pending.pop() {
                // A root does not depend on another certificate for its key, such as a cross-signed one.
                pending.extend(rest.extract_if(.., |(der, it)| {
                    same_name(it.issuer(), issuer.subject())
                        && is_signed_by(der, issuer_der)
                        && !(same_name(it.issuer(), it.subject()) && is_signed_by(der, der))
                }));
                affected.push((issuer_der, why.clone()));
            }
        }
        affected
    }

    /// Returns a certificate of the CA file to which `der` has a valid path.
    fn find_anchor(&self, der: &CertificateDer<'_>, others: &[CertificateDer<'_>]) -> Result<&[u8], String> {
        let leaf = certificate::parse(der)?;
        self.check_certificate(&leaf)?;
        if let Some(itself) = self.trusted.iter().find(|known| *known == der) {
            return Ok(&itself[..]);
        }
        if INTERMEDIATES_MAX < others.len() {
            return Err(format!("the chain has more than {INTERMEDIATES_MAX} intermediate certificates"));
        }
        let mut intermediates: Vec<Link<'_>> = Vec::new();
        for der in others {
            if intermediates.iter().all(|known| known.der != &der[..]) {
                intermediates.push(Link { der, parsed: certificate::parse(der)? });
            }
        }
        // Unusable certificates are tried last, and only serve to explain a rejection.
        intermediates.sort_by_cached_key(|it| self.check_certificate(&it.parsed).is_err());
        let leaf = Link { der, parsed: leaf };
        let mut objections = Vec::new();
        for der in self.trusted {
            let Ok(parsed) = certificate::parse(der) else { continue };
            match self.search(&leaf, &intermediates, &Link { der, parsed }) {
                Ok(()) => return Ok(&der[..]),
                Err(objection) => objections.push(objection),
            }
        }
        Err(objections.into_iter().min().unwrap_or(Objection::NoPath).into_text())
    }

    /// Searches for a valid path from `anchor` down to `leaf`. It reaches every CA once before it tries other paths to them.
    fn search<'c>(&self, leaf: &Link<'c>, intermediates: &[Link<'c>], anchor: &Link<'c>) -> Result<(), Objection> {
        // Each path lists its CAs from the lowest one to the anchor.
        let mut paths = VecDeque::from([vec![anchor]]);
        let mut signatures = 0;
        let mut objection = Objection::NoPath;
        let mut reached = BTreeSet::new();
        while let Some(path) = paths.pop_front() {
            if SIGNATURES_MAX <= signatures {
                let why = "signature check attempts limit reached; send fewer intermediate certificates";
                return Err(objection.min(Objection::invalid(anchor, why)));
            }
            if leaf.may_extend(&path) {
                signatures += path.len();
                let Err(found) = self.check_path(leaf, &path) else { return Ok(()) };
                objection = objection.min(found);
            }
            for next in intermediates.iter().filter(|next| next.may_extend(&path)) {
                signatures += 1;
                let longer = [&[next], &path[..]].concat();
                match is_signed_by(next.der, path[0].der) {
                    true if reached.insert(next.owner()) => paths.push_front(longer),
                    true => paths.push_back(longer),
                    false => objection = objection.min(Objection::bad_signature(anchor)),
                }
            }
        }
        Err(objection)
    }

    fn check_path<'c>(&self, leaf: &Link<'c>, path: &[&Link<'c>]) -> Result<(), Objection> {
        let (anchor, intermediates) = path.split_last().expect("a path has an anchor");
        let intermediates = Vec::from_iter(intermediates.iter().map(|it| it.der));
        let mut cas = path.iter().map(|it| &it.parsed);
        Err(match verify_path(leaf.der, &intermediates, anchor.der, self.now.as_secs() as i64) {
            Ok(()) => return self.check_chain(&leaf.parsed, cas).map_err(Objection::Forbidden),
            Err(Error::NotACa) => Objection::invalid(anchor, MAY_NOT_SIGN),
            Err(Error::Invalid(why)) => Objection::invalid(anchor, why),
            Err(Error::BadSignature) => Objection::bad_signature(anchor),
            // AWS-LC does not consider such a CA as an issuer.
            Err(Error::UnknownIssuer) if cas.any(lacks_certificate_signing) => Objection::invalid(anchor, MAY_NOT_SIGN),
            Err(Error::UnknownIssuer) => Objection::NoPath,
        })
    }

    /// Checks the CAs of a valid path, from the issuer of `leaf` to the trust anchor.
    fn check_chain<'c, 'd: 'c>(
        &self,
        mut issued: &'c X509Certificate<'d>,
        cas: impl Iterator<Item = &'c X509Certificate<'d>>,
    ) -> Result<(), String> {
        for (below, ca) in (0..).zip(cas) {
            // AWS-LC does not apply the path length of a self-signed CA.
            let may_sign = match ca.basic_constraints() {
                Ok(Some(it)) => it.value.ca && it.value.path_len_constraint.is_none_or(|max| below <= max),
                _ => ca.version() == X509Version::V1,
            };
            let checked = if may_sign { self.check_certificate(ca) } else { Err(MAY_NOT_SIGN.into()) };
            checked.and_then(|()| check_strength(issued, ca)).map_err(|why| format!("{why} (CA {})", ca.subject()))?;
            issued = ca;
        }
        Ok(())
    }

    /// Checks what every certificate in a chain must satisfy: validity period, revocation and extended key usage.
    fn check_certificate(&self, certificate: &X509Certificate<'_>) -> Result<(), String> {
        if !is_current(certificate, self.now) {
            let from = certificate.validity().not_before;
            let until = certificate.validity().not_after;
            return Err(format!("certificate has expired or is not yet valid: it is valid from {from} to {until}"));
        }
        if self.revoked.contains(certificate) {
            return Err(format!("certificate serial {:x} is revoked", certificate.serial));
        }
        let missing = match (certificate.extended_key_usage().map_err(|_| "malformed certificate")?, self.role) {
            (Some(may), Role::Client) if !may.value.any && !may.value.client_auth => "clientAuth",
            (Some(may), Role::Server) if !may.value.any && !may.value.server_auth => "serverAuth",
            _ => return Ok(()),
        };
        Err(format!("certificate specifies an incompatible key usage: it lacks the extended key usage {missing}"))
    }
}

fn lacks_certificate_signing(ca: &X509Certificate<'_>) -> bool {
    ca.key_usage().is_ok_and(|usage| usage.is_some_and(|usage| !usage.value.key_cert_sign()))
}

/// Rejects a signature of `ca` on `issued` that could be forged.
fn check_strength(issued: &X509Certificate<'_>, ca: &X509Certificate<'_>) -> Result<(), String> {
    let strong = [
        oid::OID_PKCS1_SHA256WITHRSA,
        oid::OID_PKCS1_SHA384WITHRSA,
        oid::OID_PKCS1_SHA512WITHRSA,
        oid::OID_SIG_ECDSA_WITH_SHA256,
        oid::OID_SIG_ECDSA_WITH_SHA384,
        oid::OID_SIG_ECDSA_WITH_SHA512,
        oid::OID_SIG_ED25519,
    ];
    let strong_hashes = [oid::OID_NIST_HASH_SHA256, oid::OID_NIST_HASH_SHA384, oid::OID_NIST_HASH_SHA512];
    let is_strong = match SignatureAlgorithm::try_from(&issued.signature_algorithm) {
        Ok(SignatureAlgorithm::RSASSA_PSS(parameters)) => strong_hashes.contains(parameters.hash_algorithm_oid()),
        _ => strong.contains(&issued.signature_algorithm.algorithm),
    };
    if !is_strong {
        return Err("insecure algorithm: a signature must use SHA-256, SHA-384, SHA-512 or Ed25519".into());
    }
    match ca.public_key().parsed() {
        Ok(PublicKey::RSA(key)) if key.key_size() < RSA_BITS_MIN => {
            Err(format!("insecure algorithm: an RSA key must have at least {RSA_BITS_MIN} bits"))
        }
        _ => Ok(()),
    }
}
