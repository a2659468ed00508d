//! Benchmarks that compare Evenkeel with etcd on one Linux machine, and a load generator for a running cluster.
//!
//! Run the benchmarks with `scripts/bench`, and the load generator with `scripts/cluster load`. `docs/benchmarks.md`
//! describes the method. The program reaches the servers only through their command line, their API and `/proc`, so it
//! treats Evenkeel and etcd alike.
//!
//! The modules form layers, and each imports only from the layers below it. From the top: `suite`, `modes`, `report`,
//! `measure`, `cluster`, `options`, `client` and `error`.

#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "measures real processes in real time")]

mod client;
mod cluster;
mod error;
mod measure;
mod modes;
mod options;
mod report;
mod suite;

use std::process::ExitCode;

use clap::{CommandFactory, Parser};

use cluster::environment;
use error::Error;
use modes::{backup, large_store, load, memory_pressure, on_call, scale, sustained};
use options::{Arguments, Options};

/// The load shares its cores with the servers, and the system allocator would take a sixth of its CPU time.
#[global_allocator]
static ALLOCATOR: evenkeel_allocator::Allocator = evenkeel_allocator::Allocator;

async fn run(options: &Options) -> Result<(), Error> {
    let environment = environment::describe(options)?;
    eprintln!("{environment}");
    if let Some(count) = options.scale {
        scale::run(options, count).await?;
    } else if let Some(versions) = options.backup {
        backup::run(options, versions).await?;
    } else if let Some(cases) = &options.memory_pressure {
        memory_pressure::run(options, cases).await?;
    } else if options.on_call {
        on_call::run(options).await?;
    } else if let Some(sizes) = &options.large_store {
        large_store::run(options, sizes).await?;
    } else if let Some(puts) = options.sustained_puts {
        sustained::run(options, puts).await?;
    } else if let Some(parts) = &options.table {
        suite::run_parts(options, parts, &environment).await?;
    } else {
        suite::run_operations(options).await?;
    }
    // After a failure the directory stays, because it contains the servers' logs.
    Ok(options.remove_cluster_directory()?)
}

fn main() -> ExitCode {
    let Arguments { command, options } = Arguments::parse();
    let options = options.map(Options::without_aliases);
    if let Some(Err(problem)) = options.as_ref().map(Options::validate) {
        Arguments::command().error(clap::error::ErrorKind::ArgumentConflict, problem).exit();
    }
    let runtime =
        tokio::runtime::Builder::new_multi_thread().on_thread_start(evenkeel_allocator::recycle).enable_all().build();
    let runtime = runtime.expect("a runtime can be built");
    let result = match (command, options) {
        (Some(options::Command::Load(options)), _) => runtime.block_on(load::run(options)),
        (None, Some(options)) => runtime.block_on(run(&options)),
        (None, None) => unreachable!("the parser requires either a command or the benchmark's options"),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("evenkeel-bench: {error}");
            ExitCode::FAILURE
        }
    }
}
