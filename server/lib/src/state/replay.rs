//! Computes the state at the end of a Raft log, without waiting for a quorum to commit its entries.

use std::fmt;

use bytes::Bytes;
use evenkeel_mvcc::Command;
use evenkeel_raft::{Entry, Index, Mutants, Payload};
use evenkeel_storage::{Purpose, ValueError, ValueLocation};
use evenkeel_types::thresholds;

use super::entry::{self, Effect, MutantInputs};
use super::format::{self, Unreadable};
use super::lookup::{self, Memory};
use super::values::ValueReader;
use super::{State, from_wire};
use crate::error::RequestError;
use crate::release::Release;

/// An entry that cannot be applied.
#[derive(Debug)]
pub struct ReplayError {
    /// The entry.
    pub index: Index,
    /// Whether the entry compares or sorts a value that is corrupt, so that its outcome cannot be known.
    pub needs_lost_value: bool,
    reason: String,
}

impl fmt::Display for ReplayError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "entry {} cannot be applied: {}", self.index, self.reason)
    }
}

/// Applies the entries after the applied index of `state`, committed or not. Membership changes are skipped.
pub async fn replay(
    mut state: State,
    entries: &[(Entry, ValueLocation)],
    values: &ValueReader,
) -> Result<State, ReplayError> {
    let applied = state.store.applied().0;
    for (count, (entry, place)) in entries.iter().filter(|(entry, _)| applied < entry.index.0).enumerate() {
        apply(&mut state, entry, *place, values).await?;
        if count % thresholds::REPLAYED_ENTRIES_PER_TURN.get() == thresholds::REPLAYED_ENTRIES_PER_TURN.get() - 1 {
            tokio::task::yield_now().await;
        }
    }
    Ok(state)
}

/// Applies one entry whose payload is at `place`. Returns the error with which its request was rejected, if it was.
pub async fn apply(
    state: &mut State,
    entry: &Entry,
    place: ValueLocation,
    values: &ValueReader,
) -> Result<Option<RequestError>, ReplayError> {
    let Payload::Data(data) = &entry.payload else {
        state.store.note_applied(entry.index.0, entry.term.0);
        return Ok(None);
    };
    let payload = Bytes::from_owner(data.clone());
    let failed = |needs_lost_value, reason| ReplayError { index: entry.index, needs_lost_value, reason };
    let mut request = Default::default();
    format::read(payload.clone(), &mut request).map_err(|unreadable| match unreadable {
        Unreadable::Malformed(error) => failed(false, error.to_string()),
        Unreadable::Later(reason) => failed(false, reason),
    })?;
    let mut command = from_wire::command(&request, |value| from_wire::value_ref(place, &payload, value));
    let mut memory = Memory::new(values, Purpose::PassOn);
    let inputs = MutantInputs { mutants: Mutants::NONE, release: Release::NEWEST };
    loop {
        let applied = entry::apply(state, (entry.index, entry.term), &request, command.as_ref(), &memory, inputs);
        let absent = match applied {
            Ok(Effect::Refused(error)) => return Ok(Some(error)),
            Ok(Effect::Store(_, outcome)) => return Ok(outcome.result.err().map(RequestError::from)),
            Ok(Effect::Users | Effect::Cluster) => return Ok(None),
            Err(absent) => absent,
        };
        let read = match &mut command {
            Some(Command::Txn(txn)) => lookup::prepare(&state.store, txn, absent, &mut memory).await,
            _ => memory.read(absent, Vec::new()).await,
        };
        read.map_err(|error| failed(matches!(error, ValueError::Damaged { .. }), error.to_string()))?;
    }
}
