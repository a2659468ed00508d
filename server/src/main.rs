//! The `evenkeel` binary. The `process` module handles flags, logging, signals and shutdown.

/// The simulator links the library, so this binary has no use in a simulation build.
#[cfg(madsim)]
fn main() {
    eprintln!("this evenkeel was built for simulation (--cfg madsim): use `cargo sim`, or build it without that flag");
    std::process::exit(2);
}

#[cfg(not(madsim))]
mod process;

#[cfg(not(madsim))]
fn main() -> std::process::ExitCode {
    process::main()
}
