//! The event log of a run, and the 128-bit hash chain over it.
//!
//! Everything that happens in a run is recorded as an event with a time, a kind and a few named values. Two runs are
//! considered identical if and only if their chains are equal. If they differ, a checkpoint every 1,024 events locates
//! the divergence, and the [`Marks`] stored in a repro file narrow it down further. The recorder keeps the most recent
//! events for failure reports and a requested window of events as text. It can also write all events to a trace file,
//! one JSON object per line. Without those options, an event costs only its encoding and a few multiplications.
//!
//! A trace line looks like `{"n":17,"at_ns":1500000,"event":"send","from":1,…}`. `n` counts from 0, and the event's
//! values follow by name. An event may also have `"detail":{…}`, which helps a reader but is not hashed. The lines
//! between events are *asides*, such as `{"n":17,"at_ns":1500000,"aside":"committed","detail":{…}}`. They are neither
//! counted nor hashed, so the chain is the same with and without a trace.
//!
//! The hash never depends on field names, memory addresses or the machine's byte order.

mod hash;
mod marks;
mod recorder;
mod value;

pub use hash::{Chain, Hash128};
pub use marks::Marks;
pub use recorder::{CHECKPOINT_EVENTS, ChainSummary, Recorder, RecorderOptions, Window, moment};
pub use value::{Field, Value};
