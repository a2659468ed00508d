//! Corrupts a member's checkpoints, so that it must rejoin the cluster automatically under a new ID.
//!
//! That needs a leader, and a torn write on another member can block the election. If the member gives up, the operator follows the
//! manual and replaces it with `--replace`.

use evenkeel_raft::NodeId;

use super::{SimCluster, SimHost};
use crate::cluster::{Cluster, Host, Machine};

/// The state of a member whose checkpoints were corrupted.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Rejoin {
    /// The member is to rejoin automatically, or has done so.
    Automatic,
    /// The member or the operator has given up, so the next process replaces the member.
    Abandoned,
}

impl SimHost {
    /// Returns whether the member is to rejoin, or has rejoined, with this disk.
    pub fn rejoins(&self) -> bool {
        self.rejoin.lock().expect("one thread").is_some()
    }
}

impl SimCluster {
    /// Returns false if the member could not rejoin: it does so only once, and only as a listed voter.
    pub(super) fn corrupt_checkpoints(&self, number: u64) -> bool {
        let machine = self.machine(number);
        let id = self.names.id(number);
        let checkpoints: Vec<_> =
            machine.disk.files().into_iter().filter(|(path, _)| path.ends_with(".ckpt")).collect();
        let is_listed = self.names.configuration().voters.contains(&NodeId(id)) && !self.names.may_change();
        if checkpoints.is_empty() || !is_listed || machine.rejoins() {
            return false;
        }
        checkpoints.iter().for_each(|(path, len)| _ = machine.disk.rot(path, len - 1, 0xff));
        *machine.rejoin.lock().expect("one thread") = Some(Rejoin::Automatic);
        machine.observer.forget_restored();
        self.will_join(number);
        true
    }

    /// Gives up a rejoin that is unfinished while there is no leader. Returns whether there was one.
    pub(super) fn abandon_blocked_rejoin(&self, number: u64) -> bool {
        let machine = self.machine(number);
        let is_blocked = machine.rejoins() && !machine.has_data() && self.leader().is_none();
        if is_blocked {
            *machine.rejoin.lock().expect("one thread") = Some(Rejoin::Abandoned);
        }
        is_blocked
    }

    pub(super) fn replace_if_abandoned(&self, machine: &Machine<SimHost>) {
        let rejoin = *machine.rejoin.lock().expect("one thread");
        if rejoin == Some(Rejoin::Abandoned) && !machine.has_data() {
            self.will_replace(machine.number);
        }
    }
}
