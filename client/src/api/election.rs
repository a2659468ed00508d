//! Leader election, compatible with `etcdctl elect` and etcd's Election service. An election is a lock whose holder
//! publishes a value.

use evenkeel_proto::v3electionpb as pb;
use futures_util::TryStreamExt;

use super::*;
use crate::messages::Messages;

/// A stream that reports each change of the leader or of its value.
pub type ObserveStream = Messages<LeaderResponse>;

impl Client {
    /// Waits until the caller is elected. Leadership lasts until [`Client::resign`] is called or the lease ends.
    ///
    /// The future is safe to cancel. If the call fails with [`Error::InDoubt`], revoke the lease.
    pub async fn campaign(
        &self,
        name: impl Into<Vec<u8>>,
        value: impl Into<Vec<u8>>,
        lease: i64,
    ) -> Result<CampaignResponse> {
        let (leader, header) = self.queues().acquire(bytes(name), bytes(value), lease).await?;
        Ok(pb::CampaignResponse { header, leader: Some(leader) }.into())
    }

    /// Updates the leader's value. Fails with `election: not leader` if the leadership has ended.
    pub async fn proclaim(
        &self,
        value: impl Into<Vec<u8>>,
        options: Option<ProclaimOptions>,
    ) -> Result<ProclaimResponse> {
        let leader = given(options.unwrap_or_default().request.leader)?;
        Ok(pb::ProclaimResponse { header: self.queues().proclaim(&leader, bytes(value)).await? }.into())
    }

    /// Gives up leadership, so that the next candidate is elected.
    pub async fn resign(&self, options: Option<ResignOptions>) -> Result<ResignResponse> {
        let leader = given(options.unwrap_or_default().request.leader)?;
        Ok(pb::ResignResponse { header: self.queues().release(&leader.key, Some(leader.rev)).await? }.into())
    }

    /// Returns the current leader's key and value. Fails with `election: no leader` if there is no leader.
    pub async fn leader(&self, name: impl Into<Vec<u8>>) -> Result<LeaderResponse> {
        Ok(self.queues().leader(&name.into()).await?.into())
    }

    /// Streams the current leader's value, each value that it proclaims, and then the same for later leaders. A leader
    /// whose leadership begins and ends between two reported leaders can be skipped.
    pub async fn observe(&self, name: impl Into<Vec<u8>>) -> Result<ObserveStream> {
        Ok(Messages::new(self.queues().observe(bytes(name)).await?.map_ok(Into::into)))
    }
}

fn given(leader: Option<pb::LeaderKey>) -> Result<pb::LeaderKey> {
    leader.ok_or_else(|| Error::invalid("the leader key is missing; set it with with_leader"))
}

options! {
    /// Options for [`Client::proclaim`].
    ProclaimOptions(pb::ProclaimRequest) {
        /// Sets the leader key that [`Client::campaign`] returned. This option is required.
        with_leader(leader: LeaderKey) => leader = Some(leader.into_wire());
    }

    /// Options for [`Client::resign`].
    ResignOptions(pb::ResignRequest) {
        /// Sets the leader key that [`Client::campaign`] returned. This option is required.
        with_leader(leader: LeaderKey) => leader = Some(leader.into_wire());
    }
}

views! {
    /// Proof of leadership. It is valid as long as the key that was created at revision `rev` exists.
    LeaderKey(pb::LeaderKey) { name: bytes, key: bytes, rev: i64, lease: i64 }
}

impl LeaderKey {
    /// Creates an empty leader key. Use the `with_*` methods to rebuild a stored one.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets `name`.
    pub fn with_name(self, name: impl Into<Vec<u8>>) -> Self {
        Self { name: bytes(name), ..self }
    }

    /// Sets `key`.
    pub fn with_key(self, key: impl Into<Vec<u8>>) -> Self {
        Self { key: bytes(key), ..self }
    }

    /// Sets `rev`.
    pub fn with_rev(self, rev: i64) -> Self {
        Self { rev, ..self }
    }

    /// Sets `lease`.
    pub fn with_lease(self, lease: i64) -> Self {
        Self { lease, ..self }
    }

    /// Returns a transaction condition that is true only while this leadership lasts.
    pub fn is_held(&self) -> Compare {
        Compare::create_revision(self.key(), CompareOp::Equal, self.rev)
    }

    /// Returns the name as a string. Fails if it is not UTF-8.
    pub fn name_str(&self) -> Result<&str> {
        text(&self.name)
    }

    /// Returns the key as a string. Fails if it is not UTF-8.
    pub fn key_str(&self) -> Result<&str> {
        text(&self.key)
    }

    fn into_wire(self) -> pb::LeaderKey {
        pb::LeaderKey { name: self.name, key: self.key, rev: self.rev, lease: self.lease }
    }
}

responses! {
    /// The response of [`Client::campaign`].
    CampaignResponse(pb::CampaignResponse) { leader: (LeaderKey) }
    /// The response of [`Client::proclaim`].
    ProclaimResponse(pb::ProclaimResponse) {}
    /// The response of [`Client::resign`].
    ResignResponse(pb::ResignResponse) {}
    /// A leader's key and value.
    LeaderResponse(pb::LeaderResponse) { kv: (KeyValue) }
}

impl CampaignResponse {
    /// Takes the leader key out of the response.
    pub fn take_leader(&mut self) -> Option<LeaderKey> {
        self.leader.take()
    }
}

impl LeaderResponse {
    /// Takes the key-value pair out of the response.
    pub fn take_kv(&mut self) -> Option<KeyValue> {
        self.kv.take()
    }
}
