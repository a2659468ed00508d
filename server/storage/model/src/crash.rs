//! Simulates process crashes and power loss.

use std::collections::BTreeMap;
use std::time::Duration;

use super::Choice;
use super::inode::Inode;
use super::names::Ino;
use super::store::Store;

/// How a member went down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Crash {
    /// The process died. The page cache survives, and with it every write.
    Kill,
    /// The power failed. The field says which unsynced changes survive.
    PowerLoss(Keep),
}

/// Which unsynced changes survive a power loss.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keep {
    /// All changes survive.
    Everything,
    /// No change survives.
    Nothing,
    /// The oldest changes across the whole disk survive. The last of them may be torn.
    Prefix,
    /// Each change is independently lost, kept or torn.
    Subset,
    /// One of `Nothing`, `Prefix` and `Subset`, chosen at random.
    Drawn,
}

/// The effects of a crash.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CrashReport {
    /// The number of unsynced changes to files and directories. All of them survive a process crash.
    pub pending: usize,
    /// How many of the pending changes survived, including torn ones.
    pub kept: usize,
    /// How many of the surviving changes were torn.
    pub torn: usize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Fate {
    Lost,
    Kept,
    Torn,
}

impl Store {
    /// Crashes the disk's machine. All existing handles become invalid.
    pub fn crash(&mut self, now: Duration, crash: Crash) -> CrashReport {
        self.settle(now);
        self.new_epoch();
        let mut seqs: Vec<u64> = self.names.pending_seqs().collect();
        seqs.extend(self.inodes.values().flat_map(|inode| inode.pending.iter().map(|op| op.seq)));
        seqs.sort_unstable();
        let mut report = CrashReport { pending: seqs.len(), ..CrashReport::default() };
        let Crash::PowerLoss(keep) = crash else {
            report.kept = report.pending;
            return report;
        };

        self.abandon_writeback();
        let fates = self.draw_fates(keep, seqs);
        let mut inodes = std::mem::take(&mut self.inodes);
        for inode in inodes.values_mut() {
            self.land(inode, &fates, &mut report);
        }
        self.inodes = inodes;
        report.kept = fates.values().filter(|fate| **fate != Fate::Lost).count();
        self.names.lose_power(|seq| fates[&seq] != Fate::Lost);
        let named: Vec<Ino> = self.names.files().map(|(_, ino)| ino).collect();
        self.inodes.retain(|ino, _| named.contains(ino));
        self.in_flight.clear();
        report
    }

    fn draw_fates(&self, keep: Keep, seqs: Vec<u64>) -> BTreeMap<u64, Fate> {
        let choices = &self.choices;
        let keep = match keep {
            Keep::Drawn => [Keep::Nothing, Keep::Prefix, Keep::Subset][choices.below(Choice::Keep, 3) as usize],
            chosen => chosen,
        };
        match keep {
            Keep::Everything => seqs.into_iter().map(|seq| (seq, Fate::Kept)).collect(),
            Keep::Nothing => seqs.into_iter().map(|seq| (seq, Fate::Lost)).collect(),
            Keep::Prefix => {
                let kept = choices.below(Choice::Prefix, seqs.len() as u64 + 1) as usize;
                let torn = choices.chance(Choice::Tear, 0.5);
                let fate = |rank: usize| match rank + 1 {
                    next if next == kept && torn => Fate::Torn,
                    next if next <= kept => Fate::Kept,
                    _ => Fate::Lost,
                };
                seqs.into_iter().enumerate().map(|(rank, seq)| (seq, fate(rank))).collect()
            }
            Keep::Subset => {
                let fate = || [Fate::Lost, Fate::Kept, Fate::Torn][choices.below(Choice::Op, 3) as usize];
                seqs.into_iter().map(|seq| (seq, fate())).collect()
            }
            Keep::Drawn => unreachable!("was drawn above"),
        }
    }

    fn land(&self, inode: &mut Inode, fates: &BTreeMap<u64, Fate>, report: &mut CrashReport) {
        for op in std::mem::take(&mut inode.pending) {
            match fates[&op.seq] {
                Fate::Lost => {}
                Fate::Kept => op.change.land(&mut inode.durable),
                Fate::Torn => {
                    let keep = || self.choices.keeps_sector();
                    report.torn += usize::from(op.change.land_torn(&mut inode.durable, keep));
                }
            }
        }
        inode.view = inode.durable.clone();
        inode.last_write = 0; // It is unknown which surviving write was the last.
        inode.astray = false;
        inode.handles = 0;
    }
}
