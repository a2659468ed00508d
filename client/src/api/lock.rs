//! Locks, shared with `etcdctl lock` and etcd's Lock service. The owner is a lease: who asks again with the same lease has it already.

use bytes::Bytes;
use evenkeel_proto::v3lockpb as pb;

use super::{Client, Compare, LeaderKey, ResponseHeader, bytes};
use crate::error::Result;

/// Of a lock that is taken without a lease, as in etcd.
const TTL_SECONDS: i64 = 60;

impl Client {
    /// Waits for the lock, first come, first served. It is held until [`Client::unlock`] or the end of its lease; without a lease,
    /// for up to a minute. Safe to cancel: the place in the queue is given up. After an error that leaves a doubt, revoke a lease that you gave.
    pub async fn lock(&self, name: impl Into<Vec<u8>>, options: Option<LockOptions>) -> Result<LockResponse> {
        let (name, lease) = (bytes(name), options.unwrap_or_default().request.lease);
        let session = if lease == 0 { Some(self.session(TTL_SECONDS).await?) } else { None };
        let (place, header) = match &session {
            None => self.queue(name, Bytes::new(), lease).await?,
            Some(own) => tokio::select! {
                biased;
                error = own.lost() => return Err(error),
                first = self.queue(name, Bytes::new(), own.lease()) => first?,
            },
        };
        Ok(LockResponse { header, place })
    }

    /// Releases the lock that has this [key](LockResponse::key).
    pub async fn unlock(&self, key: impl Into<Vec<u8>>) -> Result<UnlockResponse> {
        Ok(UnlockResponse { header: self.leave(&key.into(), None).await? })
    }
}

options! {
    /// For [`Client::lock`].
    LockOptions(pb::LockRequest) {
        /// The owner, as a rule that of a [`Session`](super::Session).
        with_lease(lease: i64) => lease = lease;
    }
}

/// Of [`Client::lock`].
#[derive(Clone, Debug)]
pub struct LockResponse {
    header: Option<ResponseHeader>,
    place: LeaderKey,
}

impl LockResponse {
    /// Its revision is greater than that of every earlier holder: a fencing token for other systems.
    pub fn header(&self) -> Option<&ResponseHeader> {
        self.header.as_ref()
    }

    /// The lock is held as long as this key exists.
    pub fn key(&self) -> &[u8] {
        self.place.key()
    }

    /// Guards a transaction against a lock that was lost unnoticed.
    pub fn is_held(&self) -> Compare {
        self.place.is_held()
    }
}

answers! {
    /// Of [`Client::unlock`].
    UnlockResponse(pb::UnlockResponse) {}
}
