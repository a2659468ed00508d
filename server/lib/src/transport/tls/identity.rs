//! The certificate that this member presents, and its private key.

use std::sync::Arc;

use rustls::SignatureScheme;
use rustls::client::ResolvesClientCert;
use rustls::crypto::aws_lc_rs::sign::any_supported_type;
use rustls::pki_types::{PrivateKeyDer, UnixTime};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;

use super::reload::{self, Reloading};
use super::{certificate, pem};
use crate::config::tls::KeyFiles;

/// Loads the certificate and key, and reloads them whenever the files change.
pub fn follow(files: &KeyFiles) -> Result<Arc<Reloading<CertifiedKey>>, String> {
    let files = files.clone();
    Reloading::new(vec![files.cert.clone(), files.key.clone()], move || {
        let identity = load(&files)?;
        let own = certificate::parse(&identity.cert[0])?;
        let file = &files.cert;
        let from = own.validity().not_before;
        let until = own.validity().not_after;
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
    let secret = pem::blocks(&reload::read(key)?).into_iter().find(|(label, _)| label.ends_with("PRIVATE KEY"));
    let secret = secret.filter(|(label, _)| !label.starts_with("ENCRYPTED")).and_then(|(_, secret)| secret);
    let secret = secret.ok_or_else(|| format!("{key} holds no private key in PEM format, or the key is encrypted"))?;
    // As in Go, the label does not decide the format, because some tools write the wrong one.
    let formats = [
        PrivateKeyDer::Pkcs8(secret[..].into()),
        PrivateKeyDer::Pkcs1(secret[..].into()),
        PrivateKeyDer::Sec1(secret[..].into()),
    ];
    let signer = formats.iter().find_map(|secret| any_supported_type(secret).ok()).ok_or_else(|| {
        format!(
            "{key}: the key must be unencrypted, and RSA of 2048 to 8192 bits, ECDSA P-256, P-384 or P-521, or Ed25519"
        )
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
