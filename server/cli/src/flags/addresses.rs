//! Rewrites the addresses that Go's `net`, `net/url` and gRPC accept as URLs of the form `SCHEME://HOST:PORT`.
//!
//! Nothing is validated here. The URLs of members do not pass through this module, because etcd is strict about them too.

use std::net::Ipv6Addr;

use evenkeel_proto::url::Url;

/// What an empty host means in an address to connect to.
pub const LOCAL_HOST: &str = "localhost";
/// What an empty host means in an address to listen on.
pub const ANY_HOST: &str = "0.0.0.0";

/// Replaces an empty host with `empty_host`, and removes brackets from a host that is not an IPv6 address.
pub fn host_and_port(address: &str, empty_host: &str) -> String {
    let Some((host, port)) = address.rsplit_once(':').filter(|(host, _)| !host.contains(':')) else {
        return address.to_owned();
    };
    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    format!("{}:{port}", if host.is_empty() { empty_host } else { host })
}

/// Reads an endpoint as etcd's client does, which ignores the user, the path and the query. `scheme` is the default.
pub fn url(text: &str, scheme: &str, empty_host: &str) -> String {
    let (scheme, rest) = match text.split_once("://") {
        Some(parts) if !Url::of(text).is_unix => parts,
        _ if Url::of(text).has_scheme => return text.to_owned(),
        _ => (scheme, text.strip_prefix("//").unwrap_or(text)),
    };
    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    let address = authority.rsplit('@').next().unwrap_or_default();
    format!("{}://{}", scheme.to_ascii_lowercase(), host_and_port(address, empty_host))
}

/// Like [`url`], for flags in which any unknown scheme, such as `tcp`, means plain TCP. An empty text stays empty.
pub fn socket_url(text: &str, empty_host: &str) -> String {
    let url = url(text, "http", empty_host);
    match url.split_once("://") {
        _ if text.is_empty() => String::new(),
        Some((_, address)) if !Url::of(&url).has_scheme => format!("http://{address}"),
        _ => url,
    }
}

/// Reads a gRPC target, such as `dns:///HOST:PORT` or `unix:PATH`, or an HTTP URL. The name server in `dns://SERVER/HOST`
/// is ignored.
pub(super) fn grpc_target(text: &str) -> String {
    let (scheme, rest) = text.split_once(':').unwrap_or_default();
    let path = rest.strip_prefix("//").map_or(rest, |rest| &rest[rest.find('/').unwrap_or(0)..]);
    let (address, default_port) = match &scheme.to_ascii_lowercase()[..] {
        // A host may have the name of a scheme.
        _ if rest.parse::<u16>().is_ok() => (text, 443),
        "unix" => return format!("unix://{}", rest.strip_prefix("//").unwrap_or(rest)),
        "unix-abstract" => return format!("unix://\0{path}"),
        "dns" | "passthrough" => (path.trim_start_matches('/'), 443),
        "http" => (text, 80),
        _ => (text, 443),
    };
    let url = match address.parse::<Ipv6Addr>() {
        Ok(ip) => format!("http://[{ip}]"),
        Err(_) => url(address, "http", LOCAL_HOST),
    };
    let address = Url::of(&url).address;
    if address.ends_with(']') || !address.contains(':') { format!("{url}:{default_port}") } else { url }
}
