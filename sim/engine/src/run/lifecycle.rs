//! The lifecycle of a run: boot the cluster, run the workload and the steps, end all faults, perform the final reads,
//! and return the verdict.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use evenkeel_check::catch_up::CatchUp;
use evenkeel_check::observation::Observation;
use evenkeel_check::{Checkers, MemberId, Violation};
use evenkeel_scenario::cluster::Release;
use evenkeel_scenario::expr::{Expr, STEP_EVENT, eval};
use evenkeel_scenario::step::Step;
use evenkeel_scenario::{Action, Decisions, Monitor, Resolved, RunLength, Value, monitor};
use evenkeel_sim_base::record::counters::FEATURE;
pub use evenkeel_sim_base::record::{CLIENT_OUTCOME, STEP_CLAIM, UNDECIDED};
use evenkeel_sim_base::record::{INCONCLUSIVE, STEP_MISSED, STEP_NEVER_FIRED, SharedRecorder, Terms, inspection};
use serde_json::json;

use self::setup::{not_simulated, oracle_config};
use super::{features, summary};
use crate::cluster::connection::Connection;
use crate::cluster::{ActiveCluster, ActiveMachine, Cluster, ClusterEnv, Host};
use crate::env::rng::Draws;
use crate::env::timer::Time;
use crate::nemesis::admin;
use crate::nemesis::probes::RunProbes;
use crate::nemesis::steps::{Drills, Nemesis, Power};
use crate::observe::coverage::MemberState;
use crate::observe::run_log::{MISSED, RunLog, WARNING};
use crate::workload::bindings::Bindings;
use crate::workload::client::{self, Client, Shared};
use crate::workload::location::Processes;
use crate::workload::users::Users;
use crate::workload::{scripted, watcher};

/// The interval at which expectations and checkers are evaluated.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The interval at which members that exited on their own are restarted, once the cluster is required to work.
const REVIVE_INTERVAL: Duration = Duration::from_secs(1);
/// How long the cluster must have worked before clients change to their `recovered_rate`.
const RECOVERED_RATE_AFTER: Duration = Duration::from_millis(500);
/// They also change to it once a liveness check has lasted this long, because the check makes calls of its own.
const LIVENESS_LOAD_MAX: Duration = Duration::from_secs(5);

/// The maximum number of members with an audit watch, in runs that do not rely on the members' internal state.
const AUDITS_MAX: usize = 3;

/// The reason given for an expectation or step that a run did not reach, because it stopped at a failure.
const BROKE_OFF: &str = "the run ended early";
/// The failure name for a removed member whose process does not exit.
const OVERSTAYS: &str = "overstays";

#[cfg(not(madsim))]
pub mod control;
mod deadlines;
mod evidence;
mod final_checks;
mod program;
#[cfg(madsim)]
mod resources;
#[cfg(not(madsim))]
mod resources_real;
mod setup;

pub use program::run_programs;
#[cfg(not(madsim))]
use resources_real as resources;

/// A failed check or expectation.
#[derive(Clone, Debug)]
pub struct RunFailure {
    /// The name of the checker or expectation.
    pub what: String,
    /// When the failure was detected.
    pub at: Duration,
    /// A one-sentence description.
    pub message: String,
}

impl RunFailure {
    /// Converts a checker's violation. A search that gave up is reported as inconclusive, because it is a limit of the
    /// checker and not a bug in the server.
    fn by(violation: &Violation) -> RunFailure {
        RunFailure {
            what: if violation.inconclusive { INCONCLUSIVE } else { violation.oracle }.to_owned(),
            at: Duration::from_nanos(violation.at.nanos),
            message: violation.to_string(),
        }
    }
}

/// The result of a run.
#[derive(Debug)]
pub struct Ended {
    /// The first failure, if any.
    pub broken: Option<RunFailure>,
    /// Whether a drill has reported that failure.
    pub failed_in_drill: bool,
    /// The elapsed simulated time.
    pub simulated: Duration,
    /// The outcome of each expectation.
    pub outcomes: Vec<(String, monitor::Outcome)>,
    /// Values for comparisons between cells.
    pub metrics: BTreeMap<String, Value>,
    /// The values of the terms of expectations.
    pub terms: Terms,
    /// Counters of events, failpoint visits, fsyncs and operations.
    pub counters: BTreeMap<String, u64>,
    /// The coverage points that the run reached.
    pub coverage: Vec<u32>,
}

impl Ended {
    /// Returns the result for a scenario that cannot be run.
    fn rejected(message: String) -> Ended {
        let broken = Some(RunFailure { what: "not simulated yet".into(), at: Duration::ZERO, message });
        let (failed_in_drill, simulated, outcomes, metrics, terms, counters, coverage) = Default::default();
        Ended { broken, failed_in_drill, simulated, outcomes, metrics, terms, counters, coverage }
    }
}

/// Runs one resolved scenario to completion.
pub async fn run(
    resolved: Resolved,
    metrics: Vec<(String, Expr)>,
    decisions: Decisions,
    recorder: SharedRecorder,
    cluster_env: ClusterEnv,
    drills: Option<Drills>,
    inspection: Option<inspection::Request>,
) -> Ended {
    let needs_program =
        resolved.steps.iter().find(|step| step.action.instance().is_some()).map(|step| {
            format!("step {}: this step needs a program under test; see docs/testing/programs.md", step.id)
        });
    if let Some(message) = needs_program.or_else(|| not_simulated(&resolved)) {
        return Ended::rejected(message);
    }
    let mut run = Run::begin(resolved, &metrics, Draws::new(decisions), recorder, &cluster_env, drills, false);
    inspection.iter().for_each(|request| run.cluster.schedule_inspection(request));
    let broken = run.play().await;
    let broken = match broken {
        Some(broken) => Some(broken),
        None => run.close().await.filter(|broken| run.is_checked(&broken.what)),
    };
    let cluster = Arc::clone(&run.cluster);
    let audit = run.audit.clone();
    let run_log = run.run_log.clone();
    let mut ended = run.end(broken, metrics);
    if ended.broken.is_none() {
        ended.broken = audit.find_leak().await;
    }
    inspection.iter().for_each(|request| cluster.inspect(request));
    ended.counters.extend(summary::rules(&run_log.lock().oracles.tally()));
    cluster.end().await;
    ended
}

struct Run {
    resolved: Resolved,
    run_log: RunLog,
    cluster: Arc<ActiveCluster>,
    nemesis: Arc<Nemesis>,
    view: RunProbes,
    shared: Arc<Shared>,
    stop: tokio::sync::watch::Sender<bool>,
    finish: tokio::sync::watch::Sender<bool>,
    load: Vec<tokio::task::JoinHandle<()>>,
    monitors: Vec<Monitor>,
    /// When `quiesce` was first seen to have ended all faults.
    quiesced_since: Option<Duration>,
    /// The members' progress since then.
    catch_up: Option<CatchUp>,
    /// When the load ended.
    loaded: Option<Duration>,
    audit: resources::Audit,
}

impl Run {
    fn begin(
        resolved: Resolved,
        metrics: &[(String, Expr)],
        draws: Draws,
        recorder: SharedRecorder,
        cluster_env: &ClusterEnv,
        drills: Option<Drills>,
        has_program: bool,
    ) -> Run {
        let time = Time::current();
        let oracles = Checkers::new(&oracle_config(&resolved)).expect("the checker configuration is valid");
        let has_trace = recorder.lock().expect("no run has used it").has_trace();
        let run_log = RunLog::new(recorder, oracles, resolved.clients.len().max(1), time);
        run_log.request_events(|event| resolved.mentions(event) || metrics.iter().any(|(_, it)| it.mentions(event)));
        let has_drill = resolved.steps.iter().any(|step| matches!(step.action, Action::Drill(_) | Action::Operate(_)));
        if (has_trace || has_drill || run_log.wants(WARNING)) && !ActiveCluster::IS_REAL {
            crate::observe::server_log::capture(&run_log);
        }
        run_log.points().learn(&resolved);
        for (index, group) in resolved.clients.iter().enumerate() {
            let mut run_log = run_log.lock();
            run_log.stats.will_ask(index, client::asks(group));
            if let Some(last) = group.knobs.ops.0.iter().map(|op| op.at).max() {
                run_log.stats.will_stop(index, last.to_std());
            }
        }
        let joiners = admin::joiners(&resolved.steps);
        let cluster = Arc::new(ActiveCluster::new(&resolved.cluster, joiners, &run_log, &draws, cluster_env));
        let urls: Vec<String> = cluster.machines().iter().map(|machine| cluster.client_url(machine.number)).collect();
        let rolls_back = |action: &Action| {
            matches!(action, Action::Restore(_)) || matches!(action, Action::DiskStep(it) if it.put_back.is_some())
        };
        if resolved.steps.iter().any(|step| rolls_back(&step.action)) {
            run_log.lock().oracles.expect_rollback();
        }
        cluster.limits().into_iter().for_each(|limits| run_log.lock().oracles.check_rejections(limits));
        if setup::has_only_mild_loss(&resolved.cluster) {
            run_log.lock().oracles.track_losses();
        }
        let bound = Arc::new(Bindings::new(resolved.cluster.sites.clone()));
        let view = RunProbes {
            cluster: Arc::clone(&cluster),
            run_log: run_log.clone(),
            bound: Arc::clone(&bound),
            groups: Arc::new(resolved.clients.iter().map(|group| group.id.clone()).collect()),
            clients: Arc::new(resolved.clients.clone()),
            users: Arc::new(Users::of(&resolved)),
            tolerates_denials: false,
        };
        let disk = &resolved.cluster.disk;
        let power = Power { lose_unsynced: disk.lose_unsynced, torn: disk.torn };
        let (stop, stopped) = tokio::sync::watch::channel(false);
        let (finish, finished) = tokio::sync::watch::channel(false);
        let shared = Arc::new(Shared {
            run_log: run_log.clone(),
            names: cluster.names().clone(),
            draws: draws.clone(),
            processes: Processes::new(&resolved, &cluster, &run_log, has_program),
            urls,
            is_white_box: !ActiveCluster::IS_REAL && !resolved.is_black_box(),
            has_range_stream: resolved.cluster.release == Release::V3_7
                && !resolved.steps.iter().any(|step| matches!(step.action, Action::Roll(_))),
            permanent_peer_url: (!resolved.steps.iter().any(|step| matches!(step.action, Action::Member(_))))
                .then(|| cluster.peer_url(1)),
            uses_rare_options: resolved.clients.iter().any(|group| 0.0 < group.knobs.rare_options.0),
            quota_bytes: resolved.cluster.quota.0,
            rollbacks: Default::default(),
            observers: cluster.machines().iter().map(|machine| machine.observer.clone()).collect(),
            stop: stopped,
            finish: finished,
            quiet: Default::default(),
            has_recovered: Default::default(),
            watches: Default::default(),
            newest: 1.into(),
            compacted: Default::default(),
            audited: Default::default(),
            leases: Default::default(),
            users: Arc::clone(&view.users),
            bound: Arc::clone(&bound),
        });
        let nemesis = Arc::new(Nemesis::new(Arc::clone(&cluster), Arc::clone(&shared), view.clone(), power, drills));
        let monitors = resolved.default_expects().iter().chain(&resolved.expects).map(Monitor::new).collect();
        let load = Vec::new();
        let (quiesced_since, catch_up, loaded) = Default::default();
        let audit = resources::Audit::new(&resolved, &nemesis, &cluster, &run_log);
        Run {
            audit,
            resolved,
            run_log,
            cluster,
            nemesis,
            view,
            shared,
            stop,
            finish,
            load,
            monitors,
            quiesced_since,
            catch_up,
            loaded,
        }
    }

    /// Runs the workload and the steps for the length of the scenario, or until the first failure.
    async fn play(&mut self) -> Option<RunFailure> {
        // Start the steps before the members, because a step may wait for a failpoint that a member reaches during
        // startup. The steps run on the client machine, because some of them send requests.
        let mut script = self.start_steps();
        setup::prepare_checkers(&mut self.run_log.lock().oracles, &self.resolved);
        for number in self.cluster.numbers() {
            self.cluster.start(number);
            self.cluster.spawn(self.shared.processes.connections()[number as usize - 1].clone().open());
        }
        self.run_log.observe(Observation::Calm);
        let mut next_client = 1;
        for (index, group) in self.resolved.clients.iter().enumerate() {
            let group = Arc::new(group.clone());
            let ops = &group.knobs.ops.0;
            let leases = scripted::Leases::default();
            for (place, op) in (0..).zip(ops) {
                let client = Client::new(Arc::clone(&self.shared), Arc::clone(&group), index, next_client, place);
                next_client += 1;
                self.load.push(self.spawn(index, scripted::play(client, op.clone(), leases.clone())));
            }
            if !ops.is_empty() {
                continue;
            }
            for place in 0..group.knobs.count {
                let client = Client::new(Arc::clone(&self.shared), Arc::clone(&group), index, next_client, place);
                next_client += 1;
                self.load.push(self.spawn(index, client.run()));
            }
        }
        if self.is_audited()
            && let Some(group) = self.resolved.clients.first()
        {
            let group = Arc::new(group.clone());
            for number in self.cluster.numbers().take(AUDITS_MAX) {
                let shared = Arc::clone(&self.shared);
                let place = group.knobs.count;
                let client = Client::new(shared, Arc::clone(&group), 0, next_client, place);
                next_client += 1;
                self.spawn(0, watcher::audit(client, MemberId(number)));
            }
        }
        let mut script_done_at = None;
        let mut revived = Duration::ZERO;
        let mut drawn = BTreeMap::new();
        loop {
            self.run_log.time().sleep(POLL_INTERVAL).await;
            self.tell_draws(&mut drawn);
            if let Some(broken) = self.poll() {
                return Some(broken);
            }
            self.note_state();
            let now = self.run_log.now();
            if revived + REVIVE_INTERVAL <= now {
                self.nemesis.revive();
                revived = now;
            }
            script.retain(|task| !task.is_finished());
            if script.is_empty() {
                script_done_at.get_or_insert(now);
            }
            let over = self.is_over(now - self.overtime(), script_done_at);
            if over && !ActiveCluster::IS_REAL {
                return self.never_quiesced(now);
            }
            let recovered_for = self.recovered_for(now);
            let is_waiting = self.nemesis.frozen_since().is_some_and(|since| since + LIVENESS_LOAD_MAX <= now);
            self.shared.has_recovered.store(is_waiting || RECOVERED_RATE_AFTER <= recovered_for, Ordering::Relaxed);
            let is_operated = self.nemesis.anybody_leaves() || self.nemesis.is_operated();
            if over || !is_operated && self.resolved.settle.is_some_and(|settle| settle.to_std() <= recovered_for) {
                return None;
            }
        }
    }

    fn start_steps(&self) -> Vec<tokio::task::JoinHandle<()>> {
        let play = |step: &Step| self.cluster.spawn(Arc::clone(&self.nemesis).play(step.clone()));
        self.resolved.steps.iter().map(play).collect()
    }

    /// Returns whether the scenario has reached its length at `now`. Its last step ended at `script_done_at`, if it has.
    fn is_over(&self, now: Duration, script_done_at: Option<Duration>) -> bool {
        match self.resolved.run {
            RunLength::For(length) => length.to_std() <= now,
            RunLength::Settled { after_last, at_least, at_most } => {
                let settled = script_done_at.is_some_and(|done| done + after_last.to_std() <= now);
                at_most.to_std() <= now || (settled && at_least.to_std() <= now)
            }
        }
    }

    /// Spawns a task of the client group with this index.
    fn spawn(&self, group: usize, task: impl Future<Output = ()> + Send + 'static) -> tokio::task::JoinHandle<()> {
        match self.shared.processes.is_paused(group) {
            true => self.cluster.spawn_in(group, task),
            false => self.cluster.spawn(task),
        }
    }

    /// Reports an undecided run if the scenario has a `quiesce` step that never fired, because recovery was then not
    /// tested.
    fn never_quiesced(&self, at: Duration) -> Option<RunFailure> {
        let quiesces = |step: &&Step| matches!(step.action, Action::Quiesce(_));
        let step = self.resolved.steps.iter().find(quiesces).filter(|_| !self.nemesis.is_healed())?;
        let message = match self.nemesis.is_quiesced() {
            true => format!("the run ended during the liveness check of step {}; allow it two minutes", step.id),
            false => format!("the run ended before step {} started", step.id),
        };
        Some(RunFailure { what: UNDECIDED.to_owned(), at, message })
    }

    fn note_state(&self) {
        let state = |machine: &ActiveMachine| {
            let up = machine.is_up();
            machine.observer.with(|seen| MemberState {
                up,
                role: seen.standing.role,
                term: seen.standing.term.0,
                committed: seen.committed,
                applied: seen.applied,
                release: seen.release,
            })
        };
        self.run_log.coverage().state(self.cluster.members().map(state));
    }

    /// Returns for how long there has been no fault and no start of a member. Returns zero while an expectation or a check of
    /// availability is pending.
    fn recovered_for(&mut self, now: Duration) -> Duration {
        if !self.nemesis.is_healed() {
            return Duration::ZERO;
        }
        let quiesced = *self.quiesced_since.get_or_insert(now);
        let waits = self.monitors.iter().any(Monitor::waits);
        let recovered = self.run_log.lock().oracles.recovered_since(now.as_nanos() as u64).filter(|_| !waits);
        recovered.map_or(Duration::ZERO, |since| now.saturating_sub(quiesced.max(Duration::from_nanos(since))))
    }

    /// Records in the trace which random choices were made since the last call, so that tools can override them.
    fn tell_draws(&self, before: &mut BTreeMap<String, u64>) {
        self.run_log.aside("draws", || {
            self.nemesis.draws.with(|decisions| {
                let new = decisions.drawn().filter(|(label, count)| before.get(*label) != Some(count));
                let new: BTreeMap<String, u64> = new.map(|(label, count)| (label.to_owned(), count)).collect();
                before.extend(new.clone());
                json!({"count": decisions.count(), "labels": new})
            })
        });
    }

    /// Returns the first violation found by a checker, or a response that the server must never send.
    fn judged(&self) -> Option<RunFailure> {
        // A black-box run ignores the members' internal state, because no client can see it.
        let sees_inside = ActiveCluster::IS_REAL || !self.resolved.is_black_box();
        if let Some((oracle, message)) =
            self.cluster.broken().filter(|(check, _)| sees_inside && self.is_checked(check))
        {
            return Some(RunFailure { what: oracle.to_owned(), at: self.run_log.now(), message });
        }
        if let Some((stray, cluster)) = self.shared.names.stray().filter(|_| self.is_checked("cluster id")) {
            let message = format!("a response has cluster ID {stray:x}, but the first response had {cluster:x}");
            return Some(RunFailure { what: "cluster id".into(), at: self.run_log.now(), message });
        }
        if let Some(violation) = self.run_log.violation() {
            return Some(RunFailure::by(&violation));
        }
        let odd = self.shared.processes.connections().iter().find_map(Connection::odd);
        let message = odd.filter(|_| self.is_checked("answers"))?;
        Some(RunFailure { what: "answers".into(), at: self.run_log.now(), message })
    }

    /// Returns whether the check with this name is enabled.
    fn is_checked(&self, name: &str) -> bool {
        !self.resolved.opt_out.iter().any(|out| out == name)
    }

    fn poll(&mut self) -> Option<RunFailure> {
        self.cluster.sample_disk();
        #[cfg(madsim)]
        if !self.nemesis.is_quiesced() {
            self.nemesis.note_split();
        }
        self.nemesis.update_excuses();
        self.extend_deadlines();
        if let Some(broken) = self.judged() {
            return Some(broken);
        }
        if let Some(broken) = self.audit.check_limits() {
            return Some(broken);
        }
        if let Some(message) = self.nemesis.removed_member_still_running().filter(|_| self.is_checked(OVERSTAYS)) {
            return Some(RunFailure { what: OVERSTAYS.to_owned(), at: self.run_log.now(), message });
        }
        for monitor in &mut self.monitors {
            match monitor.observe(&*self.view.for_expectation(monitor.id())) {
                Ok(None) => {}
                Ok(Some(violation)) => {
                    let at = violation.at.to_std();
                    return Some(RunFailure { what: violation.expect, at, message: violation.message });
                }
                Err(error) => {
                    let what = monitor.id().to_owned();
                    return Some(RunFailure { what, at: self.run_log.now(), message: error.to_string() });
                }
            }
        }
        None
    }

    fn end(mut self, mut broken: Option<RunFailure>, metrics: Vec<(String, Expr)>) -> Ended {
        // Stop the clients after a failure too. Once the sender is dropped, they would no longer pause between calls.
        self.stop.send_replace(true);
        self.count_recovery();
        // A run that stopped at a failure says nothing about what would have happened later.
        let broke_off = broken.is_some() && self.loaded.is_none();
        let mut outcomes = Vec::new();
        for monitor in &mut self.monitors {
            let id = monitor.id().to_owned();
            let outcome = match broke_off && monitor.needs_the_end() {
                true => Ok(monitor::Outcome::Untested(BROKE_OFF.to_owned())),
                false => monitor.finish(&*self.view.for_expectation(&id)),
            };
            match outcome {
                Ok(monitor::Outcome::Undecided(_)) if broke_off => {
                    outcomes.push((id, monitor::Outcome::Untested(BROKE_OFF.to_owned())));
                }
                Ok(outcome) => {
                    if let monitor::Outcome::Violated(violation) = &outcome
                        && broken.is_none()
                    {
                        let at = violation.at.to_std();
                        // A deadline that expired after the workload stopped is undecided, because idle clients cannot
                        // be served.
                        let is_late = monitor.has_deadline() && self.loaded.is_some_and(|loaded| loaded < at);
                        let what = if is_late && !ActiveCluster::IS_REAL { UNDECIDED.to_owned() } else { id.clone() };
                        broken = Some(RunFailure { what, at, message: violation.message.clone() });
                    }
                    // A run that ended too early is reported as undecided, not under the expectation's name. Otherwise
                    // the shrinker could mistake a run that it cut too short for the original failure.
                    if let monitor::Outcome::Undecided(why) = &outcome
                        && broken.is_none()
                        && !ActiveCluster::IS_REAL
                    {
                        let message = format!("{id}: {why}");
                        broken = Some(RunFailure { what: UNDECIDED.to_owned(), at: self.run_log.now(), message });
                    }
                    outcomes.push((id, outcome));
                }
                Err(error) if broken.is_none() => {
                    broken = Some(RunFailure { what: id, at: self.run_log.now(), message: error.to_string() });
                }
                Err(_) => {}
            }
        }
        outcomes.extend(self.stepped(broke_off));
        outcomes.extend(self.late_starts());
        if let Some(RunFailure { what, at, message }) = &broken {
            self.run_log.broken(what, *at, message);
        }
        let mut memory = eval::Memory::default();
        let values = metrics
            .into_iter()
            .map(|(name, expr)| (name, eval::value(&expr, &self.view, &mut memory).unwrap_or(Value::Missing)));
        let metrics = values.collect();
        let simulated = self.run_log.now();
        let counters = self.counters();
        let coverage = self.run_log.coverage().places();
        let terms = self.terms(broken.as_ref(), &outcomes);
        self.record_ending(broken.as_ref(), &outcomes);
        let is_recovery = broken.as_ref().is_some_and(|failure| failure.what == evenkeel_check::suite::RECOVERY);
        let failed_in_drill = is_recovery && self.run_log.lock().failed_in_drill;
        Ended { broken, failed_in_drill, simulated, outcomes, metrics, terms, counters, coverage }
    }

    /// Returns, for each step, whether it fired and affected a member. If not, the expectations about it were not
    /// tested.
    fn stepped(&self, broke_off: bool) -> Vec<(String, monitor::Outcome)> {
        let outcome = |step: &Step| {
            let is_early = self.precedes_its_clients(step);
            let inner = self.run_log.lock();
            let mut own = inner.happenings.named(STEP_EVENT).filter(|event| event.step.as_ref() == Some(&step.id));
            let results = |name| inner.happenings.named(name).filter(|event| event.step.as_ref() == Some(&step.id));
            let rejection = results("refused").next().filter(|_| results("done").next().is_none());
            // A scenario may expect that the cluster rejects a request, but a rejected restore has changed nothing.
            if let Some(Value::Text(reason)) = rejection.and_then(|event| event.fields.get("reason"))
                && (reason == admin::TOO_LATE || matches!(step.action, Action::Restore(_)))
            {
                return monitor::Outcome::Untested(format!("it was skipped: {reason}"));
            }
            let why = match own.next() {
                None if broke_off => BROKE_OFF,
                None => STEP_NEVER_FIRED,
                Some(first) if first.fields.contains_key(MISSED) && own.all(|it| it.fields.contains_key(MISSED)) => {
                    STEP_MISSED
                }
                Some(_) if is_early => "it ended before the `start` of its clients",
                Some(_) => return monitor::Outcome::Held,
            };
            monitor::Outcome::Untested(why.to_owned())
        };
        self.resolved.steps.iter().map(|step| (format!("{STEP_CLAIM}{}", step.id), outcome(step))).collect()
    }

    /// Returns whether a fault of clients ended for the last time before any of those clients had started.
    fn precedes_its_clients(&self, step: &Step) -> bool {
        let group = match &step.action {
            action if action.lasts_until_quiesce() => return false,
            Action::PauseClients(pause) => Some(&*pause.client.0),
            Action::CutClients(_) | Action::SlowClients(_) | Action::ResetClients(_) => None,
            _ => return false,
        };
        let fired = {
            let inner = self.run_log.lock();
            inner
                .happenings
                .named(STEP_EVENT)
                .rfind(|event| event.step.as_ref() == Some(&step.id))
                .map(|event| event.at)
        };
        fired.is_some_and(|at| self.view.waits_for_start(group, at + step.action.hold().unwrap_or_default()))
    }

    /// Returns, for each client group that has a `start`, whether it began in time to meet a fault.
    fn late_starts(&self) -> Vec<(String, monitor::Outcome)> {
        let ended = self.loaded.unwrap_or_else(|| self.run_log.now());
        let healed = self.run_log.lock().healed();
        let outcome = |start: Duration| match healed.filter(|healed| *healed < start.min(ended)) {
            Some(_) => monitor::Outcome::Untested("all faults had ended before its `start`".to_owned()),
            None if ended <= start => monitor::Outcome::Untested("the workload ended before its `start`".to_owned()),
            None => monitor::Outcome::Held,
        };
        let starts = self.resolved.clients.iter().filter_map(|group| Some((&group.id, group.knobs.start?)));
        starts.map(|(id, start)| (format!("{CLIENT_OUTCOME}{id}"), outcome(start.to_std()))).collect()
    }

    fn counters(&self) -> BTreeMap<String, u64> {
        let mut counters = BTreeMap::new();
        self.cluster.sample_disk();
        for machine in self.cluster.machines() {
            *counters.entry("syncs".to_owned()).or_default() += machine.observer.with(|seen| seen.syncs.total());
        }
        counters
            .extend(self.run_log.points().visits().into_iter().map(|(name, count)| (format!("point {name}"), count)));
        counters.extend(self.run_log.api().names().into_iter().map(|name| (name, 1)));
        let terms = self.cluster.machines().iter().map(|machine| machine.observer.standing().term.0);
        let highest_term = terms.max().unwrap_or(0);
        let inner = self.run_log.lock();
        counters.insert(summary::NEW_TERMS.to_owned(), summary::new_terms(&inner.happenings, highest_term));
        counters.extend(features::of(&self.resolved, inner.liveness).map(|name| (format!("{FEATURE}{name}"), 1)));
        let until = self.loaded.unwrap_or_else(|| self.run_log.now());
        counters.extend(summary::figures(&inner.happenings, &inner.stats, &self.view.groups, until));
        for event in inner.happenings.iter() {
            *counters.entry(format!("event {}", event.name)).or_default() += 1;
        }
        counters
    }
}
