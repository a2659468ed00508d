//! How a client connects, and how long it waits for what. The defaults stand failures without tuning.

use std::sync::Arc;
use std::time::Duration;

use crate::connector::Connector;
#[cfg(not(madsim))]
use crate::tls::TlsOptions;

/// A bug that clients of etcd have had, planted for the simulator to find.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// All calls go to the first endpoint that takes a connection, whatever it answers.
    StaysOnPartitionedMember,
    /// Silence is never held against an endpoint, and no pings are sent.
    NeverLeavesBlackHole,
    /// A watch asks for no leader, and stays where it is while its connection lives.
    WatchHangsWithoutLeader,
    /// A write that may have happened is sent again, as a read is.
    RepeatsDoubtfulWrite,
}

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
    pub(crate) patience: Duration,
    pub(crate) backoff: (Duration, Duration),
    pub(crate) require_leader: bool,
    pub(crate) gzip: bool,
    pub(crate) answer_bytes_max: usize,
    pub(crate) connector: Option<Arc<dyn Connector>>,
    pub(crate) seed: Option<u64>,
    #[cfg(not(madsim))]
    pub(crate) tls: Option<TlsOptions>,
    mutants: Option<Arc<dyn Fn(Mutant) -> bool + Send + Sync>>,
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
            patience: Duration::from_secs(1),
            backoff: (Duration::from_millis(25), Duration::from_secs(1)),
            require_leader: true,
            gzip: false,
            answer_bytes_max: i32::MAX as usize,
            connector: None,
            seed: None,
            #[cfg(not(madsim))]
            tls: None,
            mutants: None,
        }
    }
}

impl ConnectOptions {
    /// The defaults.
    pub fn new() -> Self {
        Self::default()
    }

    /// Logs in, and again whenever the token no longer holds. Works while authentication is off, too.
    pub fn with_user(self, name: impl Into<String>, password: impl Into<String>) -> Self {
        Self { user: Some((name.into(), password.into())), ..self }
    }

    /// Shows a token that was made elsewhere.
    pub fn with_token(self, token: impl Into<String>) -> Self {
        Self { token: Some(token.into()), ..self }
    }

    /// Certificates for `https://` and `unixs://` endpoints, and for those without a scheme.
    #[cfg(not(madsim))]
    pub fn with_tls(self, tls: TlsOptions) -> Self {
        Self { tls: Some(tls), ..self }
    }

    /// The time for a call with all its attempts, and for opening a stream. `Duration::MAX` is none. Default: 10 s.
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// The time for a connection, up to the member's first word. Default: 5 s.
    pub fn with_connect_timeout(self, connect_timeout: Duration) -> Self {
        Self { connect_timeout, ..self }
    }

    /// Pings a connection in use that was silent for `interval`, and gives it up after `timeout` more. Default: 10 s and 5 s.
    /// etcd closes connections that ping more often than every 5 s.
    pub fn with_keep_alive(self, interval: Duration, timeout: Duration) -> Self {
        Self { ping_interval: Some(interval), ping_timeout: timeout, ..self }
    }

    /// Sends no pings.
    pub fn without_keep_alive(self) -> Self {
        Self { ping_interval: None, ..self }
    }

    /// Checks a member every `interval` while a watch or read waits there, and whenever a call has waited for `patience`. The check may
    /// take `patience` as well. Default: 5 s and 1 s.
    pub fn with_health_check(self, interval: Duration, patience: Duration) -> Self {
        Self { check_interval: interval, patience, ..self }
    }

    /// Pauses between attempts double from `first` to `longest`, less up to half by chance. Default: 25 ms and 1 s.
    pub fn with_backoff(self, first: Duration, longest: Duration) -> Self {
        Self { backoff: (first, longest), ..self }
    }

    /// Whether calls that need a leader say so (`hasleader`), so that a member without one refuses them. Default: true.
    pub fn with_require_leader(self, require_leader: bool) -> Self {
        Self { require_leader, ..self }
    }

    /// Compresses requests and accepts compressed answers.
    pub fn with_gzip(self) -> Self {
        Self { gzip: true, ..self }
    }

    /// The largest answer that is taken. Default: 2 GiB.
    pub fn with_max_decoding_message_size(self, bytes: usize) -> Self {
        Self { answer_bytes_max: bytes, ..self }
    }

    /// Makes connections in place of sockets and TLS. A simulation must give one.
    pub fn with_connector(self, connector: Arc<dyn Connector>) -> Self {
        Self { connector: Some(connector), ..self }
    }

    /// Decides the pauses, and where the round begins: at endpoint `seed % count`. Default: from the system; 0 in a simulation.
    pub fn with_seed(self, seed: u64) -> Self {
        Self { seed: Some(seed), ..self }
    }

    /// Plants bugs: `is_on` is asked wherever one would act.
    #[cfg(feature = "mutants")]
    pub fn with_mutants(self, is_on: Arc<dyn Fn(Mutant) -> bool + Send + Sync>) -> Self {
        Self { mutants: Some(is_on), ..self }
    }

    pub(crate) fn has(&self, mutant: Mutant) -> bool {
        cfg!(feature = "mutants") && self.mutants.as_ref().is_some_and(|is_on| is_on(mutant))
    }
}

/// Shows no password, token or key.
impl std::fmt::Debug for ConnectOptions {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let user = self.user.as_ref().map(|(name, _)| name);
        f.debug_struct("ConnectOptions").field("user", &user).field("timeout", &self.timeout).finish_non_exhaustive()
    }
}
