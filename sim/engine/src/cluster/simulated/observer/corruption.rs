//! Corruption of the newest write in a member's WAL.
//!
//! A member may react in two ways. It may drop the batch and report that, in which case the durability check allows it
//! to start with a shorter log. Or it may refuse to start, in which case the fault is undone, as if an operator had
//! restored a good copy of the file. A member that silently starts with a shorter log fails the run.

use evenkeel_check::observation::Observation;
use evenkeel_scenario::verb::TailFault;
use evenkeel_storage::wal::END_FILE;

use super::{MemberObserver, segment_file};
use crate::env::disk::SimDisk;

/// A zeroed write loses at most one block.
const BLOCK_BYTES: u64 = 4096;
/// The position in the end file of the segment and offset up to which the WAL is durable (`storage/src/wal/end.rs`).
const DURABLE_END_AT: u64 = 32;

/// What is known about the end of one member's WAL.
#[derive(Default)]
pub(super) struct Tail {
    /// The segment, offset and length of the newest batch that the last process has made durable.
    pub newest: Option<(u32, u64, u64)>,
    /// A fault that the member has not reacted to yet.
    pub fault: Option<Fault>,
}

pub(super) enum Fault {
    /// The bytes starting at `offset` were changed from `original`.
    Changed {
        file: String,
        offset: u64,
        original: Vec<u8>,
    },
    Deleted {
        file: String,
    },
}

impl MemberObserver {
    /// Corrupts the newest durable batch of a member that is down. `below` draws a random number. With
    /// `only_if_recorded`, a batch that the end file does not cover yet is left intact. Returns whether a batch was
    /// corrupted.
    pub fn corrupt_tail(&self, how: TailFault, only_if_recorded: bool, below: impl FnOnce(u64) -> u64) -> bool {
        let mut tail = self.tail.lock().expect("one thread");
        let Some((segment, offset, len)) = tail.newest.take() else { return false };
        let file = segment_file(segment);
        let newest_file =
            self.disk.files().into_iter().map(|(name, _)| name).filter(|name| name.ends_with(".seg")).max();
        if newest_file.as_ref() != Some(&file)
            || only_if_recorded && recorded_end(&self.disk) < Some((segment, offset + len))
        {
            return false;
        }
        let peek = |offset, len: u64| Vec::from(self.disk.peek(&file, offset, len as usize).unwrap_or_default());
        tail.fault = Some(match how {
            TailFault::Flip => {
                let bit = below(8 * len);
                let (offset, original) = (offset + bit / 8, peek(offset + bit / 8, 1));
                self.disk.rot(&file, offset, 1 << (bit % 8));
                Fault::Changed { file, offset, original }
            }
            TailFault::Zero => {
                let original = peek(offset, len.min(BLOCK_BYTES));
                (offset..).zip(&original).for_each(|(at, byte)| _ = self.disk.rot(&file, at, *byte));
                Fault::Changed { file, offset, original }
            }
            TailFault::Delete => {
                self.disk.move_file(&file, &format!("{file}.gone"));
                Fault::Deleted { file }
            }
        });
        true
    }

    /// Handles the member's report that it has dropped its last batch.
    pub(super) fn last_batch_dropped(&self) {
        self.run_log.happened("wal.tail_dropped", Some(self.number.0));
        if let Some(fault) = self.tail.lock().expect("one thread").fault.take() {
            self.disk.mark_repaired(&match fault {
                Fault::Changed { file, .. } => file,
                Fault::Deleted { file } => format!("{file}.gone"),
            });
            self.run_log.observe(Observation::TailLost { member: self.number });
        }
    }

    /// Undoes the fault after the member has refused to start.
    pub(super) fn undo_corruption(&self) {
        let Some(fault) = self.tail.lock().expect("one thread").fault.take() else { return };
        match &fault {
            // Flipping the same bits again would be wrong: a write of the killed process may have landed since.
            Fault::Changed { file, offset, original } => self.disk.restore_bytes(file, *offset, original),
            Fault::Deleted { file } => self.disk.move_file(&format!("{file}.gone"), file),
        }
        let (Fault::Changed { file, .. } | Fault::Deleted { file }) = &fault;
        self.disk.mark_repaired(file);
    }
}

/// Returns the segment and the offset up to which the end file says that the WAL is durable.
pub(crate) fn recorded_end(disk: &SimDisk) -> Option<(u32, u64)> {
    let bytes = disk.peek(END_FILE, DURABLE_END_AT, 8).filter(|_| disk.is_durable(END_FILE, DURABLE_END_AT, 8))?;
    let segment = bytes.first_chunk()?;
    let offset = bytes.last_chunk()?;
    Some((u32::from_le_bytes(*segment), u32::from_le_bytes(*offset).into()))
}
