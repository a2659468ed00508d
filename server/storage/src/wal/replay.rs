//! Rebuilds the Raft log from a sequence of WAL records.

use evenkeel_raft::{Entry, HardState, Index, Payload, Term};

use super::format::{Record, SegmentHeader};
use super::scan::{BatchReader, RawBatch};
use super::{LogStart, ValueLocation, WalError, config_bytes};

/// The Raft log, as far as it has been replayed.
pub(super) struct Log {
    pub hard_state: HardState,
    /// The entry that precedes `entries`. Its term is unknown if a later leader overwrote entries from before the first
    /// segment that was read.
    pub base: (Index, Option<Term>),
    pub entries: Vec<(Entry, ValueLocation)>,
}

impl Log {
    pub fn begin(header: &SegmentHeader) -> Log {
        let base = (header.next_index.prev(), Some(header.previous_term));
        Log { hard_state: header.hard_state, base, entries: Vec::new() }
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
                    self.entries.push((Entry { term, index, payload }, place));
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
