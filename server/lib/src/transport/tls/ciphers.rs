//! Selects TLS versions and cipher suites, using Go's names for the suites.
//!
//! As in Go, the TLS 1.3 suites are not configurable. For TLS 1.2, only suites with forward secrecy and authenticated
//! encryption are supported. A weaker suite in the list is ignored, so that a member still starts with a list written
//! for etcd.

use std::sync::Arc;

use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::version::{TLS12, TLS13};
use rustls::{SupportedCipherSuite, SupportedProtocolVersion};

use crate::config::tls::{TlsConfig, TlsVersion};

/// Returns the crypto provider with the configured cipher suites, and the configured TLS versions.
pub fn choose(config: &TlsConfig) -> Result<(Arc<CryptoProvider>, Vec<&'static SupportedProtocolVersion>), String> {
    let mut provider = aws_lc_rs::default_provider();
    let names = &config.cipher_suites;
    let known = || aws_lc_rs::ALL_CIPHER_SUITES.iter().map(name_of).collect::<Vec<_>>().join(", ");
    for name in names.iter().filter(|name| !provider.cipher_suites.iter().any(|suite| is_called(suite, name))) {
        if !["TLS_RSA_WITH_", "_CBC_", "_RC4_"].iter().any(|weak| name.contains(weak)) {
            return Err(format!(
                "--cipher-suites: unexpected TLS cipher suite {name:?}; the supported suites are {}",
                known()
            ));
        }
        tracing::warn!(suite = name, "ignoring a weak cipher suite");
    }
    let is_named = |suite: &SupportedCipherSuite| names.is_empty() || names.iter().any(|name| is_called(suite, name));
    if !provider.cipher_suites.iter().any(is_named) {
        return Err(format!("--cipher-suites lists only weak cipher suites; the supported suites are {}", known()));
    }
    provider.cipher_suites.retain(|suite| suite.tls13().is_some() || is_named(suite));
    let versions = [(TlsVersion::V1_2, &TLS12), (TlsVersion::V1_3, &TLS13)].into_iter();
    Ok((
        Arc::new(provider),
        versions.filter(|(version, _)| config.versions.contains(version)).map(|(_, version)| version).collect(),
    ))
}

fn name_of(suite: &SupportedCipherSuite) -> String {
    suite.suite().as_str().expect("a suite that is built in has a name").replace("TLS13_", "TLS_")
}

/// Returns whether `name` refers to `suite`. Go also has legacy names for the ChaCha20 suites, which omit the hash.
fn is_called(suite: &SupportedCipherSuite, name: &str) -> bool {
    let own = name_of(suite);
    own == name || own.replace("POLY1305_SHA256", "POLY1305") == name
}
