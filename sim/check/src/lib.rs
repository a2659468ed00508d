//! Checkers that verify the safety and liveness of a cluster while a test run is in progress.
//!
//! The simulator reports every event as an [`Observation`], in the order of simulated time. [`Checkers`] passes the
//! observations to the checkers and collects their [`Violation`]s. (In identifiers, *oracle* means checker.)
//!
//! *Black-box* observations are those that clients and the test environment can make, such as requests and responses.
//! *White-box* observations are reports from inside a member, on which [`raft`], [`state_hash`] and [`durability`] depend.
//! White-box checking can be switched off with [`Config::black_box_only`].
//!
//! The crate is deterministic. It uses no clock, randomness, I/O or randomly seeded hashing, so the same observations
//! always give the same result. Memory use is dominated by the writes that have not been compacted, about 200 bytes
//! each.
//!
//! | Module | Property that it checks |
//! |---|---|
//! | [`linearizable`] | Operations are strictly serializable, in revision order. |
//! | [`watch`] | Watches are ordered, unique, atomic, reliable, resumable, bookmarkable and live. |
//! | [`lease`] | A lease expires neither early nor late, and its keys are deleted with it. |
//! | [`access`] | A request succeeds or is denied according to the user's permissions at that revision. |
//! | [`rejections`] | Every error that a client receives has a cause, and the quota rejects what it must. |
//! | [`locks`] | Locks and elections are exclusive and make progress, and a session ends before its lease does. |
//! | [`backup`] | A cluster restored from a backup has the same data as the original. |
//! | [`raft`] | Raft's safety properties hold, such as election safety, log matching and leader completeness. |
//! | [`state_hash`] | All members have the same state at the same applied index. |
//! | [`headers`] | Response headers carry the member's own ID and a term that does not decrease. |
//! | [`hash_kv`] | All members return the same HashKV result for the same revision history. |
//! | [`durability`] | A member sends a vote, acknowledgement or response only after the state behind it is durable. |
//! | [`availability`] | The cluster serves requests again within a bounded time after all faults are healed. |
//!
//! A check leaves an observation unjudged only through [`excuses`].
//!
//! [`program`] checks a user's program instead of the cluster, from the recorded history of a run.
//!
//! [`configurations`] tracks cluster membership for the checkers that need it. [`wgl`] is a general linearizability
//! checker against which the tests cross-check [`linearizable`].

pub mod access;
pub mod audit;
pub mod availability;
pub mod backup;
pub mod catch_up;
pub mod configurations;
pub mod durability;
pub mod excuses;
pub mod hash_kv;
pub mod headers;
pub mod history;
pub mod ids;
pub mod lease;
// The simulated operator's checker, which is internal to the simulator.
#[doc(hidden)]
pub mod lineage;
pub mod linearizable;
// The excuses of the simulator's liveness check, which are internal to the simulator.
#[doc(hidden)]
pub mod liveness;
pub mod locks;
pub mod model;
pub mod observation;
pub mod program;
pub mod raft;
pub mod read_quorum;
pub mod rejections;
pub mod state_hash;
pub mod suite;
mod tail;
pub mod violation;
pub mod watch;
pub mod wgl;

#[doc(hidden)]
pub use durability as ledger;

pub use ids::*;
pub use observation::Observation;
#[doc(hidden)]
pub use suite::Oracles;
pub use suite::{Checkers, Config, Finish, Rollback};
pub use violation::{Related, Verdict, Violation};
