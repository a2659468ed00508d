//! The two halves of a commit, for the `SingleNodeAck` mutant. They are public, so they compile in every build, but
//! without the feature `mutants` they are an ordinary commit and an extra sync.

use super::{Batch, Committed, Wal, WalError};

impl Wal {
    /// Like [`Wal::commit`], but with the mutant enabled, the batch is durable only after [`Wal::sync_planted`].
    #[doc(hidden)]
    #[cfg_attr(not(feature = "mutants"), deprecated(note = "only for mutation tests"))]
    pub async fn write_planted(&mut self, batch: Batch<'_>) -> Result<Committed, WalError> {
        evenkeel_raft::mutant!(self.options.mutants, enabled SingleNodeAck => self.skips_sync = true);
        let committed = self.commit(batch).await;
        evenkeel_raft::mutant!(self.options.mutants, enabled SingleNodeAck => self.skips_sync = false);
        committed
    }

    /// Makes the batches of [`Wal::write_planted`] durable.
    #[doc(hidden)]
    #[cfg_attr(not(feature = "mutants"), deprecated(note = "only for mutation tests"))]
    pub async fn sync_planted(&mut self) -> Result<(), WalError> {
        self.current.file.sync().await.map_err(WalError::io(&self.current.name, "syncing"))
    }
}
