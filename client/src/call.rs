//! What is called, and what the client may do about a failure of it.

use std::time::Duration;

use bytes::Bytes;

/// A method with its metadata.
#[derive(Clone, Debug)]
#[must_use]
pub struct Call<'a> {
    pub(crate) path: &'a str,
    pub(crate) writes: bool,
    pub(crate) is_repeatable: bool,
    pub(crate) needs_leader: bool,
    pub(crate) timeout: Option<Duration>,
    pub(crate) metadata: Vec<(String, Bytes)>,
}

impl<'a> Call<'a> {
    /// A call that must not happen twice, such as `/etcdserverpb.KV/Put`. It is sent again only if it is known not to have
    /// happened. As a stream it stays on its member while the connection lives.
    pub fn write(path: &'a str) -> Self {
        Call { path, writes: true, is_repeatable: false, needs_leader: false, timeout: None, metadata: Vec::new() }
    }

    /// A call that does no harm twice. It is sent again after any passing failure, and taken off a member that fails its
    /// health check: a stream then ends with `Unavailable`. A refusal speaks of the last attempt alone.
    pub fn read(path: &'a str) -> Self {
        Call { writes: false, is_repeatable: true, ..Call::write(path) }
    }

    /// Whether a member without a leader is to refuse it, or to end the stream (`hasleader`).
    pub fn with_leader(self, needs_leader: bool) -> Self {
        Call { needs_leader, ..self }
    }

    /// In place of the client's time-out. The member is told of it. Of a stream it bounds the opening alone.
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Call { timeout: Some(timeout), ..self }
    }

    /// One more header, with its value as it is on the wire.
    pub fn with_metadata(mut self, name: &str, value: impl AsRef<[u8]>) -> Self {
        self.metadata.push((name.to_ascii_lowercase(), Bytes::copy_from_slice(value.as_ref())));
        self
    }
}
