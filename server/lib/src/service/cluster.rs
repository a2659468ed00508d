//! The Cluster service. Membership changes are sent to the leader (see [`crate::cluster`]).

use std::sync::Arc;

use evenkeel_auth::Caller;
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_proto::etcdserverpb::cluster_server::Cluster;
use evenkeel_proto::store::Member as Record;
use evenkeel_raft::mutant;
use tonic::{Request, Response, Status};

use super::Dependencies;
use super::middleware::access::AuthConsistency;
use super::middleware::rpc;
use super::middleware::rpc::{Gate, Method};
use crate::cluster::change::Membership;
use crate::cluster::{Change, member_id, sorted, urls_are_valid};
use crate::consensus::Consensus;
use crate::error::RequestError;
use crate::member::Context;
use crate::state::MemberInfo;
use crate::state::shared::Shared;

const SERVICE: &str = "etcdserverpb.Cluster";

/// `etcdserverpb.Cluster`.
#[derive(Clone)]
pub struct ClusterService {
    context: Arc<Context>,
    shared: Arc<Shared>,
    consensus: Arc<Consensus>,
    membership: Arc<Membership>,
    gate: Arc<Gate>,
}

impl ClusterService {
    pub(super) fn new(parts: &Dependencies<'_>, gate: &Arc<Gate>) -> ClusterService {
        ClusterService {
            context: parts.context.clone(),
            shared: parts.shared.clone(),
            consensus: parts.consensus.clone(),
            membership: parts.membership.clone(),
            gate: gate.clone(),
        }
    }

    async fn list(&self, request: pb::MemberListRequest) -> Result<pb::MemberListResponse, Status> {
        if request.linearizable {
            self.consensus.read_barrier().await?;
        }
        Ok(pb::MemberListResponse { header: self.header(), members: self.shared.members() })
    }

    async fn add(&self, request: pb::MemberAddRequest, caller: Caller) -> Result<pb::MemberAddResponse, Status> {
        if !urls_are_valid(&request.peer_urls) {
            return Err(RequestError::MemberBadUrls.into());
        }
        let peer_urls = sorted(&request.peer_urls);
        // The ID depends on this member's clock and is replicated in the entry. The cluster token is not part of the ID
        // of a member that is added after bootstrap.
        let id = member_id(&peer_urls, "", Some(self.context.env.clock.wall()));
        mutant!(self.context.config.mutants, MemberIdBySecond =>
            let id = member_id(&peer_urls, &self.context.env.clock.wall().as_secs().to_string(), None));
        let mut change = Change::Add(Record { id, peer_urls, is_learner: request.is_learner, ..Record::default() });
        let members = self.membership.commit(&caller, &mut change).await?;
        let Change::Add(new) = change else { unreachable!("a retry changes only the ID") };
        let member = MemberInfo::added(&new).to_client(new.id);
        Ok(pb::MemberAddResponse { header: self.header(), member: Some(member), members })
    }

    async fn remove(
        &self,
        request: pb::MemberRemoveRequest,
        caller: Caller,
    ) -> Result<pb::MemberRemoveResponse, Status> {
        let members = self.membership.change_for(&caller, Change::Remove(request.id)).await?;
        Ok(pb::MemberRemoveResponse { header: self.header(), members })
    }

    async fn update(
        &self,
        request: pb::MemberUpdateRequest,
        caller: Caller,
    ) -> Result<pb::MemberUpdateResponse, Status> {
        if !urls_are_valid(&request.peer_urls) {
            return Err(RequestError::MemberBadUrls.into());
        }
        let new = Record { id: request.id, peer_urls: sorted(&request.peer_urls), ..Record::default() };
        let members = self.membership.change_for(&caller, Change::Update(new)).await?;
        Ok(pb::MemberUpdateResponse { header: self.header(), members })
    }

    async fn promote(
        &self,
        request: pb::MemberPromoteRequest,
        caller: Caller,
    ) -> Result<pb::MemberPromoteResponse, Status> {
        let members = self.membership.change_for(&caller, Change::Promote(request.id)).await?;
        Ok(pb::MemberPromoteResponse { header: self.header(), members })
    }

    // Headers of this service carry no revision.
    fn header(&self) -> Option<pb::ResponseHeader> {
        Some(self.consensus.header(0))
    }
}

#[tonic::async_trait]
impl Cluster for ClusterService {
    async fn member_list(
        &self,
        request: Request<pb::MemberListRequest>,
    ) -> Result<Response<pb::MemberListResponse>, Status> {
        let method = Method::unary(SERVICE, "MemberList").judged(AuthConsistency::Locally).open_in_3_5();
        rpc::unary(&self.gate, method, request, |request| self.list(request)).await
    }

    async fn member_add(
        &self,
        request: Request<pb::MemberAddRequest>,
    ) -> Result<Response<pb::MemberAddResponse>, Status> {
        let method = Method::unary(SERVICE, "MemberAdd").judged(AuthConsistency::Finally);
        rpc::unary_for(&self.gate, method, request, |request, caller| self.add(request, caller)).await
    }

    async fn member_remove(
        &self,
        request: Request<pb::MemberRemoveRequest>,
    ) -> Result<Response<pb::MemberRemoveResponse>, Status> {
        let method = Method::unary(SERVICE, "MemberRemove").judged(AuthConsistency::Finally);
        rpc::unary_for(&self.gate, method, request, |request, caller| self.remove(request, caller)).await
    }

    async fn member_update(
        &self,
        request: Request<pb::MemberUpdateRequest>,
    ) -> Result<Response<pb::MemberUpdateResponse>, Status> {
        let method = Method::unary(SERVICE, "MemberUpdate").judged(AuthConsistency::Finally);
        rpc::unary_for(&self.gate, method, request, |request, caller| self.update(request, caller)).await
    }

    async fn member_promote(
        &self,
        request: Request<pb::MemberPromoteRequest>,
    ) -> Result<Response<pb::MemberPromoteResponse>, Status> {
        let method = Method::unary(SERVICE, "MemberPromote").judged(AuthConsistency::Finally);
        rpc::unary_for(&self.gate, method, request, |request, caller| self.promote(request, caller)).await
    }
}
