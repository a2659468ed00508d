//! Generates the `[cluster]` section. Most sizes and thresholds are far below production values, so that rare code
//! paths run often.

use std::ops::Range;

use evenkeel_scenario::verb::Liveness;
use evenkeel_types::limits::Limit;

use super::choice::Choices;
use super::draft::{Draft, Table, table};
use super::profile::{Family, Profile};
use super::value::{Unit, Value, decimal, fraction, micros, ms, ms_range, secs};

/// The fraction of large runs. Most bugs need only a few events, and many small runs try more combinations of settings and
/// faults in the same time. The large runs are for the bugs that need a long history or a high load.
const LARGE: f64 = 0.08;
/// The range of the length of the fault phase, in a small run and in a large one.
const FAULT_PHASE_MS: [(f64, f64); 2] = [(2_000.0, 6_000.0), (4_000.0, 12_000.0)];
/// The fraction of the small runs whose faults are stretched, and the range of the factor. The longest such faults outlast
/// every timeout of the server and of the client library, the longest of which is two minutes.
const STRETCHED: f64 = 0.35;
const TIME_SCALES: (f64, f64) = (2.0, 40.0);
/// The shortest election timeout of a stretched run, whose cost consists mostly of ticks.
const STRETCHED_ELECTION_MIN_MS: f64 = 500.0;
/// The probability that a tunable setting is varied.
const TUNED: f64 = 0.15;
/// The most ticks per second, of all members together, that a small run prefers. Each tick causes heartbeats or probes.
const TICK_RATE_MAX: f64 = 50.0;

/// The parameters that all parts of a generated scenario share.
#[derive(Clone, Debug)]
pub(super) struct Frame {
    /// The initial number of members.
    pub nodes: u64,
    /// The election timeout.
    pub election_ms: f64,
    /// When faults may begin.
    pub from_ms: f64,
    /// The latest time at which a fault may begin. The fault-free phase follows.
    pub until_ms: f64,
    /// Whether the workload is light.
    pub light_load: bool,
    /// Whether the run may have many requests and heartbeats.
    pub is_large: bool,
    /// The families that are enabled for this seed.
    pub families: Vec<Family>,
    /// A multiplier for the fraction of time during which faults are active. The normal value is 1.
    pub strength: f64,
    /// The factor by which the fault phase and the faults are longer than usual.
    pub time_scale: f64,
    /// Whether links may also have gray failures, and disks may hang.
    pub has_gray_failures: bool,
    /// Whether the members use the server's peer transport.
    pub uses_connections: bool,
    /// The liveness check of `quiesce`, if there is one.
    pub liveness: Option<Liveness>,
}

impl Frame {
    /// Samples the cluster size, the timing and the families.
    pub fn draw(profile: &Profile, choices: &mut Choices) -> Frame {
        let nodes = choices.weighted("nodes", profile.nodes);
        let election_ms = choices.log("election", 150.0, 1_500.0);
        let light_load = choices.chance("calm", profile.light_load);
        let is_large = choices.chance("large", LARGE);
        let (shortest, longest) = FAULT_PHASE_MS[usize::from(is_large)];
        // Faults start either at once, during bootstrap, or after the cluster has formed.
        let from_ms = if choices.chance("early", 0.25) { 50.0 } else { 2.0 * election_ms };
        let fitting: Vec<Family> = Family::ALL.iter().map(|(family, _)| *family).filter(|f| f.fits(nodes)).collect();
        let chosen = |family: &Family, choices: &mut Choices| {
            choices.chance(&format!("family/{family:?}"), profile.probability(*family))
        };
        let mut families: Vec<Family> = fitting.iter().copied().filter(|family| chosen(family, choices)).collect();
        // A joining member would need to know which release the cluster runs at that time.
        if families.contains(&Family::Releases) {
            families.retain(|family| *family != Family::Membership);
        }
        if families.is_empty() {
            let possible: Vec<Family> = fitting.into_iter().filter(|f| profile.probability(*f) > 0.0).collect();
            families.push(choices.pick("forced", &possible));
        }
        let until_ms = from_ms + choices.log("length", shortest, longest);
        Frame { light_load, is_large, ..Frame::plain(nodes, election_ms, from_ms..until_ms, families) }
    }

    /// Returns the frame of a large run whose faults start in the period `faults_ms`, and have their usual length.
    pub fn plain(nodes: u64, election_ms: f64, faults_ms: Range<f64>, families: Vec<Family>) -> Frame {
        Frame {
            nodes,
            election_ms,
            from_ms: faults_ms.start,
            until_ms: faults_ms.end,
            light_load: false,
            is_large: true,
            families,
            strength: 1.0,
            time_scale: 1.0,
            has_gray_failures: false,
            uses_connections: false,
            liveness: None,
        }
    }

    /// Draws the time scale.
    pub fn stretch(&mut self, choices: &mut Choices) {
        if self.is_large || !choices.chance("stretched", STRETCHED) {
            return;
        }
        self.time_scale = choices.log("stretched/by", TIME_SCALES.0, TIME_SCALES.1);
        let election_ms = self.election_ms.max(STRETCHED_ELECTION_MIN_MS);
        let length_ms = self.until_ms - self.from_ms;
        self.from_ms *= election_ms / self.election_ms;
        (self.election_ms, self.until_ms) = (election_ms, self.from_ms + self.time_scale * length_ms);
    }

    /// Returns the duration of a fault that begins at `at_ms`, and would last for `usual_ms` without the time scale. Some faults
    /// outlive `quiesce`, so the time scale stretches them only until then.
    pub fn stretched(&self, at_ms: f64, usual_ms: f64) -> f64 {
        (self.time_scale * usual_ms).min(self.until_ms - at_ms + usual_ms)
    }

    /// Whether some members keep their faults during the liveness check.
    pub fn has_lasting_faults(&self) -> bool {
        self.liveness == Some(Liveness::LastingFaults)
    }

    /// Whether a family is enabled.
    pub fn has(&self, family: Family) -> bool {
        self.families.contains(&family)
    }

    /// Returns a random start time for a fault, in milliseconds.
    pub fn moment(&self, label: &str, choices: &mut Choices) -> f64 {
        // A step at the very millisecond of `quiesce` would not fire.
        (self.from_ms + choices.unit(label) * (self.until_ms - self.from_ms)).min(self.until_ms - 1.0)
    }
}

/// The settings of profiles that do not sample them. The values are small, as in a written scenario. The first is for small runs, which
/// often commit fewer than 100 entries, and the second for large ones.
const PLAIN: [(&str, [u64; 2]); 3] =
    [("snapshot_count", [20, 100]), ("snapshot_catchup", [5, 20]), ("segment_bytes", [16_384, 65_536])];

/// The intervals whose defaults exceed the length of most runs, each with the range to sample from. With the defaults,
/// the work that waits for them would never happen.
const LONG_INTERVALS: [(&str, u64, u64); 4] =
    [("healthy_for", 1, 1_000), ("promote_look", 50, 1_000), ("version_look", 50, 4_000), ("collect_look", 50, 2_000)];
/// The fraction of seeds that vary the other limits. `LIMITS_DRAWN` is the range of the fraction of limits that they
/// vary.
const LIMITS: f64 = 0.5;
const LIMITS_DRAWN: (f64, f64) = (0.05, 0.5);
/// The probability that a varied limit gets its minimum value.
const AT_LEAST: f64 = 0.35;
/// The fraction of seeds with membership changes that write a checkpoint after every entry.
const EACH_ENTRY: f64 = 0.3;
/// The upper bound for a sampled limit. No generated workload reaches a larger one.
const LIMIT_MAX: u64 = 1 << 16;

/// Generates the `[cluster]` section.
pub(super) fn cluster(frame: &Frame, swarm: bool, choices: &mut Choices) -> Table {
    let mut ticks = choices.pick("ticks", &[3_u64, 5, 10, 15]);
    if !frame.is_large {
        let rate = TICK_RATE_MAX / frame.time_scale.sqrt();
        ticks = ticks.min((rate * frame.election_ms / 1_000.0) as u64 / frame.nodes).max(3);
    }
    let tick_ms = (frame.election_ms / ticks as f64).round().max(10.0);
    let mut table = Table::new()
        .with("nodes", frame.nodes)
        .with("tick", ms(tick_ms))
        .with("election_ticks", ticks)
        .with("heartbeat_ticks", if ticks > 5 { choices.range("heartbeat", 1, 3) } else { 1 });
    if choices.chance("pre_vote", 0.2) {
        table.set("pre_vote", false);
    }
    if choices.chance("tick_advance", 0.3) {
        table.set("tick_advance", false);
    }
    if !frame.has_lasting_faults() && choices.chance("transfer_slow_leader", 0.1) {
        table.set("transfer_slow_leader", false);
    }
    // Raft must also survive the partial partitions that relaying would hide.
    if !frame.has(Family::Partial) && choices.chance("indirect_paths", 0.3) {
        table.set("indirect_paths", false);
        if table.get("transfer_slow_leader").is_none() {
            table.set("transfer_slow_leader", true);
        }
    }
    if frame.has(Family::Partial) && choices.chance("mixed_relaying", 0.05) {
        table.set("direct_only", choices.range("direct_only", 1, frame.nodes));
    }
    if swarm {
        small_thresholds(&mut table, choices);
        // The intermediate state of a membership change lasts only milliseconds. To capture it, a checkpoint must not
        // wait for more entries.
        if frame.has(Family::Membership) && choices.chance("snapshot_count/each", EACH_ENTRY) {
            table.set("snapshot_count", 1);
        }
    } else {
        PLAIN.iter().for_each(|(key, values)| table.set(key, values[usize::from(frame.is_large)]));
        table.set("lease_checkpoint", ms(500.0));
    }
    limits(&mut table, choices);
    if frame.has(Family::Releases) {
        table.set("release", "3.6");
    }
    table.set("net", net(frame, choices));
    table.set("disk", disk(frame, choices));
    if frame.has(Family::Clock) {
        let drift = choices.log("clock/drift", 0.0005, 0.03);
        let around_zero = |most: f64, unit: Unit| Value::from(unit.of(-most)..unit.of(most));
        let offsets = [secs(0.0), around_zero(50.0, Unit::Millis), around_zero(10.0, Unit::Seconds)];
        let drift = decimal(-drift, 4)..decimal(drift, 4);
        table.set("clock", table! { offset = choices.pick("clock/offset", &offsets), drift = drift });
    }
    table
}

/// Lowers the server's limits, such as queue and batch sizes, as far as their minimum, so that runs reach them. The
/// limits come from the server's own list, so a new limit is covered automatically.
pub(super) fn limits(table: &mut Table, choices: &mut Choices) {
    let often = if choices.chance("limits", LIMITS) {
        choices.log("limits/share", LIMITS_DRAWN.0, LIMITS_DRAWN.1)
    } else {
        0.0
    };
    let mut drawn = Table::new();
    for Limit { name, usual, least, .. } in evenkeel_sim_base::catalog::limits::of_member() {
        let value = match LONG_INTERVALS.iter().find(|(soon, ..)| *soon == name) {
            Some((_, low, high)) => choices.chance(&format!("limit/{name}"), 0.8).then_some((*low, *high)),
            None => choices.chance(&format!("limit/{name}"), often).then_some((least, usual.min(LIMIT_MAX.max(least)))),
        };
        let Some((low, high)) = value else { continue };
        let lowest = choices.chance(&format!("limit/{name}/least"), AT_LEAST);
        // Shift the range by one, because a log-uniform range cannot include zero.
        let value = if lowest { low } else { choices.log_int(&format!("limit/{name}/value"), low + 1, high + 1) - 1 };
        drawn.set(name, value);
    }
    // Do not combine limits that prevent progress. In one round trip, a follower must receive at least what is written
    // in that time, and a snapshot transfer must advance.
    if drawn.has("inflight_appends") || drawn.has("inflight_bytes") {
        drawn.remove("append_bytes");
    }
    // A member that handles few inputs at a time and cannot queue them for the WAL needs an fsync for almost every entry.
    if drawn.number("burst").is_some_and(|burst| burst < 8.0) && drawn.is("log_queue", 1) {
        drawn.remove("log_queue");
    }
    // A follower drops the appends that exceed its inbox, so a leader with a much larger window makes almost no progress.
    if let (Some(bytes), None) = (drawn.number("inbox_bytes"), drawn.get("inflight_bytes")) {
        drawn.set("inflight_bytes", bytes);
    }
    if drawn.has("snapshot_pieces") {
        table.remove("snapshot_piece");
    }
    if drawn != Table::new() {
        table.set("limits", drawn);
    }
}

/// Lowers some of the server's thresholds, so that a small run takes the code paths for large work, and varies its tunable settings.
pub(super) fn thresholds(draft: &mut Draft, choices: &mut Choices) {
    let share = choices.pick("thresholds", &[0.0, 0.1, 0.4, 0.8]);
    for Limit { name, usual, least, .. } in evenkeel_types::thresholds::all() {
        if choices.chance(name, share) {
            // Workloads reach about the square root of a default.
            draft.set_limit(name, least + choices.log_int(name, 1, 1 + usual.isqrt()) - 1);
        }
    }
    for Limit { name, usual, least, .. } in evenkeel_sim_base::catalog::limits::tunables() {
        if choices.chance(name, TUNED) {
            draft.set_limit(name, choices.log_int(name, least + 1, usual.clamp(1, LIMIT_MAX) + 1) - 1);
        }
    }
    // Most production stores have incremental checkpoints, but frequent compactions keep a simulated one tiny.
    if choices.chance("deltas", 0.4) {
        draft.set_limit("delta_versions", 1);
    }
}

/// Gives small random values to the thresholds and intervals that decide how soon something happens.
pub(super) fn small_thresholds(table: &mut Table, choices: &mut Choices) {
    let mut small = |key: &str, probability: f64, draw: &dyn Fn(&mut Choices) -> u64| {
        if choices.chance(&format!("small/{key}"), probability) {
            let value = draw(choices);
            table.set(key, value);
        }
    };
    small("snapshot_count", 0.75, &|c| c.log_int("snapshot_count", 1, 200));
    small("snapshot_catchup", 0.75, &|c| c.log_int("snapshot_catchup", 1, 100) - 1);
    small("segment_bytes", 0.8, &|c| 4096 << c.range("segment_bytes", 0, 5));
    small("snapshot_piece", 0.5, &|c| c.log_int("snapshot_piece", 4_096, 65_536));
    small("snapshot_rate", 0.3, &|c| c.log_int("snapshot_rate", 500_000, 8_000_000));
    small("watch_fragment", 0.4, &|c| c.log_int("watch_fragment", 60, 4_000));
    small("watch_batch", 0.3, &|c| c.log_int("watch_batch", 1, 50));
    small("watch_log", 0.4, &|c| c.log_int("watch_log", 1, 500));
    small("raft_log_bytes", 0.3, &|c| c.log_int("raft_log_bytes", 1_000, 1_000_000));
    if choices.chance("small/lease_checkpoint", 0.7) {
        let often = [secs(0.0), ms(300.0), ms(500.0), secs(1.0), secs(2.0)];
        table.set("lease_checkpoint", choices.pick("lease_checkpoint", &often));
    }
    if choices.chance("small/auto_compaction", 0.3) {
        let (key, value) = if choices.chance("auto_compaction/revisions", 0.3) {
            ("auto_compaction_revisions", choices.log_int("auto_compaction/count", 5, 300).into())
        } else {
            ("auto_compaction", ms(choices.log("auto_compaction", 300.0, 5_000.0)))
        };
        table.set(key, value);
    }
    if choices.chance("small/corrupt_check", 0.3) {
        table.set("corrupt_check", ms(choices.log("corrupt_check", 500.0, 5_000.0)));
    }
    if choices.chance("small/watch_progress", 0.6) {
        table.set("watch_progress", ms(choices.log("watch_progress", 200.0, 1_000.0)));
    }
}

/// Generates the `net` setting. Its latency is far below the election timeout, and larger delays come only from faults,
/// which end.
fn net(frame: &Frame, choices: &mut Choices) -> Table {
    let high = choices.log("net/latency", 1.0, frame.election_ms / 12.0);
    let mut net = table! { latency = ms_range((high / 4.0).max(0.5), high) };
    if frame.has(Family::Mess) {
        for (key, most) in [("loss", 0.03), ("duplicate", 0.1), ("reorder", 0.1)] {
            if choices.chance(&format!("net/{key}"), 0.5) {
                net.set(key, fraction(choices.log(&format!("net/{key}/share"), 0.002, most)));
            }
        }
    }
    net
}

fn disk(frame: &Frame, choices: &mut Choices) -> Table {
    let high = choices.log("disk/fsync", 0.5, frame.election_ms / 12.0);
    let disk = table! { fsync = micros(high * 250.0)..micros(high * 1000.0), torn = choices.chance("disk/torn", 0.6) };
    // The number of file descriptors that a server with a low open-file limit has left for its WAL.
    if choices.chance("disk/few_files", 0.2) { disk.with("files", 64) } else { disk }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use evenkeel_scenario::Scenario;

    #[test]
    fn every_limit_is_sampled_down_to_its_minimum() {
        let mut some = BTreeSet::new();
        let mut least = BTreeSet::new();
        let known = evenkeel_sim_base::catalog::limits::of_member();
        for seed in 0..1_000 {
            let mut table = Table::new();
            limits(&mut table, &mut Choices::new(seed, "test"));
            let Some(drawn) = table.get("limits") else { continue };
            let text = format!("scn = 1\nname = \"f\"\nabout = \"a\"\n[cluster]\nlimits = {drawn}\n");
            let scenario = Scenario::parse(&text, "f").unwrap();
            assert_eq!(scenario.check_limits(&known.iter().map(|l| (l.name, l.least)).collect::<Vec<_>>()), []);
            for (name, value) in scenario.cluster.limits.iter() {
                let limit = known.iter().find(|limit| limit.name == name).unwrap();
                some.insert(limit.name);
                least.extend((value == limit.least).then_some(limit.name));
            }
        }
        assert_eq!(some.len(), known.len());
        let soon: BTreeSet<&str> = LONG_INTERVALS.iter().map(|(name, ..)| *name).collect();
        assert!(known.iter().all(|limit| soon.contains(limit.name) || least.contains(limit.name)), "{least:?}");
    }
}
