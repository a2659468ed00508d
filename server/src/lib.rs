//! The Evenkeel server as a library.
//!
//! [`serve`] is the only entry point, for both the binary and the simulator. It takes a configuration and an environment
//! ([`env::Env`]) and accesses the outside world only through them.
//!
//! The modules that are hidden from this documentation are internal and may change in any release. `docs/releases.md`
//! defines the public API.

// The code is in a package of its own, so that the command line can be a third one, with another optimization level.
#[doc(inline)]
pub use evenkeel_server::*;
