//! The `evenkeel` binary. The program is in `evenkeel-cli`, so a new commit recompiles only this file.

#[cfg(not(madsim))]
mod allocator;

#[cfg(not(madsim))]
fn main() -> std::process::ExitCode {
    let commit = evenkeel_commit::commit!();
    let is_optimized = env!("OPT_LEVEL") != "0";
    evenkeel_cli::main(evenkeel_cli::Build { commit, is_optimized })
}

/// The simulator links the library, so this binary has no use in a simulation build.
#[cfg(madsim)]
fn main() {
    eprintln!("this evenkeel was built for simulation (--cfg madsim): use `cargo sim`, or build it without that flag");
    std::process::exit(2);
}
