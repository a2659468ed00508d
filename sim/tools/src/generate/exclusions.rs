//! The combinations that generated runs exclude, and therefore never test. Only a written scenario can cover them.
//!
//! The parts of a scenario are drawn independently. A correct cluster would fail some of the results, so [`reconcile`] changes
//! them, or the generator does not draw them:
//!
//! | Excluded combination | Reason | Change |
//! |---|---|---|
//! | The client library, and a low limit on watches | The library keeps retrying a rejected watch, which looks like a hang | Default limits |
//! | A short WAL queue, slow disks and a short client timeout | Writes time out in a healthy cluster | Default queue |
//! | Small WAL batches, slow disks and much data | Each batch needs an fsync, so the disk cannot keep up | Default batches |
//! | Authentication, and proxied clients without a user | Root's certificate does not pass a proxy | The clients log in |
//! | Clients located at members, and many or large responses | A connection carries only one window per network latency | No locations |
//! | A permanent bandwidth limit below the workload's needs | The backlog outlasts the checkers' deadlines | More bandwidth |
//! | Large values, and small snapshot chunks | A Raft snapshot needs too many round trips | Default chunks |
//! | A low snapshot rate, and much data | Members do not catch up before the run ends | A higher rate |
//! | A corrupt WAL tail, and another one or a replaced member | A cluster need only survive the failure of one disk | No corruption |
//! | A diverged member, and a restart, a disk failure, a restore or a membership change | No majority may be left to outvote it | No divergence |
//! | A diverged member, and a short Raft log | A member that needs a Raft snapshot cannot outvote it | Default log |
//! | A move to or from etcd, and a restore, corruption or a copied disk | The disk changes during the move | No moves |
//! | A move, and an upgrade or a downgrade | Older releases have no import | No moves |
//! | A move that rewrites entries, and authentication | The rewritten entries have no logins | No rewriting |
//! | A move without authentication, and lease checkpoints | An import drops etcd's lease checkpoints | No checkpoints |
//! | A liveness check, and a quota or a low limit on watches or leases | Its calls would be rejected | No quota, and default limits |
//! | Lasting faults, and a membership change, a restore, a move, a rolling upgrade or corruption | The quorum may need another member's data | Those steps are not drawn |
//! | Lasting faults or a relayed quorum, without pre-vote | Another member can depose every leader | Pre-vote is enabled |
//! | A relayed quorum, without relaying | The quorum is not connected | Relaying is enabled |
//! | A step at or after `quiesce` | The step would never fire | An earlier step |
//! | Clients of particular members, and the removal of a member | The clients may have no endpoint left | Any member |
//! | The previous release, and the features that it cannot be checked with | See `builds.rs` of the scenario crate | Not drawn |
//!
//! A run from `single_fault` keeps its own cluster settings. Some further combinations are never drawn: see `Frame::draw`,
//! `knobs::limits`, `operations` and `recovery`.

use evenkeel_check::catch_up::FSYNCS_PER_SEGMENT;
use evenkeel_scenario::Selector::{Any, Node, Several};

use super::draft::{Draft, Table};
use super::scenario::{quiesce_ms, until_ms};
use super::value::{Unit, Value, ms, secs};
use super::verb::Verb;
use super::{bandwidth, corruption, load};

/// Removes the excluded combinations from a draft. Later rules see the changes of earlier ones.
pub(super) fn reconcile(draft: &mut Draft) {
    allow_library_watches(draft);
    keep_writes_within_timeouts(draft);
    keep_wal_batches_large_enough(draft);
    log_in_behind_proxy(draft);
    bandwidth::keep_recoverable(draft);
    corrupt_at_most_one_disk(draft);
    keep_divergence_repairable(draft);
    keep_moves_possible(draft);
    keep_a_quorum_able_to_serve(draft);
    start_before_quiesce(draft);
    keep_an_endpoint(draft);
    keep_snapshots_fast(draft);
}

/// Returns whether any step has one of these verbs or one of these keys.
fn any_step(steps: &[Table], verbs: &[Verb], keys: &[&str]) -> bool {
    steps.iter().any(|step| verbs.iter().any(|verb| step.does(*verb)) || keys.iter().any(|key| step.has(key)))
}

fn allow_library_watches(draft: &mut Draft) {
    if draft.clients.iter().any(|group| group.is("balanced", true)) {
        draft.lift_limits(&["watch_streams", "watchers"]);
    }
}

/// A member handles no message while its WAL queue is full, so a forwarded write can wait for eight group commits in a row.
/// Each of them may begin a new segment. The fixed timeouts, which are set in seconds, are not considered.
fn keep_writes_within_timeouts(draft: &mut Draft) {
    const FSYNCS_PER_WRITE: f64 = 8.0 * FSYNCS_PER_SEGMENT as f64;
    let Some(fsync_us) = longest_fsync_us(draft) else { return };
    let mut timeouts_ms = draft.clients.iter().filter_map(|group| group.millis("timeout"));
    if timeouts_ms.any(|timeout| timeout < FSYNCS_PER_WRITE * fsync_us / 1_000.0) {
        draft.lift_limits(&["log_queue"]);
    }
}

/// After a long fault, a member must store the entries that it has missed many times as fast as they were written.
fn keep_wal_batches_large_enough(draft: &mut Draft) {
    const SPEEDUP: f64 = 30.0;
    const DEFAULT_FSYNC_US: f64 = 2_000.0;
    let Some(&Value::Number(bytes, _)) = draft.cluster.inner("limits", "wal_batch_bytes") else { return };
    let usual_ms = longest_fsync_us(draft).unwrap_or(DEFAULT_FSYNC_US) / 1_000.0;
    let faulty_ms = draft.steps.iter().filter_map(|step| Some(step.get("fsync")?.bounds(Unit::Millis)?.1));
    let written = load::bytes_per_second(&draft.clients) * faulty_ms.fold(usual_ms, f64::max) / 1_000.0;
    if bytes < SPEEDUP * written {
        draft.lift_limits(&["wal_batch_bytes"]);
    }
}

fn longest_fsync_us(draft: &Draft) -> Option<f64> {
    draft.cluster.inner("disk", "fsync")?.bounds(Unit::Micros).map(|(_, longest)| longest)
}

fn log_in_behind_proxy(Draft { clients, steps, .. }: &mut Draft) {
    if any_step(steps, &[Verb::Users], &[]) {
        clients.iter_mut().filter(|group| group.has("proxy")).for_each(|group| group.set("user", "proxied"));
    }
}

/// A step that would affect a second disk becomes harmless. It is not removed, because an expectation may count it.
fn corrupt_at_most_one_disk(Draft { steps, .. }: &mut Draft) {
    let is_replaced = steps.iter().any(|step| step.is("change", "replace"));
    for step in steps.iter_mut().filter(|step| step.has(corruption::KEY)).skip(usize::from(!is_replaced)) {
        step.remove(corruption::KEY);
        step.set("copied", true);
    }
}

fn keep_divergence_repairable(Draft { cluster, steps, .. }: &mut Draft) {
    let diverges =
        |step: &Table| step.does(Verb::Corrupt) && !step.is("what", "snapshot") && !step.is("what", "checkpoint");
    let end_a_process = [Verb::Restart, Verb::Attrition, Verb::Stop, Verb::Roll, Verb::Member, Verb::Restore];
    if any_step(steps, &end_a_process, &["error", "rot", corruption::KEY]) {
        steps.retain(|step| !diverges(step));
    } else if steps.iter().any(diverges) {
        ["snapshot_catchup", "raft_log_bytes"].into_iter().for_each(|key| cluster.remove(key));
    }
}

fn keep_moves_possible(Draft { cluster, steps, .. }: &mut Draft) {
    let conflicts = [Verb::Restore, Verb::Roll, Verb::Downgrade];
    let corrupts = steps.iter().any(|step| step.does(Verb::Corrupt) && !step.is("what", "checkpoint"));
    if corrupts || any_step(steps, &conflicts, &["rot", "copied", "put_back", corruption::KEY]) {
        steps.retain(|step| !step.does(Verb::Move));
    } else if any_step(steps, &[Verb::Users], &[]) {
        steps.iter_mut().filter(|step| step.does(Verb::Move)).for_each(|step| step.set("rewrite_entries", false));
    } else if any_step(steps, &[Verb::Move], &[]) {
        cluster.set("lease_checkpoint", secs(0.0));
    }
}

fn keep_a_quorum_able_to_serve(draft: &mut Draft) {
    let Some(quiesce) = draft.steps.iter().find(|step| step.has("liveness")) else { return };
    if !quiesce.is("liveness", "minority_loss") {
        draft.cluster.remove("pre_vote");
    }
    if quiesce.is("liveness", "relayed") {
        ["indirect_paths", "direct_only"].into_iter().for_each(|key| draft.cluster.remove(key));
    }
    draft.lift_limits(&["watch_streams", "watchers", "leases"]);
}

fn start_before_quiesce(Draft { steps, .. }: &mut Draft) {
    let Some(end) = quiesce_ms(steps, "at") else { return };
    let is_late = |step: &Table| !step.does(Verb::Quiesce) && step.millis("at").is_some_and(|at| end <= at);
    steps.iter_mut().filter(|step| is_late(step)).for_each(|step| step.set("at", ms(end - 1.0)));
}

fn keep_an_endpoint(Draft { clients, steps, .. }: &mut Draft) {
    if steps.iter().any(|step| step.is("change", "remove")) {
        let pinned = clients.iter_mut().filter(|group| matches!(group.members("on"), Some(Node(_) | Several(_))));
        pinned.for_each(|group| group.set("on", Any));
    }
}

/// Snapshots must be fast enough to send all written data to a whole minority within half of the fault-free phase.
fn keep_snapshots_fast(Draft { cluster, clients, steps, .. }: &mut Draft) {
    let (Some(rate), Some(nodes)) = (cluster.number("snapshot_rate"), cluster.number("nodes")) else { return };
    let written = load::bytes_per_second(clients) * until_ms(steps).unwrap_or_default() / 1000.0;
    let minority = ((nodes - 1.0) / 2.0).floor().max(1.0);
    cluster.set("snapshot_rate", rate.max(written * minority / 2.0) as u64);
}
