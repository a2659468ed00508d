//! What a member is told about TLS. The files are read by the ports, and again whenever they change.

/// TLS on one kind of port: those for clients (and metrics), or those for members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsConfig {
    /// What it shows to who connects.
    pub identity: KeyFiles,
    /// It makes those files itself, to hold for so many years; and takes any certificate where it connects.
    pub self_signed_years: Option<u32>,
    /// What it shows where it connects, if not the same.
    pub client_identity: Option<KeyFiles>,
    /// Whose certificates it trusts; without, those that the system trusts.
    pub trusted_ca_file: Option<String>,
    /// Who connects must show a certificate.
    pub client_cert_auth: bool,
    /// Certificates that were revoked.
    pub crl_file: Option<String>,
    /// Which of the trusted ones are let in.
    pub allowed: Allowed,
    /// A certificate must be made out to the address from which it comes.
    pub checks_address: bool,
    /// The oldest and the newest version that are spoken.
    pub versions: std::ops::RangeInclusive<TlsVersion>,
    /// For TLS 1.2, by Go's names; empty is all.
    pub cipher_suites: Vec<String>,
}

impl TlsConfig {
    /// With this certificate, and otherwise as without flags.
    pub fn of(identity: KeyFiles) -> TlsConfig {
        TlsConfig {
            identity,
            self_signed_years: None,
            client_identity: None,
            trusted_ca_file: None,
            client_cert_auth: false,
            crl_file: None,
            allowed: Allowed::Any,
            checks_address: false,
            versions: TlsVersion::V1_2..=TlsVersion::V1_3,
            cipher_suites: Vec::new(),
        }
    }
}

/// A certificate, with those that lead from it to its CA, and its key; both PEM.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyFiles {
    /// The certificates.
    pub cert: String,
    /// The key.
    pub key: String,
}

/// Names of which a certificate must have one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Allowed {
    /// It needs none.
    Any,
    /// As its subject's common name.
    CommonNames(Vec<String>),
    /// Among the hosts and addresses for which it holds.
    Hosts(Vec<String>),
}

/// Older ones are not spoken.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TlsVersion {
    /// TLS 1.2.
    V1_2,
    /// TLS 1.3.
    V1_3,
}
