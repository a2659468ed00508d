//! The certificates of a run: a new certificate authority, a server certificate for loopback, and client certificates.
#![allow(clippy::disallowed_methods, reason = "writes real files")]

use std::error::Error;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use evenkeel_client::TlsOptions;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair,
    KeyUsagePurpose,
};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::pki_types::PrivateKeyDer;
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::{RootCertStore, ServerConfig, crypto};

use crate::cluster::connection::ROOT;

/// The files are in the run's private directory. Each pair is a certificate and its key.
pub struct Certificates {
    /// The certificate of the authority.
    pub authority: PathBuf,
    /// The identity of the members.
    pub server: (PathBuf, PathBuf),
    /// The identity that a program may present.
    pub client: (PathBuf, PathBuf),
    /// Terminates a program's TLS. A client certificate is optional, but must be valid.
    pub acceptor: TlsAcceptor,
    /// The options with which the test itself connects as root.
    pub root: TlsOptions,
}

impl Certificates {
    /// Generates the certificates in `directory`.
    pub fn generate(directory: &Path) -> Result<Certificates, Box<dyn Error>> {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, "evenkeel-live");
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        let issuer = CertifiedIssuer::self_signed(params, KeyPair::generate()?)?;
        let authority = directory.join("ca.crt");
        std::fs::write(&authority, issuer.pem())?;
        let issue = |name: &str| -> Result<_, Box<dyn Error>> {
            let mut params = CertificateParams::new(["127.0.0.1".to_owned(), "localhost".to_owned()])?;
            params.distinguished_name.push(DnType::CommonName, name);
            params.use_authority_key_identifier_extension = true;
            params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
            let key = KeyPair::generate()?;
            let certificate = params.signed_by(&key, &issuer)?;
            let files = (directory.join(format!("{name}.crt")), directory.join(format!("{name}.key")));
            std::fs::write(&files.0, certificate.pem())?;
            std::fs::write(&files.1, key.serialize_pem())?;
            Ok((files, certificate, key))
        };
        let ((server, certificate, key), (client, ..), (root, ..)) = (issue("server")?, issue("client")?, issue(ROOT)?);
        let provider = Arc::new(crypto::aws_lc_rs::default_provider());
        let mut roots = RootCertStore::empty();
        roots.add(issuer.der().clone())?;
        let verifier =
            WebPkiClientVerifier::builder_with_provider(roots.into(), provider.clone()).allow_unauthenticated();
        let mut config = (ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?)
            .with_client_cert_verifier(verifier.build()?)
            .with_single_cert(vec![certificate.der().clone()], PrivateKeyDer::Pkcs8(key.serialize_der().into()))?;
        // Behind the tap, the member serves HTTP/2 only for gRPC, whose clients offer nothing else.
        config.alpn_protocols = vec![b"http/1.1".to_vec(), b"h2".to_vec()];
        let root = TlsOptions::new().ca_file(&authority).identity_files(root.0, root.1);
        Ok(Certificates { authority, server, client, acceptor: Arc::new(config).into(), root })
    }
}
