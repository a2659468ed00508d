//! Verifies that a certificate chains to a trusted CA, following Go's rules.
//!
//! webpki builds and verifies the chains. Like Go, this module also accepts some certificates that webpki rejects:
//! - a certificate that is itself in the CA file, as when a single self-signed certificate is used for everything;
//! - an X.509 version 1 certificate, which `openssl x509 -req` creates unless it is given extensions. It must be signed
//!   directly by a CA in the file;
//! - a certificate with the extended key usage "any".
//!
//! webpki trusts a CA in the file unconditionally. Like Go, this module also enforces that CA's own constraints: its
//! permission to sign certificates, extended key usage, path length and validity period.

use std::cell::Cell;

use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer, UnixTime};
use webpki::{
    EndEntityCert, ExtendedKeyUsageValidator, KeyPurposeIdIter, RawPublicKeyEntity, VerifiedPath,
    anchor_from_trusted_cert,
};
use x509_parser::prelude::{X509Certificate, X509Version};

use super::certificate::{self, is_current};
use super::revoked::Revoked;

const UNKNOWN: &str = "it is signed by an unknown authority";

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
    /// The accepted signature algorithms.
    pub algorithms: &'a [&'a dyn SignatureVerificationAlgorithm],
    /// The role in which the certificate is presented.
    pub role: Role,
    /// The time of the verification.
    pub now: UnixTime,
}

impl Rules<'_> {
    /// Verifies `der`, which was presented with the intermediate certificates `others`. The error is a message for
    /// operators.
    pub fn verify(&self, der: &CertificateDer<'_>, others: &[CertificateDer<'_>]) -> Result<(), String> {
        let shown = certificate::parse(der)?;
        self.check_certificate(&shown).map_err(|why| format!("it {why}"))?;
        if self.trusted.contains(der) {
            return Ok(());
        }
        let cas: Vec<_> = self.trusted.iter().filter_map(|der| Some((der, certificate::parse(der).ok()?))).collect();
        // The file may contain several certificates of a renewed CA. It is enough that one of them may sign.
        let any_may_sign = |is_issuer: &dyn Fn(&CertificateDer<'_>, &X509Certificate<'_>) -> bool, below| {
            cas.iter().filter(|(der, ca)| is_issuer(der, ca)).map(|(_, ca)| self.may_sign(ca, below)).reduce(Result::or)
        };
        if shown.version() == X509Version::V1 && shown.extensions().is_empty() {
            let (message, signature) = (shown.tbs_certificate.as_ref(), &shown.signature_value.data);
            return any_may_sign(
                &|_, ca| {
                    ca.subject().as_raw() == shown.issuer().as_raw()
                        && has_signed(ca, self.algorithms, message, signature)
                },
                0,
            )
            .unwrap_or_else(|| {
                Err(format!("{UNKNOWN}: the issuer of an X.509 v1 certificate must be in the CA file"))
            });
        }
        let anchors: Vec<_> = cas.iter().filter_map(|(der, _)| anchor_from_trusted_cert(der).ok()).collect();
        let may_all_sign = |path: &VerifiedPath<'_>| {
            let mut below = 0;
            for ca in path.intermediate_certificates() {
                self.may_sign(&certificate::parse(&ca.der())?, below)?;
                below += 1;
            }
            any_may_sign(&|der, _| anchor_from_trusted_cert(der).as_ref() == Ok(path.anchor()), below)
                .unwrap_or_else(|| Err(UNKNOWN.to_owned()))
        };
        let objection = Cell::new(None);
        let judge = |path: &VerifiedPath<'_>| {
            may_all_sign(path).map_err(|why| {
                objection.set(Some(why));
                webpki::Error::UnknownIssuer
            })
        };
        let verified = EndEntityCert::try_from(der).and_then(|shown| {
            shown
                .verify_for_usage(self.algorithms, &anchors, others, self.now, AnyPurpose, None, Some(&judge))
                .map(drop)
        });
        verified.map_err(|error| {
            objection.take().unwrap_or_else(|| match error {
                webpki::Error::UnknownIssuer => UNKNOWN.to_owned(),
                webpki::Error::CaUsedAsEndEntity => {
                    "it is a CA certificate (CA:TRUE) and is not in the CA file".to_owned()
                }
                error => format!("its chain is not valid: {error}"),
            })
        })
    }

    /// Checks what every certificate in a chain must satisfy: validity period, revocation and extended key usage.
    fn check_certificate(&self, certificate: &X509Certificate<'_>) -> Result<(), String> {
        if !is_current(certificate, self.now) {
            let validity = certificate.validity();
            return Err(format!("has expired or is not yet valid ({} to {})", validity.not_before, validity.not_after));
        }
        if self.revoked.contains(certificate) {
            return Err(format!("is revoked (serial {:x})", certificate.serial));
        }
        match (certificate.extended_key_usage().map_err(|_| "is malformed")?.map(|it| it.value), self.role) {
            (Some(may), Role::Client) if !may.any && !may.client_auth => {
                Err("lacks the extended key usage clientAuth".into())
            }
            (Some(may), Role::Server) if !may.any && !may.server_auth => {
                Err("lacks the extended key usage serverAuth".into())
            }
            _ => Ok(()),
        }
    }

    /// Checks that `ca` may sign certificates when there are `below` intermediate CAs under it in the chain.
    fn may_sign(&self, ca: &X509Certificate<'_>, below: u32) -> Result<(), String> {
        let is_ca = match ca.basic_constraints() {
            Ok(Some(it)) => it.value.ca && it.value.path_len_constraint.is_none_or(|most| below <= most),
            Ok(None) => ca.version() == X509Version::V1,
            Err(_) => false,
        };
        let signs = ca.key_usage().is_ok_and(|usage| usage.is_none_or(|it| it.value.key_cert_sign()));
        let judged = if is_ca && signs {
            self.check_certificate(ca)
        } else {
            Err("may not sign it, according to its basic constraints or key usage".into())
        };
        judged.map_err(|why| format!("{} {why}", ca.subject()))
    }
}

/// Accepts any extended key usage, which [`Rules::check_certificate`] checks instead.
struct AnyPurpose;

impl ExtendedKeyUsageValidator for AnyPurpose {
    fn validate(&self, mut purposes: KeyPurposeIdIter<'_, '_>) -> Result<(), webpki::Error> {
        purposes.try_for_each(|purpose| purpose.map(drop))
    }
}

/// Returns whether the key of `signer` produced this signature with one of these algorithms.
pub fn has_signed(
    signer: &X509Certificate<'_>,
    algorithms: &[&dyn SignatureVerificationAlgorithm],
    message: &[u8],
    signature: &[u8],
) -> bool {
    let key = SubjectPublicKeyInfoDer::from(signer.public_key().raw);
    RawPublicKeyEntity::try_from(&key).is_ok_and(|key| {
        algorithms.iter().any(|algorithm| key.verify_signature(*algorithm, message, signature).is_ok())
    })
}
