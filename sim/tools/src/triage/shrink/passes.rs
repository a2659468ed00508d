//! The remaining shrinking passes. Each proposes smaller or simpler candidates and keeps the first that still fails.

use evenkeel_check::availability::NAME;
use evenkeel_scenario::defaults::opt_outs;
use evenkeel_scenario::ops::{Keys, SIZE_DEFAULT, ScriptedRequest, WATCH_FOR};
use evenkeel_scenario::step::Trigger;
use evenkeel_scenario::{Action, Cluster, Nanos, Resolved, RunLength, Selector, Spread};
use evenkeel_sim_base::record::UNDECIDED;

use super::items::{Item, items, without};
use super::{ABOUT_LOAD, Case, Shrinker};
use crate::generate::scenario::IDLE;
use crate::triage::concrete::{link_of, node_of};
use crate::triage::settings::{FIXED_FSYNC, FIXED_LATENCY};

const MS: i64 = 1_000_000;
/// How long a run continues after the time of its failure, which is only detected at the next periodic check.
const AFTER: Nanos = Nanos::from_millis(200);
/// The minimum length of a shortened run.
const END_MIN: Nanos = Nanos::from_secs(1);
/// The lengths of time before the failure that `later_start` tries to keep, shortest first.
const WINDOWS: [i64; 5] = [250 * MS, 500 * MS, 1_000 * MS, 2_000 * MS, 4_000 * MS];
/// The time by which a leader has usually been elected.
const FIRST_LEADER: i64 = 1_500 * MS;
/// The earliest time at which there can be a leader.
const LEADER_MIN: i64 = 1_000 * MS;
/// Thresholds are lowered only if more than this many items remain.
const FEW_ITEMS: usize = 6;
/// The maximum gaps between items that are tried, shortest first.
const GAPS: [i64; 6] = [10 * MS, 50 * MS, 200 * MS, 500 * MS, 1_000 * MS, 2_000 * MS];
/// With more items than this, times and operations are only simplified all at once, not individually.
const SINGLY_MAX: usize = 12;
/// The minimum cluster size when one of the scenario's own expectations fails. In a smaller cluster, one member that is
/// down violates most expectations, which would be a different failure.
const EXPECTED_MEMBERS_MIN: u64 = 3;
/// The number of seeds that are tried without the workload.
const NO_LOAD_TRIES: u64 = 4;
/// The granularities to which times are rounded, coarsest first.
const ROUND: [i64; 6] = [1_000 * MS, 500 * MS, 100 * MS, 10 * MS, MS, 1_000];

/// Returns a round end time for a run that fails at `at_ns`.
pub(super) fn just_after(at_ns: u64) -> Nanos {
    let end = at_ns as i64 + AFTER.0;
    Nanos((end / (100 * MS) + 1) * 100 * MS)
}

fn rounded(value: Nanos, to: i64) -> Nanos {
    Nanos((value.0 + to / 2) / to * to)
}

impl Shrinker<'_> {
    pub(super) fn edit(&self, change: impl FnOnce(&mut Case)) -> Case {
        let mut case = self.best.clone();
        change(&mut case);
        case
    }

    /// Removes all of the scenario's expectations except the one that failed. If a removed expectation replaced a
    /// default one, the default is disabled too: it would otherwise apply again, with a shorter timeout.
    ///
    /// As long as an expectation counts the steps of some kind, a case without them is invalid.
    pub(super) fn only_its_expectation(&mut self) -> bool {
        let name = self.signature.as_str().to_owned();
        let is_it = |id: &str| id == name || [id, &name].iter().all(|name| ABOUT_LOAD.contains(name));
        let (kept, gone): (Vec<_>, Vec<_>) =
            self.best.resolved.expects.iter().cloned().partition(|expect| is_it(&expect.id));
        if gone.is_empty() {
            return false;
        }
        let replaced = gone.into_iter().map(|expect| expect.id).filter(|id| opt_outs().any(|default| default == id));
        let bare = self.edit(|case| {
            case.resolved.expects = kept;
            case.resolved.opt_out.extend(replaced);
        });
        // A run with `settle` ends when no expectation is pending, which may now be before its failure.
        let mut unsettled = bare.clone();
        (unsettled.resolved.settle, unsettled.resolved.run) = (None, RunLength::For(just_after(self.at_ns)));
        self.improve("removed other expectations", vec![bare, unsettled])
    }

    /// Whether the failure is one of the scenario's own expectations, rather than a check that applies to every run.
    fn is_expected(&self) -> bool {
        self.failed_expectation().is_some()
    }

    /// Rejects cases that move an item to before the first election, if one of the scenario's own expectations failed.
    /// Those expectations assume that the cluster has a leader.
    fn waits_for_leader(&self, case: &Case) -> bool {
        let first = |case: &Case| times(&case.resolved).first().copied();
        !self.is_expected() || first(case) >= first(&self.best).map(|first| first.min(LEADER_MIN))
    }

    /// Tries a run with a liveness check without its workload, or with a light one. The check makes its own calls, and such runs are
    /// so long that nothing else makes the later passes as much cheaper.
    pub(super) fn no_load(&mut self) -> bool {
        let checks_liveness = |action: &Action| matches!(action, Action::Quiesce(it) if it.liveness.is_some());
        if self.signature.as_str() != NAME || !self.best.resolved.steps.iter().any(|it| checks_liveness(&it.action)) {
            return false;
        }
        let none = self.edit(|case| {
            case.resolved.clients.clear();
            case.resolved.expects.clear();
            case.resolved.steps.retain(|step| !matches!(step.action, Action::PauseClients(_) | Action::Permit(_)));
        });
        let light = self.edit(|case| {
            case.resolved.clients.iter_mut().for_each(|group| (group.knobs.count, group.knobs.rate) = (1, 1.0));
            case.resolved.expects.clear();
        });
        let tries = std::mem::replace(&mut self.tries, NO_LOAD_TRIES);
        let helped = self.improve("removed the workload", vec![none, light]);
        self.tries = tries;
        helped
    }

    /// Ends the run soon after its failure.
    pub(super) fn earlier_end(&mut self) -> bool {
        if self.signature.as_str() == UNDECIDED {
            return false; // Any shorter run would be undecided too, whatever caused this one to be.
        }
        let RunLength::For(now) = self.best.resolved.run else {
            let end = just_after(self.at_ns);
            let cut = self.edit(|case| case.resolved.run = RunLength::For(end));
            return self.improve("earlier end", vec![cut]);
        };
        // A failure that the final checks detect may still be detected if the workload ends earlier.
        let after = just_after(self.at_ns);
        let ends = if after < now { vec![after] } else { vec![Nanos(now.0 / 2), Nanos(now.0 / 4 * 3)] };
        let ends = ends.into_iter().map(|end| rounded(end, 100 * MS)).filter(|end| END_MIN <= *end && *end < now);
        let candidates = ends.map(|end| self.edit(|case| case.resolved.run = RunLength::For(end))).collect();
        self.improve("earlier end", candidates)
    }

    /// Keeps only the items shortly before the failure, and moves them to just after the first election. The resulting
    /// runs are short, which makes all later passes cheap.
    pub(super) fn later_start(&mut self) -> bool {
        if self.signature.as_str() == UNDECIDED {
            return false;
        }
        let at = |resolved: &evenkeel_scenario::Resolved, item: &Item| match *item {
            Item::Op(group, place) => resolved.clients[group].knobs.ops.0[place].at.0,
            Item::Step(place) => match resolved.steps[place].trigger {
                Trigger::At(at) => at.0,
                _ => i64::MAX,
            },
        };
        let mut candidates = Vec::new();
        for window in WINDOWS {
            let from = self.at_ns as i64 - window;
            let shift = from - FIRST_LEADER;
            if shift <= 500 * MS {
                break;
            }
            let resolved = &self.best.resolved;
            let gone: Vec<Item> = items(resolved).into_iter().filter(|item| at(resolved, item) < from).collect();
            let mut case = without(&self.best, &gone);
            shift_times(&mut case, shift);
            case.resolved.run = RunLength::For(Nanos(just_after(self.at_ns).0 - shift));
            candidates.push(case);
        }
        self.improve("removed early items", candidates)
    }

    /// Reduces the cluster size, and renumbers the members that steps and operations refer to.
    pub(super) fn fewer_members(&mut self) -> bool {
        let now = self.best.resolved.cluster.nodes;
        let least = if self.is_expected() { EXPECTED_MEMBERS_MIN } else { 1 };
        let candidates = [1, 2, 3, 5].into_iter().filter(|nodes| (least..now).contains(nodes)).flat_map(|nodes| {
            // Try keeping the first members, and try keeping the last ones.
            [0, now - nodes].map(|shift| {
                self.edit(|case| {
                    case.resolved.cluster.nodes = nodes;
                    renumber(case, |number| (number + 2 * nodes - 1 - shift % nodes) % nodes + 1);
                })
            })
        });
        let candidates = candidates.collect();
        self.improve("fewer members", candidates)
    }

    /// Resets cluster settings to their defaults, all at once or one by one.
    pub(super) fn plain_settings(&mut self) -> bool {
        let mut plain = Cluster::defaults().expect("every key of the cluster has a default");
        let now = self.best.resolved.cluster.clone();
        if self.lowered {
            plain.snapshot_count = now.snapshot_count;
            plain.snapshot_catchup = now.snapshot_catchup;
            plain.checkpoint_every = now.checkpoint_every;
        }
        let mut candidates = Vec::new();
        let mut fixed_latency = plain.clone();
        fixed_latency.net.latency = Spread::fixed(FIXED_LATENCY);
        fixed_latency.disk.fsync = Spread::fixed(FIXED_FSYNC);
        for whole in [fixed_latency, plain.clone()] {
            let kept = Cluster {
                nodes: now.nodes,
                mutants: now.mutants.clone(),
                switches: now.switches.clone(),
                release: now.release,
                build: now.build,
                indirect_paths: now.indirect_paths,
                sites: now.sites.clone(),
                ..whole
            };
            if kept == now {
                break;
            }
            candidates.push(kept);
        }
        macro_rules! each {
            ($($($path:ident).+ = $value:expr;)*) => {$(
                if now.$($path).+ != $value {
                    let mut one = now.clone();
                    one.$($path).+ = $value;
                    candidates.push(one);
                }
            )*};
        }
        if candidates.len() == 2 {
            each! {
                net.bandwidth = plain.net.bandwidth;
                net.client_bandwidth = plain.net.client_bandwidth;
                disk.bandwidth = plain.disk.bandwidth;
                net.loss = plain.net.loss;
                net.duplicate = plain.net.duplicate;
                net.reorder = plain.net.reorder;
                net.latency = Spread::fixed(FIXED_LATENCY);
                disk.fsync = Spread::fixed(FIXED_FSYNC);
                disk.read = plain.disk.read;
                disk.names = plain.disk.names;
                disk.torn = plain.disk.torn;
                disk.error_rate = plain.disk.error_rate;
                disk.files = plain.disk.files;
                clock = plain.clock.clone();
                tick = plain.tick;
                election_ticks = plain.election_ticks;
                heartbeat_ticks = plain.heartbeat_ticks;
                pre_vote = plain.pre_vote;
                check_quorum = plain.check_quorum;
                tick_advance = plain.tick_advance;
                snapshot_count = plain.snapshot_count;
                snapshot_catchup = plain.snapshot_catchup;
                segment_bytes = plain.segment_bytes;
                checkpoint_every = plain.checkpoint_every;
                snapshot_rate = plain.snapshot_rate;
                snapshot_piece = plain.snapshot_piece;
                raft_log_bytes = plain.raft_log_bytes;
                quota = plain.quota;
                lease_checkpoint = plain.lease_checkpoint;
                corrupt_check = plain.corrupt_check;
                auto_compaction = plain.auto_compaction;
                auto_compaction_revisions = plain.auto_compaction_revisions;
                watch_progress = plain.watch_progress;
                watch_fragment = plain.watch_fragment;
                watch_batch = plain.watch_batch;
                watch_log = plain.watch_log;
                limits = plain.limits.clone();
                port_linger = plain.port_linger;
                transport = plain.transport;
                transfer_slow_leader = plain.transfer_slow_leader;
                direct_only = plain.direct_only;
                auth_token = plain.auth_token;
                auth_token_ttl = plain.auth_token_ttl;
                round_trips = plain.round_trips.clone();
            }
            candidates
                .extend(now.limits.each_without_one().into_iter().map(|limits| Cluster { limits, ..now.clone() }));
        }
        let make = |cluster| self.edit(|case| case.resolved.cluster = cluster);
        let candidates = candidates.into_iter().map(make).collect();
        if !self.improve("simpler settings", candidates) {
            return false;
        }
        if !self.is_late() {
            self.plain_settings();
        }
        true
    }

    /// Lowers the snapshot and checkpoint thresholds, so that a failure that needs many operations occurs with fewer.
    pub(super) fn lower_thresholds(&mut self) -> bool {
        let many = FEW_ITEMS < items(&self.best.resolved).len();
        let now = &self.best.resolved.cluster;
        let lower = [(1, 0), (2, 1), (5, 2), (now.snapshot_count / 2, now.snapshot_catchup / 2)];
        let lower = lower.into_iter().filter(|(count, _)| many && 0 < *count && *count < now.snapshot_count);
        let candidates = lower.map(|(count, catchup)| {
            self.edit(|case| {
                let cluster = &mut case.resolved.cluster;
                cluster.snapshot_count = count;
                cluster.snapshot_catchup = catchup.min(cluster.snapshot_catchup);
                cluster.checkpoint_every = count.min(cluster.checkpoint_every);
            })
        });
        let candidates = candidates.collect();
        let before = (self.best.clone(), self.at_ns);
        let helped = self.improve("lower thresholds", candidates) && self.fewer_items();
        if !helped {
            (self.best, self.at_ns) = before;
        }
        self.lowered |= helped;
        helped
    }

    /// Reduces any remaining random workload: fewer clients, a lower rate, fewer keys and fewer kinds of operation.
    pub(super) fn less_load(&mut self) -> bool {
        if !self.explicit && self.signature.as_str() == IDLE {
            return false; // With less load, even a healthy cluster completes too few operations.
        }
        let mut candidates = Vec::new();
        for (place, client) in self.best.resolved.clients.iter().enumerate() {
            if !client.knobs.ops.0.is_empty() {
                continue;
            }
            if self.explicit {
                candidates.push(self.edit(|case| {
                    case.resolved.clients.remove(place);
                }));
            }
            let half = |rate: f64| if rate < 2.0 { rate } else { (rate / 2.0).round() };
            if client.knobs.count > 1 {
                candidates.push(self.edit(|case| case.resolved.clients[place].knobs.count = 1));
            }
            if client.knobs.rate >= 2.0 {
                candidates.push(self.edit(|case| case.resolved.clients[place].knobs.rate = half(client.knobs.rate)));
            }
            // Permissions may name any of the keys.
            if client.knobs.keys > 1 && client.knobs.permissions.is_none() {
                candidates.push(self.edit(|case| case.resolved.clients[place].knobs.keys = 1));
            }
            let kinds = &client.knobs.mix.0;
            for kind in kinds.iter().filter(|_| kinds.len() > 1) {
                candidates.push(self.edit(|case| {
                    case.resolved.clients[place].knobs.mix.0.retain(|other| other.0 != kind.0);
                }));
            }
        }
        let helped = self.improve("less load", candidates);
        if helped && !self.is_late() {
            self.less_load();
        }
        helped
    }

    /// Returns the start times in the best case, in ascending order.
    fn times(&self) -> Vec<i64> {
        times(&self.best.resolved)
    }

    /// Returns the best case with every start time mapped by `to`. The end of the run moves with the last item.
    fn moved(&self, to: &dyn Fn(i64) -> i64) -> Case {
        self.edit(|case| {
            for step in &mut case.resolved.steps {
                if let Trigger::At(at) = &mut step.trigger {
                    *at = Nanos(to(at.0));
                }
            }
            for op in case.resolved.clients.iter_mut().flat_map(|client| &mut client.knobs.ops.0) {
                op.at = Nanos(to(op.at.0));
            }
            // A workload that kept a late start would miss the steps that have moved.
            let groups = case.resolved.clients.iter_mut().filter(|_| self.explicit || !self.is_expected());
            groups.for_each(|client| client.knobs.start = None);
            if let (RunLength::For(end), Some(last)) = (&mut case.resolved.run, self.times().last()) {
                *end = Nanos(end.0 + (to(*last) - last).max(-end.0 / 2));
            }
        })
    }

    /// Shortens the gaps between consecutive items.
    pub(super) fn shorter_gaps(&mut self) -> bool {
        let times = self.times();
        let squeezed = |longest: &dyn Fn(usize) -> i64| {
            let mut before = 0;
            let mut shift = 0;
            let mut table = Vec::new();
            for (place, time) in times.iter().enumerate() {
                let gap = time - before;
                shift += (gap - longest(place)).max(0);
                table.push((*time, time - shift));
                before = *time;
            }
            table
        };
        let mut tables: Vec<Vec<(i64, i64)>> = Vec::new();
        for gap in GAPS {
            // The first gap covers the first election, which cannot be made shorter.
            tables.push(squeezed(&|place| if place == 0 { gap.max(1_000 * MS) } else { gap }));
            tables.push(squeezed(&|place| if place == 0 { gap.max(2_000 * MS) } else { gap }));
        }
        if times.len() <= SINGLY_MAX {
            for one in 0..times.len() {
                tables.extend(GAPS.map(|gap| squeezed(&|place| if place == one { gap } else { i64::MAX })));
            }
        }
        // Try only candidates that are at least 10 % shorter.
        let last = times.last().copied().unwrap_or(0);
        tables.retain(|table| table.last().is_some_and(|(_, to)| *to < last - last / 10));
        let move_by = |table: Vec<(i64, i64)>| {
            self.moved(&move |at| table.iter().find(|(from, _)| *from == at).map_or(at, |(_, to)| *to))
        };
        let candidates = tables.into_iter().map(move_by).filter(|case| self.waits_for_leader(case)).collect();
        self.improve("shorter gaps", candidates)
    }

    /// Rounds the durations of steps.
    pub(super) fn plain_steps(&mut self) -> bool {
        let mut candidates = Vec::new();
        for (place, step) in self.best.resolved.steps.iter().enumerate() {
            for to in ROUND {
                let mut action = step.action.clone();
                if round_action(&mut action, to) && action != step.action {
                    candidates.push(self.edit(|case| case.resolved.steps[place].action = action));
                }
            }
        }
        self.improve("round durations", candidates)
    }

    /// Rounds start times, all at once and then one by one.
    pub(super) fn round_times(&mut self) -> bool {
        let times = self.times();
        let is_round = |to: i64| times.iter().all(|at| at % to == 0);
        // Allow less growth than the 10 % that `shorter_gaps` requires, or the two passes would undo each other
        // forever.
        let latest = times.last().map_or(0, |last| last + last / 12);
        let fits = |time: i64, to: i64| rounded(Nanos(time), to).0 <= latest;
        let all = ROUND.into_iter().take_while(|to| !is_round(*to)).filter(|to| times.iter().all(|at| fits(*at, *to)));
        let mut candidates: Vec<Case> = all.map(|to| self.moved(&move |at| rounded(Nanos(at), to).0)).collect();
        if times.len() <= SINGLY_MAX {
            for time in times.iter().copied() {
                let coarser = ROUND.into_iter().take_while(|to| time % to != 0).filter(|to| fits(time, *to));
                candidates.extend(
                    coarser.map(|to| self.moved(&move |at| if at == time { rounded(Nanos(at), to).0 } else { at })),
                );
            }
        }
        candidates.retain(|case| self.waits_for_leader(case));
        let helped = self.improve("round times", candidates);
        if helped && !self.is_late() {
            self.round_times();
        }
        helped
    }

    /// Removes unnecessary options from operations, and gives keys short names.
    pub(super) fn plain_operations(&mut self) -> bool {
        let mut candidates = Vec::new();
        let renamed = self.edit(rename_keys);
        if renamed.resolved != self.best.resolved {
            candidates.push(renamed);
        }
        let all = self.edit(|case| {
            for op in case.resolved.clients.iter_mut().flat_map(|client| &mut client.knobs.ops.0) {
                if let Some(plain) = plainer(&op.ask).into_iter().next() {
                    op.ask = plain;
                }
            }
        });
        if all.resolved != self.best.resolved {
            candidates.push(all);
        }
        let is_small = items(&self.best.resolved).len() <= SINGLY_MAX;
        for (group, client) in self.best.resolved.clients.iter().enumerate().filter(|_| is_small) {
            for (place, op) in client.knobs.ops.0.iter().enumerate() {
                for ask in plainer(&op.ask) {
                    candidates.push(self.edit(|case| case.resolved.clients[group].knobs.ops.0[place].ask = ask));
                }
            }
        }
        let helped = self.improve("simpler operations", candidates);
        if helped && !self.is_late() {
            self.plain_operations();
        }
        helped
    }
}

/// Returns the distinct start times of all timed steps and operations, in ascending order.
fn times(resolved: &Resolved) -> Vec<i64> {
    let steps =
        resolved.steps.iter().filter_map(|step| if let Trigger::At(at) = step.trigger { Some(at) } else { None });
    let ops = resolved.clients.iter().flat_map(|client| &client.knobs.ops.0).map(|op| op.at);
    let mut times: Vec<i64> = steps.chain(ops).map(|at| at.0).collect();
    times.sort_unstable();
    times.dedup();
    times
}

/// Moves every timed step and operation earlier by `shift`.
fn shift_times(case: &mut Case, shift: i64) {
    for step in &mut case.resolved.steps {
        if let Trigger::At(at) = &mut step.trigger {
            *at = Nanos(at.0 - shift);
        }
    }
    for op in case.resolved.clients.iter_mut().flat_map(|client| &mut client.knobs.ops.0) {
        op.at = Nanos(op.at.0 - shift);
    }
}

fn renumber(case: &mut Case, to: impl Fn(u64) -> u64) {
    let turn = |selector: &mut Selector| {
        if let Selector::Node(number) = selector {
            *number = to(*number);
        }
    };
    for step in &mut case.resolved.steps {
        if let Some(link) = link_of(&mut step.action) {
            turn(&mut link.from);
            turn(&mut link.to);
        }
        node_of(&mut step.action).into_iter().for_each(turn);
    }
    for op in case.resolved.clients.iter_mut().flat_map(|client| &mut client.knobs.ops.0) {
        turn(&mut op.on);
    }
}

/// Rounds the duration of an action. Returns false for kinds of action whose duration is not rounded.
fn round_action(action: &mut Action, to: i64) -> bool {
    let round = |hold: &mut Nanos| *hold = Nanos(rounded(*hold, to).0.max(to));
    match action {
        Action::Restart(restart) => {
            round(&mut restart.down.low);
            restart.down.high = restart.down.low;
        }
        Action::Pause(pause) => round(&mut pause.hold),
        Action::Cut(cut) => cut.hold.iter_mut().for_each(round),
        Action::Slow(slow) => slow.hold.iter_mut().for_each(round),
        Action::Drop(drop) => drop.hold.iter_mut().for_each(round),
        Action::Dup(dup) => dup.hold.iter_mut().for_each(round),
        Action::Reorder(reorder) => reorder.hold.iter_mut().for_each(round),
        Action::CutClients(cut) => cut.hold.iter_mut().for_each(round),
        Action::SlowClients(slow) => slow.hold.iter_mut().for_each(round),
        Action::ResetClients(reset) => reset.hold.iter_mut().for_each(round),
        Action::DiskStep(disk) => disk.hold.iter_mut().for_each(round),
        _ => return false,
    }
    true
}

/// Returns simpler replacements for a request, simplest first.
fn plainer(ask: &ScriptedRequest) -> Vec<ScriptedRequest> {
    let put = |key: &[u8]| ScriptedRequest::Put { key: key.to_vec(), lease: None, size: SIZE_DEFAULT, prev_kv: false };
    let mut plain = Vec::new();
    match ask {
        ScriptedRequest::Put { key, lease, .. } => {
            plain.push(put(key));
            plain.push(ScriptedRequest::Put {
                key: key.clone(),
                lease: lease.clone(),
                size: SIZE_DEFAULT,
                prev_kv: false,
            });
        }
        ScriptedRequest::Read(read) => {
            let mut bare = read.clone();
            (bare.limit, bare.serializable, bare.count_only) = (0, false, false);
            (bare.keys_only, bare.descending, bare.when) = (false, false, Default::default());
            if !read.keys.is_one() && read.keys.from != b"\0" {
                let keys = Keys::one(&read.keys.from);
                plain.push(ScriptedRequest::Read(evenkeel_scenario::ops::Read { keys, ..bare.clone() }));
            }
            plain.push(ScriptedRequest::Read(bare.clone()));
            plain.push(ScriptedRequest::Read(evenkeel_scenario::ops::Read { serializable: read.serializable, ..bare }));
        }
        ScriptedRequest::Delete { keys, .. } => {
            plain.push(ScriptedRequest::Delete { keys: keys.clone(), prev_kv: false })
        }
        ScriptedRequest::Cas { key, .. } => plain.push(put(key)),
        ScriptedRequest::Txn(txn) => {
            plain.extend(txn.then.iter().filter(|ask| !matches!(ask, ScriptedRequest::Txn(_))).cloned());
            for place in 0..txn.then.len() {
                let mut fewer = txn.clone();
                let gone = fewer.then.remove(place);
                if let ScriptedRequest::Txn(inner) = gone {
                    fewer.then.splice(place..place, inner.then);
                }
                plain.extend((!fewer.then.is_empty()).then_some(ScriptedRequest::Txn(fewer)));
            }
            for place in 0..txn.then.len() {
                plain.extend(plainer(&txn.then[place]).into_iter().map(|ask| {
                    let mut one = txn.clone();
                    one.then[place] = ask;
                    ScriptedRequest::Txn(one)
                }));
            }
            let mut bare = txn.clone();
            bare.guards.clear();
            bare.otherwise.clear();
            plain.push(ScriptedRequest::Txn(bare));
        }
        ScriptedRequest::Watch(watch) => {
            let mut bare = watch.clone();
            (bare.prev_kv, bare.progress, bare.fragment) = (false, false, false);
            (bare.no_put, bare.no_delete, bare.hold) = (false, false, WATCH_FOR);
            plain.push(ScriptedRequest::Watch(bare));
        }
        ScriptedRequest::Compact(_)
        | ScriptedRequest::Grant { .. }
        | ScriptedRequest::KeepAlive(_)
        | ScriptedRequest::Revoke(_)
        | ScriptedRequest::TimeToLive(_)
        | ScriptedRequest::Leases => {}
    }
    plain.retain(|other| other != ask);
    plain.dedup();
    plain
}

/// Renames the keys to `a`, `b` and so on. Their order is preserved, so each range covers the same keys as before.
fn rename_keys(case: &mut Case) {
    let mut keys = std::collections::BTreeSet::new();
    let ops = || case.resolved.clients.iter().flat_map(|client| &client.knobs.ops.0);
    for op in ops() {
        visit(&mut op.ask.clone(), &mut |key| {
            keys.insert(key.clone());
        });
    }
    if keys.len() > 26 || keys.iter().all(|key| key.len() == 1) {
        return;
    }
    let names: std::collections::BTreeMap<Vec<u8>, u8> = keys.into_iter().zip(b'a'..=b'z').collect();
    for op in case.resolved.clients.iter_mut().flat_map(|client| &mut client.knobs.ops.0) {
        visit(&mut op.ask, &mut |key| *key = vec![names[&*key]]);
    }
}

/// Calls `see` for every key in an operation, including both ends of a range.
fn visit(ask: &mut ScriptedRequest, see: &mut dyn FnMut(&mut Vec<u8>)) {
    let mut ends = |keys: &mut Keys| {
        for key in [&mut keys.from, &mut keys.to] {
            if !key.is_empty() && key.as_slice() != b"\0" {
                see(key);
            }
        }
    };
    match ask {
        ScriptedRequest::Put { key, .. } | ScriptedRequest::Cas { key, .. } => see(key),
        ScriptedRequest::Read(read) => ends(&mut read.keys),
        ScriptedRequest::Delete { keys, .. } => ends(keys),
        ScriptedRequest::Watch(watch) => ends(&mut watch.keys),
        ScriptedRequest::Txn(txn) => {
            txn.guards.iter_mut().for_each(|guard| see(&mut guard.key));
            txn.then.iter_mut().chain(&mut txn.otherwise).for_each(|ask| visit(ask, see));
        }
        ScriptedRequest::Compact(_)
        | ScriptedRequest::Grant { .. }
        | ScriptedRequest::KeepAlive(_)
        | ScriptedRequest::Revoke(_)
        | ScriptedRequest::TimeToLive(_)
        | ScriptedRequest::Leases => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ends_and_times_come_out_round() {
        assert_eq!(just_after(1_398_211_000), Nanos::from_millis(1600));
        assert_eq!(rounded(Nanos(1_449 * MS), 100 * MS), Nanos::from_millis(1400));
    }

    #[test]
    fn plainer_is_never_the_same_and_ends() {
        for text in
            ["txn if k version > 1 ; put k ; get k ; else ; get k", "get k serializable", "cas k", "range a..b limit=3"]
        {
            let mut ask = ScriptedRequest::parse(text).unwrap();
            for _ in 0..10 {
                let Some(next) = plainer(&ask).into_iter().next() else { break };
                assert_ne!(next, ask);
                ask = next;
            }
            assert_eq!(plainer(&ask), vec![], "{ask}");
        }
    }
}
