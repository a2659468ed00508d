//! Observes a real member by polling its status frequently, and its metrics and hash less often.
//!
//! An election is detected up to `POLL_INTERVAL` late, and a state that begins and ends between two polls is missed.
//! The observer also compares the members as far as a client can: a term has at most one leader, and equal revisions
//! have equal hashes.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Deref;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use evenkeel_proto::etcdserverpb as pb;
use evenkeel_raft::ready::Role;
use evenkeel_raft::{NodeId, SoftState, Term};
use evenkeel_types::release::Release;

use super::metrics::Page;
use super::store::Store;
use crate::cluster::connection::Connection;
use crate::observe::names::Names;
use crate::observe::run_log::RunLog;
use crate::observe::status::StatusReporter;

/// The interval between status requests.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The interval between requests for the metrics and the hash of the revision history.
const PAGE_INTERVAL: Duration = Duration::from_millis(500);
/// Both are this much longer if the run tests a program. It measures no times, and many such runs share the CPU.
const PROGRAM_SLOWDOWN: u32 = 12;
/// The timeout of each request.
const TIMEOUT: Duration = Duration::from_millis(500);
/// The number of terms, revisions and commit indexes that are remembered.
const REMEMBERED: usize = 10_000;

/// The observed values on which all members must agree.
#[derive(Default)]
pub struct Agreement(Mutex<Agreed>);

#[derive(Default)]
struct Agreed {
    leaders: BTreeMap<u64, u64>,
    /// The first member that reported a hash, and that hash, by compact revision and revision.
    hashes: BTreeMap<(i64, i64), (u64, u32)>,
    /// Each new maximum of the commit index over all members, with the time at which it was observed.
    committed: VecDeque<(Duration, u64)>,
    broken: Option<(&'static str, String)>,
}

impl Agreement {
    /// Returns the checker's name and a message for the first disagreement, if there was one.
    pub fn broken(&self) -> Option<(&'static str, String)> {
        self.0.lock().expect("one thread").broken.clone()
    }

    /// Returns the largest commit index that was observed up to the time `until`.
    pub fn committed(&self, until: Duration) -> u64 {
        let agreed = self.0.lock().expect("one thread");
        agreed.committed.iter().rev().find(|(at, _)| *at <= until).map_or(0, |(_, index)| *index)
    }

    /// Forgets the values of a cluster that has been replaced.
    pub(super) fn start_over(&self) {
        let mut agreed = self.0.lock().expect("one thread");
        *agreed = Agreed { broken: agreed.broken.take(), ..Agreed::default() };
    }

    fn commits(&self, now: Duration, index: u64) {
        let mut agreed = self.0.lock().expect("one thread");
        if agreed.committed.back().is_none_or(|(_, newest)| *newest < index) {
            agreed.committed.push_back((now, index));
        }
        while REMEMBERED < agreed.committed.len() {
            agreed.committed.pop_front();
        }
    }

    fn leads(&self, number: u64, term: u64) {
        let mut agreed = self.0.lock().expect("one thread");
        let first = *agreed.leaders.entry(term).or_insert(number);
        if first != number {
            let message = format!("n{number} and n{first} both lead in term {term}");
            agreed.broken.get_or_insert((evenkeel_check::raft::NAME, message));
        }
        while REMEMBERED < agreed.leaders.len() {
            agreed.leaders.pop_first();
        }
    }

    fn hash(&self, number: u64, at: (i64, i64), hash: u32) {
        let mut agreed = self.0.lock().expect("one thread");
        let (first, known) = *agreed.hashes.entry(at).or_insert((number, hash));
        if known != hash {
            let (compacted, revision) = at;
            let message = format!(
                "at revision {revision}, compacted at {compacted}, the hash of n{number} is {hash:08x} and that of \
                 n{first} {known:08x}"
            );
            agreed.broken.get_or_insert((evenkeel_check::state_hash::NAME, message));
        }
        while REMEMBERED < agreed.hashes.len() {
            agreed.hashes.pop_first();
        }
    }
}

/// Polls one member and updates its status.
pub struct MemberObserver {
    reporter: StatusReporter,
    page: Mutex<Page>,
    agreement: Arc<Agreement>,
    /// The number of entries counted as appended. A real member reports only committed entries, so only those count.
    counted: AtomicU64,
    /// See [`Store::reports_applied_term`].
    reports_applied_term: bool,
}

impl Deref for MemberObserver {
    type Target = StatusReporter;

    fn deref(&self) -> &StatusReporter {
        &self.reporter
    }
}

impl MemberObserver {
    /// Creates an observer for the member with this number.
    pub fn new(
        number: u64,
        run_log: RunLog,
        names: Names,
        agreement: Arc<Agreement>,
        store: &Store,
    ) -> Arc<MemberObserver> {
        Arc::new(MemberObserver {
            reporter: StatusReporter::new(number, run_log, names),
            page: Mutex::default(),
            agreement,
            counted: AtomicU64::default(),
            reports_applied_term: store.reports_applied_term,
        })
    }

    /// Resets the state for a newly started process.
    pub fn started(&self) {
        *self.page.lock().expect("one thread") = Page::default();
        self.change(|seen| seen.fatal = None);
    }

    /// Polls the member for as long as `is_running` returns true.
    pub async fn watch(
        self: Arc<MemberObserver>,
        connection: Connection,
        port: u16,
        has_program: bool,
        is_running: impl Fn() -> bool,
    ) {
        let slowdown = if has_program { PROGRAM_SLOWDOWN } else { 1 };
        let time = self.run_log.time().clone();
        let mut page_due = Duration::ZERO;
        while is_running() {
            let next = time.now() + slowdown * POLL_INTERVAL;
            let status = tokio::time::timeout(TIMEOUT, connection.plain_status(pb::StatusRequest {})).await;
            if let Ok(Ok(status)) = status
                && is_running()
            {
                self.record_status(&status);
                if page_due <= time.now() {
                    page_due = time.now() + slowdown * PAGE_INTERVAL;
                    if let Some(version) = self.page(port).await {
                        self.version(version, &status, &connection).await;
                    }
                    self.hash(&connection).await;
                }
            }
            time.alarm(next).await;
        }
    }

    fn record_status(&self, status: &pb::StatusResponse) {
        let header = status.header.unwrap_or_default();
        let id = header.member_id;
        let number = self.number.0;
        self.names.learn(number, id);
        self.names.set_learner(number, status.is_learner);
        // A new leader's term is unknown until it has applied an entry of that term.
        let before = self.standing();
        let is_term_unknown =
            self.reports_applied_term && before.role != Role::Leader && status.raft_term <= before.term.0;
        let role = match status.leader {
            0 => Role::Candidate,
            leader if leader == id && is_term_unknown => return,
            leader if leader == id => Role::Leader,
            _ => Role::Follower,
        };
        let leader = Some(NodeId(status.leader)).filter(|leader| leader.0 != 0);
        let standing = SoftState { term: Term(status.raft_term), role, leader };
        if role == Role::Leader {
            self.agreement.leads(number, status.raft_term);
        }
        if let Some(release) = minor(&status.version) {
            self.run_log.runs(number, release);
        }
        let now = self.run_log.now();
        self.agreement.commits(now, status.raft_index);
        self.change(|seen| {
            // A restarted process may report a lower commit index. Do not count those entries twice.
            let counted = self.counted.fetch_max(status.raft_index, Ordering::Relaxed);
            if counted < status.raft_index {
                seen.appended.add(now, status.raft_index - counted);
            }
            seen.committed = status.raft_index;
            seen.applied = status.raft_applied_index;
            seen.revision = header.revision;
            seen.release = minor(&status.version);
            // Like etcd 3.5, a member with the oldest storage version does not report one.
            seen.storage = minor(&status.storage_version).or(Some(Release::V3_5.minor()));
            seen.ready = true;
        });
        if self.standing() != standing {
            self.standing_changed(standing);
        }
    }

    /// Reads the member's metrics and returns the cluster version in them.
    async fn page(&self, port: u16) -> Option<String> {
        let page = tokio::time::timeout(TIMEOUT, Page::fetch(port)).await.ok()?.ok()?;
        let before = std::mem::replace(&mut *self.page.lock().expect("one thread"), page.clone());
        let now = self.run_log.now();
        self.change(|seen| seen.syncs.add(now, page.syncs.saturating_sub(before.syncs)));
        for _ in before.leases_expired..page.leases_expired {
            self.happened("lease_expired", []);
        }
        page.cluster_version
    }

    /// Records the cluster version from the metrics, which were read after the status `before`.
    ///
    /// The metrics do not include the applied index, so this requests the status again: the version belongs to an index
    /// between the two responses. Otherwise a lagging member could revert the recorded version.
    async fn version(&self, version: String, before: &pb::StatusResponse, connection: &Connection) {
        let Ok(Ok(after)) = tokio::time::timeout(TIMEOUT, connection.plain_status(pb::StatusRequest {})).await else {
            return;
        };
        // A 3.5 member does not report downgrades. With mixed releases, rely on a newer member. If all members run 3.5,
        // no downgrade can be in progress.
        let mut releases = self.names.present().into_iter().filter_map(|number| self.run_log.release_of(number));
        let mixed = releases.next().is_some_and(|first| releases.any(|other| other != first));
        if before.downgrade_info != after.downgrade_info || before.downgrade_info.is_none() && mixed {
            return;
        }
        let downgrade = before.downgrade_info.as_ref().is_some_and(|info| info.enabled);
        if self.run_log.agreed(before.raft_applied_index..=after.raft_index, Some(version), downgrade) {
            self.run_log.happened("downgrade.enabled", None);
        }
    }

    async fn hash(&self, connection: &Connection) {
        let Ok(answer) = connection.hash_kv(TIMEOUT).await else { return };
        self.agreement.hash(self.number.0, (answer.compact_revision, answer.hash_revision), answer.hash);
    }
}

/// The release in a version such as `3.6.11`.
fn minor(version: &str) -> Option<&'static str> {
    let is_meant = |release: &&Release| {
        version.strip_prefix(release.minor()).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
    };
    Release::ALL.iter().find(is_meant).map(|release| release.minor())
}
