//! The lifecycle of a run with a program under test: boot the cluster, start the program, execute the steps, give the
//! program a recovery period, and check its history.

use std::sync::Arc;
use std::time::Duration;

use evenkeel_check::Observation;
use evenkeel_scenario::{Action, Decisions, Resolved};
use evenkeel_sim_base::record::SharedRecorder;
use tokio::task::JoinHandle;

use super::setup::not_simulated;
use super::{Ended, POLL_INTERVAL, Run, RunFailure};
use crate::cluster::{ActiveCluster, Cluster, ClusterEnv, Host};
use crate::env::rng::Draws;
use crate::nemesis::steps::Drills;
use crate::program::{Programs, Spec};

/// How long the cluster may take to become available, at the start and after the faults.
const AVAILABLE_WITHIN: Duration = Duration::from_secs(60);
/// How long a real program may take to connect. It may have to be compiled first.
const CONNECT_WITHIN: Duration = Duration::from_secs(600);
/// How long a run waits for a program that is expected to exit.
const EXIT_WITHIN: Duration = Duration::from_secs(3600);

/// The interval at which the history is checked during a grace period.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Runs one resolved scenario to completion, with these programs in place of its clients.
pub async fn run_programs(
    mut resolved: Resolved,
    spec: Spec,
    decisions: Decisions,
    recorder: SharedRecorder,
    env: ClusterEnv,
    drills: Option<Drills>,
) -> Ended {
    Spec::replace_clients(&mut resolved);
    let obstacle =
        resolved.steps.iter().find_map(|step| Some(format!("step {}: {}", step.id, spec.obstacle(&step.action)?)));
    if let Some(message) = obstacle.or_else(|| not_simulated(&resolved)) {
        return Ended::rejected(message);
    }
    let draws = Draws::new(decisions);
    let mut run = Run::begin(resolved, &[], draws.clone(), recorder, &env, drills, true);
    let programs = Programs::new(spec, &run.run_log, &run.cluster, &draws);
    run.nemesis.aim_at(&programs);
    let outcome = run.play_programs(&programs).await;
    programs.close(outcome.as_ref().ok().copied().flatten());
    run.loaded = Some(run.run_log.now());
    run.nemesis.quiesce();
    programs.stop().await;
    // A restore must end before the history can be completed.
    let deadline = run.run_log.now() + AVAILABLE_WITHIN;
    while run.nemesis.is_operated() && run.run_log.now() < deadline {
        run.run_log.time().sleep(POLL_INTERVAL).await;
    }
    if outcome.is_ok() {
        programs.catch_up().await;
    }
    let (finding, summary) = programs.check();
    let failure = finding.map(|it| RunFailure {
        what: it.check.to_owned(),
        at: Duration::from_nanos(it.at),
        message: it.message,
    });
    let cluster = Arc::clone(&run.cluster);
    let mut ended = run.end(outcome.err().or(failure), Vec::new());
    ended.metrics.extend([summary.to_metric()]);
    cluster.end().await;
    ended
}

impl Run {
    /// Waits for a moment, and fails if a member has.
    async fn tick(&mut self) -> Result<(), RunFailure> {
        self.run_log.time().sleep(POLL_INTERVAL).await;
        self.nemesis.revive();
        self.poll().map_or(Ok(()), Err)
    }

    /// Runs the programs and the steps. Returns the length of the recovery period, if the programs had a full one.
    async fn play_programs(&mut self, programs: &Arc<Programs>) -> Result<Option<Duration>, RunFailure> {
        // A simulated program starts at once, so its steps count from the start of the run like all others.
        let mut script = if ActiveCluster::IS_REAL { Vec::new() } else { self.start_steps() };
        self.cluster.numbers().for_each(|number| self.cluster.start(number));
        self.run_log.observe(Observation::Calm);
        programs.start_audit();
        while !programs.is_available(ActiveCluster::IS_REAL) {
            let exit =
                self.cluster.members().find_map(|it| it.observer.with(|seen| Some((it.number, seen.fatal.clone()?))));
            let why =
                exit.filter(|_| ActiveCluster::IS_REAL).map(|(number, why)| format!("n{number} did not start: {why}"));
            let is_late = AVAILABLE_WITHIN < self.run_log.now();
            if let Some(why) = why.or(is_late.then(|| "the cluster did not become available".to_owned())) {
                programs.give_up(why);
                return Ok(None);
            }
            self.tick().await?;
        }
        #[cfg(not(madsim))]
        let control = super::control::Control::open(self, programs);
        programs.start().await;
        #[cfg(not(madsim))]
        if programs.spec().is_interactive {
            control.announce();
            while !control.is_stopped() && !programs.is_over() {
                self.tick().await?;
            }
            return Ok(None);
        }
        if ActiveCluster::IS_REAL {
            while !programs.connected(POLL_INTERVAL).await {
                if programs.is_over() || CONNECT_WITHIN < self.run_log.now() {
                    return Ok(None);
                }
            }
            #[cfg(not(madsim))]
            if !programs.become_ready().await {
                return Ok(None);
            }
            self.nemesis.start_clock();
            script = self.start_steps();
        }
        programs.steps_begin(self.nemesis.origin(), !self.resolved.steps.is_empty());
        let began = self.run_log.now();
        let mut script_done_at = None;
        loop {
            let now = self.run_log.now() - self.nemesis.origin();
            if script.iter().all(JoinHandle::is_finished) {
                script_done_at.get_or_insert(now);
            }
            if programs.is_over() {
                return Ok(None);
            } else if self.is_over(now, script_done_at) {
                break;
            }
            self.tick().await?;
        }
        programs.disarm();
        self.run_log.time().sleep(3 * POLL_INTERVAL).await;
        if !self.keeps_faults(programs, &script) {
            self.nemesis.quiesce();
        }
        let healthy_since = if self.resolved.steps.is_empty() { began } else { self.run_log.now() };
        self.recover(programs, healthy_since).await
    }

    /// Returns whether the faults stay during the recovery period. They do if the scenario only leaves members cut off or
    /// stopped, and a quorum is available, because a program can and should use the other members.
    fn keeps_faults(&self, programs: &Programs, script: &[JoinHandle<()>]) -> bool {
        let mut lasting = self.resolved.steps.iter().map(|step| &step.action).filter(|it| it.lasts_until_quiesce());
        script.iter().all(JoinHandle::is_finished)
            && lasting.all(|action| matches!(action, Action::Cut(_) | Action::Stop(_)))
            && programs.is_available(false)
            && self.cluster.members().all(|machine| machine.is_up() || !machine.is_meant_to_run())
    }

    /// Waits until the cluster has been available for the recovery period, and for a program that must exit.
    async fn recover(
        &mut self,
        programs: &Programs,
        mut healthy_since: Duration,
    ) -> Result<Option<Duration>, RunFailure> {
        let began = self.run_log.now();
        let spec = programs.spec();
        let mut next_check = began;
        while !programs.is_over() {
            let now = self.run_log.now();
            if !programs.is_available(false) || programs.is_disturbed() || self.nemesis.is_operated() {
                healthy_since = now;
                // The last fault may have been too recent to show that it leaves no quorum.
                if !programs.is_available(false) && !self.nemesis.is_healed() {
                    self.nemesis.quiesce();
                }
            }
            if spec.timeout.is_some_and(|timeout| timeout < now - began) {
                programs.fail_unfinished();
            } else if spec.waits && spec.timeout.is_none() && began + EXIT_WITHIN < now {
                programs
                    .give_up(format!("the program did not exit within {} s after the faults", EXIT_WITHIN.as_secs()));
            } else if next_check.max(healthy_since + spec.recovery) <= now {
                next_check = now + CHECK_INTERVAL;
                match programs.grace(now - healthy_since) {
                    Some(grace) if now < healthy_since + spec.recovery + grace.time => {
                        if grace.needs_healing && !self.nemesis.is_healed() {
                            self.nemesis.quiesce();
                        }
                    }
                    Some(grace) if spec.waits && spec.timeout.is_none() && grace.is_stalled => {
                        programs.fail_unfinished()
                    }
                    _ if spec.waits || programs.is_unexplored() => {}
                    _ => return Ok(Some(now - healthy_since)),
                }
            } else if !spec.waits && began + AVAILABLE_WITHIN < healthy_since {
                programs.give_up("the cluster did not recover after the faults".to_owned());
            }
            self.tick().await?;
        }
        Ok(None)
    }
}
