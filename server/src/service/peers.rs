//! What the questions of other members mean. How they travel is in [`crate::peers::ask`].

use std::sync::Arc;

use evenkeel_proto::peer as pb;
use evenkeel_proto::peer::answer::Answer as Said;
use evenkeel_proto::peer::ask::Question;
use evenkeel_raft::{NodeId, Term};

use super::Parts;
use crate::cluster::change::Membership;
use crate::cluster::version::Versions;
use crate::env::Context;
use crate::error::RequestError;
use crate::integrity::Integrity;
use crate::leader::lease::Leases;
use crate::peers::ask::{self, LeaseTtl};

/// Answers other members.
pub struct PeerService {
    context: Arc<Context>,
    leases: Arc<Leases>,
    membership: Arc<Membership>,
    versions: Arc<Versions>,
    integrity: Arc<Integrity>,
}

impl PeerService {
    pub(super) fn new(parts: &Parts<'_>) -> PeerService {
        PeerService {
            context: parts.context.clone(),
            leases: parts.leases.clone(),
            membership: parts.membership.clone(),
            versions: parts.versions.clone(),
            integrity: parts.integrity.clone(),
        }
    }

    /// Answers in the background.
    pub fn answer(self: &Arc<Self>, from: NodeId, asked: pb::Ask) {
        let service = Arc::clone(self);
        tokio::spawn(async move {
            // One of a later build, which this one does not know, gets no answer.
            let Some(question) = asked.question else { return };
            ask::reply(&service.context, from, asked.id, service.say(from, question).await);
        });
    }

    async fn say(&self, from: NodeId, question: Question) -> Result<Said, RequestError> {
        Ok(match question {
            // It hands leadership over, and who asks tries again.
            Question::LeaseRenew(_) | Question::LeaseTimeToLive(_) if self.context.damage.differs() => {
                return Err(RequestError::NotLeader);
            }
            Question::LeaseRenew(lease) => {
                Said::LeaseRenewed(pb::LeaseRenewed { ttl: self.leases.renew(lease.id).await? })
            }
            Question::LeaseTimeToLive(lease) => {
                let LeaseTtl { ttl, granted_ttl, keys } = self.leases.time_to_live(lease.id, lease.keys).await?;
                Said::LeaseTtl(pb::LeaseTtl { ttl, granted_ttl, keys })
            }
            Question::Versions(asked) => {
                let mut told = self.versions.own(asked.data_format);
                if let Some(theirs) = asked.compare {
                    told.condition = Some(self.integrity.condition(theirs).await);
                }
                Said::VersionsTold(told)
            }
            Question::ValuesWanted(wanted) => Said::ValuesGiven(self.integrity.give_values(wanted).await),
            Question::StateWanted(wanted) => Said::StateComes(self.integrity.give_state(from, wanted).await?),
            Question::ChangeMembership(pb::ChangeMembership { change, term }) => {
                Said::MembershipChanged(self.membership.change_as_leader(change.unwrap_or_default(), Term(term)).await?)
            }
        })
    }
}
