//! Handlers for peer RPCs. Their transport is in [`crate::peers::rpcs`].

use std::sync::Arc;

use evenkeel_auth::Caller;
use evenkeel_proto::etcdserverpb::RequestHeader;
use evenkeel_proto::peer as pb;
use evenkeel_proto::peer::answer::Answer as Said;
use evenkeel_proto::peer::ask::Question;
use evenkeel_raft::{NodeId, Term};

use super::Dependencies;
use super::auth::freshness::{Freshness, OUTDATED};
use crate::cluster::change::Membership;
use crate::cluster::version::Versions;
use crate::consensus::Consensus;
use crate::error::RequestError;
use crate::integrity::Integrity;
use crate::leader::fitness;
use crate::leader::lease::Leases;
use crate::member::Context;
use crate::peers::rpcs::{self, LeaseTtl, PeerRpcs};
use crate::state::auth;
use crate::state::shared::Shared;

/// Handles requests from other members.
pub struct PeerService {
    context: Arc<Context>,
    shared: Arc<Shared>,
    consensus: Arc<Consensus>,
    freshness: Arc<Freshness>,
    peer_rpcs: Arc<PeerRpcs>,
    leases: Arc<Leases>,
    membership: Arc<Membership>,
    versions: Arc<Versions>,
    integrity: Arc<Integrity>,
}

impl PeerService {
    pub(super) fn new(parts: &Dependencies<'_>, freshness: &Arc<Freshness>) -> PeerService {
        PeerService {
            context: parts.context.clone(),
            shared: parts.shared.clone(),
            consensus: parts.consensus.clone(),
            freshness: freshness.clone(),
            peer_rpcs: parts.peer_rpcs.clone(),
            leases: parts.leases.clone(),
            membership: parts.membership.clone(),
            versions: parts.versions.clone(),
            integrity: parts.integrity.clone(),
        }
    }

    /// Handles a request in a background task, and sends the response.
    pub fn answer(self: &Arc<Self>, from: NodeId, asked: pb::Ask) {
        let service = Arc::clone(self);
        tokio::spawn(async move {
            // A request type from a newer build is unknown here and gets no response.
            let Some(question) = asked.question else { return };
            rpcs::reply(&service.context, from, asked.id, service.handle(from, question).await);
        });
    }

    /// The client for which `from` has forwarded a request.
    ///
    /// An older build does not name the client, and has authorized it by its own users and roles. The leader accepts
    /// that only from a member that has stored their latest change.
    async fn caller(&self, from: NodeId, named: Option<RequestHeader>) -> Result<Caller, RequestError> {
        if let Some(header) = named {
            return Ok(auth::named_in(&header));
        }
        let published = self.shared.published();
        if published.auth().is_some_and(|auth| auth.is_enabled()) {
            // Only a leader tracks its followers.
            let stored = *self.consensus.health().await?.matched.get(&from).ok_or(RequestError::NotLeader)?;
            if stored < published.auth_index() {
                return Err(OUTDATED);
            }
        }
        Ok(Caller::Member)
    }

    async fn handle(&self, from: NodeId, question: Question) -> Result<Said, RequestError> {
        Ok(match question {
            // A corrupt leader transfers its leadership, and the requesting member retries.
            Question::LeaseRenew(_) | Question::LeaseTimeToLive(_) if self.context.damage.differs() => {
                return Err(RequestError::NotLeader);
            }
            Question::LeaseRenew(lease) => {
                let caller = self.caller(from, lease.caller).await?;
                Said::LeaseRenewed(pb::LeaseRenewed { ttl: self.leases.renew(&caller, lease.id).await? })
            }
            Question::LeaseTimeToLive(lease) => {
                let caller = self.caller(from, lease.caller).await?;
                let LeaseTtl { ttl, granted_ttl, keys } =
                    self.leases.time_to_live(&caller, lease.id, lease.keys).await?;
                Said::LeaseTtl(pb::LeaseTtl { ttl, granted_ttl, keys })
            }
            Question::Versions(asked) if asked.users => Said::UsersVersion(self.freshness.report().await),
            Question::Versions(asked) => {
                let mut told = self.versions.own(asked.data_format);
                if let Some(theirs) = asked.compare {
                    told.condition = Some(self.integrity.condition(theirs).await);
                }
                if asked.fitness {
                    let members = self.shared.members().into_iter().filter(|it| asked.round_trips && !it.is_learner);
                    // The leader measures its own links.
                    let others =
                        members.map(|member| member.id).filter(|id| ![from.0, self.context.ids.member].contains(id));
                    let links = (others.collect(), asked.unserved);
                    told.fitness = Some(fitness::measure(&self.context, &self.consensus, &self.peer_rpcs, links).await);
                }
                Said::VersionsTold(told)
            }
            Question::Padding(_) => Said::VersionsTold(Default::default()),
            Question::LinkProbe(_) | Question::Appointment(_) | Question::PendingProposal(_) => {
                unreachable!("the Raft driver handles the requests without a response")
            }
            Question::ValuesWanted(wanted) => Said::ValuesGiven(self.integrity.give_values(wanted).await),
            Question::StateWanted(wanted) => Said::StateComes(self.integrity.give_state(from, wanted).await?),
            Question::ChangeMembership(pb::ChangeMembership { change, term, caller }) => {
                let caller = self.caller(from, caller).await?;
                let change = change.unwrap_or_default();
                Said::MembershipChanged(self.membership.change_as_leader_for(caller, change, Term(term)).await?)
            }
        })
    }
}

#[cfg(all(test, not(madsim)))]
mod tests;
