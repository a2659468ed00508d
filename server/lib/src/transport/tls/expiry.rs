//! The metric for the expiry time of the certificates in use. Each scrape reads the loaded certificates, so the metric
//! reflects reloads.

use std::collections::BTreeMap;
use std::sync::Arc;

use rustls::pki_types::CertificateDer;
use rustls::sign::CertifiedKey;

use super::certificate;
use super::reload::Reloading;
use crate::metrics::Metrics;

/// The certificates that were loaded from one file.
#[derive(Clone)]
pub enum Loaded {
    /// This member's certificate, and the intermediate CAs that it sends along.
    Identity(Arc<Reloading<CertifiedKey>>),
    /// Trusted CAs.
    Trusted(Arc<Reloading<Vec<CertificateDer<'static>>>>),
}

/// A file with certificates.
#[derive(Clone)]
pub struct File {
    /// What the file is for, such as `cert` or `ca`.
    pub usage: &'static str,
    pub path: String,
    pub loaded: Loaded,
}

impl File {
    /// Adds this file's series to `metrics`. `port` is `client` or `peer`.
    pub fn register_metrics(self, metrics: &Metrics, port: &'static str) {
        let gauge = metrics.certificate_expiry.with_label_values(&[port, self.usage, &self.path]);
        metrics.before_each_scrape(move || {
            let first = match &self.loaded {
                Loaded::Identity(identity) => first_expiry(&identity.get().cert),
                Loaded::Trusted(trusted) => first_expiry(&trusted.get()),
            };
            gauge.set(first.unwrap_or_default());
        });
    }
}

/// Returns the earliest expiry time of `certificates`, in seconds since the Unix epoch. A certificate that has been
/// renewed with the same subject and key is ignored.
fn first_expiry(certificates: &[CertificateDer<'_>]) -> Option<i64> {
    let mut newest = BTreeMap::new();
    for parsed in certificates.iter().filter_map(|der| certificate::parse(der).ok()) {
        let holder = (parsed.subject().as_raw().to_vec(), parsed.public_key().raw.to_vec());
        let end = newest.entry(holder).or_insert(i64::MIN);
        *end = parsed.validity().not_after.timestamp().max(*end);
    }
    newest.into_values().min()
}
