//! The function on which `cargo sim-gdb` sets its breakpoint.

/// Does nothing. It is called at the moment that `sim inspect` was asked for, and at a panic.
#[inline(never)]
pub fn stop_here() {
    std::hint::black_box(());
}
