//! `--host-whitelist` and `--cors`, which restrict what a web page in a browser can do with a member. As in etcd, neither
//! applies to gRPC or to the metrics port.

use tonic::codegen::http::Request;
use tonic::codegen::http::header::{self, HeaderMap, HeaderValue};
use tonic::codegen::http::uri::Authority;

use crate::config::Config;
use crate::transport::Transport;

/// The usual number of headers in a response, which starts with those for CORS.
const RESPONSE_HEADERS: usize = 8;

/// The allowed hosts and origins. `None` allows all.
pub struct BrowserPolicy {
    hosts: Option<Vec<String>>,
    origins: Option<Vec<String>>,
}

/// What the policy allows for one request.
pub struct Admitted {
    /// The CORS headers for the response.
    pub headers: HeaderMap,
    /// Whether the request comes from a page that `--cors` excludes. Hiding the response is not enough then, because the
    /// page could still write.
    pub is_forbidden: bool,
    /// Whether the client's certificate and cookies identify the sender. That is false for a page that `--cors` does not
    /// name explicitly.
    pub has_own_credentials: bool,
}

/// Returns an origin as a browser sends it, which is without a default port.
fn as_sent(origin: &str) -> &str {
    let origin = origin.trim_end_matches('/');
    origin.strip_suffix(if origin.starts_with("https:") { ":443" } else { ":80" }).unwrap_or(origin)
}

impl BrowserPolicy {
    pub fn of(config: &Config) -> BrowserPolicy {
        BrowserPolicy { hosts: config.host_whitelist.clone(), origins: config.cors.clone() }
    }

    /// Returns what the request may do, or the reason why it is rejected.
    pub fn admit<B>(&self, request: &Request<B>) -> Result<Admitted, String> {
        // With TLS, the browser has already verified the host name.
        if let Some(hosts) = self.hosts.as_ref().filter(|_| request.extensions().get() != Some(&Transport::Tls)) {
            let header = || Authority::try_from(request.headers().get(header::HOST)?.as_bytes()).ok();
            let called = request.uri().authority().cloned().or_else(header);
            let host = called.as_ref().map_or("", |called| called.host().trim_matches(['[', ']']));
            if !hosts.iter().any(|allowed| allowed.eq_ignore_ascii_case(host)) {
                tracing::warn!(host, "rejecting HTTP request to prevent DNS rebinding attacks");
                return Err(format!(
                    "the Host header was unrecognized: use TLS, or add {host:?} to --host-whitelist\n"
                ));
            }
        }
        let sent = request.headers().get(header::ORIGIN);
        let is_named = |sent: &&HeaderValue| {
            let sent = as_sent(sent.to_str().unwrap_or_default());
            self.origins.iter().flatten().any(|one| as_sent(one).eq_ignore_ascii_case(sent))
        };
        let named = sent.filter(is_named).cloned();
        let has_own_credentials = sent.is_none() || named.is_some();
        let origin = if self.origins.is_none() { Some(HeaderValue::from_static("*")) } else { named };
        let headers = |origin| {
            [
                (header::ACCESS_CONTROL_ALLOW_ORIGIN, origin),
                (header::ACCESS_CONTROL_ALLOW_METHODS, HeaderValue::from_static("POST, GET, OPTIONS, PUT, DELETE")),
                (header::ACCESS_CONTROL_ALLOW_HEADERS, HeaderValue::from_static("accept, content-type, authorization")),
            ]
        };
        let is_forbidden = self.origins.is_some() && !has_own_credentials;
        let mut all = HeaderMap::with_capacity(RESPONSE_HEADERS);
        origin.into_iter().flat_map(headers).for_each(|(name, value)| _ = all.insert(name, value));
        Ok(Admitted { headers: all, is_forbidden, has_own_credentials })
    }
}
