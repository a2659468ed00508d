//! Parses certificates and reads their fields. `trust` decides whether a certificate is accepted.

use std::net::IpAddr;

use rustls::pki_types::{CertificateDer, UnixTime};
use x509_parser::asn1_rs::Tag;
use x509_parser::prelude::{AttributeTypeAndValue, FromDer, GeneralName, X509Certificate, X509Name};

use super::{pem, reload};

/// Reads the certificates of a PEM file. Fails unless there is at least one and all of them can be parsed.
pub fn read_all(path: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    let blocks = pem::blocks(&reload::read(path)?).into_iter().filter(|(label, _)| label == "CERTIFICATE");
    let all: Option<Vec<_>> = blocks.map(|(_, der)| der.map(CertificateDer::from)).collect();
    let all = all.ok_or_else(|| format!("{path} is cut short or corrupt: it is not valid PEM"))?;
    all.iter().try_for_each(|der| parse(der).map(drop)).map_err(|error| format!("{path}: {error}"))?;
    if all.is_empty() { Err(format!("{path} holds no certificate (-----BEGIN CERTIFICATE-----)")) } else { Ok(all) }
}

/// Parses a DER-encoded certificate.
pub fn parse(der: &[u8]) -> Result<X509Certificate<'_>, String> {
    match X509Certificate::from_der(der) {
        Ok(([], certificate)) => Ok(certificate),
        _ => Err("a certificate is malformed".into()),
    }
}

/// Returns whether `now` is within the certificate's validity period.
pub fn is_current(certificate: &X509Certificate<'_>, now: UnixTime) -> bool {
    let validity = certificate.validity();
    (validity.not_before.timestamp()..=validity.not_after.timestamp()).contains(&(now.as_secs() as i64))
}

/// Returns the subject's common name. If there are several, the last one is used, as in Go.
pub fn common_name(certificate: &X509Certificate<'_>) -> Option<String> {
    text_of(certificate.subject().iter_common_name().last()?)
}

/// Decodes the value of an attribute, whichever string type it has. As in Go, a `TeletexString` is Latin-1.
fn text_of(attribute: &AttributeTypeAndValue<'_>) -> Option<String> {
    let value = attribute.attr_value();
    match value.tag() {
        Tag::T61String => Some(value.data.iter().map(|byte| char::from(*byte)).collect()),
        Tag::BmpString => {
            let (units, []) = value.data.as_chunks() else { return None };
            String::from_utf16(&Vec::from_iter(units.iter().map(|unit| u16::from_be_bytes(*unit)))).ok()
        }
        Tag::Utf8String | Tag::PrintableString | Tag::Ia5String | Tag::NumericString => {
            str::from_utf8(value.data).ok().map(str::to_owned)
        }
        _ => None,
    }
}

/// The type and the value of each attribute of a distinguished name.
pub type Name = Vec<(Vec<u8>, Vec<u8>)>;

/// Tools encode one name in different ways. This form ignores string types, case, spacing and the order of the attributes.
pub fn normalized(name: &X509Name<'_>) -> Name {
    let attributes = name.iter_attributes().map(|attribute| {
        let value = match text_of(attribute) {
            Some(text) => Vec::from_iter(text.split_whitespace()).join(" ").to_lowercase().into_bytes(),
            None => attribute.as_slice().to_vec(),
        };
        (attribute.attr_type().as_bytes().to_vec(), value)
    });
    let mut name: Name = attributes.collect();
    name.sort_unstable();
    name
}

/// Returns whether two distinguished names are equal, apart from their encoding.
pub fn same_name(one: &X509Name<'_>, other: &X509Name<'_>) -> bool {
    one.as_raw() == other.as_raw() || normalized(one) == normalized(other)
}

/// The hosts that a certificate is issued for: its subject alternative names (SANs).
#[derive(Debug, Default)]
pub struct Hosts {
    /// The IP addresses.
    pub addresses: Vec<IpAddr>,
    /// The DNS names, in lowercase. The first label may be `*`.
    pub names: Vec<String>,
}

impl Hosts {
    /// Returns the SANs of `certificate`.
    pub fn of(certificate: &X509Certificate<'_>) -> Hosts {
        let mut hosts = Hosts::default();
        for name in certificate.subject_alternative_name().ok().flatten().iter().flat_map(|it| &it.value.general_names)
        {
            match *name {
                GeneralName::DNSName(name) => hosts.names.push(plain(name)),
                GeneralName::IPAddress(bytes) => {
                    let address =
                        <[u8; 4]>::try_from(bytes).map(IpAddr::from).or(<[u8; 16]>::try_from(bytes).map(IpAddr::from));
                    hosts.addresses.extend(address.ok().map(|address| address.to_canonical()));
                }
                _ => {}
            }
        }
        hosts
    }

    /// Returns whether a host name or IP address matches one of the SANs. A wildcard matches exactly one label.
    pub fn contain(&self, host: &str) -> bool {
        if let Ok(address) = host.parse::<IpAddr>() {
            return self.addresses.contains(&address.to_canonical());
        }
        let host = plain(host);
        let domain = host.split_once('.').map(|(_, domain)| domain);
        self.names.iter().any(|name| *name == host || domain.is_some() && name.strip_prefix("*.") == domain)
    }
}

/// Normalizes a host name to lowercase without a trailing dot.
pub fn plain(name: &str) -> String {
    name.trim_end_matches('.').to_ascii_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_stands_for_one_label_and_a_name_for_no_address() {
        let names = ["a.example", "*.etcd.svc", "10.0.0.2"].map(String::from).into();
        let hosts = Hosts { addresses: vec![[10, 0, 0, 1].into()], names };
        for host in ["A.Example.", "n1.etcd.svc", "10.0.0.1", "::ffff:10.0.0.1"] {
            assert!(hosts.contain(host), "{host}");
        }
        for host in ["example", "b.a.example", "etcd.svc", "x.n1.etcd.svc", "10.0.0.2", ""] {
            assert!(!hosts.contain(host), "{host}");
        }
    }
}
