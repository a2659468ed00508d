//! The Maintenance service. Most calls apply to the member that receives them and do not need a leader.

use std::time::Duration;

use evenkeel_proto::etcdserverpb as pb;
use futures_util::stream;
pub use pb::AlarmType;
pub use pb::alarm_request::AlarmAction;
pub use pb::downgrade_request::DowngradeAction;

use super::{Client, read, write};
use crate::call::Call;
use crate::error::{Error, Result};
use crate::link::Shape;
use crate::messages::Messages;
use crate::raw::decode;

/// The chunks of a snapshot file. The file is complete only if the stream ends without an error.
pub type SnapshotStreaming = Messages<SnapshotResponse>;

impl Client {
    /// Returns the status of one member. Select the member with [`Client::at`].
    pub async fn status(&self) -> Result<StatusResponse> {
        self.call(Call::read("/etcdserverpb.Maintenance/Status"), pb::StatusRequest {}).await
    }

    /// Defragments one member, which releases unused disk space. The call has no timeout. Select the member with
    /// [`Client::at`].
    pub async fn defragment(&self) -> Result<DefragmentResponse> {
        self.channel.ready().await?;
        let call = Call::write("/etcdserverpb.Maintenance/Defragment").with_timeout(Duration::MAX);
        self.call(call, pb::DefragmentRequest {}).await
    }

    /// Returns a hash of one member's entire store.
    pub async fn hash(&self) -> Result<HashResponse> {
        self.call(Call::read("/etcdserverpb.Maintenance/Hash"), pb::HashRequest {}).await
    }

    /// Returns a hash of one member's keys up to `revision`. The revision 0 means the latest.
    pub async fn hash_kv(&self, revision: i64) -> Result<HashKvResponse> {
        self.call(Call::read("/etcdserverpb.Maintenance/HashKV"), pb::HashKvRequest { revision }).await
    }

    /// Lists, raises or clears alarms.
    pub async fn alarm(
        &self,
        action: AlarmAction,
        alarm: AlarmType,
        options: Option<AlarmOptions>,
    ) -> Result<AlarmResponse> {
        let call = if action == AlarmAction::Get { read } else { write }("/etcdserverpb.Maintenance/Alarm");
        self.call(
            call,
            pb::AlarmRequest { action: action.into(), alarm: alarm.into(), ..options.unwrap_or_default().request },
        )
        .await
    }

    /// Downloads a backup. The concatenated blobs are the same snapshot file that `etcdctl snapshot save` writes. An
    /// interrupted download cannot resume on another member.
    pub async fn snapshot(&self) -> Result<SnapshotStreaming> {
        let (rest, first) =
            self.channel.begin(&Call::write("/etcdserverpb.Maintenance/Snapshot"), Shape::ServerStreaming(&[])).await?;
        Ok(Messages::new(stream::try_unfold((Some(first), rest), |(first, mut rest)| async move {
            let piece: Option<pb::SnapshotResponse> = match first {
                Some(first) => Some(decode(first)?),
                None => rest.message().await?,
            };
            Ok(piece.map(|piece| (piece.into(), (None, rest))))
        })))
    }

    /// Transfers leadership to a member. The current leader must be one of the client's endpoints.
    pub async fn move_leader(&self, target_id: u64) -> Result<MoveLeaderResponse> {
        let mut last = Error::unsent("no endpoints are given");
        for endpoint in self.endpoints() {
            match self
                .at(&endpoint)
                .call(write("/etcdserverpb.Maintenance/MoveLeader"), pb::MoveLeaderRequest { target_id })
                .await
            {
                Err(error @ Error::Unavailable(_)) => last = error,
                Err(error) if error.message() == "etcdserver: not leader" => last = error,
                settled => return settled,
            }
        }
        Err(last)
    }

    /// Validates, enables or cancels a downgrade of the cluster to a version such as `3.6`.
    pub async fn downgrade(&self, action: DowngradeAction, version: impl Into<String>) -> Result<DowngradeResponse> {
        let request = pb::DowngradeRequest { action: action.into(), version: version.into() };
        self.call(write("/etcdserverpb.Maintenance/Downgrade"), request).await
    }
}

options! {
    /// Options for [`Client::alarm`].
    AlarmOptions(pb::AlarmRequest) {
        /// Sets the ID of the member that the alarm belongs to.
        with_member(member: u64) => member_id = member;
    }
}

views! {
    /// An active alarm of one member.
    AlarmMember(pb::AlarmMember) { member_id: u64, alarm: {AlarmType} }
}

responses! {
    /// The response of [`Client::status`].
    StatusResponse(pb::StatusResponse) {
        version: str,
        storage_version: str,
        db_size: i64,
        /// It is the number of bytes in use.
        raft_used_db_size = db_size_in_use: i64,
        db_size_quota: i64,
        /// The value 0 means that the member knows of no leader.
        leader: u64,
        raft_index: u64,
        raft_term: u64,
        raft_applied_index: u64,
        errors: [String],
        is_learner: bool,
    }
    /// The response of [`Client::defragment`].
    DefragmentResponse(pb::DefragmentResponse) {}
    /// The response of [`Client::hash`].
    HashResponse(pb::HashResponse) { hash: u32 }
    /// The response of [`Client::hash_kv`].
    HashKvResponse(pb::HashKvResponse) { hash: u32, compact_version = compact_revision: i64, hash_revision: i64 }
    /// The response of [`Client::alarm`].
    AlarmResponse(pb::AlarmResponse) { alarms: [AlarmMember] }
    /// One chunk of a snapshot file. The checksum follows the chunk whose `remaining_bytes` is 0.
    SnapshotResponse(pb::SnapshotResponse) { blob: bytes, remaining_bytes: u64 }
    /// The response of [`Client::move_leader`].
    MoveLeaderResponse(pb::MoveLeaderResponse) {}
    /// The response of [`Client::downgrade`].
    DowngradeResponse(pb::DowngradeResponse) { version: str }
}
