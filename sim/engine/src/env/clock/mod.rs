//! A member's simulated clocks, with drift and wall-clock jumps.
//!
//! Drift affects both clocks and every sleep, as an inaccurate oscillator would. The monotonic clock never goes
//! backwards and never jumps. The clocks belong to the machine, so they keep running while its process is dead or
//! paused.

mod reading;
#[cfg(madsim)]
mod sim_clock;

pub use reading::Reading;
#[cfg(madsim)]
pub(crate) use sim_clock::RunClock;
#[cfg(madsim)]
pub use sim_clock::SimClock;
