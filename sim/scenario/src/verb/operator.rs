//! The arguments of the step with which an operator acts on a cluster, whether or not the manual allows it at that moment.

use crate::field::words;
use crate::section::{needed, section};
use crate::time::Nanos;

words! {
    /// An action of an operator, or a fault. An action that changes a machine's directory or flags restarts its member, and
    /// keeps the previous directory.
    pub enum OperatorAction, "operator action" {
        /// The members are shut down, are killed or lose power.
        Stop = "stop",
        /// The members restart without `--force-new-cluster`.
        Start = "start",
        /// The members restart with the flags of their last start.
        Reboot = "reboot",
        /// The machines are cut off from the others.
        Isolate = "isolate",
        /// The machines lose messages and have slow disks.
        Degrade = "degrade",
        /// All faults of networks and disks end.
        Heal = "heal",
        /// A snapshot file is saved from each member.
        Backup = "backup",
        /// The newest snapshot file is restored, for a cluster of all machines.
        Restore = "restore",
        /// Each machine restores a random snapshot file, for a cluster of all machines.
        RestoreAnyFile = "restore-any-file",
        /// The newest snapshot file is restored, for a cluster of only these machines.
        RestoreSubset = "restore-subset",
        /// The members start with `--force-new-cluster`.
        Force = "force",
        /// The members start with `--force-new-cluster` and its override.
        ForceUnchecked = "force-unchecked",
        /// The members start on empty directories, with the flags of the first bootstrap.
        EmptyDirectory = "empty-directory",
        /// The members start on a directory that their machine had earlier, which may belong to another cluster.
        OldDirectory = "old-directory",
        /// The members start on a copy of the directory of another running member.
        CopiedDirectory = "copied-directory",
        /// A majority of the first machine's cluster is rolled back to copies of its directories, and the others return later.
        RollBack = "roll-back",
        /// The members start on empty directories with `--replace`.
        Replace = "replace",
        /// The machines are added to a running cluster that does not list them.
        Add = "add",
        /// A spare machine starts a cluster from a snapshot file, or from a copy of the first machine's directory.
        Rehearse = "rehearse",
        /// The members start after `evenkeel util resume`.
        Resume = "resume",
    }
}

section! {
    /// The arguments of `operate`. Steps that start before their predecessor has ended wait for it, and share its cluster.
    OperateSpec => Operate, "the step `operate`" {
        /// What happens.
        action: OperatorAction = needed(),
        /// The first affected machine, counted from 1. The first machine follows the last.
        machine: u64 = Some(1),
        /// The number of consecutive machines that are affected.
        count: u64 = Some(1),
        /// Whether a restore uses `etcdutl`, which keeps the cluster ID.
        etcdutl: bool = Some(false),
        /// Whether the cluster has five machines instead of three. Only the first step decides this.
        five: bool = Some(false),
        /// How long the clients keep running before the next action.
        wait: Nanos = Some(Nanos::from_secs(3)),
    }
}
