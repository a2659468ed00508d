//! The Maintenance service. The `Snapshot` stream is implemented in `backup`.

use std::sync::Arc;

use evenkeel_auth::Caller;
use evenkeel_mvcc::Revision;
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_proto::etcdserverpb::maintenance_server::Maintenance;
use evenkeel_raft::mutant;
use pb::alarm_request::AlarmAction;
use pb::downgrade_request::DowngradeAction;
use tonic::{Request, Response, Status};

use super::Dependencies;
use super::backup::Backups;
use super::middleware::access::AuthConsistency;
use super::middleware::rpc;
use super::middleware::rpc::{Gate, Method, ResponseStream};
use crate::cluster::version::Versions;
use crate::consensus::Consensus;
use crate::disk::records;
use crate::disk::stored::Checkpoints;
use crate::error::RequestError;
use crate::leader::transfer::LeaderTransfer;
use crate::member::Context;
use crate::release::Release;
use crate::state::quota::used_bytes;
use crate::state::shared::Shared;
use crate::state::{State, hash_kv};
use crate::transport::CallInfo;

const SERVICE: &str = "etcdserverpb.Maintenance";

/// The value that `Status` reports when the quota is disabled.
const NO_QUOTA: i64 = -1;
/// As in etcd, every other number is an alarm type, although only two types have a name and an effect.
const NO_ALARM: i32 = pb::AlarmType::None as i32;

/// `etcdserverpb.Maintenance`.
#[derive(Clone)]
pub struct MaintenanceService {
    context: Arc<Context>,
    shared: Arc<Shared>,
    consensus: Arc<Consensus>,
    stored: Arc<Checkpoints>,
    versions: Arc<Versions>,
    transfer: Arc<LeaderTransfer>,
    gate: Arc<Gate>,
    backups: Arc<Backups>,
}

impl MaintenanceService {
    pub(super) fn new(parts: &Dependencies<'_>, gate: &Arc<Gate>) -> MaintenanceService {
        MaintenanceService {
            context: parts.context.clone(),
            shared: parts.shared.clone(),
            consensus: parts.consensus.clone(),
            stored: parts.stored.clone(),
            versions: parts.versions.clone(),
            transfer: parts.transfer.clone(),
            gate: gate.clone(),
            backups: Arc::new(Backups::new(parts)),
        }
    }

    fn header(&self) -> Option<pb::ResponseHeader> {
        Some(self.consensus.header(self.shared.view().revision().0))
    }

    /// Handles `Status`, which also works without a leader and on learners.
    async fn answer_status(&self) -> Result<pb::StatusResponse, Status> {
        let raft = self.consensus.raft_status();
        let no_leader = (raft.leader == 0).then(|| RequestError::NoLeader.text().to_owned());
        let signed = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
        let used = signed(database_bytes(&self.shared.state()));
        let release = self.context.config.release;
        let told = Release::V3_6 <= release;
        // The protobuf library of etcd 3.6 and earlier writes a space after each field.
        let end = if release < Release::V3_7 { " " } else { "" };
        Ok(pb::StatusResponse {
            header: self.header(),
            version: release.server().to_owned(),
            db_size: used,
            leader: raft.leader,
            raft_index: raft.committed,
            raft_term: raft.term,
            raft_applied_index: raft.applied,
            errors: no_leader
                .into_iter()
                .chain(self.shared.alarms().iter().map(|alarm| alarm_text(alarm) + end))
                .collect(),
            db_size_in_use: used,
            is_learner: raft.is_learner,
            storage_version: self.stored.storage().version().filter(|_| told).unwrap_or_default().to_owned(),
            db_size_quota: if told { self.context.config.quota_backend_bytes.map_or(NO_QUOTA, signed) } else { 0 },
            downgrade_info: told.then(|| pb::DowngradeInfo {
                enabled: self.shared.downgrade().is_some(),
                target_version: self.shared.downgrade().map(|target| target.to_string()).unwrap_or_default(),
            }),
        })
    }

    async fn answer_alarm(&self, request: pb::AlarmRequest, caller: Caller) -> Result<pb::AlarmResponse, Status> {
        let unknown = |_| Status::invalid_argument("evenkeel: unknown action; use GET, ACTIVATE or DEACTIVATE");
        let alarms = match AlarmAction::try_from(request.action).map_err(unknown)? {
            AlarmAction::Get => {
                self.consensus.read_barrier().await?;
                // Return the alarms of all members, because etcd ignores the member ID here.
                let of_kind = |alarm: &pb::AlarmMember| [NO_ALARM, alarm.alarm].contains(&request.alarm);
                self.shared.alarms().into_iter().filter(of_kind).collect()
            }
            AlarmAction::Activate => self.change_alarm(request, caller, true).await?,
            AlarmAction::Deactivate => {
                let named = pb::AlarmMember { member_id: request.member_id, alarm: request.alarm };
                let was_active = self.shared.alarms().contains(&named);
                self.change_alarm(request, caller, was_active).await?
            }
        };
        Ok(pb::AlarmResponse { header: self.header(), alarms })
    }

    /// Proposes a change to one alarm. The response lists the alarm if `means_something` is set.
    async fn change_alarm(
        &self,
        request: pb::AlarmRequest,
        caller: Caller,
        means_something: bool,
    ) -> Result<Vec<pb::AlarmMember>, Status> {
        let named = pb::AlarmMember { member_id: request.member_id, alarm: request.alarm };
        if named.alarm != NO_ALARM {
            let request = pb::InternalRaftRequest { alarm: Some(request), ..Default::default() };
            self.consensus
                .submit_with_retries(&self.consensus.prepare(&caller, request))
                .await?
                .result
                .map_err(RequestError::from)?;
        }
        Ok((means_something && named.alarm != NO_ALARM).then_some(named).into_iter().collect())
    }

    async fn answer_hash(&self) -> Result<pb::HashResponse, Status> {
        let state = self.shared.state();
        let hash = state.hash();
        // Fold the hash into the 32 bits of the response field.
        let hash = (0..4).fold(0, |folded, word| folded ^ (hash >> (32 * word)) as u32);
        Ok(pb::HashResponse { header: Some(self.consensus.header(state.store.revision().0)), hash })
    }

    async fn answer_hash_kv(&self, request: pb::HashKvRequest) -> Result<pb::HashKvResponse, Status> {
        // Hashing yields to other tasks, so the hold keeps a compaction from freeing values that are still to be read.
        let (store, _hold) = self.shared.held_view();
        let store = self.shared.drop_off_thread(store);
        let found = match self.shared.hashes.at(Revision(request.revision)).await {
            Some(remembered) => remembered,
            None => hash_kv::hash_kv(&store, self.shared.published().bump(), request.revision, &*self.shared).await?,
        };
        Ok(pb::HashKvResponse {
            header: Some(self.consensus.header(store.revision().0)),
            hash: found.hash,
            compact_revision: found.compacted.0,
            hash_revision: found.revision.0,
        })
    }

    async fn answer_downgrade(
        &self,
        request: pb::DowngradeRequest,
        caller: Caller,
    ) -> Result<pb::DowngradeResponse, Status> {
        let target = downgrade_target(&request.version).ok_or(RequestError::WrongDowngradeVersionFormat);
        let version = match DowngradeAction::try_from(request.action) {
            Ok(DowngradeAction::Validate) => self.versions.downgrade_validate(&caller, &target?).await,
            Ok(DowngradeAction::Enable) => self.versions.downgrade_enable(&caller, &target?).await,
            Ok(DowngradeAction::Cancel) => self.versions.downgrade_cancel(&caller).await,
            Err(_) => return Err(Status::unknown("etcdserver: unknown method")),
        };
        let version = version.inspect_err(|error| tracing::warn!(%error, "reject downgrade request"))?;
        Ok(pb::DowngradeResponse { header: self.header(), version })
    }
}

/// The database size that clients and metrics see, both as total size and as size in use. It is the size that counts
/// toward the quota, plus the cluster metadata in every checkpoint. It is never 0, because consumers divide by it.
pub(crate) fn database_bytes(state: &State) -> u64 {
    let mut head = Vec::new();
    for record in records::of(state, Release::NEWEST).take(records::HEAD) {
        record.encode(&mut head);
    }
    used_bytes(&state.store) + head.len() as u64
}

/// Extracts the major and minor version from a string that etcd accepts: a semantic version, or one that lacks only the
/// final `.0`.
fn downgrade_target(text: &str) -> Option<String> {
    let is_word = |word: &str| !word.is_empty() && word.chars().all(|it| it == '-' || it.is_ascii_alphanumeric());
    let read = |mut text: &str| {
        for mark in ['+', '-'] {
            let (before, words) = text.split_once(mark).unwrap_or((text, ""));
            text = (words.is_empty() || words.split('.').all(is_word)).then_some(before)?;
        }
        let number = |part: &str| Some(u32::try_from(part.parse::<i64>().ok()?).unwrap_or(u32::MAX));
        let [major, minor, _] = text.split('.').map(number).collect::<Option<Vec<_>>>()?[..] else { return None };
        Some(format!("{major}.{minor}"))
    };
    read(text).or_else(|| read(&format!("{text}.0")))
}

/// Formats an alarm in the protobuf text format, as etcd does in a status response.
fn alarm_text(alarm: &pb::AlarmMember) -> String {
    let kind = pb::AlarmType::try_from(alarm.alarm).map_or(alarm.alarm.to_string(), |kind| kind.as_str_name().into());
    // A field that is 0 is left out.
    if alarm.member_id == 0 {
        return format!("alarm:{kind}");
    }
    format!("memberID:{} alarm:{kind}", alarm.member_id)
}

#[tonic::async_trait]
impl Maintenance for MaintenanceService {
    async fn alarm(&self, request: Request<pb::AlarmRequest>) -> Result<Response<pb::AlarmResponse>, Status> {
        let method = Method::unary(SERVICE, "Alarm");
        let method = if request.get_ref().action == AlarmAction::Get as i32 { method.open_in_3_5() } else { method };
        rpc::unary_for(&self.gate, method, request, |request, caller| self.answer_alarm(request, caller)).await
    }

    async fn status(&self, request: Request<pb::StatusRequest>) -> Result<Response<pb::StatusResponse>, Status> {
        let method = Method::unary(SERVICE, "Status").judged(AuthConsistency::Locally).on_learners().open_in_3_5();
        rpc::unary(&self.gate, method, request, |_| self.answer_status()).await
    }

    /// Frees unused disk space. The call succeeds before its deadline even if that work continues, because jobs for etcd have short ones.
    async fn defragment(
        &self,
        request: Request<pb::DefragmentRequest>,
    ) -> Result<Response<pb::DefragmentResponse>, Status> {
        let method = Method::unary(SERVICE, "Defragment").judged(AuthConsistency::Locally);
        let remaining = CallInfo::of(&request).deadline.map(|deadline| deadline.saturating_sub(self.context.now()));
        rpc::unary(&self.gate, method, request, |_| async {
            mutant!(self.context.config.mutants, enabled DefragSkipsCi => {
                crate::disk::mutants::defragment(&self.stored).await;
                return Ok(pb::DefragmentResponse::default());
            });
            tokio::select! {
                biased;
                () = self.stored.defragmentations.add() => {}
                _ = self.context.sleep(remaining.unwrap_or(self.context.request_timeout()) / 2) => {}
            }
            Ok(pb::DefragmentResponse::default())
        })
        .await
    }

    async fn hash(&self, request: Request<pb::HashRequest>) -> Result<Response<pb::HashResponse>, Status> {
        let method = Method::unary(SERVICE, "Hash").judged(AuthConsistency::Locally);
        rpc::unary(&self.gate, method, request, |_| self.answer_hash()).await
    }

    async fn hash_kv(&self, request: Request<pb::HashKvRequest>) -> Result<Response<pb::HashKvResponse>, Status> {
        let method = Method::unary(SERVICE, "HashKV").judged(AuthConsistency::Locally);
        rpc::unary(&self.gate, method, request, |request| self.answer_hash_kv(request)).await
    }

    type SnapshotStream = ResponseStream<pb::SnapshotResponse>;

    async fn snapshot(&self, request: Request<pb::SnapshotRequest>) -> Result<Response<Self::SnapshotStream>, Status> {
        let method = Method::server_stream(SERVICE, "Snapshot").judged(AuthConsistency::Locally).on_learners();
        let allowance = CallInfo::of(&request).allowance;
        rpc::streaming(&self.gate, method, request, |_, client, _| {
            self.backups.clone().begin(client.caller, &allowance)
        })
        .await
    }

    async fn move_leader(
        &self,
        request: Request<pb::MoveLeaderRequest>,
    ) -> Result<Response<pb::MoveLeaderResponse>, Status> {
        let method = Method::unary(SERVICE, "MoveLeader").judged(AuthConsistency::Finally);
        rpc::unary_for(&self.gate, method, request, |request, caller| async move {
            self.transfer.move_leader(&caller, &request).await?;
            Ok(pb::MoveLeaderResponse::default())
        })
        .await
    }

    async fn downgrade(
        &self,
        request: Request<pb::DowngradeRequest>,
    ) -> Result<Response<pb::DowngradeResponse>, Status> {
        let method = Method::unary(SERVICE, "Downgrade").judged(AuthConsistency::Finally);
        rpc::unary_for(&self.gate, method, request, |request, caller| self.answer_downgrade(request, caller)).await
    }
}

#[cfg(all(test, not(madsim)))]
mod tests;
