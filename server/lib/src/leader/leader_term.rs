//! A handle that ties the leader's tasks to one term of leadership.

use std::sync::Arc;

use evenkeel_proto::etcdserverpb as pb;

use crate::consensus::Consensus;
use crate::consensus::waiters::Answer;
use crate::error::RequestError;

/// This member's leadership in one term. A proposal made through it is appended in that term or not at all.
#[derive(Clone)]
pub struct LeaderTerm {
    term: u64,
    consensus: Arc<Consensus>,
}

impl LeaderTerm {
    /// Returns the handle for the current term, if this member is the leader.
    pub fn current(consensus: &Arc<Consensus>) -> Option<LeaderTerm> {
        consensus.leader_term().map(|term| LeaderTerm { term, consensus: consensus.clone() })
    }

    /// The term.
    pub fn term(&self) -> u64 {
        self.term
    }

    /// Whether this member is still the leader in this term, as far as it knows.
    pub fn lasts(&self) -> bool {
        self.consensus.leader_term() == Some(self.term)
    }

    /// Resolves once a quorum has confirmed, after this call, that this member is still the leader in this term.
    pub async fn confirm(&self) -> Result<(), RequestError> {
        self.consensus.lease_barrier().await?;
        if self.lasts() { Ok(()) } else { Err(RequestError::LeaderChanged) }
    }

    /// Proposes a request, and waits until it is applied here.
    pub async fn propose(&self, request: pb::InternalRaftRequest) -> Answer {
        self.consensus.propose_in(request, Some(self.term)).await
    }

    /// Resolves when this member is no longer the leader in this term.
    pub async fn ended(&self) {
        self.consensus.leader_term_ended(self.term).await;
    }
}
