//! Distributed locks, compatible with `etcdctl lock` and etcd's Lock service.
//!
//! A lock is owned by a lease, so a second request with the holder's lease succeeds without waiting.

use bytes::Bytes;
use evenkeel_proto::v3lockpb as pb;

use super::{Client, Compare, LeaderKey, ResponseHeader, bytes};
use crate::error::Result;
use crate::raw::queue::DEFAULT_TTL_SECONDS;

impl Client {
    /// Waits for the lock. Waiters acquire it in the order of their arrival. The lock is held until [`Client::unlock`]
    /// is called or its lease ends. If no lease is given, it is held for at most one minute.
    ///
    /// The future is safe to cancel: the caller then leaves the queue. If you gave a lease and the call fails with
    /// [`Error::InDoubt`](crate::Error::InDoubt), revoke the lease.
    pub async fn lock(&self, name: impl Into<Vec<u8>>, options: Option<LockOptions>) -> Result<LockResponse> {
        let name = bytes(name);
        let lease = options.unwrap_or_default().request.lease;
        let session = if lease == 0 { Some(self.session(DEFAULT_TTL_SECONDS).await?) } else { None };
        let queues = self.queues();
        let (place, header) = match &session {
            None => queues.acquire(name, Bytes::new(), lease).await?,
            Some(own) => tokio::select! {
                biased;
                error = own.lost() => return Err(error),
                first = queues.acquire(name, Bytes::new(), own.lease()) => first?,
            },
        };
        Ok(LockResponse { header: header.map(Into::into), place: place.into() })
    }

    /// Releases the lock that has this [key](LockResponse::key).
    pub async fn unlock(&self, key: impl Into<Vec<u8>>) -> Result<UnlockResponse> {
        Ok(UnlockResponse { header: self.queues().release(&bytes(key), None).await?.map(Into::into) })
    }
}

options! {
    /// Options for [`Client::lock`].
    LockOptions(pb::LockRequest) {
        /// Sets the lease that owns the lock, usually the lease of a [`Session`](super::Session).
        with_lease(lease: i64) => lease = lease;
    }
}

/// The response of [`Client::lock`].
#[derive(Clone, Debug)]
pub struct LockResponse {
    header: Option<ResponseHeader>,
    place: LeaderKey,
}

impl LockResponse {
    /// Returns the response header. Its revision is greater than that of every earlier holder, so other systems can use
    /// it as a fencing token.
    pub fn header(&self) -> Option<&ResponseHeader> {
        self.header.as_ref()
    }

    /// Returns the lock's key. The lock is held as long as this key exists.
    pub fn key(&self) -> &[u8] {
        self.place.key()
    }

    /// Returns a transaction condition that is true only while the lock is held.
    pub fn is_held(&self) -> Compare {
        self.place.is_held()
    }
}

responses! {
    /// The response of [`Client::unlock`].
    UnlockResponse(pb::UnlockResponse) {}
}
