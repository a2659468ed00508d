//! The clock and timers of a run. They use simulated time under `--cfg madsim`, and real time otherwise.

#[cfg(not(madsim))]
mod actual;
#[cfg(madsim)]
mod simulated;

#[cfg(not(madsim))]
pub use actual::{Alarm, Time};
#[cfg(madsim)]
pub use simulated::{Alarm, SimTime, SimTime as Time};
