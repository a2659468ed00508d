//! The test's own connections to the members. They record every revision of the store, probe which members are
//! available, and revoke leases. They present root's certificate, so they keep working if the program enables
//! authentication.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use evenkeel_check::{Index, LeaseId, Revision, Rollback};
use evenkeel_client::raw::{Call, Channel};
use evenkeel_proto::etcdserverpb as pb;
use prost::Message;

use super::Programs;
use crate::cluster::connection::ROOT;
use crate::cluster::{Cluster, convert};

/// The interval between two probes of a member.
const PROBE_INTERVAL: Duration = Duration::from_millis(500);
/// The delay before a failed watch or probe is repeated.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// The timeout of each request.
const TIMEOUT: Duration = Duration::from_secs(1);
/// How long the store may take at the end of a run to serve a read, and then to deliver the last events.
const CATCH_UP_MAX: Duration = Duration::from_secs(30);
/// The smallest key. As the end of a range, it means that there is no upper bound.
const ZERO: Bytes = Bytes::from_static(b"\0");

/// Returns the current revision, from a linearizable read.
async fn revision(channel: &Channel) -> Option<Revision> {
    let request = pb::RangeRequest { key: ZERO, count_only: true, ..Default::default() };
    let response: pb::RangeResponse = channel.unary(&Call::read("/etcdserverpb.KV/Range"), &request).await.ok()?;
    Some(Revision(response.header?.revision))
}

impl Programs {
    fn channel(&self, number: u64) -> Channel {
        let options = self.cluster.client_options(Some(ROOT)).with_timeout(TIMEOUT).with_connect_timeout(TIMEOUT);
        Channel::pinned(&self.cluster.client_url(number), options.with_require_leader(false))
    }

    /// Starts to watch and to probe every machine.
    pub fn start_audit(self: &Arc<Self>) {
        for number in self.cluster.machines().iter().map(|machine| machine.number) {
            let programs = Arc::clone(self);
            let channel = self.channel(number);
            self.cluster.spawn(Arc::clone(self).record_changes(channel.clone()));
            self.cluster.spawn(async move {
                loop {
                    let is_served = revision(&channel).await.is_some();
                    programs.state().served.extend(is_served.then_some((number, programs.run_log.now())));
                    programs.run_log.time().sleep(if is_served { PROBE_INTERVAL } else { RETRY_INTERVAL }).await;
                }
            });
        }
    }

    /// Returns whether a majority of the voters, or each of them if `all` is set, has just served a linearizable read.
    pub fn is_available(&self, all: bool) -> bool {
        let state = self.state();
        let voters = self.cluster.names().voters();
        let now = self.run_log.now();
        let serves = |number: &&u64| state.served.get(number).is_some_and(|at| now <= *at + PROBE_INTERVAL + TIMEOUT);
        let serving = voters.iter().filter(serves).count();
        if all { serving == voters.len() } else { voters.len() < 2 * serving }
    }

    /// Returns whether each voter has served a linearizable read after this time.
    pub fn has_served_since(&self, since: Duration) -> bool {
        let state = self.state();
        self.cluster.names().voters().iter().all(|number| state.served.get(number).is_some_and(|at| since < *at))
    }

    fn head(&self) -> Revision {
        self.state().history.store.model().head()
    }

    async fn record_changes(self: Arc<Self>, channel: Channel) {
        use futures_util::StreamExt;
        loop {
            let create = pb::WatchCreateRequest {
                key: ZERO,
                range_end: ZERO,
                start_revision: self.head().0 + 1,
                ..Default::default()
            };
            if let Ok((_watcher, mut responses)) = channel.watch(create).await {
                while let Some(Ok(response)) = responses.next().await {
                    let mut state = self.state();
                    let bytes = response.encoded_len();
                    if 0 < response.compact_revision
                        && let Some((since, Some(bump))) = state.restoring
                    {
                        // A restore compacts the history at its bumped revision.
                        let head = response.compact_revision;
                        let outage = since.as_nanos() as u64..self.moment().nanos;
                        let backup = Revision(head - bump as i64);
                        if (Revision::FIRST..=state.history.store.model().head()).contains(&backup) {
                            state.history.store.restore(outage, backup, Revision(head));
                            state.restoring = None;
                        }
                    }
                    let events: Vec<_> = response.events.into_iter().map(convert::event).collect();
                    if events.last().is_none_or(|last| last.kv.modified <= state.history.store.model().head()) {
                        continue;
                    } else if !state.admits(bytes) {
                        return;
                    } else if !state.history.store.learn(self.run_log.now().as_nanos() as u64, &events) {
                        state.obstacle.get_or_insert("the store's revisions do not increase by exactly one".to_owned());
                        return;
                    }
                }
            }
            self.run_log.time().sleep(RETRY_INTERVAL).await;
        }
    }

    /// Waits until the history has every revision that the program can have seen.
    pub async fn catch_up(&self) {
        let give_up = self.run_log.now() + CATCH_UP_MAX;
        let mut goal = None;
        while self.state().obstacle.is_none() && goal.is_none_or(|goal| self.head() < goal) {
            if give_up < self.run_log.now() {
                return self.give_up(match goal {
                    None => "no member served a read after all faults had ended".to_owned(),
                    Some(_) => {
                        format!("the changes after revision {} could not be read from any member", self.head().0)
                    }
                });
            }
            for number in self.cluster.numbers() {
                if goal.is_none() {
                    let channel = self.channel(number);
                    goal = self.cluster.spawn(async move { revision(&channel).await }).await.ok().flatten();
                }
            }
            self.run_log.time().sleep(RETRY_INTERVAL).await;
        }
    }

    /// Disconnects the programs before a restore, and records all that they can have seen of the old cluster.
    pub async fn begin_restore(&self) {
        self.state().restoring = Some((self.run_log.now(), None));
        self.changed.send_replace(());
        self.catch_up().await;
    }

    /// Starts the checks of the members over. They follow no keys in a run with a program.
    pub fn forget_members(&self) {
        let index = Index(0);
        let revision = Revision::FIRST;
        let compacted = Revision(0);
        let leases = Vec::new();
        self.run_log.lock().oracles.expect_rollback();
        self.run_log.roll_back(&Rollback::Backup { index, revision, head: revision, compacted, leases });
    }

    /// Lets the programs connect again once the restored revision is known.
    pub async fn finish_restore(&self, bump: u64) {
        self.state().restoring.iter_mut().for_each(|restoring| restoring.1 = Some(bump));
        let deadline = self.run_log.now() + CATCH_UP_MAX;
        while self.state().restoring.is_some() {
            if deadline < self.run_log.now() {
                return self.give_up(
                    "the restored cluster has not continued above the old revisions: raise `bump_revision`".into(),
                );
            }
            self.run_log.time().sleep(RETRY_INTERVAL).await;
        }
    }

    /// Revokes a lease through the first member that can, and returns whether the lease has ended.
    pub(super) async fn revoke(&self, lease: LeaseId) -> bool {
        let call = Call::write("/etcdserverpb.Lease/LeaseRevoke");
        let request = pb::LeaseRevokeRequest { id: lease.0 };
        for number in self.cluster.leader().into_iter().chain(self.cluster.numbers()) {
            let outcome = self.channel(number).unary::<pb::LeaseRevokeResponse>(&call, &request).await;
            if outcome.err().is_none_or(|error| error.status().code() == tonic::Code::NotFound) {
                return true;
            }
        }
        false
    }
}
