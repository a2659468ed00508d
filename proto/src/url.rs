//! The URLs of members and endpoints: `http[s]://HOST:PORT` and `unix[s]://PATH`.
//!
//! The client and the server parse them only here. [`Url::of`] splits a URL, [`normalize`] validates one that an
//! operator has configured, [`is_valid_member_url`] validates one that a membership request contains, and [`Address`]
//! gives the different spellings of one address a single form.

use std::fmt;
use std::net::{IpAddr, Ipv6Addr};

/// The parts of a URL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Url<'a> {
    /// Whether the URL begins with `http:`, `https:`, `unix:` or `unixs:`.
    pub has_scheme: bool,
    /// Whether the scheme asks for TLS.
    pub is_tls: bool,
    /// Whether the URL names a Unix domain socket.
    pub is_unix: bool,
    /// `HOST:PORT`, or the socket's path.
    pub address: &'a str,
}

impl<'a> Url<'a> {
    /// Splits a URL without validating it. The scheme and the `//` after it are optional.
    pub fn of(url: &'a str) -> Url<'a> {
        let (scheme, rest) = url.split_once(':').filter(|(scheme, _)| is_scheme(scheme)).unwrap_or(("", url));
        Url {
            has_scheme: !scheme.is_empty(),
            is_tls: scheme.ends_with('s'),
            is_unix: scheme.starts_with("unix"),
            address: rest.strip_prefix("//").unwrap_or(rest).trim_end_matches('/'),
        }
    }

    /// Returns whether the URL has a socket path, or a port and no path.
    pub fn is_complete(self) -> bool {
        if self.is_unix { !self.address.is_empty() } else { split_port(self.address).is_some() }
    }

    /// Returns the host that a certificate for this URL must be issued for. A Unix socket may be named `HOST:PORT` too;
    /// otherwise its host is `localhost`.
    pub fn host(self) -> &'a str {
        let name = self.address.rsplit('/').next().unwrap_or_default();
        name.rsplit_once(':').map_or("localhost", |(host, _)| host.trim_matches(['[', ']']))
    }
}

fn is_scheme(scheme: &str) -> bool {
    matches!(scheme, "http" | "https" | "unix" | "unixs")
}

fn split_port(address: &str) -> Option<(&str, u16)> {
    let (host, port) = address.rsplit_once(':').filter(|_| !address.contains('/'))?;
    Some((host, port.parse().ok()?))
}

/// Validates a configured URL and lowercases its scheme, as Go does. A trailing slash does not count as a path. The
/// error says what is wrong.
pub fn normalize(url: &str) -> Result<String, &'static str> {
    let socket = || url.split_once(':').filter(|_| Url::of(url).is_unix);
    let (scheme, rest) = url.split_once("://").or_else(socket).ok_or("a URL must look like http://HOST:PORT")?;
    let scheme = scheme.to_ascii_lowercase();
    let rest = rest.strip_suffix('/').unwrap_or(rest);
    match (scheme.starts_with("unix"), rest.rsplit_once(':')) {
        _ if !is_scheme(&scheme) => Err("URL scheme must be http, https, unix, or unixs"),
        (true, _) if rest.is_empty() => Err("the path of the socket is missing"),
        (false, _) if rest.contains(['/', '?', '#']) => Err("URL must not contain a path; end it after the port"),
        (false, None) => Err("URL address does not have the form \"host:port\"; add the port"),
        (false, Some(("", _))) => Err("the host is missing; use an IP address, or 0.0.0.0 to listen on all interfaces"),
        (false, _) if split_port(rest).is_none() => Err("the port must be a number from 0 to 65535"),
        _ => Ok(format!("{scheme}://{rest}")),
    }
}

/// Returns whether a membership request may contain this URL. It needs a scheme, and either a host with a port or a
/// socket path.
pub fn is_valid_member_url(url: &str) -> bool {
    url.split_once("://").is_some_and(|(scheme, address)| {
        let has_host_and_port = split_port(address).is_some_and(|(host, _)| !host.is_empty());
        is_scheme(scheme) && !address.contains(['?', '#', ' ']) && (scheme.starts_with("unix") || has_host_and_port)
    })
}

/// An HTTP or HTTPS URL in canonical form. Member IDs are derived from its text, which therefore must not change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    /// The scheme, in lower case.
    pub scheme: String,
    /// The host.
    pub host: Host,
    /// The port, which is the scheme's default if the URL has none.
    pub port: String,
}

/// The host of an [`Address`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Host {
    /// An IP address. An IPv4-mapped address is converted to IPv4.
    Ip(IpAddr),
    /// A name, in lower case and without a trailing dot.
    Name(String),
}

impl Address {
    /// Returns `None` unless it is an HTTP or HTTPS URL. A Unix socket has a path instead of an address.
    pub fn of(url: &str) -> Option<Address> {
        let (scheme, rest) = url.trim().split_once("://")?;
        let scheme = scheme.to_ascii_lowercase();
        let default_port = match scheme.as_str() {
            "http" => "80",
            "https" => "443",
            _ => return None,
        };
        let address = rest.strip_suffix('/').unwrap_or(rest);
        // The last group of a bracketed IPv6 address is not a port.
        let (host, port) =
            address.rsplit_once(':').filter(|(_, port)| !port.ends_with(']')).unwrap_or((address, default_port));
        let port = port.parse::<u16>().map_or_else(|_| port.to_owned(), |port| port.to_string());
        let ip = match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
            Some(bare) => bare.parse::<Ipv6Addr>().ok().map(|ip| ip.to_canonical()),
            None => host.parse::<IpAddr>().ok(),
        };
        let name = || Host::Name(host.strip_suffix('.').unwrap_or(host).to_ascii_lowercase());
        Some(Address { scheme, host: ip.map_or_else(name, Host::Ip), port })
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Address { scheme, host, port } = self;
        match host {
            Host::Ip(IpAddr::V6(ip)) => write!(f, "{scheme}://[{ip}]:{port}"),
            Host::Ip(ip) => write!(f, "{scheme}://{ip}:{port}"),
            Host::Name(name) => write!(f, "{scheme}://{name}:{port}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_is_split_by_its_scheme() {
        for (text, expected) in [
            ("http://10.0.0.1:2379/", (true, false, false, "10.0.0.1:2379", "10.0.0.1")),
            ("https://[::1]:2379", (true, true, false, "[::1]:2379", "::1")),
            ("unix://n1:2379", (true, false, true, "n1:2379", "n1")),
            ("unix:etcd.sock", (true, false, true, "etcd.sock", "localhost")),
            ("unixs:///run/db:2379", (true, true, true, "/run/db:2379", "db")),
            ("unixs:///run/a:b/etcd.sock", (true, true, true, "/run/a:b/etcd.sock", "localhost")),
            ("dbs:2379", (false, false, false, "dbs:2379", "dbs")),
        ] {
            let url = Url::of(text);
            assert_eq!((url.has_scheme, url.is_tls, url.is_unix, url.address, url.host()), expected);
            assert!(url.is_complete(), "{text}");
        }
        for text in ["", "db", "http://db", "http://db:65536", "http://db:1/v3", "unix://", "ftp://db:1"] {
            assert!(!Url::of(text).is_complete(), "{text}");
        }
    }

    #[test]
    fn a_membership_request_needs_a_stricter_form_than_a_flag() {
        for (text, normalized, is_valid) in [
            ("http://db:2380", Some("http://db:2380"), true),
            ("HTTPS://db:2380/", Some("https://db:2380"), false),
            ("unix:peer.sock", Some("unix://peer.sock"), false),
            ("unixs:///run/peer.sock", Some("unixs:///run/peer.sock"), true),
            ("http://:2380", None, false),
            ("http://db", None, false),
            ("http://db:2380?x", None, false),
            ("ftp://db:2380", None, false),
        ] {
            assert_eq!((normalize(text).ok().as_deref(), is_valid_member_url(text)), (normalized, is_valid), "{text}");
        }
    }
}
