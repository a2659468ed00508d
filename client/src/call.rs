//! Describes a call: its gRPC method, its metadata and its retry policy.

use std::time::Duration;

use bytes::Bytes;

use crate::balancer::lanes::Lane;

/// A gRPC method with its metadata and retry policy.
#[derive(Clone, Debug)]
#[must_use]
pub struct Call<'a> {
    pub(crate) path: &'a str,
    pub(crate) writes: bool,
    pub(crate) is_repeatable: bool,
    pub(crate) needs_leader: bool,
    pub(crate) timeout: Option<Duration>,
    pub(crate) attempts_max: Option<u32>,
    pub(crate) metadata: Vec<(String, Bytes)>,
    pub(crate) lane: Option<Lane>,
}

impl<'a> Call<'a> {
    /// Describes a call that must not be applied twice, such as `/etcdserverpb.KV/Put`. It is retried only if it is
    /// known not to have been applied. A stream stays on its member as long as the connection is open.
    pub fn write(path: &'a str) -> Self {
        Call {
            path,
            writes: true,
            is_repeatable: false,
            needs_leader: false,
            timeout: None,
            attempts_max: None,
            metadata: Vec::new(),
            lane: None,
        }
    }

    /// Describes a call that is safe to repeat. It is retried after any transient failure, and it is moved off a member
    /// that fails its health check; a stream then ends with `Unavailable`. [`Error::Refused`](crate::Error::Refused)
    /// describes only the last attempt.
    pub fn read(path: &'a str) -> Self {
        Call { writes: false, is_repeatable: true, ..Call::write(path) }
    }

    /// Sets whether a member without a leader rejects the call or ends the stream (the `hasleader` metadata).
    pub fn with_leader(self, needs_leader: bool) -> Self {
        Call { needs_leader, ..self }
    }

    /// Overrides the client's timeout for this call. A unary call sends the timeout to the member. For a stream, the
    /// timeout applies only to opening it.
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Call { timeout: Some(timeout), ..self }
    }

    /// Makes the call fail quickly instead of retrying until its timeout: after this many attempts, or as soon as a dial
    /// to every endpoint has failed.
    pub fn with_attempts(self, attempts: u32) -> Self {
        Call { attempts_max: Some(attempts), ..self }
    }

    /// Adds a metadata header. The value is sent as given, without encoding.
    pub fn with_metadata(mut self, name: &str, value: impl AsRef<[u8]>) -> Self {
        self.metadata.push((name.to_ascii_lowercase(), Bytes::copy_from_slice(value.as_ref())));
        self
    }
}
