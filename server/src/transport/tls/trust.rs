//! Verifies the certificate of the remote endpoint: it must chain to a trusted CA, not be revoked, and have an allowed
//! name.

use std::io;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, SignatureScheme};
use x509_parser::prelude::X509Certificate;

use super::certificate::{self, Hosts, common_name};
use super::chain::{Role, Rules, has_signed};
use super::reload::Reloading;
use super::revoked::Revoked;
use crate::config::tls::{Allowed, TlsConfig};

/// Verifies both client and server certificates against the same files.
#[derive(Debug)]
pub struct Trust {
    pub(super) trusted: Arc<Reloading<Vec<CertificateDer<'static>>>>,
    revoked: Arc<Reloading<Revoked>>,
    allowed: Allowed,
    asks_clients: bool,
    pub(super) takes_any_server: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Trust {
    /// Loads the CA and CRL files of `config`, and reloads them whenever they change.
    pub fn follow(config: &TlsConfig, algorithms: WebPkiSupportedAlgorithms) -> Result<Trust, String> {
        let (ca, crl) = (config.trusted_ca_file.clone(), config.crl_file.clone());
        Ok(Trust {
            trusted: Reloading::new(Vec::from_iter(ca.clone()), move || match &ca {
                Some(path) => certificate::read_all(path),
                None => Ok(rustls_native_certs::load_native_certs().certs),
            })?,
            revoked: Reloading::new(Vec::from_iter(crl.clone()), move || {
                crl.as_deref().map_or(Ok(Revoked::default()), Revoked::read)
            })?,
            allowed: config.allowed.clone(),
            asks_clients: config.client_cert_auth,
            takes_any_server: config.self_signed_years.is_some(),
            algorithms,
        })
    }

    fn verify(
        &self,
        der: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        role: Role,
        now: UnixTime,
    ) -> Result<(), Error> {
        let shown = parse(der)?;
        let (trusted, revoked) = (self.trusted.get(), self.revoked.get());
        let rules = Rules { trusted: &trusted, revoked: &revoked, algorithms: self.algorithms.all, role, now };
        rules.verify(der, others).map_err(|why| refusal(&shown, &why))?;
        let is_allowed = match &self.allowed {
            Allowed::Any => true,
            Allowed::CommonNames(names) => names.iter().any(|name| Some(name.as_str()) == common_name(&shown)),
            Allowed::Hosts(hosts) => hosts.iter().any(|host| Hosts::of(&shown).contain(host)),
        };
        if is_allowed { Ok(()) } else { Err(refusal(&shown, "it has none of the allowed names")) }
    }

    /// Verifies a TLS 1.2 handshake signature. The function in rustls supports only X.509 version 3 certificates.
    fn has_key_in_tls12(
        &self,
        message: &[u8],
        shown: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = self.algorithms.mapping.iter().find(|(scheme, _)| *scheme == signed.scheme);
        match has_signed(&parse(shown)?, algorithms.map_or(&[], |(_, all)| all), message, signed.signature()) {
            true => Ok(HandshakeSignatureValid::assertion()),
            false => Err(CertificateError::BadSignature.into()),
        }
    }
}

fn parse(der: &[u8]) -> Result<X509Certificate<'_>, Error> {
    certificate::parse(der).map_err(|_| CertificateError::BadEncoding.into())
}

fn refusal(shown: &X509Certificate<'_>, why: &str) -> Error {
    let reason =
        io::Error::other(format!("the certificate of {}, issued by {}: {why}", shown.subject(), shown.issuer()));
    CertificateError::Other(OtherError(Arc::new(reason))).into()
}

/// Unwraps our own verification message from a handshake error. rustls would print it as nested Rust types.
pub fn readable(error: io::Error) -> io::Error {
    match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(Error::InvalidCertificate(CertificateError::Other(reason))) => io::Error::other(reason.0.to_string()),
        _ => error,
    }
}

impl ClientCertVerifier for Trust {
    fn offer_client_auth(&self) -> bool {
        self.asks_clients
    }

    /// Sends no CA hints, because the CAs can be reloaded. Clients then present whichever certificate they have.
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        shown: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.verify(shown, others, Role::Client, now).map(|()| ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        shown: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.has_key_in_tls12(message, shown, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        shown: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature_with_raw_key(message, &parse(shown)?.public_key().raw.into(), signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

impl ServerCertVerifier for Trust {
    fn verify_server_cert(
        &self,
        shown: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if !self.takes_any_server {
            self.verify(shown, others, Role::Server, now)?;
            let (hosts, name) = (Hosts::of(&parse(shown)?), name.to_str());
            if !hosts.contain(&name) {
                return Err(refusal(
                    &parse(shown)?,
                    &format!("it is valid for {:?} and {:?}, not {name}", hosts.addresses, hosts.names),
                ));
            }
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        shown: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.has_key_in_tls12(message, shown, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        shown: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature_with_raw_key(message, &parse(shown)?.public_key().raw.into(), signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
