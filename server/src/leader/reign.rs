//! One term in which this member leads, as its duties see it.

use std::sync::Arc;

use evenkeel_proto::etcdserverpb as pb;

use crate::consensus::Consensus;
use crate::consensus::waiters::Answer;
use crate::error::RequestError;

/// The right to act as the leader of one term. What is proposed through it happens in that term or not at all.
#[derive(Clone)]
pub struct Reign {
    term: u64,
    consensus: Arc<Consensus>,
}

impl Reign {
    /// The reign of this member, if it leads.
    pub fn current(consensus: &Arc<Consensus>) -> Option<Reign> {
        consensus.reign().map(|term| Reign { term, consensus: consensus.clone() })
    }

    /// Its term.
    pub fn term(&self) -> u64 {
        self.term
    }

    /// Whether it goes on, as far as this member knows.
    pub fn lasts(&self) -> bool {
        self.consensus.reign() == Some(self.term)
    }

    /// Resolves once a majority has said, after the call, that it goes on.
    pub async fn confirm(&self) -> Result<(), RequestError> {
        self.consensus.lease_barrier().await?;
        if self.lasts() { Ok(()) } else { Err(RequestError::LeaderChanged) }
    }

    /// Proposes a request, and waits until it is applied here.
    pub async fn propose(&self, request: pb::InternalRaftRequest) -> Answer {
        self.consensus.propose_in(request, Some(self.term)).await
    }

    /// Resolves when it is over.
    pub async fn ended(&self) {
        self.consensus.reign_ended(self.term).await;
    }
}
