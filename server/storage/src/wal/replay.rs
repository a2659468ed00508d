//! Rebuilds the Raft log from a sequence of WAL records.

use std::collections::VecDeque;
use std::sync::Arc;

use evenkeel_raft::{Entry, HardState, Index, Payload, Term};

use super::format::{Record, SegmentHeader};
use super::scan::{BatchReader, RawBatch};
use super::{LogStart, ValueLocation, WalError, config_bytes};
use crate::value_log::{ValueRequest, value_crc};

/// Limits the memory for the entries that are read from a WAL. The oldest payloads are *evicted*: they are replaced with
/// empty data, and the caller reads them again when it needs them.
#[derive(Clone, Copy, Debug)]
pub struct PayloadLimit {
    bytes: usize,
    may_evict: fn(&[u8]) -> bool,
}

impl PayloadLimit {
    /// Keeps all payloads.
    pub const NONE: PayloadLimit = PayloadLimit { bytes: usize::MAX, may_evict: |_| false };

    /// Of the payloads for which `may_evict` is true, keeps only the newest `bytes`.
    pub fn new(bytes: usize, may_evict: fn(&[u8]) -> bool) -> PayloadLimit {
        PayloadLimit { bytes, may_evict }
    }
}

/// The Raft log, as far as it has been replayed.
pub(super) struct Log {
    pub hard_state: HardState,
    /// The entry that precedes `entries`. Its term is unknown if a later leader overwrote entries from before the first
    /// segment that was read.
    pub base: (Index, Option<Term>),
    pub entries: Vec<(Entry, ValueLocation)>,
    limit: PayloadLimit,
    /// The payloads that count against the limit, oldest first. Some may belong to entries that have been replaced.
    counted: VecDeque<(Index, ValueLocation)>,
    counted_bytes: usize,
    /// The evicted payloads, in the order of the WAL.
    evicted: Vec<ValueRequest>,
    empty: Arc<[u8]>,
}

impl Log {
    pub fn begin(header: &SegmentHeader, limit: PayloadLimit) -> Log {
        let base = (header.next_index.prev(), Some(header.previous_term));
        let (entries, counted, counted_bytes, evicted, empty) = Default::default();
        Log { hard_state: header.hard_state, base, entries, limit, counted, counted_bytes, evicted, empty }
    }

    /// Returns the entries whose payloads are evicted, each with the request that reads its payload.
    pub fn evicted(&self) -> impl Iterator<Item = (Index, ValueRequest)> {
        self.entries.iter().filter_map(|(entry, place)| {
            let position = self.evicted.binary_search_by_key(place, |request| request.place).ok()?;
            Some((entry.index, self.evicted[position]))
        })
    }

    /// Counts the payload of a new entry against the limit, and evicts the oldest ones beyond it.
    fn count(&mut self, index: Index, place: ValueLocation) {
        self.counted.push_back((index, place));
        self.counted_bytes += place.len as usize;
        while let Some((index, place)) = self.counted.pop_front_if(|_| self.limit.bytes < self.counted_bytes) {
            self.counted_bytes -= place.len as usize;
            let position = index.0.checked_sub(self.base.0.next().0);
            if let Some((entry, current)) = position.and_then(|position| self.entries.get_mut(position as usize))
                && *current == place
                && let Payload::Data(data) = &mut entry.payload
            {
                self.evicted.push(ValueRequest { place, crc: value_crc(data) });
                *data = self.empty.clone();
            }
        }
    }

    pub fn last(&self) -> Index {
        Index(self.base.0.0 + self.entries.len() as u64)
    }

    pub fn last_term(&self) -> Term {
        self.entries.last().map_or(self.base.1.unwrap_or_default(), |(entry, _)| entry.term)
    }

    pub fn add(&mut self, reader: &BatchReader, batch: &RawBatch) -> Result<(), WalError> {
        for record in batch.records() {
            let (place, record) = record.map_err(|what| reader.damaged(batch.offset(), what))?;
            match record {
                Record::HardState(state) => self.hard_state = state,
                Record::Snapshot(index, term) => {
                    self.entries.clear();
                    self.base = (index, Some(term));
                }
                Record::Entry { .. } | Record::Config { .. } => {
                    let (term, index, payload) = match record {
                        Record::Entry { term, index, payload: None } => (term, index, Payload::Empty),
                        Record::Entry { term, index, payload: Some(data) } => (term, index, Payload::Data(data.into())),
                        Record::Config { term, index, body } => {
                            let config = config_bytes::decode(body).ok_or("a configuration entry is invalid");
                            let config = config.map_err(|what| reader.damaged(batch.offset(), what))?;
                            (term, index, Payload::Config(config.into()))
                        }
                        _ => unreachable!("matched above"),
                    };
                    let last = self.last();
                    if index.0 == 0 || last.next() < index {
                        let what = format!("entry {index} follows entry {last}");
                        return Err(reader.damaged(batch.offset(), what));
                    }
                    if index <= self.base.0 {
                        self.entries.clear();
                        self.base = (index.prev(), None);
                    }
                    self.entries.truncate((index.0 - self.base.0.0 - 1) as usize);
                    let may_evict = matches!(&payload, Payload::Data(data) if (self.limit.may_evict)(data));
                    self.entries.push((Entry { term, index, payload }, place));
                    if may_evict && 0 < place.len {
                        self.count(index, place);
                    }
                }
                Record::Value(_) => {}
            }
        }
        Ok(())
    }

    /// Verifies that the next segment's header matches the state replayed from the previous segments.
    pub fn check_against(&self, next: &BatchReader) -> Result<(), WalError> {
        let header = next.header();
        let found = (self.last().next(), self.last_term(), self.hard_state);
        let said = (header.next_index, header.previous_term, header.hard_state);
        if found == said {
            return Ok(());
        }
        Err(next.damaged(
            0,
            format!("the segment header records {said:?}, but replaying the previous segments gives {found:?}"),
        ))
    }

    /// Reconciles the log with the checkpoint. Returns whether all entries had to be discarded.
    pub fn settle(&mut self, start: LogStart) -> Result<bool, WalError> {
        let (base, base_term) = self.base;
        if start.index < base {
            return Err(WalError::Gap { checkpoint: start.index, first: base.next() });
        }
        let covered = (start.index.0 - base.0) as usize;
        let term = match covered.checked_sub(1) {
            None => Some(base_term.unwrap_or(start.term)),
            Some(at) => self.entries.get(at).map(|(entry, _)| entry.term),
        };
        let disagrees = term != Some(start.term);
        if disagrees {
            self.entries.clear();
        } else if base_term.is_none() {
            self.entries.drain(..covered);
        }
        if disagrees || base_term.is_none() {
            self.base = (start.index, Some(start.term));
        }
        Ok(disagrees)
    }
}
