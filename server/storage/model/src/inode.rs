//! One file: its cached image, its durable image, and the changes that are cached but not yet durable.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;

use super::image::Image;

/// The unit that reaches the disk atomically. A crash can tear a write at these boundaries.
pub(super) const SECTOR_BYTES: u64 = 512;

/// A change of a file's bytes.
#[derive(Clone, Debug)]
pub(super) enum Change {
    /// A write at `offset`. It reaches the disk at `lands_at`, which equals `offset` unless the write is misdirected.
    Write { offset: u64, lands_at: u64, data: Bytes },
    /// A truncation or an extension.
    SetLen(u64),
}

impl Change {
    /// Applies the change to the cached image.
    pub fn show(&self, view: &mut Image) {
        match self {
            Change::Write { offset, data, .. } => view.write(*offset, data),
            Change::SetLen(len) => view.set_len(*len),
        }
    }

    /// Applies the change to the durable image.
    pub fn land(&self, durable: &mut Image) {
        match self {
            Change::Write { lands_at, data, .. } => durable.write(*lands_at, data),
            Change::SetLen(len) => durable.set_len(*len),
        }
    }

    /// Returns the range that a write covers in the durable image.
    fn landed(&self) -> Option<Range<u64>> {
        match self {
            Change::Write { lands_at, data, .. } => Some(*lands_at..*lands_at + data.len() as u64),
            Change::SetLen(_) => None,
        }
    }

    /// Applies only those sectors to the durable image for which `keep` returns true. Returns whether any was omitted.
    pub fn land_torn(&self, durable: &mut Image, mut keep: impl FnMut() -> bool) -> bool {
        let Change::Write { lands_at, data, .. } = self else {
            self.land(durable);
            return false;
        };
        let mut at = 0;
        let mut torn = false;
        while at < data.len() {
            let place = lands_at + at as u64;
            let count = ((SECTOR_BYTES - place % SECTOR_BYTES) as usize).min(data.len() - at);
            if keep() {
                durable.write(place, &data[at..at + count]);
            } else {
                torn = true;
            }
            at += count;
        }
        torn
    }

    fn touches(&self, range: &Range<u64>) -> bool {
        match self {
            Change::Write { offset, data, .. } => *offset < range.end && range.start < *offset + data.len() as u64,
            Change::SetLen(len) => *len < range.end,
        }
    }
}

/// A change with its sequence number among all changes of the disk.
#[derive(Clone, Debug)]
pub(super) struct Op {
    pub seq: u64,
    pub change: Change,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Inode {
    pub durable: Image,
    pub view: Image,
    pub pending: VecDeque<Op>,
    /// The offset of the last write that was neither all zeros nor a trailer. Data before it counts as older.
    pub last_write: u64,
    /// The images may differ even if nothing is pending, because a sync failed or a write was misdirected.
    pub astray: bool,
    pub handles: u32,
    /// The time at which the writeback of its last write ends.
    pub written_at: Duration,
}

impl Inode {
    pub fn change(&mut self, seq: u64, change: Change) {
        change.show(&mut self.view);
        self.pending.push_back(Op { seq, change });
    }

    /// Makes everything up to `upto` durable.
    pub fn sync(&mut self, upto: u64) {
        while let Some(op) = self.pending.pop_front_if(|op| op.seq <= upto) {
            op.change.land(&mut self.durable);
            op.change.landed().into_iter().for_each(|range| self.durable.share(&self.view, range));
        }
    }

    /// Discards the pending changes up to `upto` without making them durable, as a failed sync does.
    pub fn forget(&mut self, upto: u64) {
        while self.pending.pop_front_if(|op| op.seq <= upto).is_some() {
            self.astray = true;
        }
    }

    /// Returns whether all of `range` would be read back unchanged after any power loss.
    pub fn is_durable(&self, range: Range<u64>) -> bool {
        if self.durable.len() < range.end || self.pending.iter().any(|op| op.change.touches(&range)) {
            return false;
        }
        !self.astray || self.durable.same(&self.view, range)
    }
}
