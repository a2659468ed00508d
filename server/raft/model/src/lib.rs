//! A bounded model checker for the production Raft implementation.
//!
//! It does not check an abstract model of Raft. Each member of a [`World`](world::World) is an [`evenkeel_raft::Raft`],
//! the code that the server runs, with a disk and a network that behave as badly as the caller's contract allows. A
//! [`Scope`](scope::Scope) bounds the number of members, campaigns, proposals, crashes and so on. [`explore`] visits
//! every state within those bounds, breadth first, and checks the properties in [`history`]. Nearly all consensus bugs
//! show with a few members and faults. The random schedules in `tests/it/properties.rs` of `evenkeel-raft` cover larger
//! cases.
//!
//! # Why not `stateright`
//!
//! `stateright` does the same search, but compares and hashes each state as a whole. Here a step changes only one
//! member, and states share the other members and their fingerprints. The network's fingerprint is a sum over its
//! links. Irrelevant differences, such as write sequence numbers, the RNG and responses from past terms, are removed
//! before hashing. A step therefore costs one clone and one hash of a single member, and this crate needs no external
//! dependency. Unlike `stateright`, it has no liveness checking over cycles ([`recover`] is the substitute), no web
//! interface and no parallel search, although separate scopes run in parallel.
//!
//! # State space reductions, and why they are sound
//!
//! - *Message loss is not a step.* A delivery may drop the earlier messages on its link.
//! - *A crash and restart is one step.* A member that is down is equivalent to one that receives no messages.
//! - *The first candidate is n1, and the next member to act is n2.* Until then, the members are interchangeable. No
//!   further symmetry is used, because member IDs are keys of ordered sets and would have to be renamed in every
//!   container of the Raft state.
//! - *A step that changes nothing is skipped.* The same state with a larger budget has already been visited.
//! - *Time is a set of events.* A follower's election timeout expires, its leader lease expires, or a leader's clock
//!   ticks. No other ticks are counted.
//!
//! # What is not covered
//!
//! The search does not cover several inputs before one `take_ready`, or an applied index that lags behind the delivered
//! entries. `tests/it/properties.rs` of `evenkeel-raft` does both to a single member with random inputs, but checks only
//! that nothing panics and nothing is delivered twice. Its clusters, like those here, process the output after each
//! input and apply entries immediately. The simulator covers clusters in which some state machines lag, because each
//! member there has its own apply task and disk. Within Raft, the applied index only limits log compaction (`Compact`).

pub mod explore;
pub mod hash;
pub mod history;
pub mod member;
pub mod network;
pub mod recover;
pub mod scope;
pub mod scopes;
pub mod search;
pub mod show;
pub mod world;
