//! Verifies the certificate of the remote endpoint: it must chain to a trusted CA, not be revoked, and have an allowed
//! name.

use std::io;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    AlertDescription, CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, SignatureScheme,
};
use webpki::RawPublicKeyEntity;
use x509_parser::prelude::X509Certificate;

use super::certificate::{self, Hosts, common_name};
use super::chain::{Role, Rules};
use super::reload::Reloading;
use super::revoked::Revoked;
use super::server_name;
use crate::config::tls::{Allowed, TlsConfig};

/// If the names of the CAs take more than this, they are not sent, because clients limit the size of a handshake message.
const HINT_BYTES_MAX: usize = 16 << 10;

/// Verifies both client and server certificates against the same files.
#[derive(Clone, Debug)]
pub struct Trust {
    pub(super) trusted: Arc<Reloading<Vec<CertificateDer<'static>>>>,
    revoked: Arc<Reloading<Revoked>>,
    allowed: Allowed,
    asks_clients: bool,
    pub(super) takes_any_server: bool,
    algorithms: WebPkiSupportedAlgorithms,
    has_ca_file: bool,
    /// The CA names to send in one handshake.
    hints: Vec<DistinguishedName>,
    /// Whether that handshake has a [hidden server name](server_name).
    hides_server_name: bool,
}

impl Trust {
    /// Loads the CA and CRL files of `config`, and reloads them whenever they change.
    pub fn follow(config: &TlsConfig, algorithms: WebPkiSupportedAlgorithms) -> Result<Trust, String> {
        let ca = config.trusted_ca_file.clone();
        let crl = config.crl_file.clone();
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
            has_ca_file: config.trusted_ca_file.is_some(),
            hints: Vec::new(),
            hides_server_name: false,
        })
    }

    /// Returns the verifier for one incoming handshake. It names the CAs that are trusted now, so that a client with
    /// several certificates can choose the right one.
    pub fn for_handshake(&self, hides_server_name: bool) -> Trust {
        let trusted = self.trusted.get();
        let mut hints = Vec::new();
        for known in trusted.iter().filter(|_| self.has_ca_file).flat_map(|der| certificate::parse(der)) {
            hints.push(known.subject().as_raw().to_vec());
            // A client's own certificate can be in the file, and the client selects it by its issuer.
            hints.extend((!known.is_ca()).then(|| known.issuer().as_raw().to_vec()));
        }
        hints.dedup();
        if HINT_BYTES_MAX < hints.iter().map(Vec::len).sum() {
            hints.clear();
        }
        Trust { hints: hints.into_iter().map(Into::into).collect(), hides_server_name, ..self.clone() }
    }

    fn verify(
        &self,
        der: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        role: Role,
        now: UnixTime,
    ) -> Result<(), Error> {
        let shown = parse(der)?;
        let trusted = self.trusted.get();
        let revoked = self.revoked.get();
        let rules = Rules { trusted: &trusted, revoked: &revoked, role, now };
        rules.verify(der, others).map_err(|why| refusal(&shown, &why))?;
        let is_allowed = match &self.allowed {
            Allowed::Any => true,
            Allowed::CommonNames(names) => common_name(&shown).is_some_and(|name| names.contains(&name)),
            Allowed::Hosts(hosts) => hosts.iter().any(|host| Hosts::of(&shown).contain(host)),
        };
        if is_allowed {
            Ok(())
        } else {
            Err(refusal(&shown, "client certificate authentication failed: it has none of the allowed names"))
        }
    }

    /// Verifies a TLS 1.2 handshake signature. The function in rustls supports only X.509 version 3 certificates.
    fn has_key_in_tls12(
        &self,
        message: &[u8],
        shown: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = self.algorithms.mapping.iter().find(|(scheme, _)| *scheme == signed.scheme);
        let shown = parse(shown)?;
        let algorithms = algorithms.map_or(&[][..], |(_, all)| all);
        let key = SubjectPublicKeyInfoDer::from(shown.public_key().raw);
        let key = RawPublicKeyEntity::try_from(&key).map_err(|_| CertificateError::BadEncoding)?;
        let message = if self.hides_server_name { server_name::restored(message) } else { message.into() };
        match algorithms.iter().any(|algorithm| key.verify_signature(*algorithm, &message, signed.signature()).is_ok())
        {
            true => Ok(HandshakeSignatureValid::assertion()),
            false => Err(CertificateError::BadSignature.into()),
        }
    }
}

fn parse(der: &[u8]) -> Result<X509Certificate<'_>, Error> {
    certificate::parse(der).map_err(|_| CertificateError::BadEncoding.into())
}

fn refusal(shown: &X509Certificate<'_>, why: &str) -> Error {
    let subject = shown.subject();
    let issuer = shown.issuer();
    let reason = io::Error::other(format!(
        "tls: failed to verify certificate: x509: {why}; this is the certificate of {subject}, issued by {issuer}"
    ));
    CertificateError::Other(OtherError(Arc::new(reason))).into()
}

/// Words a handshake error for operators. It starts with Go's text for the same failure, which is what they search for.
pub fn readable(error: io::Error) -> io::Error {
    use AlertDescription::*;
    let in_go = match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        // rustls would print our own message as nested Rust types.
        Some(Error::InvalidCertificate(CertificateError::Other(reason))) => {
            return io::Error::other(reason.0.to_string());
        }
        Some(Error::NoCertificatesPresented) => "tls: client didn't provide a certificate",
        Some(Error::InvalidMessage(rustls::InvalidMessage::InvalidContentType)) => {
            "tls: first record does not look like a TLS handshake"
        }
        Some(Error::AlertReceived(BadCertificate | CertificateUnknown | UnknownCA)) => {
            "remote error: tls: bad certificate"
        }
        Some(Error::AlertReceived(CertificateRequired)) => "remote error: tls: certificate required",
        Some(Error::AlertReceived(ProtocolVersion)) => "remote error: tls: protocol version not supported",
        Some(Error::AlertReceived(HandshakeFailure)) => "remote error: tls: handshake failure",
        Some(Error::PeerIncompatible(_)) => {
            "tls: no protocol version or cipher suite supported by both client and server"
        }
        _ => return error,
    };
    io::Error::new(error.kind(), format!("{in_go} ({error})"))
}

impl ClientCertVerifier for Trust {
    fn offer_client_auth(&self) -> bool {
        self.asks_clients
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.hints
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
            let hosts = Hosts::of(&parse(shown)?);
            let name = name.to_str();
            if !hosts.contain(&name) {
                return Err(refusal(
                    &parse(shown)?,
                    &format!("certificate is valid for {:?} and {:?}, not {name}", hosts.addresses, hosts.names),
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
