//! Decides whether a scenario can be run, and derives the configuration of the checkers from it.

use evenkeel_check::suite::{Checkers, Config as OracleConfig};
use evenkeel_scenario::cluster::{Cluster as Settings, Tokens};
use evenkeel_scenario::{Action, Resolved, Step};
use evenkeel_sim_base::catalog::unsupported;

use crate::cluster::{ActiveCluster, Cluster};
use crate::nemesis::steps::DRIFT_TOLERATED;
use crate::workload::watcher;

/// Returns a feature of the scenario that this kind of cluster does not support.
pub(super) fn not_simulated(resolved: &Resolved) -> Option<String> {
    if resolved.swarm.is_some() {
        return Some("[swarm]: the section was not expanded into steps".into());
    }
    unsupported::feature(resolved, ActiveCluster::IS_REAL)
}

/// Whether the network loses messages, but so few that lost heartbeats and appends cannot make a request time out.
pub(super) fn has_only_mild_loss(settings: &Settings) -> bool {
    const LOSS_MAX: f64 = 0.03;
    0.0 < settings.net.loss.0 && settings.net.loss.0 <= LOSS_MAX && settings.disk.error_rate.0 == 0.0
}

/// Returns the checker that a name in `opt_out` disables.
fn oracle_of(expect: &str) -> Option<&'static str> {
    use evenkeel_check::{audit, availability, durability, lease, linearizable, raft, read_quorum, state_hash, watch};
    Some(match expect {
        "linearizable" => linearizable::NAME,
        read_quorum::NAME => read_quorum::NAME,
        audit::NAME => audit::NAME,
        "watch_ok" => watch::NAME,
        "lease_ok" => lease::NAME,
        "hash_agree" => state_hash::NAME,
        "ledger" => durability::NAME,
        "heals" => availability::NAME,
        "leaders_per_term" | "log_match" | "committed_never_lost" => raft::NAME,
        checker => return evenkeel_check::suite::NAMES.into_iter().find(|name| *name == checker),
    })
}

pub(super) fn oracle_config(resolved: &Resolved) -> OracleConfig {
    let Settings { nodes, tick, election_ticks, clock, check_quorum, watch_progress, .. } = &resolved.cluster;
    let steps_drift = resolved.steps.iter().filter_map(|step| match &step.action {
        Action::ClockStep(step) => step.drift,
        _ => None,
    });
    // Deadlines apply only while no fault is active. An almost stopped clock is such a fault, so its drift is excluded.
    let crawls = |drift: &f64| *drift < -DRIFT_TOLERATED;
    let drifts: Vec<f64> =
        steps_drift.filter(|drift| !crawls(drift)).chain([clock.drift.low, clock.drift.high]).collect();
    // A black-box check cannot tell whether an added voter has started, and without that voter there may be no quorum.
    let joins = resolved.steps.iter().any(|step| matches!(&step.action, Action::Member(_)));
    let unseen = (resolved.is_black_box() && joins).then_some(evenkeel_check::availability::NAME);
    let farthest = |sign: f64| drifts.iter().map(|drift| sign * drift).fold(0.0, f64::max);
    ActiveCluster::checker_config(OracleConfig {
        voters: *nodes as usize,
        election_timeout_nanos: tick.times(*election_ticks as f64).0 as u64,
        fast_ppm: (farthest(1.0) * 1e6) as u64,
        slow_ppm: (farthest(-1.0) * 1e6) as u64,
        watch_reader_nanos: watcher::PAUSES_MAX.as_nanos() as u64,
        watch_progress_nanos: watch_progress.0 as u64,
        black_box_only: resolved.is_black_box(),
        off: resolved.opt_out.iter().filter_map(|out| oracle_of(out)).chain(unseen).map(str::to_owned).collect(),
        stale_leader_nanos: if *check_quorum { OracleConfig::default().stale_leader_nanos } else { u64::MAX / 4 },
        ..OracleConfig::default()
    })
}

/// Tells the checkers what the run reports to them, and what they may require of tokens.
pub(super) fn prepare_checkers(checkers: &mut Checkers, resolved: &Resolved) {
    checkers.scope_faults();
    checkers.track_revocations();
    let Settings { auth_token, auth_token_ttl, clock, .. } = &resolved.cluster;
    // The check of resources covers simple tokens, which expire only while they are idle.
    if *auth_token == Tokens::Jwt {
        checkers.expire_tokens_after(auth_token_ttl.0 as u64);
    }
    let step_drift = |step: &Step| match &step.action {
        Action::ClockStep(step) => step.drift.map(f64::abs),
        _ => None,
    };
    let drift = clock.drift.high - clock.drift.low + resolved.steps.iter().filter_map(step_drift).sum::<f64>();
    let offset = clock.offset.high.0 - clock.offset.low.0;
    checkers.add_clock_error(offset as u64 + resolved.run.at_most().mul_f64(drift).as_nanos() as u64);
}
