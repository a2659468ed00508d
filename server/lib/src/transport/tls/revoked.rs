//! Certificate revocation lists (CRLs).
//!
//! A serial number is unique only among the certificates of one issuer, so a revocation matches both (RFC 5280, 6.3.3). The
//! operator supplies the file, so the signatures and dates of its lists are not checked.

use std::collections::{BTreeMap, BTreeSet};

use rustls::pki_types::CertificateRevocationListDer;
use rustls::pki_types::pem::PemObject;
use x509_parser::asn1_rs::{Any, Oid, oid};
use x509_parser::prelude::{CertificateRevocationList, FromDer, GeneralName, RevokedCertificate, X509Certificate};

use super::certificate::{Name, normalized};
use super::reload;

/// The extension by which an entry of an indirect CRL names its issuer.
const CERTIFICATE_ISSUER: Oid<'static> = oid!(2.5.29.29);

/// The serial numbers of revoked certificates, by issuer.
#[derive(Debug, Default)]
pub struct Revoked(BTreeMap<Name, BTreeSet<Vec<u8>>>);

impl Revoked {
    /// Reads a file with one or more lists, in DER or PEM.
    pub fn read(path: &str) -> Result<Revoked, String> {
        let bytes = reload::read(path)?;
        let wrong = || format!("{path} is not a certificate revocation list in DER or PEM format");
        let lists: Result<Vec<_>, _> = CertificateRevocationListDer::pem_slice_iter(&bytes).collect();
        let lists = lists.map_err(|_| wrong())?;
        let der = if lists.is_empty() { bytes } else { lists.iter().flat_map(|list| list.to_vec()).collect() };
        let mut revoked = Revoked::default();
        let mut rest = &der[..];
        loop {
            let (after, list) = CertificateRevocationList::from_der(rest).map_err(|_| wrong())?;
            let mut serials = revoked.0.entry(normalized(list.issuer())).or_default();
            for entry in list.iter_revoked_certificates() {
                // The issuer also applies to the following entries.
                if let Some(issuer) = named_issuer(entry) {
                    serials = revoked.0.entry(issuer).or_default();
                }
                serials.insert(entry.serial().to_bytes_be());
            }
            if after.is_empty() {
                return Ok(revoked);
            }
            rest = after;
        }
    }

    /// Whether no certificate is revoked.
    pub fn is_empty(&self) -> bool {
        self.0.values().all(BTreeSet::is_empty)
    }

    /// Whether `certificate` is revoked.
    pub fn contains(&self, certificate: &X509Certificate<'_>) -> bool {
        let serials = self.0.get(&normalized(certificate.issuer()));
        serials.is_some_and(|serials| serials.contains(&certificate.serial.to_bytes_be()))
    }
}

fn named_issuer(entry: &RevokedCertificate<'_>) -> Option<Name> {
    let extension = entry.extensions().iter().find(|extension| extension.oid == CERTIFICATE_ISSUER)?;
    let mut names = Any::from_der(extension.value).ok()?.1.data;
    loop {
        match GeneralName::from_der(names).ok()? {
            (_, GeneralName::DirectoryName(name)) => return Some(normalized(&name)),
            (rest, _) => names = rest,
        }
    }
}
