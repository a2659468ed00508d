//! The flags of the commands that connect to a running cluster.

use std::time::Duration;

use evenkeel_client::{Client, ConnectOptions, TlsOptions};

use evenkeel_server::config::tls::KeyFiles;

/// Parts of etcd's errors which mean that the cluster could not be examined with these credentials.
const NEEDS_LOGIN: [&str; 3] = ["user name is empty", "user name not found", "permission denied"];

/// As with etcdctl, each of these flags can also be given as a variable, such as ETCDCTL_CACERT.
#[derive(clap::Args)]
pub struct Connection {
    /// Comma-separated client URLs of the cluster [default: 127.0.0.1:2379]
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
    /// The endpoints of the flag or of etcdctl's variable, or else the default one.
    pub fn endpoints(&self) -> Vec<String> {
        let endpoints = setting(&self.endpoints, "ENDPOINTS").unwrap_or_else(|| "127.0.0.1:2379".into());
        endpoints.split(',').map(|endpoint| endpoint.trim().to_owned()).collect()
    }

    /// The file of trusted CAs, if one is given.
    pub fn ca_file(&self) -> Option<String> {
        setting(&self.cacert, "CACERT")
    }

    /// The client certificate and its key. Fails if only one of them is given.
    pub fn identity(&self) -> Result<Option<KeyFiles>, String> {
        match (setting(&self.cert, "CERT"), setting(&self.key, "KEY")) {
            (Some(cert), Some(key)) => Ok(Some(KeyFiles { cert, key })),
            (None, None) => Ok(None),
            _ => Err("--cert and --key must be set together".into()),
        }
    }

    /// The TLS settings, if any is given.
    pub fn tls(&self) -> Result<Option<TlsOptions>, String> {
        let tls = self.ca_file().map(|path| TlsOptions::new().ca_file(path));
        let Some(identity) = self.identity()? else { return Ok(tls) };
        Ok(Some(tls.unwrap_or_default().identity_files(identity.cert, identity.key)))
    }
}

/// The credentials for a cluster with authentication.
#[derive(clap::Args)]
pub struct Login {
    /// A user with the root role, as NAME:PASSWORD or as NAME with --password.
    #[arg(long)]
    user: Option<String>,
    /// The password of the user.
    #[arg(long)]
    password: Option<String>,
}

impl Login {
    /// Returns whether this error means that the credentials are missing or insufficient.
    pub fn is_needed(error: &str) -> bool {
        NEEDS_LOGIN.iter().any(|text| error.contains(text))
    }

    /// Returns the TLS settings and the credentials.
    pub fn options(&self, connection: &Connection) -> Result<ConnectOptions, String> {
        let mut options = connection.tls()?.into_iter().fold(ConnectOptions::new(), ConnectOptions::with_tls);
        if let Some(user) = setting(&self.user, "USER") {
            let password = setting(&self.password, "PASSWORD");
            let login = password.as_deref().map(|password| (&*user, password)).or(user.split_once(':'));
            let (name, password) = login.ok_or("--user needs a password: write NAME:PASSWORD, or set --password")?;
            options = options.with_user(name, password);
        }
        Ok(options)
    }

    /// Connects and logs in. `timeout` applies to each request.
    pub async fn connect(&self, connection: &Connection, timeout: Duration) -> Result<Client, String> {
        let endpoints = connection.endpoints();
        let options = self.options(connection)?.with_timeout(timeout);
        let client = Client::connect(&endpoints, Some(options)).await;
        client.map_err(|error| {
            let is_outage = matches!(error.code(), tonic::Code::Unavailable | tonic::Code::DeadlineExceeded);
            let hint = match setting(&self.user, "USER").filter(|_| is_outage) {
                Some(_) => "; a login needs a leader, so without one use root's client certificate instead of --user",
                None => "",
            };
            format!("cannot connect to {}: {error}{hint}", endpoints.join(","))
        })
    }
}
