//! Stores the values of snapshots that arrive, each once.
//!
//! When leaders change during a transfer, the next one begins at the beginning and sends mostly the same values again.
//! They lie in our log already, and there they stay: this member applies nothing meanwhile, so no newer checkpoint lets
//! segments go. So a value is found again by the change that wrote it, until this member has come that far in one way or
//! another. Otherwise the copies of several leaders could fill the disk.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use evenkeel_mvcc::Revision;
use evenkeel_raft::Mutant;
use evenkeel_storage::Place;

use crate::disk::log::Log;
use crate::disk::records::Arrived;
use crate::env::{Context, point};
use crate::state::shared::Shared;
use crate::state::values::Pin;

/// Shorter values are stored again: to remember them takes as much memory as they take on the disk.
const REMEMBERED_BYTES: u32 = 64;

/// Where values lie that came with transfers, whether these have ended or not.
pub struct ArrivedValues {
    context: Arc<Context>,
    shared: Arc<Shared>,
    log: Log,
    known: Mutex<Known>,
}

#[derive(Default)]
struct Known {
    /// With the checksums of the values.
    places: BTreeMap<(Revision, u32), (Place, u32)>,
    pins: Vec<Pin>,
}

impl ArrivedValues {
    /// None yet; `log` stores them.
    pub fn new(context: &Arc<Context>, shared: &Arc<Shared>, log: Log) -> ArrivedValues {
        ArrivedValues { context: context.clone(), shared: shared.clone(), log, known: Mutex::default() }
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock().expect("not poisoned")
    }

    /// Makes these durable where they are not yet, and says where they lie, in their order. They stay there as long as
    /// the pins live.
    pub async fn store(&self, arrived: &[Arrived]) -> Result<(Vec<Place>, Vec<Pin>), String> {
        let (found, mut pins) = self.find(arrived);
        let missing: Vec<&Arrived> =
            arrived.iter().zip(&found).filter(|(_, place)| place.is_none()).map(|(one, _)| one).collect();
        let mut stored = Vec::new().into_iter();
        if !missing.is_empty() {
            point!(self.context, "snapshot.before_carry");
            let values = missing.iter().map(|one| one.bytes.clone()).collect();
            let (places, pin) = self.log.store(values, true).await.ok_or("this member stops")?;
            pins.push(pin);
            self.remember(&missing, &places);
            stored = places.into_iter();
        }
        let place = |found: Option<Place>| found.or_else(|| stored.next()).expect("a place for each value");
        Ok((found.into_iter().map(place).collect(), pins))
    }

    fn find(&self, arrived: &[Arrived]) -> (Vec<Option<Place>>, Vec<Pin>) {
        let known = self.known();
        let find = |one: &Arrived| {
            let (place, crc) = known.places.get(&one.change)?;
            ((place.len, *crc) == (one.value.len, one.value.crc)).then_some(*place)
        };
        let found: Vec<Option<Place>> = arrived.iter().map(find).collect();
        // Before the lock goes: until then they are pinned for us.
        let pin = self.shared.values().pin(found.iter().flatten());
        (found, vec![pin])
    }

    fn remember(&self, arrived: &[&Arrived], places: &[Place]) {
        if self.context.config.mutants.on(Mutant::SnapshotStoredAnew) {
            return;
        }
        let placed: Vec<(&Arrived, Place)> = (arrived.iter().copied().zip(places.iter().copied()))
            .filter(|(one, _)| REMEMBERED_BYTES <= one.value.len)
            .collect();
        let pin = self.shared.values().pin(placed.iter().map(|(_, place)| place));
        let mut known = self.known();
        known.pins.push(pin);
        known.places.extend(placed.into_iter().map(|(one, place)| (one.change, (place, one.value.crc))));
    }

    /// Forgets them all. Their segments may go with the next checkpoint, unless a transfer under way has pinned them too.
    pub fn forget(&self) {
        let Known { places, pins } = std::mem::take(&mut *self.known());
        drop(pins);
        if !places.is_empty() {
            // There may be millions, and who calls has heartbeats to answer.
            tokio::spawn(async move { drop(places) });
        }
    }
}
