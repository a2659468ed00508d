//! Parses endpoint URLs. The accepted forms are etcd's: `host:port`, `http[s]://host:port` and `unix[s]:[//]path`.

use crate::error::{Error, Result};
use crate::options::ConnectOptions;

#[cfg_attr(madsim, allow(dead_code, reason = "a simulation has no sockets"))]
pub(crate) struct Address<'a> {
    /// The host and port, or the path of a Unix socket.
    pub place: &'a str,
    pub is_unix: bool,
    pub has_tls: bool,
}

impl<'a> Address<'a> {
    pub fn parse(url: &'a str, options: &ConnectOptions) -> Result<Address<'a>> {
        #[cfg(not(madsim))]
        let wants_tls = options.tls.is_some();
        #[cfg(madsim)]
        let wants_tls = false;
        let (rest, is_unix, has_tls) = match url.split_once(':') {
            Some(("http", rest)) => (rest, false, false),
            Some(("https", rest)) => (rest, false, true),
            Some(("unix", rest)) => (rest, true, false),
            Some(("unixs", rest)) => (rest, true, true),
            _ => (url, false, wants_tls),
        };
        let place = rest.strip_prefix("//").unwrap_or(rest).trim_end_matches('/');
        let has_port = place.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
        let is_whole = if is_unix { !place.is_empty() } else { has_port && !place.contains('/') };
        if !is_whole && options.connector.is_none() {
            return Err(Error::invalid(&format!("{url:?} is neither [http[s]://]HOST:PORT nor unix[s]://PATH")));
        }
        if wants_tls && !has_tls {
            return Err(Error::invalid(&format!("{url:?} would not use the TLS options; write https:// or unixs://")));
        }
        Ok(Address { place, is_unix, has_tls })
    }

    /// Returns the value of the HTTP/2 `:authority` header.
    pub fn authority(&self) -> &'a str {
        if self.is_unix || self.place.contains('/') { "localhost" } else { self.place }
    }

    /// Returns the name that the member's certificate must be issued for. For a Unix socket, that is `HOST` if the
    /// socket file is named `HOST:PORT`, and `localhost` otherwise.
    #[cfg(not(madsim))]
    pub fn host(&self) -> &'a str {
        let name = self.place.rsplit('/').next().unwrap_or_default();
        name.rsplit_once(':').map_or("localhost", |(host, _)| host.trim_matches(['[', ']']))
    }
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_is_expected_for_the_name_that_members_expect_of_each_other() {
        let host = |url| Address::parse(url, &ConnectOptions::new()).unwrap().host();
        let urls = ["https://[::1]:2379", "unixs://db:2379", "unixs:///run/db:2379", "unixs:///run/a:b/db.sock"];
        assert_eq!(urls.map(host), ["::1", "db", "db", "localhost"]);
    }
}
