//! Corrupts a member's checkpoints, so that it must rejoin the cluster automatically under a new ID.
//!
//! That needs a leader. If the member gives up before the cluster has begun to replace it, the fault is undone, as if an
//! operator had restored a good copy of the files. Otherwise a torn write on another member could block elections forever.

use evenkeel_raft::NodeId;

use super::{SimCluster, SimHost};
use crate::cluster::{Cluster, Machine};

/// An injected corruption.
pub(super) struct Rejoin {
    /// The ID of the corrupt member.
    id: u64,
    /// The files and offsets of the flipped bits.
    flipped: Vec<(String, u64)>,
    /// Whether a process has refused to start since.
    pub has_failed: bool,
}

impl SimHost {
    /// Returns whether the member is to rejoin, or has rejoined, with this disk.
    pub fn rejoins(&self) -> bool {
        self.rejoin.lock().expect("one thread").is_some()
    }

    fn flip(&self, bits: &[(String, u64)]) {
        bits.iter().for_each(|(path, offset)| _ = self.disk.rot(path, *offset, 1));
    }
}

impl SimCluster {
    /// Returns false if the member could not rejoin: it does so only once, and only as a listed voter.
    pub(super) fn corrupt_checkpoints(&self, number: u64) -> bool {
        let (machine, id) = (self.machine(number), self.names.id(number));
        let checkpoints = machine.disk.files().into_iter().filter(|(path, _)| path.ends_with(".ckpt"));
        let flipped: Vec<_> = checkpoints.map(|(path, len)| (path, len - 1)).collect();
        let is_listed = self.names.configuration().voters.contains(&NodeId(id)) && !self.names.may_change();
        if flipped.is_empty() || !is_listed || machine.rejoins() {
            return false;
        }
        machine.flip(&flipped);
        *machine.rejoin.lock().expect("one thread") = Some(Rejoin { id, flipped, has_failed: false });
        machine.observer.forget_restored();
        self.will_join(number);
        true
    }

    pub(super) fn undo_failed_rejoin(&self, machine: &Machine<SimHost>) {
        let has_failed = |rejoin: &mut Rejoin| rejoin.has_failed && rejoin.id == self.names.id(machine.number);
        if let Some(rejoin) = machine.rejoin.lock().expect("one thread").take_if(has_failed) {
            machine.flip(&rejoin.flipped);
        }
    }
}
