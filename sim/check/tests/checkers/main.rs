//! Tests of the checkers: valid histories pass, and invalid ones are reported.

mod access;
mod availability;
mod bench;
mod black_box;
mod corrupt;
mod cross_check;
mod durability;
mod excuses;
mod headers;
mod lease;
mod linearizable;
mod liveness;
mod locks;
mod program;
mod raft;
mod rejections;
mod rules;
mod suite;
mod watch;
mod world;
