//! A cluster whose members run the server's own code on simulated machines.
//!
//! - [`members`] starts, kills, pauses and restarts the members.
//! - [`builds`] starts either the current server or that of the previous release.
//! - [`observer`] turns the events that a member reports into observations for the checkers.
//! - [`resources`] compares what a member holds with what is due.
//! - `contacts` tracks recent network traffic, to tell whether a leader has a reason to refuse a new member.

pub mod builds;
mod contacts;
pub(crate) mod gateway;
pub mod inspection;
pub mod limits;
pub mod members;
pub mod observer;
pub mod resources;
