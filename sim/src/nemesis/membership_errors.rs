//! Checks that the rejection of a membership change or a leadership transfer is justified by some configuration that
//! may have been in effect during the call.

use evenkeel_check::rejections;
use evenkeel_raft::{Configuration, NodeId};

use super::steps::Nemesis;
use crate::cluster::{ActiveCluster, Cluster};

/// The default of `--max-learners`.
const LEARNERS_MAX: usize = 1;

/// Returns whether `configuration` justifies this error for a request about a member that has, or had, one of `ids`.
fn justifies(configuration: &Configuration, error: &str, ids: &[NodeId]) -> bool {
    let members = configuration.members();
    let is_member = ids.iter().any(|id| members.contains(id));
    let is_learner = ids.iter().any(|id| configuration.learners.contains(id));
    let is_voter = ids.iter().any(|id| configuration.voters.contains(id));
    match error.trim_start_matches("etcdserver: ") {
        "member not found" => !is_voter && !is_learner,
        "Peer URLs already exists" | "member ID already exist" => is_member,
        "can only promote a learner member" => !is_learner || configuration.is_joint(),
        // Like etcd, the leader checks the member's progress before its role.
        "can only promote a learner member which is in sync with leader" => is_member,
        "too many learner members in cluster" => LEARNERS_MAX <= configuration.learners.len(),
        "bad leader transferee" => !is_voter,
        "given member URLs are invalid" => false,
        _ => true,
    }
}

impl Nemesis {
    /// Awaits `call`, a request about the machine `number`, and checks its error. `id` is the member ID in the request,
    /// if it has one. With `may_be_stale`, a deposed leader may respond from an old configuration.
    pub(super) async fn justified<T>(
        &self,
        (number, id): (u64, Option<u64>),
        may_be_stale: bool,
        call: impl Future<Output = Result<T, tonic::Status>>,
    ) -> Result<T, tonic::Status> {
        let names = self.cluster.names();
        let since = if may_be_stale { 0 } else { names.configuration_index() };
        let outcome = call.await;
        if let Err(status) = &outcome
            && !ActiveCluster::IS_REAL
        {
            let ids: Vec<NodeId> =
                id.map_or_else(|| names.ids(number), |id| vec![id]).into_iter().map(NodeId).collect();
            if !names.configurations_since(since).iter().any(|it| justifies(it, status.message(), &ids)) {
                let (error, now) = (status.message(), names.configuration());
                let message =
                    format!("a request about n{number} failed with \"{error}\", but the membership is {now:?}");
                self.run_log.report(rejections::NAME, message);
            }
        }
        outcome
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_error_needs_its_own_cause() {
        let configuration =
            Configuration { voters: [NodeId(1)].into(), learners: [NodeId(2)].into(), ..Configuration::default() };
        let justified_for = |error| [1, 2, 3].map(|id| justifies(&configuration, error, &[NodeId(id)]));
        assert_eq!(justified_for("etcdserver: member not found"), [false, false, true]);
        assert_eq!(justified_for("etcdserver: Peer URLs already exists"), [true, true, false]);
        assert_eq!(justified_for("etcdserver: can only promote a learner member"), [true, false, true]);
        assert_eq!(justified_for("etcdserver: bad leader transferee"), [false, true, true]);
    }
}
