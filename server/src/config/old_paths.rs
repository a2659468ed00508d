//! The paths under which release 0.2 exported items that have moved.

#[doc(hidden)]
pub mod care {
    pub use crate::config::capacity::Capacity;
    pub use crate::config::checks::Checks;
}
