//! The `resources` check in a run on real processes. It does nothing, because it would have to look inside the members.

use std::sync::Arc;

use evenkeel_scenario::Resolved;

use super::RunFailure;
use crate::cluster::ActiveCluster;
use crate::nemesis::steps::Nemesis;
use crate::observe::run_log::RunLog;

#[derive(Clone)]
pub(super) struct Audit;

impl Audit {
    pub(super) fn new(_: &Resolved, _: &Arc<Nemesis>, _: &Arc<ActiveCluster>, _: &RunLog) -> Audit {
        Audit
    }

    pub(super) fn check_limits(&mut self) -> Option<RunFailure> {
        None
    }

    pub(super) async fn find_leak(self) -> Option<RunFailure> {
        None
    }
}
