//! `--host-whitelist` and `--cors`, which prevent a web page in a browser from reading a member's HTTP responses. As in
//! etcd, neither applies to gRPC or to the metrics port.

use hyper::Request;
use hyper::header::{self, HeaderMap, HeaderValue};
use hyper::http::uri::Authority;

use crate::config::Config;
use crate::transport::handshake::Transport;

/// The allowed hosts and origins. `None` allows all.
pub struct BrowserPolicy {
    hosts: Option<Vec<String>>,
    origins: Option<Vec<String>>,
}

impl BrowserPolicy {
    pub fn of(config: &Config) -> BrowserPolicy {
        BrowserPolicy { hosts: config.host_whitelist.clone(), origins: config.cors.clone() }
    }

    /// Returns the CORS headers for the response, or the reason why the request is rejected.
    pub fn admit<B>(&self, request: &Request<B>) -> Result<HeaderMap, String> {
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
        let origin = match &self.origins {
            None => Some(HeaderValue::from_static("*")),
            Some(all) => {
                request.headers().get(header::ORIGIN).filter(|origin| all.iter().any(|one| one == *origin)).cloned()
            }
        };
        let headers = |origin| {
            [
                (header::ACCESS_CONTROL_ALLOW_ORIGIN, origin),
                (header::ACCESS_CONTROL_ALLOW_METHODS, HeaderValue::from_static("POST, GET, OPTIONS, PUT, DELETE")),
                (header::ACCESS_CONTROL_ALLOW_HEADERS, HeaderValue::from_static("accept, content-type, authorization")),
            ]
        };
        Ok(origin.into_iter().flat_map(headers).collect())
    }
}
