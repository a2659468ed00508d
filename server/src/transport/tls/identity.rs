//! The certificate that this member presents, and its private key.

use std::sync::Arc;

use rustls::SignatureScheme;
use rustls::client::ResolvesClientCert;
use rustls::crypto::aws_lc_rs::sign::any_supported_type;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{PrivateKeyDer, UnixTime};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;

use super::certificate;
use super::reload::{self, Reloading};
use crate::config::tls::KeyFiles;

/// Loads the certificate and key, and reloads them whenever the files change.
pub fn follow(files: &KeyFiles) -> Result<Arc<Reloading<CertifiedKey>>, String> {
    let files = files.clone();
    Reloading::new(vec![files.cert.clone(), files.key.clone()], move || {
        let identity = load(&files)?;
        let own = certificate::parse(&identity.cert[0])?;
        let (file, from, until) = (&files.cert, own.validity().not_before, own.validity().not_after);
        match certificate::is_current(&own, UnixTime::now()) {
            true => tracing::info!(file, subject = %own.subject(), %until, "using a certificate"),
            false => {
                tracing::error!(file, %from, %until, "TLS certificate has expired or is not yet valid; \
                    renew it or correct the system clock")
            }
        }
        Ok(identity)
    })
}

/// Loads a certificate chain and its private key, and checks that they match.
pub fn load(KeyFiles { cert, key }: &KeyFiles) -> Result<CertifiedKey, String> {
    let chain = certificate::read_all(cert)?;
    // Do not include the parser's error, which may quote the key.
    let secret = PrivateKeyDer::from_pem_slice(&reload::read(key)?)
        .map_err(|_| format!("{key} holds no private key in PEM format, or the key is encrypted"))?;
    let signer = any_supported_type(&secret).map_err(|_| {
        format!("{key}: the key must be RSA of 2048 to 8192 bits, ECDSA P-256, P-384 or P-521, or Ed25519")
    })?;
    if signer.public_key().as_deref() != Some(certificate::parse(&chain[0])?.public_key().raw) {
        return Err(format!(
            "private key does not match public key: {key} is not that of the first certificate in {cert}"
        ));
    }
    Ok(CertifiedKey::new(chain, signer))
}

impl ResolvesServerCert for Reloading<CertifiedKey> {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.get())
    }
}

impl ResolvesClientCert for Reloading<CertifiedKey> {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(self.get())
    }

    fn has_certs(&self) -> bool {
        true
    }
}
