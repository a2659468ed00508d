//! Executes a scenario's steps. Each step waits for its trigger in its own task and then acts on the cluster.
//!
//! The steps that require a simulated cluster are in `faults`.

mod selectors;
mod triggers;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use evenkeel_check::observation::Observation;
use evenkeel_disk_model::{Crash, Keep};
use evenkeel_scenario::expr::STEP_EVENT;
use evenkeel_scenario::step::Step;
use evenkeel_scenario::verb::{Action, Boot, Drill, RestartKind};
use evenkeel_scenario::{Event, Nanos, Selector, Spread, Word};
use evenkeel_sim_base::record::trace::Value;
use futures_util::future::BoxFuture;
use serde_json::json;
use tokio::sync::oneshot;

use super::excuses::{ALL_MEMBERS, Affected};
use super::overlaps::Overlaps;
use super::probes::RunProbes;
use crate::cluster::connection::Connection;
use crate::cluster::{ActiveCluster, Cluster, Host};
use crate::env::net::RuleId;
use crate::env::rng::Draws;
use crate::observe::failpoints::Arrived;
use crate::observe::run_log::{GOES_ON, RunLog};
use crate::program::Programs;
use crate::workload::bindings::Bindings;
use crate::workload::client::Shared;

/// The interval at which conditions are polled.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The timeout of a request that a step sends.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Clock drift above this fraction counts as an active fault, during which the cluster is not expected to recover.
pub(crate) const DRIFT_TOLERATED: f64 = 0.2;
/// How long a step that needs a leader waits for one.
const LEADER_TIMEOUT: Duration = Duration::from_secs(5);
/// How long such a step then lets the new leader settle.
const LEADER_SETTLES: Duration = Duration::from_millis(500);

/// The property of a restart that says how the member goes down.
pub const KIND: &str = "kind";

/// The label under which selectors in `when` conditions draw.
const WHEN: &str = "when";
/// The label under which selectors in `after` triggers draw.
const AFTER: &str = "after";

/// Executes the `drill` step with this ID. The drills are a crate above this one.
pub type Drills = for<'a> fn(&'a Nemesis, &'a Drill, &'a str) -> BoxFuture<'a, ()>;

/// The nemesis: executes steps and tracks the active faults.
pub struct Nemesis {
    /// The members.
    pub cluster: Arc<ActiveCluster>,
    /// The record of the run.
    pub run_log: RunLog,
    /// The source of the run's random choices.
    pub draws: Draws,
    /// One connection per machine, for steps that send requests.
    pub connections: Vec<Connection>,
    /// The names defined by `bind`.
    pub bound: Arc<Bindings>,
    /// The probes for evaluating conditions.
    pub view: RunProbes,
    /// The effect of a power loss on unsynced data, as the scenario configures it.
    pub power: Mutex<Power>,
    /// Real runs have no drills.
    pub drills: Option<Drills>,
    /// The state that the clients share.
    pub workload: Arc<Shared>,
    /// The applied index and the revision at the time of the first copy of a disk.
    #[cfg(madsim)]
    pub(super) first_copy: Mutex<Option<(evenkeel_check::Index, evenkeel_check::Revision)>>,
    /// Whether the members run different programs, which counts as a fault.
    #[cfg(madsim)]
    pub(super) is_split: std::sync::atomic::AtomicBool,
    #[cfg(madsim)]
    pub(super) operations: super::operator::Operations,
    troubles: Mutex<ActiveFaults>,
    pub(super) affected: Mutex<Affected>,
    pub(super) overlaps: Overlaps,
    /// The member that triggered each step, by step ID.
    subjects: Mutex<BTreeMap<String, u64>>,
    /// The active steps, by their ID.
    acting: Mutex<BTreeMap<String, ActiveStep>>,
    /// The members that were added but must not start until all faults have ended.
    pub(super) announced: Mutex<BTreeSet<u64>>,
    /// Held during a membership change or a rolling upgrade.
    pub(super) operator: tokio::sync::Mutex<()>,
    /// The removed members, each with the time since which it could have learned of its removal.
    pub(super) leaving: Mutex<BTreeMap<u64, Duration>>,
    /// The machine that is being added, until the outcome is known.
    pub(super) joining: Mutex<Option<u64>>,
    /// The programs under test, if the run has any.
    pub(super) programs: OnceLock<Arc<Programs>>,
    /// The time from which the times of steps count, if it is not the start of the run.
    pub(super) origin: OnceLock<Duration>,
}

/// What a power loss does.
#[derive(Clone, Copy, Debug)]
pub struct Power {
    /// Unsynced bytes may be lost.
    pub lose_unsynced: bool,
    /// The last write may be torn.
    pub torn: bool,
}

#[derive(Clone)]
struct ActiveStep {
    /// The indexes of its events.
    places: Vec<usize>,
    /// Whether `quiesce` ends it early.
    is_fault: bool,
    /// Whether a liveness check waits for its end. The end of the faults starts a restarted member, whatever its downtime.
    #[cfg_attr(not(madsim), expect(dead_code, reason = "real runs have no liveness check"))]
    is_awaited: bool,
}

/// The active faults.
#[derive(Default)]
struct ActiveFaults {
    rules: Vec<RuleId>,
    count: u64,
    /// The number of active steps that have filled a disk.
    #[cfg(madsim)]
    full_disks: u64,
    quiesced: bool,
    /// Since when the liveness check has kept faults active, although `quiesced` is set.
    frozen_since: Option<Duration>,
    /// The members whose faults that check has not ended.
    kept_faulty: Vec<u64>,
}

impl Nemesis {
    /// Creates a nemesis without active faults.
    pub fn new(
        cluster: Arc<ActiveCluster>,
        workload: Arc<Shared>,
        view: RunProbes,
        power: Power,
        drills: Option<Drills>,
    ) -> Nemesis {
        Nemesis {
            drills,
            cluster,
            run_log: workload.run_log.clone(),
            overlaps: Overlaps::new(workload.run_log.clone()),
            draws: workload.draws.clone(),
            connections: workload.processes.connections().to_vec(),
            bound: Arc::clone(&workload.bound),
            view,
            power: Mutex::new(power),
            workload,
            #[cfg(madsim)]
            first_copy: Mutex::default(),
            #[cfg(madsim)]
            is_split: false.into(),
            #[cfg(madsim)]
            operations: Default::default(),
            troubles: Mutex::default(),
            affected: Mutex::default(),
            subjects: Mutex::default(),
            acting: Mutex::default(),
            announced: Mutex::default(),
            operator: tokio::sync::Mutex::default(),
            leaving: Mutex::default(),
            joining: Mutex::default(),
            programs: OnceLock::new(),
            origin: OnceLock::new(),
        }
    }

    /// Records the start of a fault that may affect all members.
    pub(super) fn fault_started(&self) {
        self.fault_started_on(ALL_MEMBERS);
    }

    /// Records the end of such a fault.
    pub(super) fn fault_ended(&self) {
        self.fault_ended_on(ALL_MEMBERS);
    }

    /// Records the start of a fault of these members.
    pub(super) fn fault_started_on(&self, members: &[u64]) {
        self.affected.lock().expect("one thread").begin(members);
        self.update_excuses();
        let mut troubles = self.troubles.lock().expect("one thread");
        troubles.count += 1;
        if troubles.count == 1 {
            self.run_log.observe(Observation::Disturbed);
        }
    }

    /// Records the end of such a fault.
    pub(super) fn fault_ended_on(&self, members: &[u64]) {
        self.update_excuses();
        self.affected.lock().expect("one thread").end(members);
        let mut troubles = self.troubles.lock().expect("one thread");
        troubles.count = troubles.count.saturating_sub(1);
        let all_run = self.cluster.members().all(|machine| machine.is_meant_to_run());
        if troubles.count == 0 && all_run && troubles.frozen_since.is_none() {
            self.run_log.observe(Observation::Calm);
        }
    }

    /// Returns whether a fault other than the caller's own is active.
    #[cfg(madsim)]
    pub(super) fn has_other_faults(&self) -> bool {
        let troubles = self.troubles.lock().expect("one thread");
        !troubles.quiesced && 1 < troubles.count
    }

    /// Changes the number of steps that have filled a disk, and reports whether there is any.
    #[cfg(madsim)]
    pub(super) fn count_full_disks(&self, change: i64) {
        use evenkeel_check::rejections::Condition;
        let full = &mut self.troubles.lock().expect("one thread").full_disks;
        let before = std::mem::replace(full, full.saturating_add_signed(change));
        if (before == 0) != (*full == 0) {
            let member = evenkeel_check::MemberId::ANY;
            self.run_log.observe(Observation::Condition { member, condition: Condition::DiskFull, holds: 0 < *full });
        }
    }

    /// Registers network rules for `quiesce` to remove.
    pub(super) fn remember(&self, rules: &[RuleId]) {
        self.troubles.lock().expect("one thread").rules.extend(rules);
    }

    /// Returns whether `quiesce` has ended all faults permanently.
    pub fn is_healed(&self) -> bool {
        let troubles = self.troubles.lock().expect("one thread");
        troubles.quiesced && troubles.frozen_since.is_none()
    }

    /// Returns when the liveness check began, while it lasts.
    pub fn frozen_since(&self) -> Option<Duration> {
        self.troubles.lock().expect("one thread").frozen_since
    }

    /// Returns whether the liveness check keeps this member's faults active.
    fn is_kept_faulty(&self, number: u64) -> bool {
        let troubles = self.troubles.lock().expect("one thread");
        troubles.frozen_since.is_some() && troubles.kept_faulty.contains(&number)
    }

    /// Returns whether all faults have ended, even if the liveness check is going to start others.
    #[cfg(madsim)]
    pub(super) fn is_fault_free(&self) -> bool {
        let troubles = self.troubles.lock().expect("one thread");
        troubles.quiesced && (troubles.frozen_since.is_none() || troubles.kept_faulty.is_empty())
    }

    /// Keeps steps from starting or ending faults, until [`Nemesis::quiesce`].
    #[cfg(madsim)]
    pub(super) fn freeze_faults(&self) {
        self.fault_started();
        let mut troubles = self.troubles.lock().expect("one thread");
        (troubles.quiesced, troubles.frozen_since) = (true, Some(self.run_log.now()));
    }

    /// Returns whether a step is running that `quiesce` does not end.
    #[cfg(madsim)]
    pub(super) fn has_unfinished_steps(&self) -> bool {
        self.acting.lock().expect("one thread").values().any(|step| step.is_awaited)
    }

    /// Ends the faults that do not affect the members `spared`.
    #[cfg(madsim)]
    pub(super) fn end_faults_except(&self, spared: &[u64]) {
        let rules = {
            let mut troubles = self.troubles.lock().expect("one thread");
            spared.clone_into(&mut troubles.kept_faulty);
            std::mem::take(&mut troubles.rules)
        };
        self.heal_all(rules, spared);
        self.run_members_except(spared);
    }

    /// Returns whether `quiesce` has begun. From then on, other steps neither start nor end faults.
    pub fn is_quiesced(&self) -> bool {
        self.troubles.lock().expect("one thread").quiesced
    }

    /// Ends all faults: heals links and disks, stops clock drift, and restarts or resumes members that are down or
    /// paused.
    pub fn quiesce(&self) {
        let rules = {
            let mut troubles = self.troubles.lock().expect("one thread");
            troubles.quiesced = true;
            troubles.count -= u64::from(troubles.frozen_since.take().is_some() && 0 < troubles.count);
            std::mem::take(&mut troubles.rules)
        };
        self.update_excuses();
        self.affected.lock().expect("one thread").end_all();
        self.heal_all(rules, &[]);
        self.programs.get().into_iter().for_each(|programs| programs.heal());
        self.run_log.healed();
        let acting = self.acting.lock().expect("one thread").clone();
        for ActiveStep { places, .. } in acting.into_values().filter(|step| step.is_fault) {
            places.into_iter().for_each(|place| self.run_log.ended(place));
        }
        self.run_members_except(&[]);
        self.run_log.observe(Observation::Calm);
    }

    fn run_members_except(&self, spared: &[u64]) {
        self.announced.lock().expect("one thread").clear();
        for machine in self.cluster.machines().iter().filter(|machine| !spared.contains(&machine.number)) {
            self.cluster.resume(machine.number);
            if let Some(since) = self.leaving.lock().expect("one thread").get_mut(&machine.number) {
                *since = self.run_log.now();
            } else if self.is_joining(machine.number) {
                // The addition may be in a Raft log, in which case the machine is needed for a quorum. Leave the
                // decision to the step that is adding it.
            } else if !self.cluster.names().present().contains(&machine.number) {
                self.cluster.kill(machine.number, Crash::Kill);
            } else {
                self.restart_if_stuck(machine.number);
            }
        }
    }

    /// Ends all faults like [`Nemesis::quiesce`], but allows new steps afterwards.
    pub fn heal(&self) {
        self.quiesce();
        *self.troubles.lock().expect("one thread") = ActiveFaults::default();
    }

    /// Restarts a member that is down or that cannot finish its startup, as an operator would.
    fn restart_if_stuck(&self, number: u64) {
        let machine = self.cluster.machine(number);
        let is_blocked = self.cluster.abandon_rejoin(number);
        // A process cannot join with an outdated --initial-cluster.
        let was_outdated = (!machine.is_up() || !machine.has_data())
            && self.cluster.rejoin(number, *self.joining.lock().expect("one thread"));
        if !machine.is_up() || is_blocked || was_outdated {
            self.cluster.kill(number, Crash::Kill);
            self.cluster.start(number);
        }
    }

    /// Shuts a member down gracefully and waits for it to exit. If all faults end first, kills the member, because
    /// draining its requests can take a full request timeout and the member is now expected to be available.
    pub(super) async fn stop(&self, number: u64) {
        let quiesced = async {
            while !self.is_quiesced() {
                self.run_log.time().sleep(POLL_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            () = self.cluster.stop(number) => {}
            () = quiesced => self.cluster.kill(number, Crash::Kill),
        }
    }

    /// Restarts the members that have exited on their own, as a process supervisor would. This applies only after
    /// `quiesce`. Before that, the scenario decides which members run.
    pub fn revive(&self) {
        if self.is_quiesced() {
            self.start_again();
        }
    }

    /// Like `revive`, but at any time. It is used by an operator who waits for all members to be healthy.
    pub(super) fn start_again(&self) {
        let joining = self.cluster.machines().iter().filter(|machine| self.is_joining(machine.number));
        for machine in self.cluster.members().chain(joining) {
            if machine.is_meant_to_run() && !machine.is_up() {
                self.cluster.kill(machine.number, Crash::Kill);
                self.cluster.rejoin(machine.number, *self.joining.lock().expect("one thread"));
                self.cluster.start(machine.number);
            }
        }
    }

    pub(super) fn is_joining(&self, number: u64) -> bool {
        *self.joining.lock().expect("one thread") == Some(number)
    }

    pub(super) fn crash(&self, kind: RestartKind) -> Crash {
        let power = *self.power.lock().expect("one thread");
        match kind {
            RestartKind::PowerLoss if power.lose_unsynced && power.torn => Crash::PowerLoss(Keep::Drawn),
            RestartKind::PowerLoss if power.lose_unsynced => Crash::PowerLoss(Keep::Nothing),
            RestartKind::PowerLoss => Crash::PowerLoss(Keep::Everything),
            RestartKind::Kill | RestartKind::Clean => Crash::Kill,
        }
    }

    /// Sets the release that a member restarts with during a rolling upgrade or downgrade.
    fn boot(&self, boot: Boot, number: u64, id: &str) {
        let Some((from, to)) = self.cluster.machine(number).rolling() else { return };
        let old = from.min(to);
        let new = from.max(to);
        let release = match boot {
            Boot::Same => return,
            Boot::Old => old,
            Boot::New => new,
            Boot::Either if self.draws.chance(self.draws.label(&format!("step/{id}/n{number}/boot")), 0.5) => old,
            Boot::Either => new,
        };
        // An operator would not start a release that cannot open the existing data.
        let release = if boot == Boot::Either && !self.may_run(number, release) { new } else { release };
        self.cluster.set_release(number, release);
    }

    pub(super) async fn restart(self: &Arc<Self>, restart: &evenkeel_scenario::verb::Restart, id: &str) {
        let mut after = Duration::ZERO;
        let mut tasks = Vec::new();
        for number in self.members(&restart.node, id, &[]) {
            if self.announced.lock().expect("one thread").contains(&number) {
                continue;
            }
            let draw = |what: &str, spread: &Spread<Nanos>| {
                self.draws.with(|d| spread.draw(d, &format!("step/{id}/n{number}/{what}"))).to_std()
            };
            let down = draw("down", &restart.down);
            let stage = Arc::clone(self);
            let kind = restart.kind;
            let begin = after;
            let boot = restart.boot;
            let id = id.to_owned();
            let build = restart.build;
            after += draw("stagger", &restart.stagger);
            tasks.push(tokio::spawn(async move {
                stage.run_log.time().sleep(begin).await;
                if stage.is_quiesced() {
                    return;
                }
                stage.fault_started_on(&[number]);
                let place = stage.run_log.note(Event {
                    name: "restart".to_owned(),
                    at: stage.run_log.nanos(),
                    until: Some(stage.run_log.nanos()),
                    node: Some(number),
                    step: None,
                    fields: [(KIND.to_owned(), evenkeel_scenario::Value::Text(kind.name().to_owned()))].into(),
                });
                // Steps that wait for this event continue immediately. For expressions, it lasts until the member
                // restarts.
                stage.run_log.mark(place, GOES_ON, evenkeel_scenario::Value::Bool(true));
                let fields = [
                    ("step", Value::Text(&id)),
                    ("node", Value::U64(number)),
                    ("kind", Value::Text(kind.name())),
                    ("begin_ns", Value::U64(begin.as_nanos() as u64)),
                    ("down_ns", Value::U64(down.as_nanos() as u64)),
                ];
                stage.run_log.log("down", &fields);
                build.into_iter().for_each(|build| stage.cluster.machine(number).set_build(build));
                match kind {
                    RestartKind::Clean => stage.stop(number).await,
                    kind => stage.cluster.kill(number, stage.crash(kind)),
                }
                if !stage.is_quiesced() {
                    stage.run_log.time().sleep(down).await;
                }
                if !stage.cluster.machine(number).is_meant_to_run() && !stage.is_kept_faulty(number) {
                    stage.boot(boot, number, &id);
                    stage.cluster.start(number);
                }
                stage.run_log.mark(place, GOES_ON, evenkeel_scenario::Value::Duration(stage.run_log.nanos()));
                stage.fault_ended_on(&[number]);
            }));
        }
        for task in tasks {
            let _ = task.await;
        }
    }

    async fn act(self: &Arc<Self>, action: &Action, id: &str) {
        match action {
            Action::Restart(restart) => self.restart(restart, id).await,
            Action::Pause(pause) => {
                let members = self.members(&pause.node, id, &[]);
                self.fault_started_on(&members);
                for &number in &members {
                    self.overlaps.begin(id, action, number);
                    self.cluster.pause(number);
                }
                self.run_log.time().sleep(pause.hold.to_std()).await;
                for &number in &members {
                    if self.overlaps.end(id, action, number).is_empty() && !self.is_kept_faulty(number) {
                        self.cluster.resume(number);
                    }
                }
                self.fault_ended_on(&members);
            }
            Action::Quiesce(_) => self.quiesce(),
            Action::Bind(bind) => {
                let mut any = false;
                for (name, selector) in &bind.names {
                    let members = self.members(selector, id, &[]);
                    any |= !members.is_empty();
                    if members.is_empty() {
                        continue;
                    }
                    for number in &members {
                        self.run_log.aside("bound", || json!({"node": number, "name": name}));
                    }
                    self.bound.bind(name, members);
                }
                self.hits(id, any);
            }
            Action::Stop(stop) => {
                for number in self.members(&stop.node, id, &[]) {
                    if self.is_quiesced() {
                        return;
                    }
                    self.fault_started_on(&[number]);
                    self.stop(number).await;
                    // `quiesce` did not restart this member, because it was still running then.
                    if self.is_quiesced() {
                        self.cluster.start(number);
                    }
                }
            }
            Action::Compact(compact) => {
                self.compact(compact.keep, compact.physical).await;
            }
            Action::Mark(mark) => {
                if let Some(hold) = mark.hold {
                    self.run_log.time().sleep(hold.to_std()).await;
                }
            }
            Action::Transfer(step) => {
                // A leader accepts no proposals until a transfer has succeeded or timed out.
                self.disturbed(ALL_MEMBERS);
                self.transfer(step, id).await;
            }
            Action::Member(step) => self.member(step, id).await,
            Action::Roll(step) => self.roll(step, id).await,
            Action::Downgrade(step) => self.downgrade(step, id).await,
            Action::Disarm(step) => self.disarm(step, id).await,
            Action::Defrag(step) => self.defrag(step, id).await,
            Action::Attrition(step) => self.attrition(step, id).await,
            step if step.instance().is_some() => Box::pin(self.act_on_program(step, id)).await,
            fault => self.fault(fault, id).await,
        }
    }

    /// Sends one compaction request to the leader, if there is one, to keep the last `keep` revisions. Returns whether
    /// the history is now compacted that far.
    pub(super) async fn compact(&self, keep: u64, physical: bool) -> bool {
        use evenkeel_check::history::{Outcome, Rejection, Request};
        let newest = self.cluster.members().map(|m| m.observer.with(|seen| seen.revision)).max().unwrap_or(0);
        let revision = newest - keep as i64;
        if revision <= 1 {
            return true;
        }
        let Some(leader) = self.cluster.leader() else { return false };
        let request = Request::Compact { revision: evenkeel_check::Revision(revision) };
        let op = self.run_log.call(0, evenkeel_check::ClientId(0), evenkeel_check::MemberId(leader), &request);
        let names = self.cluster.names().clone();
        let outcome = (self.connections[leader as usize - 1].clone().with_rare_options(physical))
            .call(&request, REQUEST_TIMEOUT, &move |header| names.responder(header))
            .await;
        let is_done = matches!(outcome, Outcome::Ok(..) | Outcome::DefinitelyNot(Rejection::Compacted));
        self.run_log.returned(op, outcome);
        is_done
    }

    /// Waits for a step's trigger, and then executes the step with all its repetitions.
    pub fn play(self: Arc<Self>, step: Step) -> impl Future<Output = ()> + Send {
        let stage = Arc::clone(&self);
        let members = Box::new(move |selector: &Selector| stage.members(selector, WHEN, &[]));
        let arrival = self.run_log.points().arm(&step.trigger, members);
        self.run(step, arrival)
    }

    async fn run(self: Arc<Self>, step: Step, arrival: Option<oneshot::Receiver<Arrived>>) {
        #[cfg(madsim)]
        let mut liveness = super::liveness::Check::prepare(&self, &step.action);
        match arrival {
            None => self.wait_for(&step.trigger, &step.id).await,
            Some(arrival) => self.wait_for_arrival(arrival, &step).await,
        }
        let times = step.repeat.as_ref().map_or(1, |repeat| repeat.times);
        for round in 0..times {
            if self.is_quiesced() {
                return;
            }
            self.wait_for_leader(&step.action).await;
            if self.is_quiesced() {
                return;
            }
            #[cfg(madsim)]
            if let Some(check) = liveness.take() {
                Box::pin(self.check_liveness(check, &step.id)).await;
            }
            let began = self.run_log.now();
            let verb = step.action.verb();
            let mut event = Event {
                name: verb.to_owned(),
                at: self.run_log.nanos(),
                until: None,
                node: None,
                step: Some(step.id.clone()),
                fields: BTreeMap::new(),
            };
            let own_events = matches!(step.action, Action::Restart(_));
            let first = (!own_events).then(|| self.run_log.note(event.clone()));
            event.name = STEP_EVENT.to_owned();
            let second = self.run_log.note(event);
            let arguments = step.action.arguments();
            let fields =
                [("step", Value::Text(&step.id)), ("verb", Value::Text(verb)), ("arguments", Value::Text(&arguments))];
            self.run_log.log("acts", &fields);
            self.run_log.coverage().begins(verb);
            let places = || first.into_iter().chain([second]);
            if step.action.lasts_until_quiesce() {
                let for_good = evenkeel_scenario::Value::Bool(matches!(step.action, Action::Quiesce(_)));
                places().for_each(|place| self.run_log.mark(place, GOES_ON, for_good.clone()));
            }
            let is_mark = matches!(step.action, Action::Mark(_));
            let is_fault = step.action.hold().is_some() && !is_mark;
            let is_awaited = !is_fault && !is_mark && !matches!(step.action, Action::Restart(_));
            self.acting
                .lock()
                .expect("one thread")
                .insert(step.id.clone(), ActiveStep { places: places().collect(), is_fault, is_awaited });
            self.act(&step.action, &step.id).await;
            self.acting.lock().expect("one thread").remove(&step.id);
            self.run_log.coverage().ends(verb);
            places().filter(|_| !(is_fault && self.is_quiesced())).for_each(|place| self.run_log.ended(place));
            if let Some(repeat) = &step.repeat
                && round + 1 < times
            {
                let next = began + repeat.every.to_std();
                self.run_log.time().alarm(next).await;
            }
        }
    }

    /// Waits, with a timeout, for a leader if the step selects the leader or followers.
    async fn wait_for_leader(&self, action: &Action) {
        let needs = |selector: &Selector| {
            use Selector::{Follower, Followers, Leader, RandomFollower};
            matches!(selector, Leader | Follower | Followers | RandomFollower)
        };
        if self.cluster.leader().is_some() || !action.selectors().into_iter().any(needs) {
            return;
        }
        let give_up = self.run_log.now() + LEADER_TIMEOUT;
        while self.cluster.leader().is_none() && self.run_log.now() < give_up && !self.is_quiesced() {
            self.run_log.time().sleep(POLL_INTERVAL).await;
        }
        // Do not act right after the election, because the scenario means an established leader.
        self.run_log.time().sleep(LEADER_SETTLES).await;
    }
}
