//! Maps the members' 64-bit IDs to the numbers n1, n2 and so on, tracks the current membership, and maps written values
//! to the operations that wrote them.
//!
//! A number identifies a machine. The member on a machine may get a new ID when its disk is replaced. The old ID still
//! maps to the same number.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use evenkeel_check::history::Request;
use evenkeel_check::model::Write;
use evenkeel_check::observation::Cause;
use evenkeel_check::{MemberId, OpId};
use evenkeel_proto::etcdserverpb::ResponseHeader;
use evenkeel_raft::{Configuration, NodeId};
use evenkeel_types::release::Release;

/// The member IDs, machines and operations of one run.
#[derive(Clone, Default)]
pub struct Names {
    membership: Arc<Mutex<Membership>>,
    writers: Arc<Mutex<Writers>>,
}

/// The number of recent values whose writers are remembered.
const VALUES_KEPT: usize = 1 << 16;

/// Maps each value to the operation that puts it.
#[derive(Default)]
struct Writers {
    by_value: BTreeMap<Bytes, OpId>,
    /// Oldest first.
    order: VecDeque<Bytes>,
}

impl Writers {
    fn insert(&mut self, value: Bytes, op: OpId) {
        if self.by_value.insert(value.clone(), op).is_none() {
            self.order.push_back(value);
        }
        if VALUES_KEPT < self.order.len()
            && let Some(oldest) = self.order.pop_front()
        {
            self.by_value.remove(&oldest);
        }
    }
}

#[derive(Default)]
struct Membership {
    /// The machine number for every ID that was ever used.
    numbers: BTreeMap<u64, u64>,
    /// The IDs that each machine has had, oldest first.
    ids: BTreeMap<u64, Vec<u64>>,
    /// The machines that are members, as far as the scenario's steps know.
    present: BTreeSet<u64>,
    /// The machines whose removal the operator has given up on, by member ID. It may still be committed.
    removals_in_doubt: BTreeMap<u64, u64>,
    /// The machines whose removal a step has requested.
    removal_requested: BTreeSet<u64>,
    /// The machines that are learners in the newest configuration that any member has applied.
    learners: BTreeSet<u64>,
    /// The index of that configuration.
    settled: u64,
    /// That configuration. At first it is the one that the cluster is bootstrapped with.
    configuration: Configuration,
    /// The configurations that were appended to Raft logs, with their learners, by index and term. They may still be
    /// truncated.
    appended: BTreeMap<(u64, u64), (BTreeSet<u64>, Configuration)>,
    /// The configurations that were applied before that one, by index.
    earlier: BTreeMap<u64, Configuration>,
    /// Machines that were added as learners, and whose promotion no step has requested.
    stay_learners: BTreeSet<u64>,
    /// The cluster ID in the first response.
    cluster: Option<u64>,
    /// A different cluster ID from a later response, if there was one.
    stray: Option<u64>,
    /// The IDs of the clusters that restores have replaced. `None` is a cluster that had not responded yet.
    replaced_clusters: Vec<Option<u64>>,
}

impl Names {
    /// Creates the mapping for the initial members, whose IDs are given starting with n1.
    pub fn new(ids: Vec<u64>) -> Names {
        let names = Names::default();
        names.bootstrap(ids);
        names
    }

    fn bootstrap(&self, ids: Vec<u64>) {
        self.membership().configuration.voters = ids.iter().copied().map(NodeId).collect();
        for (number, id) in (1..).zip(ids) {
            self.learn(number, id);
            self.joined(number);
        }
    }

    /// Starts over with the members of a restored cluster. Late responses of the old cluster remain acceptable.
    pub fn start_over(&self, ids: Vec<u64>, cluster: Option<u64>) {
        let old = std::mem::take(&mut *self.membership());
        let replaced_clusters = old.replaced_clusters.into_iter().chain([old.cluster]).collect();
        let numbers = old.numbers;
        let stray = old.stray;
        *self.membership() = Membership { numbers, stray, cluster, replaced_clusters, ..Membership::default() };
        self.bootstrap(ids);
    }

    fn membership(&self) -> MutexGuard<'_, Membership> {
        self.membership.lock().expect("one thread")
    }

    /// Returns the number of the member with this ID, or 0 if the ID is unknown.
    pub fn number(&self, id: u64) -> u64 {
        self.membership().numbers.get(&id).copied().unwrap_or(0)
    }

    /// Like [`Names::number`], but returns the type that the history uses.
    pub fn member(&self, id: u64) -> MemberId {
        MemberId(self.number(id))
    }

    /// Returns the member that sent a response. Also records a cluster ID that differs from that of the first response.
    pub fn responder(&self, header: &ResponseHeader) -> MemberId {
        let mut membership = self.membership();
        let is_replaced = membership.replaced_clusters.iter().any(|old| old.is_none_or(|old| old == header.cluster_id));
        if *membership.cluster.get_or_insert(header.cluster_id) != header.cluster_id && !is_replaced {
            membership.stray = Some(header.cluster_id);
        }
        drop(membership);
        self.member(header.member_id)
    }

    /// If responses had different cluster IDs, returns the deviating ID and the ID in the first response.
    pub fn stray(&self) -> Option<(u64, u64)> {
        let membership = self.membership();
        membership.stray.zip(membership.cluster)
    }

    /// Like [`Names::member`], but distinguishes the members that one machine has had.
    pub fn known_as(&self, id: u64) -> MemberId {
        let member = self.member(id);
        let age = self.membership().ids.get(&member.0).and_then(|ids| ids.iter().rev().position(|known| *known == id));
        member.former(age.unwrap_or(0) as u64)
    }

    /// Returns the ID of the member with this number, or 0 if the machine never had one.
    pub fn id(&self, number: u64) -> u64 {
        self.membership().ids.get(&number).and_then(|ids| ids.last().copied()).unwrap_or(0)
    }

    /// Returns all IDs that the machine has had.
    pub fn ids(&self, number: u64) -> Vec<u64> {
        self.membership().ids.get(&number).cloned().unwrap_or_default()
    }

    /// Records the current ID of the machine's member. Returns whether it replaces a different ID.
    pub fn learn(&self, number: u64, id: u64) -> bool {
        let mut membership = self.membership();
        membership.numbers.insert(id, number);
        let ids = membership.ids.entry(number).or_default();
        let is_new = ids.last() != Some(&id);
        ids.extend(is_new.then_some(id));
        is_new && 1 < ids.len()
    }

    /// Records that the machine has joined the cluster.
    pub fn joined(&self, number: u64) {
        self.membership().present.insert(number);
    }

    /// Records that the machine's removal was requested, whatever the outcome.
    pub fn removal_requested(&self, number: u64) {
        let mut membership = self.membership();
        membership.removal_requested.insert(number);
        membership.removals_in_doubt.retain(|_, machine| *machine != number);
    }

    /// Returns whether the machine's removal was ever requested.
    pub fn was_removal_requested(&self, number: u64) -> bool {
        self.membership().removal_requested.contains(&number)
    }

    /// Records that the machine leaves the cluster if a later configuration lacks the member `id`.
    pub fn removal_in_doubt(&self, number: u64, id: u64) {
        self.membership().removals_in_doubt.insert(id, number);
    }

    /// Records that the machine has left the cluster.
    pub fn left(&self, number: u64) {
        self.membership().present.remove(&number);
    }

    /// Records a configuration that a member has appended to its Raft log, and the machines that are learners in it.
    pub fn configured(&self, index: u64, term: u64, learners: BTreeSet<u64>, configuration: Configuration) {
        self.membership().appended.insert((index, term), (learners, configuration));
    }

    /// The newest configuration that a member has applied.
    pub fn configuration(&self) -> Configuration {
        self.membership().configuration.clone()
    }

    /// The index of that configuration.
    pub fn configuration_index(&self) -> u64 {
        self.membership().settled
    }

    /// Returns the configuration at `index`, which was applied, and all that were applied or appended since.
    pub fn configurations_since(&self, index: u64) -> Vec<Configuration> {
        let membership = self.membership();
        let applied = membership.earlier.range(index..).map(|(_, it)| it).chain([&membership.configuration]);
        let appended = membership.appended.range((index, 0)..).map(|(_, (_, it))| it);
        applied.chain(appended).cloned().collect()
    }

    /// Returns whether any Raft log has, or had, a configuration that is newer than the applied one.
    pub fn may_change(&self) -> bool {
        let membership = self.membership();
        membership.appended.keys().any(|(index, _)| membership.settled < *index)
    }

    /// Records whether the operator wants the machine to stay a learner.
    pub fn set_stays_learner(&self, number: u64, stays: bool) {
        let learners = &mut self.membership().stay_learners;
        if stays {
            learners.insert(number);
        } else {
            learners.remove(&number);
        }
    }

    /// Returns a machine that must stay a learner but is a voter in the applied configuration, if there is one.
    pub fn unwanted_voter(&self) -> Option<u64> {
        let membership = self.membership();
        let mut voters = membership.configuration.voters.iter().filter_map(|id| membership.numbers.get(&id.0));
        voters.find(|number| membership.stay_learners.contains(number)).copied()
    }

    /// Records that a member has applied an entry. If the entry is a newer configuration, it becomes the current one.
    pub fn applied(&self, index: u64, term: u64) {
        let mut membership = self.membership();
        if membership.settled < index
            && let Some((learners, configuration)) = membership.appended.remove(&(index, term))
        {
            let before = (membership.settled, std::mem::replace(&mut membership.configuration, configuration));
            membership.earlier.extend([before]);
            (membership.settled, membership.learners) = (index, learners);
            let Membership { present, removals_in_doubt, configuration, .. } = &mut *membership;
            let members = configuration.members();
            for (_, number) in removals_in_doubt.extract_if(.., |id, _| !members.iter().any(|it| it.0 == *id)) {
                present.remove(&number);
            }
        }
    }

    /// Records whether the member is a learner.
    pub fn set_learner(&self, number: u64, learner: bool) {
        let learners = &mut self.membership().learners;
        if learner {
            learners.insert(number);
        } else {
            learners.remove(&number);
        }
    }

    /// Returns whether the member is a learner.
    pub fn is_learner(&self, number: u64) -> bool {
        self.membership().learners.contains(&number)
    }

    /// The numbers of all members, in order.
    pub fn present(&self) -> Vec<u64> {
        self.membership().present.iter().copied().collect()
    }

    /// The numbers of all members that are not learners.
    pub fn voters(&self) -> Vec<u64> {
        let membership = self.membership();
        membership.present.difference(&membership.learners).copied().collect()
    }

    /// Records `op` as the writer of the values that `request` puts.
    pub fn called(&self, op: OpId, request: &Request) {
        let mut writers = self.writers.lock().expect("one thread");
        request.visit_puts(&mut |put| {
            writers.insert(put.value.clone(), op);
        });
    }

    /// Returns the operation that puts this value.
    pub fn writer(&self, value: &[u8]) -> Option<OpId> {
        self.writers.lock().expect("one thread").by_value.get(value).copied()
    }

    /// Identifies the operation that caused these writes by their values, if possible.
    pub fn cause(&self, writes: &[Write]) -> Cause {
        let writers = self.writers.lock().expect("one thread");
        let named = writes.iter().filter_map(|write| write.live.as_ref());
        named
            .into_iter()
            .find_map(|live| writers.by_value.get(&live.value).copied())
            .map_or(Cause::Unknown, Cause::Operation)
    }
}

/// Converts a scenario's release to the server's type.
pub fn release(level: evenkeel_scenario::cluster::Release) -> Release {
    match level {
        evenkeel_scenario::cluster::Release::V3_5 => Release::V3_5,
        evenkeel_scenario::cluster::Release::V3_6 => Release::V3_6,
        evenkeel_scenario::cluster::Release::V3_7 => Release::V3_7,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_member_that_a_machine_has_had_has_its_own_name() {
        let names = Names::new(vec![10]);
        let n1 = MemberId(1);
        assert_eq!([10, 11, 11, 12].map(|id| names.learn(1, id)), [false, true, false, true]);
        assert_eq!([12, 11, 10, 99].map(|id| names.known_as(id)), [n1, n1.former(1), n1.former(2), MemberId(0)]);
    }
}
