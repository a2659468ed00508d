//! The production implementations of the environment's traits. The peer network is in `ports::peers`.

pub mod clock;
pub mod emfile_retry_disk;
pub mod files;
mod jwt_keys;
pub mod secrets;
