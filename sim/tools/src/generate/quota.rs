//! A space quota that generated runs reach, and an operator who compacts the history and clears each alarm.

use super::choice::Choices;
use super::draft::{Draft, Table};
use super::knobs::Frame;
use super::load::largest_value;
use super::verb::Verb;

/// The fraction of the runs without a liveness check that have a small quota.
const SHARE: f64 = 0.12;
/// The time that the operator may need to clear an alarm, if one of its requests went to a member that was down.
const CLEAR_MS: f64 = 10_000.0;
/// An upper bound on what a stored version or a put counts in addition to its key and value.
const ITEM_BYTES: f64 = 256.0;
/// The length of the longest key, for keys of the form `long` and for all others.
const KEY_BYTES: (f64, f64) = (310.0, 16.0);
/// The number of puts for which there is room beyond the current keys. A transaction has fewer than the minimum.
const SPARE_PUTS: (f64, f64) = (24.0, 100.0);
/// The fraction of these runs whose clients often grant leases, and the weight of that operation. An alarm is brief,
/// and must reject grants as well as puts.
const FREQUENT_GRANTS: (f64, u64) = (0.5, 3);

/// Lowers the quota in some runs. It always has room for all keys, so that a compaction makes the cluster writable.
pub(super) fn add(draft: &mut Draft, frame: &Frame, choices: &mut Choices) {
    let largest: Option<Vec<f64>> = draft.clients.iter().map(largest_value).collect();
    let Some(largest) = largest.filter(|_| frame.liveness.is_none() && choices.chance("quota", SHARE)) else { return };
    let first = &draft.clients[0];
    let key = if first.is("key_form", "long") { KEY_BYTES.0 } else { KEY_BYTES.1 };
    let keys = first.number("keys").expect("every generated group has keys");
    let item = largest.into_iter().fold(0.0, f64::max) + key;
    let spare = choices.log("quota/spare", SPARE_PUTS.0, SPARE_PUTS.1);
    draft
        .cluster
        .set("quota", (keys * (item + ITEM_BYTES / 4.0) + spare * (item + ITEM_BYTES / 4.0) + 8.0 * ITEM_BYTES) as u64);
    // Lease operations include reads, so a group without reads stays as it is.
    if draft.clients[0].inner("mix", "get").is_some() && choices.chance("quota/grants", FREQUENT_GRANTS.0) {
        draft.clients[0].set_inner("mix", "lease_any", FREQUENT_GRANTS.1);
    }
    let operator = Table::step(frame.from_ms, Verb::Disarm);
    draft.steps.insert(0, operator.with("compact", true).with("keep_watching", true));
    super::scenario::wait_for_operator(draft, CLEAR_MS);
    draft.mention("quota");
}
