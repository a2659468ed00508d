//! The tasks that an entry passes.

pub mod apply;
pub mod driver;
mod first_ticks;
pub mod log;
mod parking;
pub mod places;
mod reads;
mod retention;
