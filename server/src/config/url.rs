//! Splits a member's URL into its socket type, its address and whether it uses TLS.

/// The parts of a URL whose scheme is `http`, `https`, `unix` or `unixs`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Url<'a> {
    /// Whether the URL uses TLS.
    pub is_tls: bool,
    /// Whether the URL names a Unix domain socket.
    pub is_unix: bool,
    /// `HOST:PORT`, or the socket's path.
    pub place: &'a str,
}

impl<'a> Url<'a> {
    /// Splits a URL that the flag parser or the cluster has already validated.
    pub fn of(url: &'a str) -> Url<'a> {
        let (scheme, place) = url.split_once("://").unwrap_or(("http", url));
        Url { is_tls: scheme.ends_with('s'), is_unix: scheme.starts_with("unix"), place: place.trim_end_matches('/') }
    }

    /// The host that a certificate for this URL must be issued for. A Unix socket may be named `HOST:PORT` too;
    /// otherwise its host is `localhost`.
    pub fn host(self) -> &'a str {
        let name = self.place.rsplit('/').next().unwrap_or_default();
        name.rsplit_once(':').map_or("localhost", |(host, _)| host.trim_matches(['[', ']']))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_scheme_says_where_and_how() {
        for (text, expected) in [
            ("http://10.0.0.1:2379/", (false, false, "10.0.0.1:2379", "10.0.0.1")),
            ("https://[::1]:2379", (true, false, "[::1]:2379", "::1")),
            ("unix://n1:2379", (false, true, "n1:2379", "n1")),
            ("unixs:///run/a:b/etcd.sock", (true, true, "/run/a:b/etcd.sock", "localhost")),
        ] {
            let url = Url::of(text);
            assert_eq!((url.is_tls, url.is_unix, url.place, url.host()), expected);
        }
    }
}
