//! Parses the flags for corruption checks and resource limits, and scales default limits to the cgroup's memory limit.

use super::gates::Gates;
use super::values::Values;
use super::{ConfigError, Settings};
use evenkeel_server::config::capacity::Capacity;
use evenkeel_server::config::checks::Checks;
use evenkeel_server::config::limits::Limits;

/// Limits are capped at this value. A larger limit would never be reached either, and would not fit in a semaphore.
const LIMIT_MAX: u64 = u32::MAX as u64;

/// A limit whose default scales with the cgroup's memory limit: its flag, the bytes of cgroup memory per unit of the
/// limit, and an accessor for its field.
type Following = (&'static str, u64, fn(&mut Capacity) -> &mut usize);

/// The memory budget gets a quarter of the memory. Watchers (500 bytes each) get a sixteenth, and watch streams (3,500
/// bytes each) get an eighth. Together they fit into the three quarters of the budget that they may use.
const FOLLOWING: [Following; 4] = [
    ("max-bytes-in-flight", 4, |capacity| &mut capacity.bytes_in_flight),
    ("max-watchers", 8 << 10, |capacity| &mut capacity.watchers),
    ("max-watch-streams", 32 << 10, |capacity| &mut capacity.watch_streams),
    ("max-client-connections", 128 << 10, |capacity| &mut capacity.client_connections),
];
/// Proposals stay queued after their clients have given up, so the queues need their own bound. Each queue gets half of
/// the memory budget, but at least this many bytes.
const QUEUE_BYTES_MIN: usize = 32 << 20;
/// By default, the read cache gets the machine's memory or the cgroup's limit divided by these, whichever is less.
const CACHE_MACHINE_DIVISOR: u64 = 16;
const CACHE_CGROUP_DIVISOR: u64 = 8;
/// Even a flag gives it at most the available memory divided by this.
const CACHE_DIVISOR_MIN: u64 = 2;

pub(super) fn read_cache_bytes(values: &Values) -> Option<usize> {
    values
        .source("read-cache-bytes")
        .map(|_| usize::try_from(values.unsigned("read-cache-bytes")).unwrap_or(usize::MAX))
}

/// The flags that were set explicitly, among those whose default scales with the memory limit.
pub(super) fn fixed_limits(values: &Values) -> Vec<&'static str> {
    FOLLOWING.iter().map(|(flag, ..)| *flag).filter(|flag| values.source(flag).is_some()).collect()
}

impl Settings {
    /// Derives the limits that no flag has set from the cgroup's memory limit. Only the memory budget can end up above
    /// its usual default.
    pub fn fit_into_memory(&mut self, memory_limit: u64) {
        self.memory_limit = Some(memory_limit);
        fit_capacity(&mut self.config.capacity, memory_limit, &self.fixed_limits);
        fit_queues(&mut self.config.limits, &self.config.capacity);
    }

    /// Sizes the read cache for a machine with this much memory. Call it after [`Settings::fit_into_memory`].
    pub fn fit_read_cache(&mut self, machine_bytes: u64) {
        let available = self.memory_limit.unwrap_or(u64::MAX).min(machine_bytes);
        let most = (available / CACHE_DIVISOR_MIN) as usize;
        self.config.read_cache_bytes = match self.config.read_cache_bytes {
            Some(bytes) if most < bytes => {
                self.warnings
                    .push(format!("--read-cache-bytes is lowered to {most}, which is half of the available memory"));
                Some(most)
            }
            // An operator who has set the budget has also planned for a cache that follows from it.
            None if !self.fixed_limits.contains(&"max-bytes-in-flight") => {
                Some((machine_bytes / CACHE_MACHINE_DIVISOR).min(available / CACHE_CGROUP_DIVISOR) as usize)
            }
            chosen => chosen,
        };
    }

    /// Returns the default limits under a cgroup's memory limit.
    pub fn capacity_for(memory_limit: u64) -> Capacity {
        let mut capacity = Capacity::DEFAULT;
        fit_capacity(&mut capacity, memory_limit, &[]);
        capacity
    }
}

fn fit_capacity(capacity: &mut Capacity, memory_limit: u64, fixed: &[&str]) {
    for (flag, bytes_each, place) in FOLLOWING.into_iter().filter(|(flag, ..)| !fixed.contains(flag)) {
        let limit = place(capacity);
        let fitting = (memory_limit / bytes_each).clamp(1, LIMIT_MAX) as usize;
        *limit = if flag == "max-bytes-in-flight" { fitting } else { fitting.min(*limit) };
    }
}

fn fit_queues(limits: &mut Limits, capacity: &Capacity) {
    let most = QUEUE_BYTES_MIN.max(capacity.bytes_in_flight / 2);
    limits.input_bytes = most.min(Limits::DEFAULT.input_bytes);
    limits.uncommitted_bytes = most.min(Limits::DEFAULT.uncommitted_bytes);
}

pub(super) fn checks(values: &Values, gates: &Gates) -> Result<Checks, ConfigError> {
    let look = values.interval("compact-hash-check-time");
    let look = look.ok_or_else(|| ConfigError::config("--compact-hash-check-time must be >0 (set to 0s)"))?;
    Ok(Checks {
        at_start: gates.is_on("InitialCorruptCheck"),
        every: values.interval("corrupt-check-time"),
        after_compaction: gates.is_on("CompactHashCheck").then_some(look),
        repair: values.is_true("auto-repair"),
        rejoin: true,
    })
}

pub(super) fn capacity(values: &Values) -> Result<Capacity, ConfigError> {
    let most = |flag| limit(values, flag, 1).map(|most| most as usize);
    Ok(Capacity {
        watchers: most("max-watchers")?,
        watchers_per_stream: most("max-watchers-per-stream")?,
        watch_streams: most("max-watch-streams")?,
        leases: most("max-leases")?,
        long_reads: most("max-long-reads")?,
        client_connections: most("max-client-connections")?,
        calls_in_flight: most("max-calls-in-flight")?,
        calls_per_connection: most("max-calls-per-connection")?,
        bytes_in_flight: most("max-bytes-in-flight")?,
        bytes_per_connection: most("max-bytes-per-connection")?,
    })
}

pub(super) fn limits(values: &Values) -> Result<Limits, ConfigError> {
    let mut limits = Limits::DEFAULT;
    let all = Limits::all();
    for (flag, name) in [("max-apply-backlog", "apply_backlog"), ("max-waiting-reads", "waiting_reads")] {
        let least = all.iter().find(|limit| limit.name == name).expect("a limit").least;
        limits.set(name, limit(values, flag, least)?);
    }
    fit_queues(&mut limits, &capacity(values)?);
    Ok(limits)
}

fn limit(values: &Values, flag: &str, least: u64) -> Result<u64, ConfigError> {
    match values.unsigned(flag) {
        value if value < least => Err(ConfigError::config(format!(
            "--{flag} must be at least {least} (set to {value}); remove it to use the default"
        ))),
        value => Ok(value.min(LIMIT_MAX)),
    }
}
