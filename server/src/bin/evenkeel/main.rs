//! The `evenkeel` binary.
//!
//! The modules form layers, and each imports only from the layers below it. From the top: `server`, which runs a member,
//! and `commands`, the subcommands; `discovery`, `import_staging` and `logging`; `process`. The flag parser is the
//! library's module `flags`.

/// The simulator links the library, so this binary has no use in a simulation build.
#[cfg(madsim)]
fn main() {
    eprintln!("this evenkeel was built for simulation (--cfg madsim): use `cargo sim`, or build it without that flag");
    std::process::exit(2);
}

#[cfg(not(madsim))]
mod commands;
#[cfg(not(madsim))]
mod discovery;
#[cfg(not(madsim))]
mod import_staging;
#[cfg(not(madsim))]
mod logging;
#[cfg(not(madsim))]
mod process;
#[cfg(not(madsim))]
mod server;

#[cfg(not(madsim))]
fn main() -> std::process::ExitCode {
    commands::run().unwrap_or_else(server::main)
}
