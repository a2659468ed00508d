//! The core from outside: against scripts of frames, the `h2` crate, floods, and itself.
#![cfg(not(madsim))]

mod costs;
mod floods;
mod grpc;
mod other_end;
mod scripts;
mod wire;
