//! The modes that print their own reports. Each has its own option or command.

pub mod backup;
pub mod large_store;
pub mod load;
pub mod memory_pressure;
pub mod on_call;
pub mod scale;
mod slow_clients;
pub mod sustained;
