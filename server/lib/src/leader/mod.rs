//! Background tasks that run on the leader for the duration of its term.
//!
//! [`LeaderTasks::begin`] starts [`lease`] expiry, cluster version monitoring (`version`) and learner promotion
//! (`promote`). Each task acts through a [`LeaderTerm`], which ties it to one term. Automatic [`compaction`] samples
//! revisions on every member but compacts only on the leader. [`transfer`] implements leadership transfer.
//!
//! Imports `cluster`, `peers`, `disk`, `consensus`, `state` and `env`.

pub mod compaction;
pub mod fitness;
pub mod leader_term;
pub mod lease;
mod promote;
pub mod transfer;
mod version;

use std::sync::Arc;

use crate::cluster::change::Membership;
use crate::cluster::version::Versions;
use crate::consensus::Consensus;
use crate::member::Context;
use crate::state::shared::Shared;
use leader_term::LeaderTerm;
use lease::Leases;

/// The tasks that start and stop with each of this member's terms as leader.
pub struct LeaderTasks {
    context: Arc<Context>,
    shared: Arc<Shared>,
    consensus: Arc<Consensus>,
    leases: Arc<Leases>,
    membership: Arc<Membership>,
    versions: Arc<Versions>,
}

impl LeaderTasks {
    /// Creates the member's leader tasks without starting them.
    pub fn new(
        context: &Arc<Context>,
        shared: &Arc<Shared>,
        consensus: &Arc<Consensus>,
        leases: &Arc<Leases>,
        membership: &Arc<Membership>,
        versions: &Arc<Versions>,
    ) -> Arc<LeaderTasks> {
        Arc::new(LeaderTasks {
            context: context.clone(),
            shared: shared.clone(),
            consensus: consensus.clone(),
            leases: leases.clone(),
            membership: membership.clone(),
            versions: versions.clone(),
        })
    }

    /// Starts the tasks when this member becomes the leader. They exit when it loses leadership.
    pub fn begin(self: &Arc<Self>) {
        let leader_term = LeaderTerm::current(&self.consensus).expect("the driver has published that it leads");
        self.leases.leader_term_began(&leader_term);
        self.spawn("lease", lease::expiry::run(self.leases.clone(), leader_term.clone()));
        self.spawn("version", version::agree(self.clone(), leader_term.clone()));
        self.spawn("downgrade", version::complete(self.clone(), leader_term.clone()));
        self.spawn("promotion", promote::learners(self.clone(), leader_term));
    }

    /// Clears the lease deadlines when this member is not the leader.
    pub fn end(&self) {
        self.leases.deadlines().deposed();
    }

    fn spawn(&self, name: &'static str, duty: impl Future<Output = ()> + Send + 'static) {
        tokio::spawn(self.context.clone().fail_on_panic(name, duty));
    }
}
