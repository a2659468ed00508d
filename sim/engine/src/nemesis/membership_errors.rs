//! Checks that the rejection of a membership change or a leadership transfer is justified by some configuration that
//! may have been in effect during the call. Also checks that a promotion and a transfer have the outcome that is due.

use std::time::Duration;

use evenkeel_check::rejections;
use evenkeel_raft::{Configuration, NodeId};

use super::steps::Nemesis;
use crate::cluster::{ActiveCluster, Cluster};

/// The default of `--max-learners`.
const LEARNERS_MAX: usize = 1;
/// As in etcd, a learner can be promoted once it has this share of the leader's entries.
const READY_PERCENT: u64 = 90;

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
    /// Checks a successful promotion of the machine `number`. The leader had the commit index `committed` before the request.
    pub(super) fn check_promotion(&self, number: u64, committed: u64) {
        let stored = self.cluster.machine(number).observer.with(|seen| seen.durable.max(seen.committed));
        if !ActiveCluster::IS_REAL && 100 * stored < READY_PERCENT * committed {
            let message =
                format!("n{number} was promoted, but it has stored only {stored} of {committed} committed entries");
            self.run_log.report(rejections::NAME, message);
        }
    }

    /// Checks the error of a transfer from the leader of a term to the machine `to`. A transfer cannot have timed out if the target
    /// has won the next term in much less than an election timeout.
    pub(super) fn check_failed_transfer(&self, (from, term): (u64, u64), to: u64, sent: Duration, error: &str) {
        let machine = self.cluster.machine(from);
        let took = self.run_log.now() - sent;
        let standing = machine.observer.standing();
        let has_won = standing.term.0 == term + 1 && standing.leader == Some(NodeId(self.cluster.names().id(to)));
        let election_timeout = Duration::from_nanos(self.run_log.lock().oracles.config().election_timeout_nanos);
        if !ActiveCluster::IS_REAL && error.contains("took too long") && has_won && took < election_timeout / 2 {
            let message = format!("a transfer to n{to} failed with \"{error}\", but n{to} had won after {took:.1?}");
            self.run_log.report(rejections::NAME, message);
        }
    }

    /// Awaits `call`, a request about the machine `number`, and checks its error. `id` is the member ID in the request,
    /// if it has one.
    pub(super) async fn justified<T>(
        &self,
        (number, id): (u64, Option<u64>),
        call: impl Future<Output = Result<T, tonic::Status>>,
    ) -> Result<T, tonic::Status> {
        let names = self.cluster.names();
        let since = names.configuration_index();
        let outcome = call.await;
        if let Err(status) = &outcome
            && !ActiveCluster::IS_REAL
        {
            let ids: Vec<NodeId> =
                id.map_or_else(|| names.ids(number), |id| vec![id]).into_iter().map(NodeId).collect();
            if !names.configurations_since(since).iter().any(|it| justifies(it, status.message(), &ids)) {
                let error = status.message();
                let now = names.configuration();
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
