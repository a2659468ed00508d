//! The deliberately wrong handling of a Raft snapshot's chunks that a `mutant!` statement calls.

use evenkeel_proto::peer::SnapshotChunk;

use crate::env::{InjectedFault, Observer};

/// Flips a bit in the middle of a received chunk, if the observer injects a fault.
pub(super) fn corrupt_chunk(observer: &dyn Observer, chunk: SnapshotChunk) -> SnapshotChunk {
    let faults = [InjectedFault::SnapshotInTransit, InjectedFault::SnapshotInMemory];
    let Some(fault) = faults.into_iter().find(|fault| !chunk.data.is_empty() && observer.injects(*fault)) else {
        return chunk;
    };
    let mut data = chunk.data.to_vec();
    data[chunk.data.len() / 2] ^= 1;
    let crc = if fault == InjectedFault::SnapshotInMemory { crc32c::crc32c(&data) } else { chunk.crc };
    SnapshotChunk { data: data.into(), crc, ..chunk }
}
