//! Asks the other voters how well they would serve, and interprets their reports.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use evenkeel_proto::peer::answer::Answer;
use evenkeel_proto::peer::ask::Question;
use evenkeel_proto::peer::fitness::RoundTrip;
use evenkeel_proto::peer::{Versions, VersionsTold};
use evenkeel_raft::{Index, NodeId};
use futures_util::FutureExt;
use futures_util::future::{join_all, select_ok};
use tokio::task::JoinHandle;

use super::reason::SLOW_FOR;
use super::rule::{Condition, FACTOR, NEVER, Voter};
use crate::error::RequestError;
use crate::member::Context;
use crate::peers::rpcs::PeerRpcs;

/// A request is repeated after each election timeout, up to this number in all, because the leader's links may lose messages.
/// If they lose half, a quarter of the attempts succeed.
const ATTEMPTS: u32 = 12;

/// A disk explains a lag of this many times its last write, because an entry also waits for earlier writes, and their times vary.
const WRITES_PER_LAG: u32 = 10;
/// A recent stall explains a lag of this many times its length, because it may have spanned two measured writes.
const STALLS_PER_LAG: u32 = 2;

/// The responses, by voter.
pub(super) type Reports = BTreeMap<NodeId, VersionsTold>;

/// One round of requests. Dropping it ends them.
pub(super) struct Survey(JoinHandle<Reports>);

impl Survey {
    /// Asks `voters` for their conditions, and perhaps for their round-trip times.
    pub(super) fn begin(
        (context, peer_rpcs): (Arc<Context>, Arc<PeerRpcs>),
        voters: BTreeSet<NodeId>,
        (round_trips, unserved): (bool, u64),
        timeout: Duration,
    ) -> Survey {
        let question = Question::Versions(Versions { fitness: true, round_trips, unserved, ..Versions::default() });
        Survey(tokio::spawn(async move {
            let attempt = async |id, number| {
                context.timer(context.config.election_timeout * number).await;
                match peer_rpcs.probe(&context, id, question.clone(), timeout).await? {
                    Answer::VersionsTold(told) => Ok((id, told)),
                    _ => Err(RequestError::Timeout),
                }
            };
            let asked = voters.into_iter().map(async |id| {
                let attempts = select_ok((0..ATTEMPTS).map(|number| Box::pin(attempt(id, number))));
                tokio::select! {
                    biased;
                    report = attempts => report.ok().map(|(report, _)| report),
                    () = context.timer(timeout) => None,
                }
            });
            join_all(asked).await.into_iter().flatten().collect()
        }))
    }

    /// Returns the reports once all voters have responded or timed out.
    pub(super) fn take_reports(&mut self) -> Option<Reports> {
        (&mut self.0).now_or_never().map(Result::unwrap_or_default)
    }
}

impl Drop for Survey {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// What a report shows. An earlier release reports neither its disk's delay nor its links.
pub(super) fn voter(context: &Context, report: &VersionsTold) -> Voter {
    let fitness = report.fitness.clone().unwrap_or_default();
    let disk = Duration::from_micros(fitness.disk_delay_us);
    let condition = match () {
        () if context.config.limits.disk_patience / FACTOR <= disk && !report.is_synced => Condition::Stalled,
        () if fitness.is_full => Condition::Stalled,
        () if fitness.is_corrupt => Condition::Unfit,
        () if !report.has_space => Condition::ShortOfSpace,
        () => Condition::Sound,
    };
    Voter {
        condition,
        disk,
        links: links(&fitness.round_trips, context.request_timeout()),
        is_hidden: false,
        last_index: report.last_index,
        has_stepped_down: fitness.has_stepped_down,
    }
}

/// A link that fails the test with large requests is reported with the request timeout, even if the peer is dead.
fn links(round_trips: &[RoundTrip], request_timeout: Duration) -> BTreeMap<NodeId, Duration> {
    let delay = |it: &RoundTrip| Some(Duration::from_micros(it.duration_us)).filter(|delay| *delay < request_timeout);
    round_trips.iter().map(|it| (NodeId(it.peer), delay(it).unwrap_or(NEVER))).collect()
}

/// Whether a follower that does not acknowledge the entry `wanted` has it, and waits for its disk. An earlier release that reports
/// no log gets the benefit of the doubt.
pub(super) fn waits_for_disk(report: &VersionsTold, wanted: Index) -> bool {
    !report.is_synced && (report.last_index == 0 || wanted.0 <= report.last_index)
}

/// Whether a follower's own disk or a restart may be why it takes `lag` to store entries. An earlier release reports neither.
pub(super) fn explains_lag(report: &VersionsTold, lag: Duration) -> bool {
    report.fitness.as_ref().is_none_or(|it| {
        lag <= WRITES_PER_LAG * Duration::from_micros(it.disk_delay_us)
            || lag <= STALLS_PER_LAG * Duration::from_millis(it.disk_stall_ms)
            || Duration::from_millis(it.uptime_ms) < SLOW_FOR
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_that_is_reported_with_the_request_timeout_reaches_nobody() {
        let reported = [(2, 6_999_999), (3, 7_000_000)].map(|(peer, duration_us)| RoundTrip { peer, duration_us });
        let voter = Voter { links: links(&reported, Duration::from_secs(7)), ..Voter::default() };
        assert_eq!(Vec::from_iter(voter.reached()), [NodeId(2)]);
    }
}
