//! Leases. Times are in seconds.
//!
//! Each renewal is a call of its own, not a message on a standing stream: so it has a deadline, and fails over like any read.

use evenkeel_proto::etcdserverpb as pb;
use tokio::sync::mpsc;
use tonic::Status;

use super::{Client, read, write};
use crate::error::{Error, Result};
use crate::messages::Messages;

/// Answers to renewals that wait to be read. Later ones are dropped.
const UNREAD_MAX: usize = 1024;

/// One answer for each [`LeaseKeeper::keep_alive`].
pub type LeaseKeepAliveStream = Messages<LeaseKeepAliveResponse>;

impl Client {
    /// Makes a lease. [`Client::session`] also keeps it alive.
    pub async fn lease_grant(&self, ttl: i64, options: Option<LeaseGrantOptions>) -> Result<LeaseGrantResponse> {
        let request = pb::LeaseGrantRequest { ttl, ..options.unwrap_or_default().request };
        self.call(write("/etcdserverpb.Lease/LeaseGrant"), request).await
    }

    /// Ends a lease, and deletes its keys.
    pub async fn lease_revoke(&self, id: i64) -> Result<LeaseRevokeResponse> {
        self.call(write("/etcdserverpb.Lease/LeaseRevoke"), pb::LeaseRevokeRequest { id }).await
    }

    /// Renews a lease, which must exist, and gives the means to do so again.
    pub async fn lease_keep_alive(&self, id: i64) -> Result<(LeaseKeeper, LeaseKeepAliveStream)> {
        if self.renew(id).await?.ttl <= 0 {
            return Err(no_such_lease());
        }
        let (answers, mut unread) = mpsc::channel(UNREAD_MAX);
        let unread = futures_util::stream::poll_fn(move |cx| unread.poll_recv(cx).map(|answer| answer.map(Ok)));
        Ok((LeaseKeeper { client: self.clone(), id, answers }, Messages::new(unread)))
    }

    /// What a lease has left.
    pub async fn lease_time_to_live(
        &self,
        id: i64,
        options: Option<LeaseTimeToLiveOptions>,
    ) -> Result<LeaseTimeToLiveResponse> {
        let request = pb::LeaseTimeToLiveRequest { id, ..options.unwrap_or_default().request };
        self.call(read("/etcdserverpb.Lease/LeaseTimeToLive"), request).await
    }

    /// All leases.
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

/// Renews a lease when it is told to.
#[derive(Clone, Debug)]
pub struct LeaseKeeper {
    client: Client,
    id: i64,
    answers: mpsc::Sender<LeaseKeepAliveResponse>,
}

impl LeaseKeeper {
    /// The lease.
    pub fn id(&self) -> i64 {
        self.id
    }

    /// Renews it once. The answer is in the stream when this returns, unless 1,024 wait there unread: a lease that is
    /// gone is an error then.
    pub async fn keep_alive(&self) -> Result<()> {
        let answer = self.client.renew(self.id).await?;
        let is_gone = answer.ttl <= 0;
        if self.answers.try_send(answer).is_err() && is_gone { Err(no_such_lease()) } else { Ok(()) }
    }
}

options! {
    /// For [`Client::lease_grant`].
    LeaseGrantOptions(pb::LeaseGrantRequest) {
        /// In place of an id that the member chooses.
        with_id(id: i64) => id = id;
    }

    /// For [`Client::lease_time_to_live`].
    LeaseTimeToLiveOptions(pb::LeaseTimeToLiveRequest) {
        /// Lists the keys of the lease.
        with_keys() => keys = true;
    }
}

answers! {
    /// Of [`Client::lease_grant`]. The time may be longer than was asked for.
    LeaseGrantResponse(pb::LeaseGrantResponse) { id: i64, ttl: i64 }
    /// Of [`Client::lease_revoke`].
    LeaseRevokeResponse(pb::LeaseRevokeResponse) {}
    /// Of [`LeaseKeeper::keep_alive`]. A time of 0 says that there is no such lease.
    LeaseKeepAliveResponse(pb::LeaseKeepAliveResponse) { id: i64, ttl: i64 }
    /// Of [`Client::lease_time_to_live`]. A time of -1 says that there is no such lease.
    LeaseTimeToLiveResponse(pb::LeaseTimeToLiveResponse) { id: i64, ttl: i64, granted_ttl: i64, keys: [Vec<u8>] }
    /// Of [`Client::leases`].
    LeaseLeasesResponse(pb::LeaseLeasesResponse) { leases: [LeaseStatus] }
}

views! {
    /// A lease in a list.
    LeaseStatus(pb::LeaseStatus) { id: i64 }
}
