//! The flags about checks of the data, and about how much a member takes on.

use evenkeel::config::care::{Capacity, Checks};
use evenkeel::config::limits::Limits;

use super::Refusal;
use super::gates::Gates;
use super::values::Values;

/// A larger limit is never reached either, and could not be counted by a semaphore.
const LIMIT_MAX: u64 = u32::MAX as u64;

pub(super) fn checks(values: &Values, gates: &Gates) -> Result<Checks, Refusal> {
    let look = values.interval("compact-hash-check-time");
    let look = look.ok_or_else(|| Refusal::config("--compact-hash-check-time must be >0 (set to 0s)"))?;
    Ok(Checks {
        at_start: gates.is_on("InitialCorruptCheck"),
        every: values.interval("corrupt-check-time"),
        after_compaction: gates.is_on("CompactHashCheck").then_some(look),
        repair: values.is_true("auto-repair"),
        rejoin: true,
    })
}

pub(super) fn capacity(values: &Values) -> Result<Capacity, Refusal> {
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

pub(super) fn limits(values: &Values) -> Result<Limits, Refusal> {
    let (mut limits, all) = (Limits::USUAL, Limits::all());
    for (flag, name) in [("max-apply-backlog", "apply_backlog"), ("max-waiting-reads", "waiting_reads")] {
        let least = all.iter().find(|limit| limit.name == name).expect("a limit").least;
        limits.set(name, limit(values, flag, least)?);
    }
    Ok(limits)
}

fn limit(values: &Values, flag: &str, least: u64) -> Result<u64, Refusal> {
    match values.unsigned(flag) {
        value if value < least => Err(Refusal::config(format!(
            "--{flag} must be at least {least} (set to {value}); remove it to use the default"
        ))),
        value => Ok(value.min(LIMIT_MAX)),
    }
}
