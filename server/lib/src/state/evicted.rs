//! The entries whose payloads a start has left in the WAL, so that it needs no more memory than serving does.
//!
//! Only writes of keys are evicted. Other entries are small, and several parts of a member inspect them before they are applied.
//! A payload is read again, and verified, when its entry is applied or sent to a follower.

use evenkeel_mvcc::ValueRef;
use evenkeel_raft::{Entry, Payload};
use evenkeel_storage::wal::PayloadLimit;
use evenkeel_storage::{Purpose, ValueError};
use prost::encoding::decode_key;

use super::values::ValueReader;
use crate::config::Config;

/// The fields `put`, `delete_range` and `txn` of `InternalRaftRequest`.
const KEY_WRITES: [u32; 3] = [4, 5, 6];
/// The payloads that a start keeps take at most the memory budget divided by this.
const BUDGET_DIVISOR: usize = 2;

/// Returns the limit on the payloads that a start keeps in memory.
pub fn limit(config: &Config) -> PayloadLimit {
    let writes_keys = |mut payload: &[u8]| decode_key(&mut payload).is_ok_and(|(tag, _)| KEY_WRITES.contains(&tag));
    PayloadLimit::new(config.raft_log_bytes.min(config.capacity.bytes_in_flight / BUDGET_DIVISOR), writes_keys)
}

/// Gives each of these entries the payload at its location. Changes nothing if one of them cannot be read.
pub async fn restore(evicted: Vec<(&mut Entry, ValueRef)>, values: &ValueReader) -> Result<(), ValueError> {
    let locations = Vec::from_iter(evicted.iter().map(|(_, location)| *location));
    let payloads: Vec<_> = values.read(&locations, Purpose::PassOn).await.into_iter().collect::<Result<_, _>>()?;
    for ((entry, _), payload) in evicted.into_iter().zip(payloads) {
        entry.payload = Payload::Data(payload[..].into());
    }
    Ok(())
}
