//! The child process of `run --real`. It runs one scenario against real servers, which exit when it does.

use std::io::{self, Read, Write};

use evenkeel_sim_base::error::Error;
use evenkeel_sim_base::record::World;
use evenkeel_sim_base::record::real_outcome::{RealRunRequest, RealRunResult};

use crate::runner::plan::Plan;
use crate::runner::pool::{Extras, run_with};

/// The name of the internal subcommand that starts this process.
pub const COMMAND: &str = "play";

/// Runs the job given on standard input.
pub fn play(world: &World, out: &mut dyn Write) -> Result<bool, Error> {
    let mut text = String::new();
    io::stdin().read_to_string(&mut text)?;
    let orders: RealRunRequest =
        serde_json::from_str(&text).map_err(|error| Error::Usage(format!("invalid job on standard input: {error}")))?;
    let Some(run_real) = world.run_real else {
        return Err(Error::Usage("the simulator build cannot run real servers; use `run --real`".to_owned()));
    };
    let plan =
        Plan::with_overrides(std::slice::from_ref(&orders.path), None, &Default::default(), &orders.overrides, world)?;
    let file = &plan.files[0];
    let Some(cell) = file.cells.get(orders.cell) else {
        return Err(Error::Usage(format!("{} has no cell number {}", orders.path, orders.cell)));
    };
    let mut skipped = Vec::new();
    let report = run_with(&file.scenario, cell, orders.seed, &Extras::default(), |input| {
        let (end, left_out) = run_real(input, orders.server.clone().into());
        skipped = left_out;
        end
    });
    let passed = report.verdict.passed();
    let line = serde_json::to_string(&RealRunResult { report, skipped }).expect("a report can be written as JSON");
    writeln!(out, "{line}")?;
    Ok(passed)
}
