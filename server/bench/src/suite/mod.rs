//! Compares the servers: either on the fixed workloads of `docs/benchmarks.md`, or on those of `--operations`.
//!
//! In every round, each server runs each part on a new data directory. The server that goes first changes from round
//! to round. The default parts are sized to finish within eight minutes on two cores.

mod bare_io;
mod beside_lists;
mod nodes;
mod objects;
mod rewrite_order;
mod run;
mod small_objects;

use std::path::Path;
use std::time::{Duration, Instant};

use crate::cluster::Cluster;
use crate::error::Error;
use crate::measure::fill;
use crate::options::{Options, Part, has_default_parts};
use crate::report::numbers::{counted, grouped};
use crate::report::page;
use crate::report::results::Results;
use run::Run;

/// Measures the parts, prints the tables, and writes them to the page of `--write`.
pub async fn run_parts(options: &Options, parts: &[Part], environment: &str) -> Result<(), Error> {
    if let Some(path) = &options.write {
        // Check the page's markers now, instead of failing after the whole benchmark has run.
        if has_default_parts(parts) {
            page::updated(path, &Results::new(Vec::new()).sections(""))?;
        }
        for (_, name) in [(Part::Objects, "objects"), (Part::Nodes, "nodes")].iter().filter(|it| parts.contains(&it.0))
        {
            page::updated(path, &[(name, String::new())])?;
        }
    }
    if let Some(path) = &options.write_summary {
        page::updated(path, &[("summary", String::new())])?;
    }
    let steps = Vec::from_iter(parts.iter().flat_map(|part| part.steps()));
    let results = run_rounds(options, &steps, async |mut run, part| match part {
        Part::Small => run.small_store().await,
        Part::Three => run.memory_gets_and_puts(&[]).await,
        Part::Large => run.large_store().await,
        Part::Compaction => run.compaction().await,
        Part::Gateway => run.gateway().await,
        Part::Proxy => run.proxy().await,
        Part::Objects => objects::one_member(&mut run).await,
        Part::SmallObjects => small_objects::measure(&mut run).await,
        Part::ObjectsOnThree => objects::three_members(&mut run).await,
        Part::Nodes => unreachable!("this part has no steps"),
    })
    .await?;
    let describe = |duration| format!("{environment}\n{}", describe_settings(options, duration, &results));
    let mut sections = Vec::new();
    if !parts.iter().all(|part| part.is_kubernetes()) {
        sections.extend(results.sections(&describe(options.duration())));
    }
    if parts.contains(&Part::Objects) {
        let settings = describe(options.duration_or(objects::DURATION));
        let table = results.objects_table(&objects::bare_io_rows(options)?);
        sections
            .push(("objects", format!("{table}\n{settings}\nThe store had {} objects.\n", grouped(options.objects))));
        if let Some(path) = &options.write_summary {
            let summary = format!("{}\n{settings}", results.summary_table(&objects::SUMMARY_ROWS));
            write(path, &[("summary", summary)])?;
        }
    }
    // Publish these results now, so that a failure of the next part does not lose them.
    publish(options, &sections)?;
    if let Some((page, chart)) =
        options.write.as_ref().zip(results.objects_chart()).filter(|_| parts.contains(&Part::Objects))
    {
        std::fs::write(page.with_extension("svg"), chart)?;
    }
    print!("{}", results.regressions().unwrap_or_default());
    if parts.contains(&Part::Nodes) {
        publish(options, &[("nodes", nodes::run(options, environment).await?)])?;
    }
    Ok(())
}

fn publish(options: &Options, sections: &[(&str, String)]) -> Result<(), Error> {
    print(sections);
    if let Some(path) = options.write.as_ref().filter(|_| !sections.is_empty()) {
        write(path, sections)?;
    }
    Ok(())
}

fn write(path: &Path, sections: &[(&str, String)]) -> Result<(), Error> {
    std::fs::write(path, page::updated(path, sections)?)?;
    eprintln!("updated {}", path.display());
    Ok(())
}

/// Measures each workload of `--operations` with each number of members and clients, and prints the tables.
pub async fn run_operations(options: &Options) -> Result<(), Error> {
    let steps = Vec::from_iter(options.members.iter().map(|&members| (members, ())));
    let results = run_rounds(options, &steps, async |mut run, ()| {
        fill(&run.cluster, options.keys).await?;
        for &workload in &options.operations {
            run.workload(workload, &options.clients, options.keys).await?;
        }
        Ok(())
    })
    .await?;
    print(&results.sections(&describe_settings(options, options.duration(), &results)));
    print!("{}", results.regressions().unwrap_or_default());
    Ok(())
}

/// Calls `measure` with a new cluster for each round, step and server. A step is a cluster size and an argument.
async fn run_rounds<T: Copy>(
    options: &Options,
    steps: &[(usize, T)],
    measure: impl AsyncFn(Run<'_>, T) -> Result<(), Error>,
) -> Result<Results, Error> {
    let servers = options.servers();
    let start = Instant::now();
    let mut results = Results::new(servers.iter().map(|server| server.name).collect());
    for round in 0..options.rounds {
        for (step, &(members, argument)) in steps.iter().enumerate() {
            for server in (0..servers.len()).map(|offset| (round + offset) % servers.len()) {
                let seconds = start.elapsed().as_secs();
                let name = servers[server].name;
                let position =
                    format!("round {} of {}, part {} of {}", round + 1, options.rounds, step + 1, steps.len());
                eprintln!("[{}:{:02}] {position}: {name}", seconds / 60, seconds % 60);
                if let Err(error) = crate::cluster::environment::evict(servers[server].program) {
                    eprintln!("The program stays in the page cache, so its memory may appear larger: {error}");
                }
                let cluster = Cluster::bootstrap(servers[server].program, members, options).await?;
                measure(Run { cluster, options, server, results: &mut results }, argument).await?;
            }
        }
    }
    Ok(results)
}

fn describe_settings(options: &Options, duration: Duration, results: &Results) -> String {
    format!(
        "The run had {} with {} s per workload{}{}. Other processes used at most {:.0}% of the CPU time in any measurement.",
        counted(options.rounds, "round"),
        duration.as_secs_f64(),
        if options.tls { ", with mutual TLS" } else { "" },
        if options.auth.is_some() { ", with authentication" } else { "" },
        results.other_load_percent(),
    )
}

fn print(sections: &[(&str, String)]) {
    sections.iter().filter(|(_, text)| !text.is_empty()).for_each(|(_, text)| println!("{text}"));
}
