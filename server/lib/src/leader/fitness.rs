//! Measures how well this member would serve as the leader, for a leader that is looking for a successor.

use std::time::Duration;

use evenkeel_proto::peer::Fitness;
use evenkeel_proto::peer::ask::Question;
use evenkeel_proto::peer::fitness::RoundTrip;
use evenkeel_raft::{NodeId, mutant};
use futures_util::future::{join_all, select_ok};

use crate::consensus::Consensus;
use crate::consensus::soft_state::DiskTimes;
use crate::member::Context;
use crate::member::space::FreeSpace;
use crate::peers::rpcs::PeerRpcs;

/// A link is measured with so many series of requests at the same time,
const SERIES: usize = 3;
/// each of which has at most this length, including the first request, which they share.
const REQUESTS_MAX: usize = 24;
/// A slow link has time only for short series, which may all miss its losses. It gets up to so many staggered groups of series.
const GROUPS_MAX: u32 = 8;
/// A request is lost after this many times the first one's round trip, plus a heartbeat interval.
const LOST_FACTOR: u32 = 4;
/// A large request exceeds a jumbo frame.
const LARGE_BYTES: usize = 10 << 10;
/// For this long, a member that has stepped down is the last choice as a successor.
const STEP_DOWN_COUNTS_FOR: Duration = Duration::from_secs(120);

/// A link with a longer round trip is not measured, and is no better than a broken one.
pub fn delay_max(context: &Context) -> Duration {
    context.request_timeout() / 2
}

/// Measures the links to `voters`, which takes at most about twice [`delay_max`]. Those of the member `unserved` must carry large requests too.
pub async fn measure(
    context: &Context,
    consensus: &Consensus,
    rpcs: &PeerRpcs,
    (voters, unserved): (Vec<u64>, u64),
) -> Fitness {
    let is_in_doubt = |peer| [peer, context.ids.member].contains(&unserved);
    let link = async |peer| match is_in_doubt(peer) && !carries_large_requests(context, rpcs, peer).await {
        true => Some(RoundTrip { peer, duration_us: context.request_timeout().as_micros() as u64 }),
        false => mean_round_trip(context, rpcs, peer).await,
    };
    let measured = join_all(voters.into_iter().map(link)).await;
    let stepped_down = *consensus.stepped_down.lock().expect("not poisoned");
    let DiskTimes { delay, stall } = consensus.disk_times();
    mutant!(context.config.mutants, DiskStallsMoveLeader, when !stall.is_zero() => let stall = Duration::ZERO);
    Fitness {
        has_stepped_down: stepped_down.is_some_and(|at| context.since(at) < STEP_DOWN_COUNTS_FOR),
        disk_delay_us: delay.as_micros() as u64,
        disk_stall_ms: stall.as_millis() as u64,
        is_corrupt: context.damage.withholds(),
        is_full: context.space.room() == FreeSpace::None,
        round_trips: measured.into_iter().flatten().collect(),
        uptime_ms: context.since(context.started).as_millis() as u64,
    }
}

fn is_unsteady(context: &Context, peer: u64) -> bool {
    let is_unsteady = context.links().is_some_and(|links| links.is_unsteady(NodeId(peer)));
    mutant!(context.config.mutants, BriefRouteCounts, when is_unsteady => return false);
    is_unsteady
}

async fn carries_large_requests(context: &Context, rpcs: &PeerRpcs, peer: u64) -> bool {
    let question = Question::Padding(vec![0; LARGE_BYTES].into());
    let ask = |()| Box::pin(rpcs.probe(context, NodeId(peer), question.clone(), delay_max(context)));
    select_ok([(); SERIES].map(ask)).await.is_ok()
}

/// A lost request counts with the request timeout, as it does in the leader's own measurement.
async fn mean_round_trip(context: &Context, rpcs: &PeerRpcs, peer: u64) -> Option<RoundTrip> {
    let round_trip = async |timeout| {
        let sent = context.now();
        let question = Question::Versions(Default::default());
        rpcs.probe(context, NodeId(peer), question, timeout).await.map(|_| context.since(sent))
    };
    let (first, _) = select_ok([(); SERIES].map(|()| Box::pin(round_trip(delay_max(context))))).await.ok()?;
    let timeout = (LOST_FACTOR * first + context.config.heartbeat_interval).min(delay_max(context));
    let end = context.now() + (delay_max(context) / 2).saturating_sub(first);
    let pause = delay_max(context) / 2 / REQUESTS_MAX as u32;
    let groups = (first.div_duration_f32(pause) as u32).clamp(1, GROUPS_MAX);
    mutant!(context.config.mutants, SlowLinkHidesLoss, when 1 < groups => let groups = 1);
    let series = (0..groups).flat_map(|group| [group; SERIES]).map(async |group| {
        if 0 < group {
            context.timer(first * group / groups).await;
        }
        let mut results = Vec::new();
        while results.len() + 1 < REQUESTS_MAX && context.now() < end {
            let next = context.now() + pause;
            results.push(round_trip(timeout).await.unwrap_or(context.request_timeout()));
            // A quick series could see only a good moment of a link that flaps, or of the route around a lossy one.
            if is_unsteady(context, peer) && context.now() < next {
                context.timer(next.saturating_sub(context.now())).await;
            }
        }
        results
    });
    let mut results = join_all(series).await.concat();
    results.push(first);
    let sum: Duration = results.iter().sum();
    Some(RoundTrip { peer, duration_us: sum.as_micros() as u64 / results.len() as u64 })
}
