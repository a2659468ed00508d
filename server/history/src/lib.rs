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
