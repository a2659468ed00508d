//! Collects what happens in a run and passes it to the trace, the checkers and the scenario's expressions.
//!
//! - [`run_log`] receives every event. [`event_index`] lets expressions look events up by time and by name.
//! - [`status`] tracks each member's state, and [`names`] maps member IDs to the names n1, n2 and so on.
//! - [`timeline`] counts appends, fsyncs and snapshots over time.
//! - [`stats`] measures the progress and latency of clients, and [`coverage`] records what a run has reached.
//! - [`api`] records the RPCs and fields in use, and `copies` compares copies of the state with their source.
//! - [`divergence`] tracks a member whose state was made to diverge, and [`lock_waiters`] the proposals of clients that wait for a lock.
//! - `traffic` checks the messages between members, which `message_peek` decodes in part.
//! - `failpoints` tracks the steps that wait for a failpoint and the members that are paused at one.
//! - [`server_log`] copies the members' log messages into the trace, and `audit_log` passes their audit records to the checkers.
//! - [`trace_text`] and [`ops_text`] format requests, responses and messages for traces.

pub mod api;
#[cfg(madsim)]
pub mod audit_log;
#[cfg(madsim)]
pub mod copies;
pub mod coverage;
pub mod divergence;
pub mod event_index;
pub(crate) mod failpoints;
pub mod lock_waiters;
#[cfg(any(madsim, test))]
pub mod message_peek;
pub mod names;
pub mod ops_text;
pub mod run_log;
#[cfg(madsim)]
pub mod scrape;
pub mod server_log;
pub mod stats;
pub mod status;
pub mod timeline;
pub mod trace_text;
#[cfg(madsim)]
pub mod traffic;
