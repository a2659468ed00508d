//! Connection options and timeouts. The defaults tolerate failures without tuning.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use crate::connector::Connector;
#[cfg(not(madsim))]
use crate::tls::TlsOptions;

/// The settings of a client.
#[derive(Clone)]
#[must_use]
pub struct ConnectOptions {
    pub(crate) user: Option<(String, String)>,
    pub(crate) token: Option<String>,
    pub(crate) timeout: Duration,
    pub(crate) connect_timeout: Duration,
    pub(crate) ping_interval: Option<Duration>,
    pub(crate) ping_timeout: Duration,
    pub(crate) check_interval: Duration,
    pub(crate) check_timeout: Duration,
    pub(crate) backoff: (Duration, Duration),
    pub(crate) require_leader: bool,
    pub(crate) gzip: bool,
    pub(crate) answer_bytes_max: usize,
    pub(crate) connector: Option<Arc<dyn Connector>>,
    pub(crate) seed: Option<u64>,
    #[cfg(not(madsim))]
    pub(crate) tls: Option<TlsOptions>,
    #[cfg(feature = "mutants")]
    pub(crate) mutants: Option<Arc<dyn Fn(crate::Mutant) -> bool + Send + Sync>>,
}

/// The output omits passwords, tokens and keys.
impl fmt::Debug for ConnectOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // This names every field, so that a new one cannot be left out.
        let ConnectOptions {
            user,
            token,
            timeout,
            connect_timeout,
            ping_interval,
            ping_timeout,
            check_interval,
            check_timeout,
            backoff,
            require_leader,
            gzip,
            answer_bytes_max,
            connector,
            seed,
            #[cfg(not(madsim))]
                tls: _,
            #[cfg(feature = "mutants")]
                mutants: _,
        } = self;
        f.debug_struct("ConnectOptions")
            .field("user", &user.as_ref().map(|(name, _)| name))
            .field("has_token", &token.is_some())
            .field("timeout", timeout)
            .field("connect_timeout", connect_timeout)
            .field("keep_alive_interval", ping_interval)
            .field("keep_alive_timeout", ping_timeout)
            .field("health_check_interval", check_interval)
            .field("health_check_timeout", check_timeout)
            .field("backoff", backoff)
            .field("require_leader", require_leader)
            .field("gzip", gzip)
            .field("max_decoding_message_size", answer_bytes_max)
            .field("has_connector", &connector.is_some())
            .field("seed", seed)
            .finish_non_exhaustive()
    }
}

impl Default for ConnectOptions {
    fn default() -> Self {
        ConnectOptions {
            user: None,
            token: None,
            timeout: Duration::from_secs(10),
            connect_timeout: Duration::from_secs(5),
            ping_interval: Some(Duration::from_secs(10)),
            ping_timeout: Duration::from_secs(5),
            check_interval: Duration::from_secs(5),
            check_timeout: Duration::from_secs(1),
            backoff: (Duration::from_millis(25), Duration::from_secs(1)),
            require_leader: true,
            gzip: false,
            answer_bytes_max: i32::MAX as usize,
            connector: None,
            seed: None,
            #[cfg(not(madsim))]
            tls: None,
            #[cfg(feature = "mutants")]
            mutants: None,
        }
    }
}

impl ConnectOptions {
    /// Returns the default options.
    pub fn new() -> Self {
        Self::default()
    }

    /// Authenticates as this user, and does so again whenever the token becomes invalid. This also works while
    /// authentication is disabled.
    pub fn with_user(self, name: impl Into<String>, password: impl Into<String>) -> Self {
        Self { user: Some((name.into(), password.into())), ..self }
    }

    /// Uses an auth token that was obtained elsewhere.
    pub fn with_token(self, token: impl Into<String>) -> Self {
        Self { token: Some(token.into()), ..self }
    }

    /// Sets the TLS options for `https://` and `unixs://` endpoints and for endpoints without a scheme.
    #[cfg(not(madsim))]
    pub fn with_tls(self, tls: TlsOptions) -> Self {
        Self { tls: Some(tls), ..self }
    }

    /// Sets the timeout for a call, including all its attempts, and for opening a stream. `Duration::MAX` disables the
    /// timeout. Default: 10 s.
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Sets the timeout for establishing a connection, until the member's HTTP/2 settings arrive. Default: 5 s.
    pub fn with_connect_timeout(self, connect_timeout: Duration) -> Self {
        Self { connect_timeout, ..self }
    }

    /// Pings a connection that is in use and has been silent for `interval`, and closes it if it stays silent for
    /// another `timeout`. Default: 10 s and 5 s. etcd closes connections that ping more often than every 5 s.
    pub fn with_keep_alive(self, interval: Duration, timeout: Duration) -> Self {
        Self { ping_interval: Some(interval), ping_timeout: timeout, ..self }
    }

    /// Disables keep-alive pings.
    pub fn without_keep_alive(self) -> Self {
        Self { ping_interval: None, ..self }
    }

    /// Checks a member's health every `interval` while a watch or a read is waiting on it, and whenever a call has
    /// waited for `check_timeout`. `check_timeout` is also the timeout of the check. Default: 5 s and 1 s. A sole
    /// endpoint is not checked periodically, because calls have no other member to move to.
    pub fn with_health_check(self, interval: Duration, check_timeout: Duration) -> Self {
        Self { check_interval: interval, check_timeout, ..self }
    }

    /// Sets the backoff between attempts. It doubles from `first` up to `longest`, and random jitter shortens it by up
    /// to half. Default: 25 ms and 1 s.
    pub fn with_backoff(self, first: Duration, longest: Duration) -> Self {
        Self { backoff: (first, longest), ..self }
    }

    /// Sets whether calls that need a leader send the `hasleader` metadata, which makes a member without a leader
    /// reject them. Default: true.
    pub fn with_require_leader(self, require_leader: bool) -> Self {
        Self { require_leader, ..self }
    }

    /// Compresses requests with gzip and accepts compressed responses.
    pub fn with_gzip(self) -> Self {
        Self { gzip: true, ..self }
    }

    /// Sets the maximum size of a response message. Default: 2 GiB.
    pub fn with_max_decoding_message_size(self, bytes: usize) -> Self {
        Self { answer_bytes_max: bytes, ..self }
    }

    /// Uses this connector instead of the built-in sockets and TLS. A simulation must set one.
    pub fn with_connector(self, connector: Arc<dyn Connector>) -> Self {
        Self { connector: Some(connector), ..self }
    }

    /// Seeds the backoff jitter and selects the first endpoint of the round robin, `seed % count`. Default: a random
    /// seed from the operating system, or 0 in a simulation.
    pub fn with_seed(self, seed: u64) -> Self {
        Self { seed: Some(seed), ..self }
    }
}
