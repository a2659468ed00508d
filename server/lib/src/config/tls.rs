//! TLS settings. The listeners read the files at startup and reload them whenever they change.

/// The TLS settings of one side: the client and metrics listeners, or the peer connections.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsConfig {
    /// The certificate that the member presents on incoming connections.
    pub identity: KeyFiles,
    /// If set, the member generates a self-signed `identity` that is valid for this many years, and does not verify
    /// certificates on outgoing connections.
    pub self_signed_years: Option<u32>,
    /// The certificate that the member presents on outgoing connections, if it differs from `identity`.
    pub client_identity: Option<KeyFiles>,
    /// Path to the trusted CA certificates. Without it, the system trust store is used.
    pub trusted_ca_file: Option<String>,
    /// Whether incoming connections must present a certificate.
    pub client_cert_auth: bool,
    /// Path to the certificate revocation list.
    pub crl_file: Option<String>,
    /// Which of the trusted certificates are accepted.
    pub allowed: Allowed,
    /// Whether a certificate's SANs must match the address that the connection comes from.
    pub checks_address: bool,
    /// The minimum and maximum TLS version.
    pub versions: std::ops::RangeInclusive<TlsVersion>,
    /// The allowed TLS 1.2 cipher suites, by their Go names. Empty allows all.
    pub cipher_suites: Vec<String>,
}

impl TlsConfig {
    /// Default settings with this certificate.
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

/// Paths to a certificate chain and its private key, both in PEM format.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyFiles {
    /// Path to the certificate, followed by any intermediate certificates.
    pub cert: String,
    /// Path to the private key.
    pub key: String,
}

/// The names that a certificate must match.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Allowed {
    /// Any name is accepted.
    Any,
    /// The subject's common name must be one of these.
    CommonNames(Vec<String>),
    /// The certificate must be valid for one of these host names or IP addresses.
    Hosts(Vec<String>),
}

/// The supported TLS versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TlsVersion {
    /// TLS 1.2.
    V1_2,
    /// TLS 1.3.
    V1_3,
}
