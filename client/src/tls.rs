//! TLS configuration: the trusted certificate authorities (CAs) and the client certificate.
//!
//! Files are read for every new connection, so certificates, keys and CAs can be rotated while the client runs. If only
//! one file of a certificate and key pair has been replaced, that connection attempt fails. TLS session resumption is
//! not used, because a resumed session would keep the old certificate.
#![allow(clippy::disallowed_methods, reason = "reads certificates")]

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};

use crate::connector::Duplex;

/// TLS certificates and keys, all in PEM format. If no CA is set, the system's root certificates are trusted.
#[derive(Clone, Default)]
#[must_use]
pub struct TlsOptions {
    authorities: Vec<Pem>,
    identity: Option<(Pem, Pem)>,
    domain_name: Option<String>,
}

#[derive(Clone)]
enum Pem {
    Text(Vec<u8>),
    File(PathBuf),
}

impl Pem {
    /// Reads all PEM objects of type `T`. Fails if there is none.
    fn read<T: PemObject>(&self, kind: &str) -> io::Result<Vec<T>> {
        let (text, name) = match self {
            Pem::Text(text) => (Ok(text.clone()), "the given PEM data".into()),
            Pem::File(path) => (std::fs::read(path), path.to_string_lossy()),
        };
        match text.and_then(|text| T::pem_slice_iter(&text).collect::<Result<Vec<T>, _>>().map_err(io::Error::other)) {
            Ok(found) if found.is_empty() => Err(io::Error::other(format!("no {kind} in {name}"))),
            found => found.map_err(|error| io::Error::other(format!("cannot read a {kind} from {name}: {error}"))),
        }
    }
}

impl TlsOptions {
    /// Returns options that trust the system's root certificates and present no client certificate.
    pub fn new() -> Self {
        Self::default()
    }

    /// Trusts these CA certificates.
    pub fn ca_certificate(mut self, pem: impl Into<Vec<u8>>) -> Self {
        self.authorities.push(Pem::Text(pem.into()));
        self
    }

    /// Trusts the CA certificates in this file, which is read for each new connection.
    pub fn ca_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.authorities.push(Pem::File(path.into()));
        self
    }

    /// Presents this client certificate chain, with its private key.
    pub fn identity(self, certificate: impl Into<Vec<u8>>, key: impl Into<Vec<u8>>) -> Self {
        Self { identity: Some((Pem::Text(certificate.into()), Pem::Text(key.into()))), ..self }
    }

    /// Presents the client certificate chain and key in these files, which are read for each new connection.
    pub fn identity_files(self, certificate: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        Self { identity: Some((Pem::File(certificate.into()), Pem::File(key.into()))), ..self }
    }

    /// Verifies every member's certificate against this name instead of the endpoint's host.
    pub fn domain_name(self, name: impl Into<String>) -> Self {
        Self { domain_name: Some(name.into()), ..self }
    }

    /// Reads the files now, and fails if they could not be used for a connection. This blocks the thread.
    pub fn check(&self) -> io::Result<()> {
        self.config().map(drop)
    }

    pub(crate) async fn secure(&self, socket: Box<dyn Duplex>, host: &str) -> io::Result<Box<dyn Duplex>> {
        let name = self.domain_name.as_deref().unwrap_or(host).to_owned();
        let name = ServerName::try_from(name).map_err(io::Error::other)?;
        // Use a blocking thread: a file may be on a stalled disk, and the system has hundreds of root certificates to
        // load.
        let options = self.clone();
        let config = tokio::task::spawn_blocking(move || options.config()).await.map_err(io::Error::other)??;
        Ok(Box::new(tokio_rustls::TlsConnector::from(Arc::new(config)).connect(name, socket).await?))
    }

    fn config(&self) -> io::Result<rustls::ClientConfig> {
        let mut roots = rustls::RootCertStore::empty();
        if self.authorities.is_empty() {
            roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        }
        for authority in &self.authorities {
            for certificate in authority.read::<CertificateDer>("certificate")? {
                roots.add(certificate).map_err(io::Error::other)?;
            }
        }
        let builder = rustls::ClientConfig::builder_with_provider(rustls::crypto::aws_lc_rs::default_provider().into());
        let builder =
            builder.with_safe_default_protocol_versions().map_err(io::Error::other)?.with_root_certificates(roots);
        let mut config = match &self.identity {
            None => builder.with_no_client_auth(),
            Some((chain, key)) => {
                let key = key.read::<PrivateKeyDer>("key")?.swap_remove(0);
                builder.with_client_auth_cert(chain.read("certificate")?, key).map_err(io::Error::other)?
            }
        };
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(config)
    }
}

impl std::fmt::Debug for TlsOptions {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TlsOptions").finish_non_exhaustive()
    }
}
