//! The flags of the commands that connect to a running cluster.

use evenkeel::config::tls::KeyFiles;

/// As with etcdctl, each of these flags can also be given as a variable, such as ETCDCTL_CACERT.
#[derive(clap::Args)]
pub struct Connection {
    /// Comma-separated client URLs of the cluster. The other members are discovered [default: 127.0.0.1:2379]
    #[arg(long)]
    endpoints: Option<String>,
    /// Path to the CA certificate that verifies the members.
    #[arg(long)]
    cacert: Option<String>,
    /// Path to the client certificate.
    #[arg(long)]
    cert: Option<String>,
    /// Path to the key of the client certificate.
    #[arg(long)]
    key: Option<String>,
}

/// Returns the value of a flag, or else that of etcdctl's variable `name`.
pub fn setting(flag: &Option<String>, name: &str) -> Option<String> {
    flag.clone().or_else(|| std::env::var(format!("ETCDCTL_{name}")).ok()).filter(|value| !value.is_empty())
}

impl Connection {
    pub fn endpoints(&self) -> Vec<String> {
        let endpoints = setting(&self.endpoints, "ENDPOINTS").unwrap_or_else(|| "127.0.0.1:2379".into());
        endpoints.split(',').map(|endpoint| endpoint.trim().to_owned()).collect()
    }

    pub fn ca_file(&self) -> Option<String> {
        setting(&self.cacert, "CACERT")
    }

    pub fn identity(&self) -> Result<Option<KeyFiles>, String> {
        match (setting(&self.cert, "CERT"), setting(&self.key, "KEY")) {
            (Some(cert), Some(key)) => Ok(Some(KeyFiles { cert, key })),
            (None, None) => Ok(None),
            _ => Err("--cert and --key must be set together".into()),
        }
    }
}
