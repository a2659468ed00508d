//! The Lease service. All TTLs are in seconds.
//!
//! Each keep-alive (renewal) is a separate call, not a message on a long-lived stream. It therefore has a deadline and
//! fails over to another member like any read.

use evenkeel_proto::etcdserverpb as pb;
use tokio::sync::mpsc;
use tonic::Status;

use super::{Client, read, write};
use crate::error::{Error, Result};
use crate::messages::Messages;

/// The maximum number of unread keep-alive responses. Further responses are dropped.
const UNREAD_MAX: usize = 1024;

/// A stream with one response for each call of [`LeaseKeeper::keep_alive`].
pub type LeaseKeepAliveStream = Messages<LeaseKeepAliveResponse>;

impl Client {
    /// Grants a lease. Use [`Client::session`] for a lease that is kept alive automatically.
    pub async fn lease_grant(&self, ttl: i64, options: Option<LeaseGrantOptions>) -> Result<LeaseGrantResponse> {
        let request = pb::LeaseGrantRequest { ttl, ..options.unwrap_or_default().request };
        self.call(write("/etcdserverpb.Lease/LeaseGrant"), request).await
    }

    /// Revokes a lease and deletes the keys that are attached to it.
    pub async fn lease_revoke(&self, id: i64) -> Result<LeaseRevokeResponse> {
        self.call(write("/etcdserverpb.Lease/LeaseRevoke"), pb::LeaseRevokeRequest { id }).await
    }

    /// Renews a lease once, and returns a handle for further renewals and the stream of their responses. Fails if the
    /// lease does not exist.
    pub async fn lease_keep_alive(&self, id: i64) -> Result<(LeaseKeeper, LeaseKeepAliveStream)> {
        if self.renew(id).await?.ttl <= 0 {
            return Err(no_such_lease());
        }
        let (answers, mut unread) = mpsc::channel(UNREAD_MAX);
        let unread = futures_util::stream::poll_fn(move |cx| unread.poll_recv(cx).map(|answer| answer.map(Ok)));
        Ok((LeaseKeeper { client: self.clone(), id, answers }, Messages::new(unread)))
    }

    /// Returns the remaining TTL of a lease.
    pub async fn lease_time_to_live(
        &self,
        id: i64,
        options: Option<LeaseTimeToLiveOptions>,
    ) -> Result<LeaseTimeToLiveResponse> {
        let request = pb::LeaseTimeToLiveRequest { id, ..options.unwrap_or_default().request };
        self.call(read("/etcdserverpb.Lease/LeaseTimeToLive"), request).await
    }

    /// Lists all leases.
    pub async fn leases(&self) -> Result<LeaseLeasesResponse> {
        self.call(read("/etcdserverpb.Lease/LeaseLeases"), pb::LeaseLeasesRequest {}).await
    }

    pub(super) async fn renew(&self, id: i64) -> Result<LeaseKeepAliveResponse> {
        let call = read("/etcdserverpb.Lease/LeaseKeepAlive");
        self.call(call, pb::LeaseKeepAliveRequest { id }).await
    }
}

pub(super) fn no_such_lease() -> Error {
    Error::Refused(Status::not_found("etcdserver: requested lease not found"))
}

/// A handle that renews a lease on request.
#[derive(Clone, Debug)]
pub struct LeaseKeeper {
    client: Client,
    id: i64,
    answers: mpsc::Sender<LeaseKeepAliveResponse>,
}

impl LeaseKeeper {
    /// Returns the lease ID.
    pub fn id(&self) -> i64 {
        self.id
    }

    /// Renews the lease once. When this method returns, the response is in the stream.
    ///
    /// If the stream already holds 1,024 unread responses, the response is dropped. In that case the method fails if
    /// the lease no longer exists.
    pub async fn keep_alive(&self) -> Result<()> {
        let answer = self.client.renew(self.id).await?;
        let is_gone = answer.ttl <= 0;
        if self.answers.try_send(answer).is_err() && is_gone { Err(no_such_lease()) } else { Ok(()) }
    }
}

options! {
    /// Options for [`Client::lease_grant`].
    LeaseGrantOptions(pb::LeaseGrantRequest) {
        /// Sets the lease ID. By default the member chooses one.
        with_id(id: i64) => id = id;
    }

    /// Options for [`Client::lease_time_to_live`].
    LeaseTimeToLiveOptions(pb::LeaseTimeToLiveRequest) {
        /// Lists the keys of the lease.
        with_keys() => keys = true;
    }
}

responses! {
    /// The response of [`Client::lease_grant`]. The TTL can be longer than the requested one.
    LeaseGrantResponse(pb::LeaseGrantResponse) { id: i64, ttl: i64 }
    /// The response of [`Client::lease_revoke`].
    LeaseRevokeResponse(pb::LeaseRevokeResponse) {}
    /// The response of [`LeaseKeeper::keep_alive`]. A TTL of 0 means that the lease does not exist.
    LeaseKeepAliveResponse(pb::LeaseKeepAliveResponse) { id: i64, ttl: i64 }
    /// The response of [`Client::lease_time_to_live`]. A TTL of -1 means that the lease does not exist.
    LeaseTimeToLiveResponse(pb::LeaseTimeToLiveResponse) { id: i64, ttl: i64, granted_ttl: i64, keys: [Vec<u8>] }
    /// The response of [`Client::leases`].
    LeaseLeasesResponse(pb::LeaseLeasesResponse) { leases: [LeaseStatus] }
}

views! {
    /// One lease in the response of [`Client::leases`].
    LeaseStatus(pb::LeaseStatus) { id: i64 }
}
