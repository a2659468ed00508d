//! Parses the flags that determine the initial members. An incomplete discovery configuration is an error: it never
//! falls back to a single-member cluster.

use std::time::Duration;

use super::values::Values;
use super::{ConfigError, addresses, urls};
use evenkeel_server::config::tls::KeyFiles;

const CONFLICT: &str = "multiple discovery or bootstrap flags are set. Choose one of \"initial-cluster\", \
    \"discovery-endpoints\" or \"discovery-srv\"";
const V2: &str = "discovery by URL was part of etcd's v2 API and is not supported; without it, each member would \
    bootstrap a separate cluster; use --initial-cluster, --discovery-endpoints or --discovery-srv";

/// How the initial members of a new cluster are determined.
#[derive(Clone, Debug)]
pub enum InitialMembers {
    /// This member is the only one, because no flag names others.
    Alone,
    /// The members listed in `--initial-cluster`.
    Named,
    /// The members listed in the DNS SRV records of a domain.
    Records {
        /// `--discovery-srv`
        domain: String,
        /// The suffix of the service name: empty, or `-NAME`.
        suffix: String,
    },
    /// The first members that register with the discovery service, which is another cluster.
    Registered(Box<DiscoveryService>),
    /// The flags are malformed, incomplete or conflict, for the given reason. This is an error only for a member without data.
    Unclear(String),
}

/// How to connect to the discovery service.
#[derive(Clone, Debug)]
pub struct DiscoveryService {
    /// The endpoints. There is at least one.
    pub urls: Vec<String>,
    /// The token that identifies the new cluster in the discovery service.
    pub token: String,
    /// The timeout for connecting.
    pub dial_timeout: Option<Duration>,
    /// The timeout for each request.
    pub request_timeout: Option<Duration>,
    /// The interval between keepalive pings, and the timeout for their responses.
    pub keepalive: Option<(Duration, Duration)>,
    /// The client certificate that this member presents.
    pub identity: Option<KeyFiles>,
    /// The CA certificates to trust instead of the system's.
    pub trusted_ca_file: Option<String>,
    /// Whether to skip verification of the server's certificate.
    pub takes_any_server: bool,
    /// User and password.
    pub login: Option<(String, String)>,
}

impl InitialMembers {
    pub(super) fn read(values: &Values, warnings: &mut Vec<String>) -> Result<InitialMembers, ConfigError> {
        let has = |flag| values.set(flag).is_some();
        if has("initial-cluster") {
            for flag in ["discovery-srv", "discovery-endpoints"].into_iter().filter(|flag| has(flag)) {
                values.refuse(flag, CONFLICT, warnings)?;
            }
            let members = urls::cluster(values.text("initial-cluster"));
            return Ok(members.map_or_else(|error| InitialMembers::Unclear(error.message), |_| InitialMembers::Named));
        }
        let has_endpoints = !values.list("discovery-endpoints").is_empty();
        Ok(match values.set("discovery-srv") {
            Some(_) if has_endpoints => InitialMembers::Unclear(CONFLICT.into()),
            _ if has_endpoints != has("discovery-token") => {
                InitialMembers::Unclear("both --discovery-token and --discovery-endpoints must be set".into())
            }
            Some(domain) => InitialMembers::Records {
                domain: domain.to_owned(),
                suffix: values.set("discovery-srv-name").map(|name| format!("-{name}")).unwrap_or_default(),
            },
            None if has_endpoints => InitialMembers::Registered(Box::new(registry(values)?)),
            None if has("discovery-srv-name") => {
                InitialMembers::Unclear("--discovery-srv-name needs --discovery-srv".into())
            }
            None if values.wants_v2_discovery => InitialMembers::Unclear(V2.into()),
            None => InitialMembers::Alone,
        })
    }
}

fn registry(values: &Values) -> Result<DiscoveryService, ConfigError> {
    let text = |flag| values.set(flag).map(str::to_owned);
    let both = |one, other| match (text(one), text(other)) {
        (Some(one), Some(other)) => Ok(Some((one, other))),
        (None, None) => Ok(None),
        _ => Err(ConfigError::config(format!("--{one} and --{other} must both be present"))),
    };
    let identity = both("discovery-cert", "discovery-key")?.map(|(cert, key)| KeyFiles { cert, key });
    let trusted_ca_file = text("discovery-cacert");
    let takes_any_server = values.is_true("discovery-insecure-skip-tls-verify");
    let is_tls = identity.is_some()
        || trusted_ca_file.is_some()
        || takes_any_server
        || !values.is_true("discovery-insecure-transport");
    let scheme = if is_tls { "https" } else { "http" };
    let url = |place: String| addresses::url(&place, scheme, addresses::LOCAL_HOST);
    let endpoints: Vec<_> = values.list("discovery-endpoints").into_iter().map(url).collect();
    Ok(DiscoveryService {
        urls: urls::list("discovery-endpoints", &endpoints.join(","))?,
        token: values.text("discovery-token").to_owned(),
        dial_timeout: values.interval("discovery-dial-timeout"),
        request_timeout: values.interval("discovery-request-timeout"),
        keepalive: values.interval("discovery-keepalive-time").zip(values.interval("discovery-keepalive-timeout")),
        identity,
        trusted_ca_file,
        takes_any_server,
        login: match values.text("discovery-user").split_once(':') {
            Some((user, password)) if text("discovery-password").is_none() => Some((user.into(), password.into())),
            _ => both("discovery-user", "discovery-password")?,
        },
    })
}
