//! What a leader does unasked, until its reign ends.
//!
//! [`Duties::begin`] starts it all: the clock of [`lease`]s, the cluster's version (`version`), the promotion of learners
//! (`promote`). Each acts through a [`Reign`]. [`compaction`] takes notes on every member and acts on the one that leads;
//! [`transfer`] ends a reign on purpose.
//!
//! Imports `cluster`, `peers`, `disk`, `consensus`, `state` and `env`.

pub mod compaction;
pub mod lease;
mod promote;
pub mod reign;
pub mod transfer;
mod version;

use std::sync::Arc;

use crate::cluster::change::Membership;
use crate::cluster::version::Versions;
use crate::consensus::Consensus;
use crate::env::Context;
use crate::state::shared::Shared;
use lease::Leases;
use reign::Reign;

/// What begins and ends with each reign of this member.
pub struct Duties {
    context: Arc<Context>,
    shared: Arc<Shared>,
    consensus: Arc<Consensus>,
    leases: Arc<Leases>,
    membership: Arc<Membership>,
    versions: Arc<Versions>,
}

impl Duties {
    /// One for a member.
    pub fn new(
        context: &Arc<Context>,
        shared: &Arc<Shared>,
        consensus: &Arc<Consensus>,
        leases: &Arc<Leases>,
        membership: &Arc<Membership>,
        versions: &Arc<Versions>,
    ) -> Arc<Duties> {
        Arc::new(Duties {
            context: context.clone(),
            shared: shared.clone(),
            consensus: consensus.clone(),
            leases: leases.clone(),
            membership: membership.clone(),
            versions: versions.clone(),
        })
    }

    /// This member has begun to lead. The tasks end with its reign.
    pub fn begin(self: &Arc<Self>) {
        let reign = Reign::current(&self.consensus).expect("the driver has published that it leads");
        self.leases.reign_began(&reign);
        self.spawn("lease", lease::expiry::run(self.leases.clone(), reign.clone()));
        self.spawn("version", version::agree(self.clone(), reign.clone()));
        self.spawn("downgrade", version::complete(self.clone(), reign.clone()));
        self.spawn("promotion", promote::learners(self.clone(), reign));
    }

    /// It does not lead.
    pub fn end(&self) {
        self.leases.deadlines().deposed();
    }

    fn spawn(&self, name: &'static str, duty: impl Future<Output = ()> + Send + 'static) {
        tokio::spawn(self.context.clone().fail_on_panic(name, duty));
    }
}
