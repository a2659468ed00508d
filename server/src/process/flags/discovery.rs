//! The flags that say how the first members find each other. Half a wish for discovery is never taken for the wish to be alone.

use std::time::Duration;

use evenkeel::config::tls::KeyFiles;

use super::values::Values;
use super::{Refusal, urls};

const CONFLICT: &str = "multiple discovery or bootstrap flags are set. Choose one of \"initial-cluster\", \
    \"discovery-endpoints\" or \"discovery-srv\"";
const V2: &str = "discovery by a URL belonged to etcd's v2 API, and without it each member would found a cluster of its \
    own; use --initial-cluster, --discovery-endpoints or --discovery-srv";

/// Who founds the cluster.
#[derive(Clone, Debug)]
pub enum Founders {
    /// This member, for nothing else was said.
    Alone,
    /// Those of `--initial-cluster`.
    Named,
    /// Those in the SRV records of a domain.
    Records {
        /// `--discovery-srv`
        domain: String,
        /// What follows the name of the service: nothing, or `-NAME`.
        suffix: String,
    },
    /// The first who register with another cluster.
    Registered(Box<Registry>),
    /// The flags do not say, for this reason. A member that has data does not ask.
    Unclear(&'static str),
}

/// The other cluster, and how to call it.
#[derive(Clone, Debug)]
pub struct Registry {
    /// At least one.
    pub urls: Vec<String>,
    /// The new cluster's name there.
    pub token: String,
    /// For a connection.
    pub dial_timeout: Option<Duration>,
    /// For a call.
    pub request_timeout: Option<Duration>,
    /// Between two pings, and for the answer.
    pub keepalive: Option<(Duration, Duration)>,
    /// What this member shows.
    pub identity: Option<KeyFiles>,
    /// Whom it trusts, if not whom the system trusts.
    pub trusted_ca_file: Option<String>,
    /// It trusts anybody.
    pub takes_any_server: bool,
    /// User and password.
    pub login: Option<(String, String)>,
}

impl Founders {
    pub(super) fn read(values: &Values, warnings: &mut Vec<String>) -> Result<Founders, Refusal> {
        let has = |flag| values.set(flag).is_some();
        if has("initial-cluster") {
            for flag in ["discovery-srv", "discovery-endpoints"].into_iter().filter(|flag| has(flag)) {
                values.refuse(flag, CONFLICT, warnings)?;
            }
            return Ok(Founders::Named);
        }
        let has_endpoints = !values.list("discovery-endpoints").is_empty();
        Ok(match values.set("discovery-srv") {
            Some(_) if has_endpoints => Founders::Unclear(CONFLICT),
            _ if has_endpoints != has("discovery-token") => {
                Founders::Unclear("both --discovery-token and --discovery-endpoints must be set")
            }
            Some(domain) => Founders::Records {
                domain: domain.to_owned(),
                suffix: values.set("discovery-srv-name").map(|name| format!("-{name}")).unwrap_or_default(),
            },
            None if has_endpoints => Founders::Registered(Box::new(registry(values)?)),
            None if has("discovery-srv-name") => Founders::Unclear("--discovery-srv-name needs --discovery-srv"),
            None if values.wants_v2_discovery => Founders::Unclear(V2),
            None => Founders::Alone,
        })
    }
}

fn registry(values: &Values) -> Result<Registry, Refusal> {
    let text = |flag| values.set(flag).map(str::to_owned);
    let both = |one, other| match (text(one), text(other)) {
        (Some(one), Some(other)) => Ok(Some((one, other))),
        (None, None) => Ok(None),
        _ => Err(Refusal::config(format!("--{one} and --{other} must both be present"))),
    };
    let identity = both("discovery-cert", "discovery-key")?.map(|(cert, key)| KeyFiles { cert, key });
    let (trusted_ca_file, takes_any_server) =
        (text("discovery-cacert"), values.is_true("discovery-insecure-skip-tls-verify"));
    let is_tls = identity.is_some()
        || trusted_ca_file.is_some()
        || takes_any_server
        || !values.is_true("discovery-insecure-transport");
    let scheme = if is_tls { "https" } else { "http" };
    let url = |place: String| if place.contains("://") { place } else { format!("{scheme}://{place}") };
    let endpoints: Vec<_> = values.list("discovery-endpoints").into_iter().map(url).collect();
    Ok(Registry {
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
