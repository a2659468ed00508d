//! The deliberately wrong code that the pipeline's `mutant!` statements call.

use evenkeel_mvcc::Command;
use evenkeel_raft::{Mutant, Mutants};
use evenkeel_storage::{Batch, Committed, Wal, WalError};

use super::locations::PayloadLocations;

/// Removes the reads from a transaction that also writes.
pub(super) fn strip_reads(command: &mut Option<Command>, mutants: Mutants) {
    if let Some(Command::Txn(txn)) = command
        && mutants.bites(Mutant::TxnStrip, || txn.reads_and_writes())
    {
        txn.strip_reads();
    }
}

/// Publishes the locations of a batch before the fsync, so that a sole voter applies entries that are not durable.
pub(super) async fn publish_before_sync(
    wal: &mut Wal,
    locations: &PayloadLocations,
    batch: Batch<'_>,
) -> Result<Committed, WalError> {
    let committed = wal.write_planted(batch).await?;
    locations.put(batch.entries.iter().map(|entry| entry.index), &committed.places);
    wal.sync_planted().await?;
    Ok(committed)
}
