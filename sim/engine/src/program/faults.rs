//! Executes the steps that act on a program: on its calls, its leases, its watches and its instances.
//!
//! Each step does only what a real network, member or operator can do. A step that needs a call, a lease or a watch waits
//! for one until the faults end.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use evenkeel_check::LeaseId;
use evenkeel_check::history::{Body, KeyRange};
use evenkeel_check::program::Response;
use evenkeel_scenario::Action;
use evenkeel_scenario::verb::{CallKind, EndWatch, KeyPrefix, Name, Way};

use super::{Programs, State};

/// The interval at which a step looks for its lease or its watch.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A watch is ended only once it has been open for this long, so that it has begun its work.
const WATCH_AGE_MIN: Duration = Duration::from_millis(200);

/// The active faults, and the steps that wait for a call.
#[derive(Default)]
pub(super) struct Faults {
    last_id: u64,
    waiting: BTreeMap<u64, Waiting>,
    /// The steps that have found their stream, and wait for its next responses.
    following: BTreeSet<u64>,
    /// The instance that each waiting step has found.
    hits: BTreeMap<u64, usize>,
    /// The steps that wait for a lease, a watch or a running instance.
    searching: BTreeSet<String>,
    /// The text of each step that a test suite has left waiting, until the step finds something to act on.
    pub(super) unfired: BTreeMap<String, String>,
    /// The instance and the direction of each cut.
    cuts: BTreeMap<u64, (usize, Way)>,
    /// The instance of each pause.
    pauses: BTreeMap<u64, usize>,
    /// The connections that deliver nothing to the program.
    silent: BTreeSet<u64>,
    /// The watches that their taps must end.
    ended_watches: Vec<usize>,
    /// The time until which a request is delayed or an instance is down.
    busy_until: Duration,
}

impl Faults {
    fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }
}

/// A step that waits for a call.
struct Waiting {
    instances: Vec<usize>,
    kind: CallKind,
    key: Option<KeyPrefix>,
    skip: u64,
    treatment: Treatment,
}

/// What steps select a call by.
pub(super) struct Target {
    pub instance: usize,
    pub kind: CallKind,
    pub is_write: bool,
    pub keys: Vec<KeyRange>,
}

/// What happens to a call.
#[derive(Clone, Copy, Default)]
pub(super) struct Treatment {
    pub loses_request: bool,
    pub loses_response: bool,
    /// The number of responses after which the stream breaks, unless it is 0, and the ID of that fault.
    pub breaks_after: (u64, u64),
    pub delay: Duration,
}

/// The faults that apply to a connection now.
pub(super) struct Orders {
    pub breaks: bool,
    pub cuts_requests: bool,
    pub cuts_responses: bool,
    /// Whether a step waits for a request to delay.
    pub may_delay: bool,
    pub ended_watches: Vec<usize>,
}

fn has_prefix(key: &[u8], prefix: Option<&KeyPrefix>) -> bool {
    prefix.is_none_or(|KeyPrefix(prefix)| key.starts_with(prefix.as_bytes()))
}

/// Returns the leases that the instances have received.
fn granted(state: &State) -> impl Iterator<Item = (usize, LeaseId)> {
    state.history.calls.iter().filter_map(|call| match call.received()? {
        (_, Response { body: Some(Body::LeaseGrant { lease, .. }), .. }) => Some((state.owners[call.process], *lease)),
        _ => None,
    })
}

impl Programs {
    pub(super) fn orders(&self, instance: usize, connection: u64) -> Orders {
        let state = &mut *self.state();
        let faults = &mut state.faults;
        let watches = &state.history.watches;
        let is_cut =
            |way: Way| faults.cuts.values().any(|cut| *cut == (instance, way) || *cut == (instance, Way::Both));
        Orders {
            breaks: state.restoring.is_some(),
            cuts_requests: is_cut(Way::Requests),
            cuts_responses: is_cut(Way::Answers) || faults.silent.contains(&connection),
            may_delay: faults.waiting.values().any(|it| !it.treatment.delay.is_zero()),
            ended_watches: faults.ended_watches.extract_if(.., |it| watches[*it].connection == connection).collect(),
        }
    }

    /// Offers a call to the waiting steps. `text` describes the call for the event log.
    pub(super) fn treatment(&self, call: &Target, text: &str) -> Treatment {
        let mut state = self.state();
        let is_due = |waiting: &mut Waiting| {
            let is_meant = waiting.instances.contains(&call.instance)
                && ([CallKind::Any, call.kind].contains(&waiting.kind)
                    || waiting.kind == CallKind::Write && call.is_write)
                && (waiting.key.is_none() || call.keys.iter().any(|keys| has_prefix(&keys.key, waiting.key.as_ref())));
            let skips = 0 < waiting.skip;
            waiting.skip -= u64::from(is_meant && skips);
            is_meant && !skips
        };
        let found = state.faults.waiting.extract_if(.., |_, waiting| is_due(waiting)).next();
        let Some((id, Waiting { treatment, .. })) = found else { return Treatment::default() };
        if 0 < treatment.breaks_after.0 {
            state.faults.following.insert(id);
            return Treatment { breaks_after: (treatment.breaks_after.0, id), ..treatment };
        }
        state.faults.hits.insert(id, call.instance);
        state.faults.busy_until = state.faults.busy_until.max(self.run_log.now() + treatment.delay);
        drop(state);
        self.changed.send_replace(());
        match treatment.loses_response {
            _ if treatment.loses_request => {
                self.log(call.instance, &format!("sends {text}, which is lost with its connection"))
            }
            true => self.log(call.instance, &format!("sends {text}, whose response will be lost")),
            false => self.log(
                call.instance,
                &format!("sends {text}, which is delayed by {:.1} s", treatment.delay.as_secs_f64()),
            ),
        }
        treatment
    }

    /// Returns whether the fault with this ID still wants to break its stream, which then counts as done.
    pub(super) fn breaks_stream(&self, instance: usize, id: u64, method: &str) -> bool {
        let is_due = self.change(|faults| faults.following.remove(&id) && faults.hits.insert(id, instance).is_none());
        if is_due {
            self.log(instance, &format!("loses the next response of its `{method}` stream, and the connection breaks"));
        }
        is_due
    }

    fn change<T>(&self, change: impl FnOnce(&mut Faults) -> T) -> T {
        let result = change(&mut self.state().faults);
        self.changed.send_replace(());
        result
    }

    /// Makes the steps that wait for a call, a lease or a watch give up.
    pub fn disarm(&self) {
        self.change(|faults| {
            faults.searching.clear();
            faults.waiting.clear();
            faults.following.clear();
        });
    }

    /// Makes one step give up, if it still waits for a lease, a watch or a running instance.
    pub fn stop_searching(&self, step: &str) {
        self.state().faults.searching.remove(step);
    }

    /// Makes the run incomplete unless this step finds something to act on.
    pub fn require(&self, step: &str, text: String) {
        self.state().faults.unfired.insert(step.to_owned(), text);
    }

    /// Ends all faults of the programs.
    pub fn heal(&self) {
        self.disarm();
        let pauses = self.change(|faults| {
            faults.cuts.clear();
            faults.silent.clear();
            std::mem::take(&mut faults.pauses)
        });
        pauses.into_values().for_each(|instance| self.host.pause(instance, false));
    }

    /// Returns whether a request is still being delayed, or an instance is still waiting for its restart.
    pub fn is_disturbed(&self) -> bool {
        let state = self.state();
        self.run_log.now() < state.faults.busy_until || state.restoring.is_some()
    }

    /// Executes a step, and returns whether it found something to act on. `compact` compacts the whole history.
    pub async fn act(self: &Arc<Self>, action: &Action, id: &str, compact: impl Future<Output = bool>) -> bool {
        let instances = self.spec.select(action.instance().flatten());
        let waiting = |kind, key: &Option<KeyPrefix>, skip, treatment| Waiting {
            instances: instances.clone(),
            kind,
            key: key.clone(),
            skip,
            treatment,
        };
        let done = match action {
            Action::LoseResponse(step) => {
                let treatment = match (step.executed, step.responses) {
                    (Some(false), _) => Treatment { loses_request: true, ..Treatment::default() },
                    (_, Some(responses @ 1..)) => Treatment { breaks_after: (responses, 0), ..Treatment::default() },
                    _ => Treatment { loses_response: true, ..Treatment::default() },
                };
                self.next_call(id, waiting(step.call, &step.key, step.skip, treatment)).await.map(drop)
            }
            Action::DelayRequest(step) => {
                let treatment = Treatment { delay: step.by.to_std(), ..Treatment::default() };
                let Some(instance) = self.next_call(id, waiting(step.call, &step.key, step.skip, treatment)).await
                else {
                    return false;
                };
                let until = self.run_log.now() + treatment.delay;
                if step.end_lease {
                    self.end_leases(instance).await;
                }
                self.run_log.time().alarm(until).await;
                Some(())
            }
            Action::EndLease(step) => match self.pick(id, || self.leases(&instances, step.key.as_ref())).await {
                Some((instance, lease)) => self.end_lease(instance, lease).await.then_some(()),
                None => None,
            },
            Action::EndWatch(step) => self.end_watch(step, &instances, id, compact).await,
            _ => self.disturb_instance(action, action.instance().flatten(), id).await,
        };
        done.is_some()
    }

    /// Waits for a call, and returns the instance that made it.
    async fn next_call(&self, step: &str, waiting: Waiting) -> Option<usize> {
        let mut changed = self.changed.subscribe();
        let id = self.change(Faults::next_id);
        self.change(|faults| faults.waiting.insert(id, waiting));
        let is_pending = |faults: &Faults| faults.waiting.contains_key(&id) || faults.following.contains(&id);
        while is_pending(&self.state().faults) {
            changed.changed().await.ok()?;
        }
        let faults = &mut self.state().faults;
        faults.hits.remove(&id).inspect(|_| _ = faults.unfired.remove(step))
    }

    /// Waits until there are candidates, and returns one at random.
    async fn pick<T>(&self, step: &str, candidates: impl Fn() -> Vec<T>) -> Option<T> {
        self.state().faults.searching.insert(step.to_owned());
        while self.state().faults.searching.contains(step) {
            let mut found = candidates();
            if !found.is_empty() {
                let index = self.draws.below(self.draws.label(&format!("step/{step}/target")), found.len() as u64);
                self.state().faults.unfired.remove(step);
                return Some(found.swap_remove(index as usize));
            }
            self.run_log.time().sleep(POLL_INTERVAL).await;
        }
        None
    }

    /// Returns the leases that were granted to these instances and have a key with this prefix, each with its instance.
    fn leases(&self, instances: &[usize], prefix: Option<&KeyPrefix>) -> Vec<(usize, LeaseId)> {
        let state = self.state();
        let model = state.history.store.model();
        let has_key = |lease: LeaseId| model.attached(lease, model.head()).any(|key| has_prefix(key, prefix));
        granted(&state).filter(|(instance, lease)| instances.contains(instance) && has_key(*lease)).collect()
    }

    /// Revokes the instance's leases that have keys, or else its newest one, which a delayed request may be about to use.
    async fn end_leases(&self, instance: usize) {
        let mut leases = self.leases(&[instance], None);
        if leases.is_empty() {
            leases.extend(granted(&self.state()).filter(|(owner, _)| *owner == instance).last());
        }
        if leases.is_empty() {
            self.log(instance, "has no lease that could be revoked");
        }
        for (_, lease) in leases {
            self.end_lease(instance, lease).await;
        }
    }

    async fn end_lease(&self, instance: usize, lease: LeaseId) -> bool {
        let is_revoked = self.revoke(lease).await;
        if is_revoked {
            self.log(instance, &format!("loses {lease}, which is revoked"));
        }
        is_revoked
    }

    async fn end_watch(
        &self,
        step: &EndWatch,
        instances: &[usize],
        id: &str,
        compact: impl Future<Output = bool>,
    ) -> Option<()> {
        let open = || {
            let state = self.state();
            let old = self.run_log.now().saturating_sub(WATCH_AGE_MIN).as_nanos() as u64;
            let watches = state.history.watches.iter().enumerate().filter(|(_, watch)| {
                watch.created.is_some()
                    && watch.end.is_none()
                    && watch.sent.nanos <= old
                    && instances.contains(&state.owners[watch.process])
                    && has_prefix(&watch.request.keys.key, step.key.as_ref())
            });
            watches.map(|(index, it)| (index, state.owners[it.process], it.connection, it.to_string())).collect()
        };
        let (index, instance, connection, text) = self.pick(id, open).await?;
        let silence = step.silence.to_std();
        if !silence.is_zero() {
            self.log(
                instance,
                &format!("receives nothing for {:.1} s on the connection of its {text}", silence.as_secs_f64()),
            );
            let until = self.run_log.now() + silence;
            self.change(|faults| (faults.silent.insert(connection), faults.busy_until = faults.busy_until.max(until)));
            self.run_log.time().alarm(until).await;
        }
        let is_compacted = !step.compact || compact.await;
        let after = if step.compact && is_compacted { ", after a compaction" } else { "" };
        self.log(instance, &format!("loses its {text}{after}"));
        self.change(|faults| (faults.silent.remove(&connection), faults.ended_watches.push(index)));
        is_compacted.then_some(())
    }

    /// Cuts off, pauses or restarts one running instance.
    async fn disturb_instance(self: &Arc<Self>, action: &Action, name: Option<&Name>, step: &str) -> Option<()> {
        let running = || self.spec.select(name).into_iter().filter(|it| self.state().is_running(*it)).collect();
        let instance = self.pick(step, running).await?;
        let time = self.run_log.time();
        let id = self.change(Faults::next_id);
        let hold = action.hold().map(|hold| hold.to_std());
        let lasts = hold.map(|hold| format!(" for {:.1} s", hold.as_secs_f64())).unwrap_or_default();
        match action {
            Action::CutInstance(cut) => {
                let what = match cut.way {
                    Way::Both => "is cut off from all members",
                    Way::Requests => "cannot send to any member",
                    Way::Answers => "receives nothing from any member",
                };
                self.log(instance, &format!("{what}{lasts}"));
                self.change(|faults| faults.cuts.insert(id, (instance, cut.way)));
                if let Some(hold) = hold {
                    time.sleep(hold).await;
                    self.change(|faults| faults.cuts.remove(&id));
                }
            }
            Action::PauseInstance(pause) => {
                self.log(instance, &format!("is paused{lasts}"));
                self.change(|faults| faults.pauses.insert(id, instance));
                self.host.pause(instance, true);
                time.sleep(pause.hold.to_std()).await;
                let is_last = |faults: &mut Faults| {
                    faults.pauses.remove(&id).is_some() && faults.pauses.values().all(|it| *it != instance)
                };
                if self.change(is_last) {
                    self.host.pause(instance, false);
                }
            }
            Action::RestartInstance(restart) => {
                let until = time.now() + restart.down.to_std();
                self.log(instance, "is killed");
                self.host.kill(instance);
                self.host.read_assertions(self);
                self.change(|faults| faults.busy_until = faults.busy_until.max(until));
                let process = self.state().instances[instance].process;
                self.state().history.processes[process].ended = Some(time.now().as_nanos() as u64);
                time.alarm(until).await;
                self.start_instance(instance);
            }
            other => unreachable!("the step {} does not act on a program", other.verb()),
        }
        Some(())
    }
}
