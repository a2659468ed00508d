//! Whom a client trusts, and what it shows.
//!
//! Files are read for every connection, so certificates, keys and authorities can be replaced while the client runs. A pair that
//! is half replaced costs one attempt. No session is resumed: it would carry the old certificate on.
#![allow(clippy::disallowed_methods, reason = "reads certificates")]

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};

use crate::connector::Duplex;

/// Certificates, all in PEM. Without an authority those of the system are trusted.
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
    /// Everything of one kind: at least one.
    fn read<T: PemObject>(&self, kind: &str) -> io::Result<Vec<T>> {
        let (text, name) = match self {
            Pem::Text(text) => (Ok(text.clone()), "the given text".into()),
            Pem::File(path) => (std::fs::read(path), path.to_string_lossy()),
        };
        match text.and_then(|text| T::pem_slice_iter(&text).collect::<Result<Vec<T>, _>>().map_err(io::Error::other)) {
            Ok(found) if found.is_empty() => Err(io::Error::other(format!("no {kind} in {name}"))),
            found => found.map_err(|error| io::Error::other(format!("cannot read a {kind} from {name}: {error}"))),
        }
    }
}

impl TlsOptions {
    /// Trusts the system's authorities, and shows no certificate.
    pub fn new() -> Self {
        Self::default()
    }

    /// Trusts these authorities.
    pub fn ca_certificate(mut self, pem: impl Into<Vec<u8>>) -> Self {
        self.authorities.push(Pem::Text(pem.into()));
        self
    }

    /// Trusts the authorities that are in this file when a connection is made.
    pub fn ca_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.authorities.push(Pem::File(path.into()));
        self
    }

    /// Shows this certificate, with its chain.
    pub fn identity(self, certificate: impl Into<Vec<u8>>, key: impl Into<Vec<u8>>) -> Self {
        Self { identity: Some((Pem::Text(certificate.into()), Pem::Text(key.into()))), ..self }
    }

    /// Shows the certificate that is in these files when a connection is made.
    pub fn identity_files(self, certificate: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        Self { identity: Some((Pem::File(certificate.into()), Pem::File(key.into()))), ..self }
    }

    /// Expects this name of every member, in place of the host of its endpoint.
    pub fn domain_name(self, name: impl Into<String>) -> Self {
        Self { domain_name: Some(name.into()), ..self }
    }

    pub(crate) async fn secure(&self, socket: Box<dyn Duplex>, host: &str) -> io::Result<Box<dyn Duplex>> {
        let name = self.domain_name.as_deref().unwrap_or(host).to_owned();
        let name = ServerName::try_from(name).map_err(io::Error::other)?;
        // A file may be on a disk that hangs, and the system's authorities are hundreds of them.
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
