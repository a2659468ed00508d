//! Identifies an error. Many errors share a gRPC code, so etcd's clients identify them by their texts, and so does this table.
//! The rules and the excuses see only the kind.

/// The errors that need a cause.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErrorKind {
    /// The quota or the disk is full.
    NoSpace,
    /// A backlog or a queue is full.
    TooManyRequests,
    /// The limit on leases is reached.
    TooManyLeases,
    /// The limit on watch streams is reached.
    TooManyWatchStreams,
    /// A limit on watchers is reached.
    TooManyWatchers,
    /// The memory budget is exhausted.
    NoMemory,
    /// The member knows no leader.
    NoLeader,
    /// The member is shutting down.
    Stopped,
    /// A learner does not serve the RPC.
    Learner,
    /// Data is corrupt.
    Corrupt,
    /// The lease does not exist.
    LeaseNotFound,
    /// A member with an older build prevents a new data format.
    OlderBuild,
    /// A member that does not respond prevents a new data format.
    SilentMember,
    /// The caller's own deadline has passed while the client library was logging in.
    LoginTimeout,
    /// Too few members are connected for a membership change.
    Unhealthy,
    /// The leader has changed during the request.
    LeaderChanged,
    /// The request has timed out.
    Timeout,
    /// Nothing listens at the member's address.
    ConnectionRefused,
    /// The member's machine does not know the connection.
    ConnectionReset,
    /// The connection has failed in another way.
    ConnectionFailed,
}

/// The first row whose text is part of a message decides.
const TEXTS: &[(&str, ErrorKind)] = &[
    ("database space exceeded", ErrorKind::NoSpace),
    ("too many requests", ErrorKind::TooManyRequests),
    ("too many leases", ErrorKind::TooManyLeases),
    ("too many watch streams", ErrorKind::TooManyWatchStreams),
    ("too many watchers", ErrorKind::TooManyWatchers),
    ("bytes in flight", ErrorKind::NoMemory),
    ("memory", ErrorKind::NoMemory),
    ("etcdserver: no leader", ErrorKind::NoLeader),
    ("server stopped", ErrorKind::Stopped),
    ("not supported for learner", ErrorKind::Learner),
    ("corrupt cluster", ErrorKind::Corrupt),
    ("are damaged", ErrorKind::Corrupt),
    ("lease not found", ErrorKind::LeaseNotFound),
    ("runs an older build", ErrorKind::OlderBuild),
    ("does not answer: start it", ErrorKind::SilentMember),
    ("authentication timed out", ErrorKind::LoginTimeout),
    ("unhealthy cluster", ErrorKind::Unhealthy),
    ("leader changed", ErrorKind::LeaderChanged),
    ("connection refused", ErrorKind::ConnectionRefused),
    ("connection reset", ErrorKind::ConnectionReset),
    ("connect", ErrorKind::ConnectionFailed),
    ("timed out", ErrorKind::Timeout),
];

impl ErrorKind {
    /// Returns the kind of the error with this message, or `None` if another checker covers it.
    pub fn of(message: &str) -> Option<ErrorKind> {
        TEXTS.iter().find(|(text, _)| message.contains(text)).map(|(_, kind)| *kind)
    }
}
