//! Decides whether a member bootstraps, joins, adopts an incarnation, refuses to start or stops.
//!
//! Cluster IDs and member IDs are derived from flags, so several *histories* can have the same ones. Each bootstrap, restore
//! and forced recovery therefore begins an *incarnation* ([`Record`]), and members of different ones refuse each other.
//!
//! This crate does no I/O and has no clock or randomness. Its inputs are the directory, the flags and the peers' responses.
//! Begin with [`table`], which has all transitions. The other modules make the checks that it names:
//!
//! - [`empty`]: whether an empty directory may bootstrap a cluster, or take an ID in a running one.
//! - [`recovery`]: whether a recovery may begin.
//! - [`peer`]: what a response means for a running member, and what it responds itself.
//! - [`founders`]: how founders that began with different releases find together.
//!
//! [`responses`] has what they conclude from several responses, and [`Refusal`] what they tell the operator.
//!
//! In operation, the rules have these effects:
//!
//! A member asks its peers when it starts, and asks silent ones every two election timeouts. It exits if one was forced
//! from its incarnation, or was restored from it and has had a leader. Each refusal counts in
//! `evenkeel_incarnation_mismatches_total`. A member that was restored alone also waits while members that its file
//! does not list call it.
//!
//! A member without entries exits if a peer with the data of another history lists its URL, and its next start treats
//! the directory as empty. With `--initial-cluster-state existing`, an empty member can join a restored one that has no
//! quorum without it.
//!
//! Members with an unknown incarnation already refuse those that release 0.4.0 or later has bootstrapped, restored or
//! forced. A rollback and an export keep the incarnation.
//!
//! `docs/mistakes.md` lists what the rules cannot prevent. These cases are rarer:
//!
//! - An empty member whose flags name no peer listens for only 350 ms if it advertises the loopback address that it listens
//!   on, without TLS.
//! - A restore refuses the old members without stopping them if its file comes from etcd, from a release before 0.4.0, or
//!   from before the cluster's last restore or forced recovery.
//! - A restored member does not wait for the old cluster if its machine joined after the file was saved, or if the only old
//!   members that it reaches have missed a `member update`. Nor does one with restored peers, if neither the file nor its flags
//!   name a running old member.
//! - If a started member is updated to the URL of a running rehearsal, a member that restarts before the move takes the
//!   rehearsal for a recovery, and stops.
//! - Members that restore the same file with the same flags form one incarnation, unless a peer knows an earlier directory of
//!   one of them.
//! - A backup that is copied over a directory counts as a rollback if it replaces every file.

pub mod address;
pub mod empty;
pub mod founders;
pub mod peer;
mod record;
pub mod recovery;
pub mod refusal;
pub mod responses;
pub mod table;

pub use record::Record;
pub use refusal::Refusal;

/// The identity of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ids {
    /// The cluster ID.
    pub cluster: u64,
    /// The member ID.
    pub member: u64,
}

/// The outcome of one round of queries before a start, unless the start is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The member starts.
    Start,
    /// The member asks again.
    Wait,
}
