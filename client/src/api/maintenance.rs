//! Care of members. Most calls are about the member that gets them, and need no leader.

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

/// The pieces of a backup. It is whole only if they end without an error.
pub type SnapshotStreaming = Messages<SnapshotResponse>;

impl Client {
    /// How one member is. Choose it with [`Client::at`].
    pub async fn status(&self) -> Result<StatusResponse> {
        self.call(Call::read("/etcdserverpb.Maintenance/Status"), pb::StatusRequest {}).await
    }

    /// Has one member give free space back, however long that takes. Choose it with [`Client::at`].
    pub async fn defragment(&self) -> Result<DefragmentResponse> {
        self.channel.ready().await?;
        let call = Call::write("/etcdserverpb.Maintenance/Defragment").with_timeout(Duration::MAX);
        self.call(call, pb::DefragmentRequest {}).await
    }

    /// The hash of all that one member stores.
    pub async fn hash(&self) -> Result<HashResponse> {
        self.call(Call::read("/etcdserverpb.Maintenance/Hash"), pb::HashRequest {}).await
    }

    /// The hash of one member's keys up to a revision; 0 is the newest.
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

    /// A backup: the blobs, one after the other, are the file of `etcdctl snapshot save`. It cannot go on at another member.
    pub async fn snapshot(&self) -> Result<SnapshotStreaming> {
        let (rest, first) =
            self.channel.begin(&Call::write("/etcdserverpb.Maintenance/Snapshot"), Shape::Download(&[])).await?;
        Ok(Messages::new(stream::try_unfold((Some(first), rest), |(first, mut rest)| async move {
            let piece: Option<pb::SnapshotResponse> = match first {
                Some(first) => Some(decode(first)?),
                None => rest.message().await?,
            };
            Ok(piece.map(|piece| (piece.into(), (None, rest))))
        })))
    }

    /// Hands leadership to a member. The leader must be among the endpoints.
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

    /// Checks, begins or cancels the cluster's way down to a version, such as `3.6`.
    pub async fn downgrade(&self, action: DowngradeAction, version: impl Into<String>) -> Result<DowngradeResponse> {
        let request = pb::DowngradeRequest { action: action.into(), version: version.into() };
        self.call(write("/etcdserverpb.Maintenance/Downgrade"), request).await
    }
}

options! {
    /// For [`Client::alarm`].
    AlarmOptions(pb::AlarmRequest) {
        /// The member whose alarm it is.
        with_member(member: u64) => member_id = member;
    }
}

views! {
    /// An alarm that is raised.
    AlarmMember(pb::AlarmMember) { member_id: u64, alarm: {AlarmType} }
}

answers! {
    /// Of [`Client::status`].
    StatusResponse(pb::StatusResponse) {
        version: str,
        storage_version: str,
        db_size: i64,
        /// Bytes in use.
        raft_used_db_size = db_size_in_use: i64,
        db_size_quota: i64,
        /// 0 is none.
        leader: u64,
        raft_index: u64,
        raft_term: u64,
        raft_applied_index: u64,
        errors: [String],
        is_learner: bool,
    }
    /// Of [`Client::defragment`].
    DefragmentResponse(pb::DefragmentResponse) {}
    /// Of [`Client::hash`].
    HashResponse(pb::HashResponse) { hash: u32 }
    /// Of [`Client::hash_kv`].
    HashKvResponse(pb::HashKvResponse) { hash: u32, compact_version = compact_revision: i64, hash_revision: i64 }
    /// Of [`Client::alarm`].
    AlarmResponse(pb::AlarmResponse) { alarms: [AlarmMember] }
    /// A piece of a backup. The checksum comes after the piece that says that no bytes remain.
    SnapshotResponse(pb::SnapshotResponse) { blob: bytes, remaining_bytes: u64 }
    /// Of [`Client::move_leader`].
    MoveLeaderResponse(pb::MoveLeaderResponse) {}
    /// Of [`Client::downgrade`].
    DowngradeResponse(pb::DowngradeResponse) { version: str }
}
