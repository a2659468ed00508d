//! Parses `--auto-compaction-mode` and `--auto-compaction-retention`, in every form that etcd accepts.
//!
//! | Retention | `periodic` | `revision` |
//! |---|---|---|
//! | an integer | that many hours | that many revisions |
//! | a duration | that duration | one revision per nanosecond, which keeps practically everything |
//! | empty, `0`, `0h` | never compacts | never compacts |

use std::time::Duration;

use super::values::Values;
use super::{ConfigError, go};
use evenkeel_server::config::{CompactionRetention, REVISIONS_INTERVAL};

/// The retention that the two flags specify, or `None` if auto-compaction is off.
pub(super) fn keep(values: &Values, warnings: &mut Vec<String>) -> Result<Option<CompactionRetention>, ConfigError> {
    let mode = values.text("auto-compaction-mode");
    let text = values.text("auto-compaction-retention");
    if values.iter().any(|(flag, value, _)| flag.name == "auto-compaction-mode" && value.is_empty()) {
        return Err(ConfigError::config(
            "undefined auto-compaction-mode; --auto-compaction-mode must be periodic or revision",
        ));
    }
    let by_time = match mode {
        "periodic" => true,
        "revision" => false,
        other => {
            return Err(ConfigError::config(format!(
                "unknown auto-compaction-mode {other:?}; --auto-compaction-mode must be periodic or revision"
            )));
        }
    };
    // Go's `Atoi`: always decimal.
    let number = text.parse::<i64>().ok().filter(|number| 0 <= *number);
    let time = match number {
        Some(hours) if by_time => Duration::from_secs(hours.unsigned_abs().saturating_mul(3600)),
        Some(count) => return Ok(revisions(count)),
        None => match go::duration(text).filter(|_| !text.starts_with('-')) {
            Some(time) => time,
            None => {
                // With a negative retention, etcd would continuously compact all history.
                let negative = || format!("the duration {text:?} is negative");
                let why = go::duration(text).map_or_else(|| go::duration_fault(text), |_| negative());
                return Err(ConfigError::config(format!(
                    "error parsing CompactionRetention: {why}; --auto-compaction-retention must be {}",
                    if by_time { "a duration like 30m or 8h, or a number of hours" } else { "a number of revisions" }
                )));
            }
        },
    };
    if by_time {
        return Ok((!time.is_zero()).then_some(CompactionRetention::Time(time)));
    }
    let count = i64::try_from(time.as_nanos()).unwrap_or(i64::MAX);
    if 0 < count {
        warnings.push(format!(
            "--auto-compaction-retention={text} with --auto-compaction-mode=revision keeps {count} revisions, one for each \
             nanosecond; write a number, or use --auto-compaction-mode=periodic"
        ));
    }
    Ok(revisions(count))
}

fn revisions(count: i64) -> Option<CompactionRetention> {
    (0 < count).then_some(CompactionRetention::Revisions { count, every: REVISIONS_INTERVAL })
}
