//! The `drill` step, which causes an incident in a separate cluster and then follows the manual's procedure for it.
//!
//! The usual checkers must allow for overlapping faults, and cannot judge a run that loses acknowledged data. Nothing else
//! happens in a drill's cluster, so a drill can require exactly the errors, metrics, warnings and data that the manual promises.

mod clients;
mod cluster;
mod corruption;
mod disk;
mod load;
mod members;
mod memory;

use std::fmt::{Debug, Display};
use std::ops::RangeBounds;
use std::time::Duration;

use evenkeel::error::RequestError;
use evenkeel_check::suite::RECOVERY;
use evenkeel_scenario::Word;
use evenkeel_scenario::verb::{self, Incident};
use futures_util::FutureExt;

use super::recover::require;
use super::side_cluster::SideCluster;
use super::steps::Nemesis;
use crate::observe::server_log::take_warnings;

/// The maximum number of keys that a drill writes between two of its actions.
const WRITES_MAX: u64 = 12;
/// The maximum duration of a drill.
const TIMEOUT: Duration = Duration::from_secs(85);

impl Nemesis {
    pub(super) async fn drill(&self, step: &verb::Drill, id: &str) {
        let side = &SideCluster::new(self, id).await;
        take_warnings();
        let drill = match step.incident {
            Incident::RolledBackQuorum => corruption::rolled_back_quorum(side).boxed(),
            Incident::NoMajorityHash => corruption::no_majority_hash(side).boxed(),
            Incident::LostDisk => corruption::lost_disk(side).boxed(),
            Incident::LostValue => corruption::lost_value(side).boxed(),
            Incident::FailingDisk => corruption::failing_disk(side).boxed(),
            Incident::CorruptValue => corruption::corrupt_value(side).boxed(),
            Incident::CorruptLastWrite => corruption::corrupt_last_write(side).boxed(),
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
            Incident::FailedCandidate => clients::failed_candidate(side).boxed(),
            Incident::DivergedState => corruption::diverged_state(side).boxed(),
            Incident::HungDisk => disk::hung_disk(side).boxed(),
            Incident::GrowingHistory => load::growing_history(side).boxed(),
            Incident::PlannedShutdown => members::planned_shutdown(side).boxed(),
        };
        let outcome = tokio::select! {
            biased;
            outcome = drill => outcome,
            () = self.run_log.time().sleep(TIMEOUT) => Err(format!("an action has not ended after {TIMEOUT:?}")),
        };
        if let Err(wrong) = outcome {
            self.run_log.report(RECOVERY, format!("in the drill `{}`, {wrong}", step.incident.name()));
        }
        side.kill_all();
        self.ended(id, None);
    }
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

/// Requires that a request has failed with this error, and that the client library shows its text.
fn require_rejection<T>(
    request: &str,
    outcome: evenkeel_client::Result<T>,
    expected: RequestError,
) -> Result<(), String> {
    match outcome.map(drop) {
        Err(error) if error.code() == expected.code() && error.to_string().contains(expected.text()) => Ok(()),
        other => Err(format!("{request} must fail with \"{expected}\", but it ends with {other:?}")),
    }
}

/// Requires that a member has logged a warning with all of these parts since the previous call.
fn require_warning(parts: &[&str]) -> Result<(), String> {
    let warnings = take_warnings();
    let is_logged = warnings.iter().any(|warning| parts.iter().all(|part| warning.contains(part)));
    require(is_logged, || format!("no warning contains {parts:?}; the last one is {:?}", warnings.last()))
}
