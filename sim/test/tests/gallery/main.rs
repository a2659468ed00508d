//! Twelve bugs that real programs had with etcd, each as a small program that is either wrong or fixed, and the tests of
//! the harness itself. They need the simulator, so `scripts/gallery` runs them.
//!
//! No program has a scenario. The wrong one must fail under the default random faults, and the fixed one must pass
//! without a warning.
#![allow(clippy::disallowed_methods, reason = "the harness simulates the clock, and its tests use real files")]

mod harness;
mod support;

mod broken_watch;
mod compacted_watch;
mod expired_token;
mod expired_waiter;
mod late_write;
mod leaderless_member;
mod list_then_watch;
mod mixed_pages;
mod registration;
mod repeated_write;
mod silent_watch;
mod stale_member;

use evenkeel_test::Sim;

/// The seeds of a fixed program. `scripts/check-long` runs more.
const FIXED_SEEDS: u64 = 10;

/// Requires that a wrong program fails `check`, and that the failure names the instance, the call and the key.
fn must_fail(sim: Sim, check: &str, [instance, call, key]: [&str; 3]) {
    // Shrinking must finish, or the number of steps would depend on the machine's speed.
    let failure = sim.shrink_time(std::time::Duration::from_secs(600)).try_run().expect_err("the program is wrong");
    println!("{failure}");
    assert_eq!(failure.check, check);
    for name in [instance, call, key] {
        assert!(failure.message.contains(name), "the message does not name {name:?}");
    }
    assert!(failure.message.split(". ").count() <= 5, "the message has more than five sentences");
    assert!((1..=3).contains(&failure.steps), "{} steps remain after shrinking", failure.steps);
}

macro_rules! gallery {
    ($($program:ident: $check:literal, $names:expr;)*) => {
        mod wrong {$(
            #[test]
            #[ignore = "needs the simulator: run scripts/gallery"]
            fn $program() {
                super::must_fail(super::$program::sim(false).seeds(0..100), $check, $names);
            }
        )*}
        mod fixed {$(
            #[test]
            #[ignore = "needs the simulator: run scripts/gallery"]
            fn $program() {
                super::$program::sim(true).seeds(0..super::FIXED_SEEDS).strict().run();
            }
        )*}
    };
}

gallery! {
    late_write: "acts_as", ["scheduler", "`put", "`state/"];
    expired_waiter: "acts_as", ["worker", "`txn", "`state/"];
    registration: "present", ["service", "lease", "`services/"];
    broken_watch: "view", ["cache", "watch on", "`routes/"];
    list_then_watch: "view", ["cache", "watch on", "`routes/"];
    mixed_pages: "view", ["cache", "`get", "`routes/"];
    silent_watch: "view", ["cache", "watch on", "`routes/"];
    compacted_watch: "view", ["cache", "watch on", "`routes/"];
    leaderless_member: "view", ["cache", "watch on", "`routes/"];
    expired_token: "view", ["cache", "watch on", "`routes/"];
    repeated_write: "once", ["producer", "`put", "`jobs/"];
    stale_member: "always", ["agent", "`get", "`leader`"];
}
