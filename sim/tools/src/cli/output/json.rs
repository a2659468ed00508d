//! Machine-readable results: one JSON object per line.
//!
//! Each run prints one line when it ends:
//!
//! ```json
//! {"type":"run","file":"scenarios/a.toml","cell":"pre_vote=true","seed":7,"verdict":{"kind":"pass"},
//!  "simulated_ns":60000000000,"cpu_ns":80000000,"memory_bytes":30000000,"hash":"32 hexadecimal digits",
//!  "events":41235,"outcomes":[["no_panic","held"]],"metrics":{"count(elected)":{"number":2.0}},
//!  "counters":{"event elected":2}}
//! ```
//!
//! `verdict.kind` is `pass`, `violation` (`what`, `at_ns`, `message`, `events`), `panic` (`message`, `at_ns`, `events`)
//! or `error` (`message`). An outcome is `"held"`, `"vacuous"`, `{"violated":{"at_ns":…,"message":…}}`,
//! `{"undecided":…}`, `{"seen":[…]}` or `{"counts":…}`. A failed run also has the field `replay`, with the command that
//! reproduces it. The field `terms` has the values of the terms of a failed expectation, a `sometimes` or a `ratio`.
//! The last line is the summary:
//!
//! ```json
//! {"type":"summary","holds":true,"scenarios":[{"file":"scenarios/a.toml","name":"a","cells":2,"seeds":100,
//!  "runs":200,"failed":0,"holds":true,"untested":0,"undecided":0,"simulated_ns":1,"wall_ns":1,"cpu_ns":1,"events":1,
//!  "expects":[{"expect":"no_panic","cell":"pre_vote=true","holds":true,"decided":true,"detail":"100 runs"}]}]}
//! ```
//!
//! An expectation that needs more seeds has not failed, so it has `"holds":true` and `"decided":false`.

use std::io::{self, Write};

use evenkeel_sim_base::record::RunReport;
use serde_json::{Value, json};

use super::text::replay_command;
use crate::cli::commands::run::FileResult;
use crate::runner::plan::{Changes, Plan, cell_key};

/// Writes one run.
pub fn run(report: &RunReport, changes: &Changes, out: &mut dyn Write) -> io::Result<()> {
    let mut line = json!({
        "type": "run",
        "file": report.file,
        "cell": report.cell,
        "seed": report.seed,
        "verdict": report.verdict,
        "simulated_ns": report.simulated_ns,
        "cpu_ns": report.cpu_ns,
        "memory_bytes": report.memory_bytes,
        "hash": report.chain.hash,
        "events": report.chain.events,
        "outcomes": report.outcomes,
        "metrics": report.metrics,
        "counters": report.counters,
    });
    if !report.terms.is_empty() {
        line["terms"] = json!(report.terms);
    }
    if !report.verdict.passed() {
        line["replay"] = Value::from(replay_command(report, changes));
    }
    writeln!(out, "{line}")
}

/// Writes the summary.
pub fn summary(plan: &Plan, results: &[FileResult], out: &mut dyn Write) -> io::Result<()> {
    let scenarios: Vec<Value> = plan
        .files
        .iter()
        .zip(results)
        .map(|(file, result)| {
            let expects: Vec<Value> = result
                .told
                .iter()
                .map(|told| {
                    json!({
                        "expect": told.assessment.verdict.expect,
                        "cell": told.assessment.verdict.cell.as_ref().map(cell_key),
                        "holds": told.assessment.verdict.holds,
                        "decided": told.assessment.decided,
                        "detail": told.assessment.verdict.detail,
                    })
                })
                .collect();
            json!({
                "file": file.path,
                "name": file.scenario.name,
                "cells": file.chosen.len(),
                "seeds": file.seeds.end - file.seeds.start,
                "runs": result.total.runs,
                "failed": result.total.failed,
                "holds": result.holds(),
                "untested": result.untested(),
                "undecided": result.undecided(),
                "simulated_ns": result.total.simulated.as_nanos() as u64,
                "wall_ns": result.wall.as_nanos() as u64,
                "cpu_ns": result.total.cpu.as_nanos() as u64,
                "events": result.total.events,
                "expects": expects,
            })
        })
        .collect();
    let holds = results.iter().all(FileResult::holds);
    writeln!(out, "{}", json!({ "type": "summary", "holds": holds, "scenarios": scenarios }))
}
