//! The simulated network.
//!
//! When a member sends a message, the network decides its latency and whether it is lost, duplicated or reordered. Each
//! choice is drawn under a label for the directed link and the message kind (`net/n1>n3/raft.append`), so a fault on
//! one link does not change the choices on the others. Messages on the same link and lane arrive in order unless they
//! are chosen for reordering. Heartbeats and votes do not queue behind entries, and entries do not queue behind Raft
//! snapshots. A message in flight is dropped if its receiver's process dies.
//!
//! If a link has a limited bandwidth, a message first waits for the earlier bytes of its stream, and then takes time
//! according to its size. As in the real transport, entries and Raft snapshots then share one stream.
//!
//! - [`Rule`] is a fault on a link. Rules are added and removed during the run.
//! - [`Router`] holds the links and the messages in flight. It does no I/O, and the caller passes in the time.
//! - `SimNet` implements the server's `Network` trait with a switchboard (only under `--cfg madsim`).
//! - `Streams` simulates client connections, which carry bytes and have their own faults (only under `--cfg madsim`).
//!
//! By default, connections between members are not modelled. A healed link works immediately, and a broken link is reported
//! only as [`Router::send`] describes. `SimNet::plug_transport` runs the server's peer transport over `Streams` instead.
//!
//! The simulator does not use madsim's network, because that network cannot distinguish message kinds, and its
//! connections can take ten seconds to notice that a link has healed.

mod bottleneck;
mod counters;
mod link;
#[cfg(madsim)]
mod pipe;
mod router;
mod rule;
#[cfg(madsim)]
mod sim_net;
#[cfg(madsim)]
mod streams;
#[cfg(test)]
mod tests;
#[cfg(madsim)]
mod wires;

pub use counters::{Counters, KindCounters};
pub use router::{Arrival, Delivery, End, Incarnation, Path, Router, Segment};
pub use rule::{ClientFault, Effect, Kinds, Quality, Rule, RuleId, Side};
#[cfg(madsim)]
pub use sim_net::{NetEvent, SimNet};
#[cfg(madsim)]
pub use streams::Streams;
