//! The production implementations of the environment's traits. The peer network is in `ports::peers`.

pub mod clock;
pub mod emfile_retry_disk;
pub mod files;
mod jwt_keys;
pub mod secrets;

// The paths under which release 0.1 exported these types.
#[doc(hidden)]
pub use crate::ports::peers::RealNetwork;
#[doc(hidden)]
pub use clock::RealClock;
