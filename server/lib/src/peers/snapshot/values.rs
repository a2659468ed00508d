//! Stores the values of incoming Raft snapshots, and deduplicates them across transfers.
//!
//! If the leader changes during a transfer, the new leader starts over and sends mostly the same values. The earlier
//! copies stay in the WAL, because this member applies nothing in the meantime and so takes no checkpoint that would
//! free them. Without deduplication, the copies from several leaders could fill the disk. Values are therefore looked
//! up by the revision that wrote them, until this member has caught up by a snapshot or by entries.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use evenkeel_mvcc::Revision;
use evenkeel_raft::mutant;
use evenkeel_storage::ValueLocation;

use crate::disk::log::Log;
use crate::disk::records::Arrived;
use crate::member::{Context, failpoint};
use crate::state::shared::Shared;
use crate::state::values::Pin;

/// Shorter values are not deduplicated, because tracking them would take as much memory as they take disk space.
const REMEMBERED_BYTES: u32 = 64;

/// The WAL locations of values received in current and earlier snapshot transfers.
pub struct ArrivedValues {
    context: Arc<Context>,
    shared: Arc<Shared>,
    log: Log,
    known: Mutex<Known>,
}

#[derive(Default)]
struct Known {
    /// The location and checksum of each value, by main revision and sub-revision.
    places: BTreeMap<(Revision, u32), (ValueLocation, u32)>,
    pins: Vec<Pin>,
}

impl ArrivedValues {
    /// Creates an empty table. New values are written through `log`.
    pub fn new(context: &Arc<Context>, shared: &Arc<Shared>, log: Log) -> ArrivedValues {
        ArrivedValues { context: context.clone(), shared: shared.clone(), log, known: Mutex::default() }
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock().expect("not poisoned")
    }

    /// Durably stores the values that are not stored yet, and returns the locations of all of them, in order. The
    /// locations stay valid while the pins exist.
    pub async fn store(&self, arrived: &[Arrived]) -> Result<(Vec<ValueLocation>, Vec<Pin>), String> {
        let (found, mut pins) = self.find(arrived);
        let missing: Vec<&Arrived> =
            arrived.iter().zip(&found).filter(|(_, place)| place.is_none()).map(|(one, _)| one).collect();
        let mut stored = Vec::new().into_iter();
        if !missing.is_empty() {
            failpoint!(self.context, "snapshot.before_value_write");
            let values = missing.iter().map(|one| one.bytes.clone()).collect();
            let (places, pin) = self.log.store(values, true).await.ok_or("this member stops")?;
            pins.push(pin);
            self.remember(&missing, &places);
            stored = places.into_iter();
        }
        let place = |found: Option<ValueLocation>| found.or_else(|| stored.next()).expect("a place for each value");
        Ok((found.into_iter().map(place).collect(), pins))
    }

    fn find(&self, arrived: &[Arrived]) -> (Vec<Option<ValueLocation>>, Vec<Pin>) {
        let known = self.known();
        let find = |one: &Arrived| {
            let (place, crc) = known.places.get(&one.change)?;
            ((place.len, *crc) == (one.value.len, one.value.crc)).then_some(*place)
        };
        let found: Vec<Option<ValueLocation>> = arrived.iter().map(find).collect();
        // Pin the values before releasing the lock, because `known` keeps them pinned only until then.
        let pin = self.shared.values().pin(found.iter().flatten());
        (found, vec![pin])
    }

    fn remember(&self, arrived: &[&Arrived], places: &[ValueLocation]) {
        mutant!(self.context.config.mutants, SnapshotStoredAnew => return);
        let placed: Vec<(&Arrived, ValueLocation)> = (arrived.iter().copied().zip(places.iter().copied()))
            .filter(|(one, _)| REMEMBERED_BYTES <= one.value.len)
            .collect();
        let pin = self.shared.values().pin(placed.iter().map(|(_, place)| place));
        let mut known = self.known();
        known.pins.push(pin);
        known.places.extend(placed.into_iter().map(|(one, place)| (one.change, (place, one.value.crc))));
    }

    /// The number of values that are remembered.
    pub(crate) fn count(&self) -> usize {
        self.known().places.len()
    }

    /// Forgets all values. The next checkpoint can free their segments, unless a running transfer has also pinned them.
    pub fn forget(&self) {
        let Known { places, pins } = std::mem::take(&mut *self.known());
        drop(pins);
        if !places.is_empty() {
            // Drop them in another task: there may be millions, and the caller must keep responding to heartbeats.
            tokio::spawn(async move { drop(places) });
        }
    }
}
