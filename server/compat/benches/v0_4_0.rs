//! The frozen program of release 0.4.0, which is commit ccd8270. It is type-checked, but never run.
#![cfg(not(madsim))]

#[macro_use]
mod api;
mod since_0_1;
mod since_0_2;
mod since_0_3;
mod since_0_4;
