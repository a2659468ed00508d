//! Whether a certificate leads to a trusted CA, by Go's rules.
//!
//! Building and verifying chains is webpki's business. Go takes certificates that webpki does not, and so do we:
//!
//! - one that stands in the CA file itself, as when a single self-signed certificate serves for everything;
//! - one of X.509 version 1, which `openssl x509 -req` makes unless it is given extensions. A CA in the file must have signed it;
//! - one for "any" purpose.
//!
//! And where webpki takes a CA in the file at its word, Go holds it to what it says of itself: that it may sign, for which purpose,
//! through how many others, and until when.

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

/// As what a certificate is shown.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Role {
    Client,
    Server,
}

/// What a certificate is held against.
pub struct Rules<'a> {
    /// The CA file.
    pub trusted: &'a [CertificateDer<'a>],
    /// The revocation lists.
    pub revoked: &'a Revoked,
    /// The signatures that count.
    pub algorithms: &'a [&'a dyn SignatureVerificationAlgorithm],
    /// As what it is shown,
    pub role: Role,
    /// and when.
    pub now: UnixTime,
}

impl Rules<'_> {
    /// Judges `der`, which came with `others`. The error is for an operator.
    pub fn verify(&self, der: &CertificateDer<'_>, others: &[CertificateDer<'_>]) -> Result<(), String> {
        let shown = certificate::parse(der)?;
        self.holds(&shown).map_err(|why| format!("it {why}"))?;
        if self.trusted.contains(der) {
            return Ok(());
        }
        let cas: Vec<_> = self.trusted.iter().filter_map(|der| Some((der, certificate::parse(der).ok()?))).collect();
        // Of a CA that was renewed, the file may hold several certificates: one that may sign is enough.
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
            .unwrap_or_else(|| Err(format!("{UNKNOWN}: the issuer of one of version 1 must be in the CA file")));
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
                webpki::Error::CaUsedAsEndEntity => "it says CA:TRUE, and is not in the CA file".to_owned(),
                error => format!("its chain is not valid: {error}"),
            })
        })
    }

    /// What is asked of each certificate of a chain.
    fn holds(&self, certificate: &X509Certificate<'_>) -> Result<(), String> {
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

    /// And of a CA with so many others `below` it.
    fn may_sign(&self, ca: &X509Certificate<'_>, below: u32) -> Result<(), String> {
        let is_ca = match ca.basic_constraints() {
            Ok(Some(it)) => it.value.ca && it.value.path_len_constraint.is_none_or(|most| below <= most),
            Ok(None) => ca.version() == X509Version::V1,
            Err(_) => false,
        };
        let signs = ca.key_usage().is_ok_and(|usage| usage.is_none_or(|it| it.value.key_cert_sign()));
        let judged = if is_ca && signs {
            self.holds(ca)
        } else {
            Err("may not sign it, by its basic constraints or key usage".into())
        };
        judged.map_err(|why| format!("{} {why}", ca.subject()))
    }
}

/// Leaves purposes to [`Rules::holds`].
struct AnyPurpose;

impl ExtendedKeyUsageValidator for AnyPurpose {
    fn validate(&self, mut purposes: KeyPurposeIdIter<'_, '_>) -> Result<(), webpki::Error> {
        purposes.try_for_each(|purpose| purpose.map(drop))
    }
}

/// Whether the key of `signer` made this signature, by one of these algorithms.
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
