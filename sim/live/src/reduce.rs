//! Reduces a failure to the steps that it needs. Each try takes real time, so it tries single steps first.

use evenkeel_scenario::{Resolved, Step};
use evenkeel_sim_base::error::Error;

use crate::outcome::{Outcome, resolve};
use crate::printer::Printer;
use crate::supervisor::run_all;
use crate::worker::Job;

/// The maximum number of runs.
const TRIES_MAX: usize = 24;

/// Returns a run with fewer steps that fails the same check, if one is found.
pub fn reduce(job: &Job, check: &str, parallel: usize, printer: &mut Printer<'_>) -> Result<Option<Outcome>, Error> {
    let original = resolve(job)?;
    let mut best = None;
    let mut tried = Vec::new();
    let mut steps = original.steps.clone();
    while 1 < steps.len() && tried.len() < TRIES_MAX {
        printer.say(&format!(
            "Looking for the failure with fewer than {} steps. Use --no-reduce to skip this.",
            steps.len()
        ))?;
        let size = steps.len().div_ceil(4);
        let name = format!("{}-reduced", original.name);
        let without = |part: &[Step]| Vec::from_iter(steps.iter().filter(|step| !part.contains(step)).cloned());
        let candidates = steps.chunks(size).map(<[Step]>::to_vec).chain(steps.chunks(size).map(without));
        let jobs = candidates.filter_map(|steps| {
            let scenario = Resolved { name: name.clone(), steps, ..original.clone() }.to_toml();
            let job = Job { title: format!("{}, reduced", job.title), scenario, cell: 0, ..job.clone() };
            // A step may wait for one that is gone.
            let is_new = tried.len() < TRIES_MAX && !tried.contains(&job.scenario) && resolve(&job).is_ok();
            is_new.then_some(job).inspect(|job| tried.push(job.scenario.clone()))
        });
        let mut found = None;
        run_all(jobs, parallel, |outcome| {
            found = Some(outcome).filter(|it| it.failure().is_some_and(|(other, _)| other == check));
            Ok(found.is_none())
        })?;
        let Some(outcome) = found else {
            printer.say("No run with fewer steps has failed in this way.")?;
            break;
        };
        (steps, best) = (resolve(&outcome.job)?.steps, Some(outcome));
    }
    Ok(best)
}
