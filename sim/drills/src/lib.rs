//! The `drill` step, which causes an incident in a separate cluster and then follows the manual's procedure for it.
//!
//! The usual checkers must allow for overlapping faults, and cannot judge a run that loses acknowledged data. Nothing else
//! happens in a drill's cluster, so a drill can require exactly the errors, metrics, warnings and data that the manual promises.
//!
//! The comment on each drill's function states its requirements. A run waits for the drills that have started.
#![cfg(madsim)]

mod access;
mod audit;
mod budget;
mod cluster;
mod connections;
mod corruption;
mod disk;
mod import;
mod leadership;
mod leases;
mod load;
mod lost_entries;
mod members;
mod memory;
mod peers;
mod proxy;
mod replication;
mod requests;
mod scripted_server;
mod slow_client;
mod space;
mod startup;
mod top;

use std::fmt::{Debug, Display};
use std::ops::RangeBounds;

use evenkeel::error::RequestError;
use evenkeel_scenario::Word;
use evenkeel_scenario::verb::{self, Incident};
use evenkeel_sim_base::record::trace::Value;
use evenkeel_sim_base::record::{DRILL_ACTION, DRILL_BEGINS};
use evenkeel_sim_engine::nemesis::recover::require;
use evenkeel_sim_engine::nemesis::side_cluster::SideCluster;
use evenkeel_sim_engine::nemesis::steps::Nemesis;
use evenkeel_sim_engine::observe::server_log::take_messages;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tracing::Level;

/// The maximum number of keys that a drill writes between two of its actions.
const WRITES_MAX: u64 = 12;
const WATCH: &str = "/etcdserverpb.Watch/Watch";

/// Executes the `drill` step with this ID, and reports its failure to the run.
pub fn run<'a>(nemesis: &'a Nemesis, step: &'a verb::Drill, id: &'a str) -> BoxFuture<'a, ()> {
    drill(nemesis, step, id).boxed()
}

async fn drill(nemesis: &Nemesis, step: &verb::Drill, id: &str) {
    let side = &SideCluster::new(nemesis, id).await;
    take_messages(Level::WARN);
    log_action(side, DRILL_BEGINS);
    let drill = match step.incident {
        Incident::RolledBackQuorum => corruption::rolled_back_quorum(side).boxed(),
        Incident::NoMajorityHash => corruption::no_majority_hash(side).boxed(),
        Incident::LostDisk => corruption::lost_disk(side).boxed(),
        Incident::LostValue => corruption::lost_value(side).boxed(),
        Incident::FailingDisk => corruption::failing_disk(side).boxed(),
        Incident::CorruptValue => corruption::corrupt_value(side).boxed(),
        Incident::CorruptLastWrite => lost_entries::corrupt_last_write(side).boxed(),
        Incident::FullDisk => disk::full_disk(side).boxed(),
        Incident::SlowDisk => disk::slow_disk(side).boxed(),
        Incident::ExceededQuota => disk::exceeded_quota(side).boxed(),
        Incident::LostQuorum => members::lost_quorum(side).boxed(),
        Incident::AbsentLearner => members::absent_learner(side).boxed(),
        Incident::RemovedMember => members::removed_member(side).boxed(),
        Incident::MixedLoad => load::mixed_load(side).boxed(),
        Incident::WriteBurst => load::write_burst(side).boxed(),
        Incident::ExpensiveReads => load::expensive_reads(side).boxed(),
        Incident::UnreadResponses => memory::unread_responses(side).boxed(),
        Incident::UnfinishedRequests => memory::unfinished_requests(side).boxed(),
        Incident::FailedCandidate => leases::failed_candidate(side).boxed(),
        Incident::DivergedState => corruption::diverged_state(side).boxed(),
        Incident::HungDisk => disk::hung_disk(side).boxed(),
        Incident::GrowingHistory => load::growing_history(side).boxed(),
        Incident::PlannedShutdown => members::planned_shutdown(side).boxed(),
        Incident::SilentClients => connections::silent_clients(side).boxed(),
        Incident::RestrictedUser => access::restricted_user(side).boxed(),
        Incident::GrowingCluster => members::growing_cluster(side).boxed(),
        Incident::OpenConnections => connections::open_connections(side).boxed(),
        Incident::UserMistakes => access::user_mistakes(side).boxed(),
        Incident::ShrinkingCluster => members::shrinking_cluster(side).boxed(),
        Incident::BusyConnection => connections::busy_connection(side).boxed(),
        Incident::ExpiredTokens => access::expired_tokens(side).boxed(),
        Incident::DiscardedAddition => members::discarded_addition(side).boxed(),
        Incident::DeadConnection => connections::dead_connection(side).boxed(),
        Incident::FailedLogins => access::failed_logins(side).boxed(),
        Incident::CanceledDowngrade => members::canceled_downgrade(side).boxed(),
        Incident::InvalidRequests => requests::invalid_requests(side).boxed(),
        Incident::LeaderChanges => leases::leader_changes(side).boxed(),
        Incident::SlowSnapshot => members::slow_snapshot(side).boxed(),
        Incident::ManyWatchers => requests::many_watchers(side).boxed(),
        Incident::ContendedLock => leases::contended_lock(side).boxed(),
        Incident::RolledBackFollower => lost_entries::rolled_back_follower(side).boxed(),
        Incident::IdleWatches => requests::idle_watches(side).boxed(),
        Incident::RepeatedRanges => load::repeated_ranges(side).boxed(),
        Incident::RepeatedReads => load::repeated_reads(side).boxed(),
        Incident::LastCopy => lost_entries::last_copy(side).boxed(),
        Incident::StalledRepair => corruption::stalled_repair(side).boxed(),
        Incident::CorruptWal => lost_entries::corrupt_wal(side).boxed(),
        Incident::DataAudit => audit::data_audit(side).boxed(),
        Incident::TornWrite => lost_entries::torn_write(side).boxed(),
        Incident::UnreadKinds => memory::unread_kinds(side).boxed(),
        Incident::FullPool => budget::full_pool(side).boxed(),
        Incident::CloggedWatches => budget::clogged_watches(side).boxed(),
        Incident::RepeatedHeaders => connections::repeated_headers(side).boxed(),
        Incident::ManyPrefixes => top::many_prefixes(side).boxed(),
        Incident::LaggingFollower => replication::lagging_follower(side).boxed(),
        Incident::HungLeader => replication::hung_leader(side).boxed(),
        Incident::FullFollower => disk::full_follower(side).boxed(),
        Incident::ManySegments => disk::many_segments(side).boxed(),
        Incident::CorruptHeader => lost_entries::corrupt_header(side).boxed(),
        Incident::NamespacedProxy => proxy::namespaced_proxy(side).boxed(),
        Incident::ImportedLog => import::imported_log(side).boxed(),
        Incident::RunningTransactions => memory::running_transactions(side).boxed(),
        Incident::CrowdedBudget => budget::crowded_budget(side).boxed(),
        Incident::DistantClient => budget::distant_client(side).boxed(),
        Incident::InheritedLeases => leases::inherited_leases(side).boxed(),
        Incident::RevokedWatch => access::revoked_watch(side).boxed(),
        Incident::DivergedCheckpoint => corruption::diverged_checkpoint(side).boxed(),
        Incident::DivergedLog => replication::diverged_log(side).boxed(),
        Incident::ReelectedSender => replication::reelected_sender(side).boxed(),
        Incident::FullSpool => replication::full_spool(side).boxed(),
        Incident::WritesDuringSnapshot => replication::writes_during_snapshot(side).boxed(),
        Incident::RestartedSnapshot => replication::restarted_snapshot(side).boxed(),
        Incident::ToleratedGarbage => disk::tolerated_garbage(side).boxed(),
        Incident::WrongBackups => import::wrong_backups(side).boxed(),
        Incident::RandomMessages => peers::random_messages(side).boxed(),
        Incident::UnknownPeer => peers::unknown_peer(side).boxed(),
        Incident::IsolatedLearner => members::isolated_learner(side).boxed(),
        Incident::SlowApply => replication::slow_apply(side).boxed(),
        Incident::ConcurrentWrites => disk::concurrent_writes(side).boxed(),
        Incident::MissingFiles => lost_entries::missing_files(side).boxed(),
        Incident::DiscardedAuthChange => access::discarded_auth_change(side).boxed(),
        Incident::ChangingHeaders => connections::changing_headers(side).boxed(),
        Incident::StuckMember => connections::stuck_member(side).boxed(),
        Incident::AbsentReader => memory::absent_reader(side).boxed(),
        Incident::LargeEvents => memory::large_events(side).boxed(),
        Incident::FullWalQueue => disk::full_wal_queue(side).boxed(),
        Incident::LeaderlessReplacement => lost_entries::leaderless_replacement(side).boxed(),
        Incident::IdleCluster => leadership::idle_cluster(side).boxed(),
        Incident::IsolatedLeader => leadership::isolated_leader(side).boxed(),
        Incident::SlowWitness => startup::slow_witness(side).boxed(),
        Incident::RepeatedStarts => startup::repeated_starts(side).boxed(),
        Incident::ForeignServer => scripted_server::foreign_server(side).boxed(),
        Incident::FullVoter => space::full_voter(side).boxed(),
        Incident::StalledCommits => space::stalled_commits(side).boxed(),
        Incident::TinyValues => space::tiny_values(side).boxed(),
        Incident::SlowMemberList => members::slow_member_list(side).boxed(),
        Incident::UnreadLists => memory::unread_lists(side).boxed(),
        Incident::LostSegment => lost_entries::lost_segment(side).boxed(),
        Incident::ImportedUsers => import::imported_users(side).boxed(),
        Incident::IncompleteMigration => import::incomplete_migration(side).boxed(),
    };
    let timeout = verb::Drill::TIMEOUT.to_std();
    let outcome = tokio::select! {
        biased;
        outcome = drill => outcome,
        () = nemesis.run_log.time().sleep(timeout) => Err(format!("an action has not ended after {timeout:?}")),
    };
    if let Err(wrong) = outcome {
        nemesis.run_log.report_drill(format!("in the drill `{}`, {wrong}", step.incident.name()));
    }
    side.kill_all();
}

/// Records an action of the drill, so that `explain` can show what led to a failure.
fn log_action(side: &SideCluster<'_>, action: &str) {
    side.nemesis.run_log.log(DRILL_ACTION, &[("text", Value::Text(action))]);
}

fn writes(side: &SideCluster<'_>) -> u64 {
    1 + side.below("writes", WRITES_MAX)
}

trait MustSucceed<T> {
    /// Turns an error into the failure of the drill.
    fn must_succeed(self, action: &str) -> Result<T, String>;
}

impl<T, E: Display> MustSucceed<T> for Result<T, E> {
    fn must_succeed(self, action: &str) -> Result<T, String> {
        self.map_err(|error| format!("{action} fails: {error}"))
    }
}

fn require_equal<T: PartialEq + Debug>(what: &str, actual: T, expected: T) -> Result<(), String> {
    require(actual == expected, || format!("{what} is {actual:?} instead of {expected:?}"))
}

fn require_within<T: PartialOrd + Debug>(
    what: &str,
    actual: T,
    range: impl RangeBounds<T> + Debug,
) -> Result<(), String> {
    require(range.contains(&actual), || format!("{what} is {actual:?}, which is not in {range:?}"))
}

/// Requires that a request has failed with this error, and that the client library shows its text and knows that it had no effect.
fn require_rejection<T>(
    request: &str,
    outcome: evenkeel_client::Result<T>,
    expected: RequestError,
) -> Result<(), String> {
    match outcome.map(drop) {
        Err(error) if error.code() == expected.code() && error.to_string().contains(expected.text()) => {
            // etcd also returns this error for writes that it has applied.
            let is_in_doubt = expected == RequestError::NoSpace;
            require_equal(&format!("`may_have_happened` for \"{expected}\""), error.may_have_happened(), is_in_doubt)
        }
        Err(error) => Err(format!("{request} must fail with \"{expected}\", but it fails with \"{error}\"")),
        Ok(()) => Err(format!("{request} must fail with \"{expected}\", but it succeeds")),
    }
}

/// Requires that a request has succeeded if it `is_valid`, and that it has failed with this error otherwise.
fn require_verdict<T>(
    request: &str,
    outcome: evenkeel_client::Result<T>,
    is_valid: bool,
    otherwise: RequestError,
) -> Result<(), String> {
    if is_valid { outcome.map(drop).must_succeed(request) } else { require_rejection(request, outcome, otherwise) }
}

/// Requires that a member has logged a warning with all of these parts since the previous check of the warnings.
fn require_warning(parts: &[&str]) -> Result<(), String> {
    require_warnings(&[parts])
}

fn require_warnings(expected: &[&[&str]]) -> Result<(), String> {
    let warnings = take_messages(Level::WARN);
    expected.iter().try_for_each(|parts| {
        let is_logged = warnings.iter().any(|warning| parts.iter().all(|part| warning.contains(part)));
        require(is_logged, || format!("no warning contains {parts:?}; the last one is {:?}", warnings.last()))
    })
}

/// Requires that no member has logged a warning with this text since the previous check of the warnings.
fn require_no_warning(text: &str) -> Result<(), String> {
    let found = take_messages(Level::WARN).into_iter().find(|warning| warning.contains(text));
    found.map_or(Ok(()), |warning| Err(format!("a member logs a warning without a cause: {warning}")))
}

/// Requires that the members have logged so many messages of at least this severity with all of these parts, since the previous
/// check of the warnings.
fn require_logged(severity: Level, parts: &[&str], count: impl RangeBounds<usize> + Debug) -> Result<(), String> {
    let found = take_messages(severity).iter().filter(|text| parts.iter().all(|part| text.contains(part))).count();
    require_within(&format!("the number of log messages with {parts:?}"), found, count)
}
