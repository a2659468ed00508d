//! Black-box tests of the HTTP/2 crate: against frame scripts, the `h2` crate, floods, and its own other endpoint.
#![cfg(not(madsim))]

mod costs;
mod floods;
mod grpc;
mod other_end;
mod passive;
mod scripts;
mod vectored;
mod wire;
