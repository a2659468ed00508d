//! Validates endpoint URLs. The accepted forms are etcd's: `host:port`, `http[s]://host:port` and `unix[s]:[//]path`.

use evenkeel_proto::url::Url;

use crate::error::{Error, Result};
use crate::options::ConnectOptions;

#[cfg_attr(madsim, allow(dead_code, reason = "a simulation has no sockets"))]
pub(crate) struct Address<'a> {
    pub url: Url<'a>,
    /// A URL without a scheme uses TLS if the client has TLS options.
    pub has_tls: bool,
}

impl<'a> Address<'a> {
    pub fn parse(url: &'a str, options: &ConnectOptions) -> Result<Address<'a>> {
        #[cfg(not(madsim))]
        let wants_tls = options.tls.is_some();
        #[cfg(madsim)]
        let wants_tls = false;
        let parts = Url::of(url);
        let has_tls = if parts.has_scheme { parts.is_tls } else { wants_tls };
        if !parts.is_complete() && options.connector.is_none() {
            return Err(Error::invalid(&format!("{url:?} is neither [http[s]://]HOST:PORT nor unix[s]://PATH")));
        }
        if wants_tls && !has_tls {
            return Err(Error::invalid(&format!("{url:?} would not use the TLS options; write https:// or unixs://")));
        }
        Ok(Address { url: parts, has_tls })
    }

    /// Returns the value of the HTTP/2 `:authority` header.
    pub fn authority(&self) -> &'a str {
        if self.url.is_unix || self.url.address.contains('/') { "localhost" } else { self.url.address }
    }
}
