//! Parses certificates and reads their fields. `trust` decides whether a certificate is accepted.

use std::net::IpAddr;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, UnixTime};
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

use super::reload;

/// Reads the certificates of a PEM file. Fails unless there is at least one and all of them can be parsed.
pub fn read_all(path: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&reload::read(path)?).collect();
    let all = all.map_err(|_| format!("{path} is cut short or corrupt: it is not valid PEM"))?;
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
pub fn common_name<'a>(certificate: &'a X509Certificate<'_>) -> Option<&'a str> {
    certificate.subject().iter_common_name().last()?.as_str().ok()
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
