//! The frozen program of release 0.3.0, which is commit aabe6eb. It is type-checked, but never run.
#![cfg(not(madsim))]

#[macro_use]
mod api;
mod since_0_1;
mod since_0_2;
mod since_0_3;
