//! Steps that an operator performs through the real APIs, such as membership changes, rolling upgrades and leadership
//! transfers.
//!
//! The operator performs one membership change or rolling upgrade at a time. A request that gets no response is retried
//! until its outcome is known, because an unnoticed change could add a member that is never started.

use std::collections::BTreeSet;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use evenkeel_client::{AlarmMember, Member};
use evenkeel_disk_model::Crash;
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_raft::NodeId;
use evenkeel_raft::quorum::{is_quorum, majority};
use evenkeel_scenario::step::Step;
use evenkeel_scenario::verb::{self, Action, DowngradeAction, MemberChange, Order, Wait};
use evenkeel_scenario::{Event, Value, Word};
use evenkeel_types::release::Release;
use pb::alarm_request::AlarmAction;
use pb::downgrade_request::DowngradeAction as RequestAction;
use tokio::sync::MutexGuard;

use super::steps::Nemesis;
use crate::cluster::connection::Connection;
use crate::cluster::{ActiveCluster, Cluster, Host};
use crate::observe::names::release;

/// Why a step was skipped that had to wait for another operation.
pub(crate) const TOO_LATE: &str = "all faults had ended before it was its turn";
/// The timeout of one request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(7);
/// The delay between two attempts.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// How long a rolling upgrade waits for the cluster version to change. The leader checks the versions every 4 s.
const AGREEMENT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the operator keeps retrying or waiting.
const OPERATOR_TIMEOUT: Duration = Duration::from_secs(40);
/// A removed member's process must exit within this time after its removal or the end of all faults, whichever is
/// later. Any member that it contacts tells it of the removal.
const REMOVED_EXIT_TIMEOUT: Duration = Duration::from_secs(15);

/// The maximum number of restarts in one rolling upgrade. A member that crashes may need more than one.
const SWAPS_MAX: u32 = 50;

/// Error texts that mean a definite failure, although their status codes suggest an unknown outcome.
const KNOWN_ENDS: [&str; 2] = ["unhealthy cluster", "leader transfer took too long"];

/// Returns the number of members that the steps may add.
pub fn joiners(steps: &[Step]) -> u64 {
    let joins = |step: &&Step| {
        matches!(&step.action, Action::Member(member)
            if matches!(member.change, MemberChange::Add | MemberChange::AddLearner))
    };
    steps.iter().filter(joins).map(|step| step.repeat.as_ref().map_or(1, |repeat| repeat.times)).sum()
}

/// How a request ended.
enum RequestOutcome<T> {
    /// The request succeeded.
    Done(T),
    /// The request was rejected, for this reason.
    Refused(String),
    /// The outcome is unknown.
    Silence,
}

impl<T> RequestOutcome<T> {
    fn of(outcome: Result<T, tonic::Status>) -> RequestOutcome<T> {
        match outcome {
            Ok(response) => RequestOutcome::Done(response),
            Err(status) if is_refusal(&status) => RequestOutcome::Refused(status.message().into()),
            Err(_) => RequestOutcome::Silence,
        }
    }
}

fn is_refusal(status: &tonic::Status) -> bool {
    use tonic::Code;
    let in_doubt = [Code::Unavailable, Code::DeadlineExceeded, Code::Cancelled, Code::Unknown];
    KNOWN_ENDS.iter().any(|end| status.message().contains(end)) || !in_doubt.contains(&status.code())
}

/// Returns whether a rejection shows that the membership change is already in effect. If an earlier attempt got no
/// response, that attempt made the change.
fn is_already_done(reason: &str) -> bool {
    reason.contains("member not found")
        || reason.contains("Peer URLs already exists")
        || reason.contains("can only promote a learner member") && !reason.contains("sync")
}

impl Nemesis {
    /// Records how a step's request ended, for the expressions `STEP.done` and `STEP.refused('why')`.
    pub(super) fn ended(&self, id: &str, refused: Option<&str>) {
        let mut event = Event {
            name: if refused.is_some() { "refused" } else { "done" }.to_owned(),
            at: self.run_log.nanos(),
            until: Some(self.run_log.nanos()),
            node: None,
            step: Some(id.to_owned()),
            fields: Default::default(),
        };
        if let Some(reason) = refused {
            event.fields.insert("reason".to_owned(), Value::Text(reason.to_owned()));
            let text = evenkeel_sim_base::record::trace::Value::Text;
            self.run_log.log("step_refused", &[("step", text(id)), ("reason", text(reason))]);
        }
        self.run_log.note(event);
    }

    async fn bounded<T>(&self, call: impl Future<Output = Result<T, tonic::Status>>) -> RequestOutcome<T> {
        tokio::select! {
            biased;
            outcome = call => RequestOutcome::of(outcome),
            () = self.run_log.time().sleep(REQUEST_TIMEOUT) => RequestOutcome::Silence,
        }
    }

    /// Sends a request to the leader, or to any running member, until its outcome is known. With `insist`, rejections
    /// are retried too. Returns the response or the last rejection, and whether any attempt had an unknown outcome.
    pub(super) async fn ask<T, F>(
        &self,
        insist: bool,
        mut request: impl FnMut(Connection) -> F,
    ) -> (Result<T, String>, bool)
    where
        F: Future<Output = Result<T, tonic::Status>>,
    {
        let give_up = self.run_log.now() + OPERATOR_TIMEOUT;
        let mut last = String::from("nobody answers");
        let mut silent = false;
        let mut turn = 0;
        while self.run_log.now() < give_up {
            let serving: Vec<u64> = self.cluster.members().filter(|m| m.is_up()).map(|m| m.number).collect();
            let leader = self.cluster.leader().filter(|leader| serving.contains(leader));
            let asked = leader.or_else(|| serving.get(turn % serving.len().max(1)).copied());
            turn += 1;
            if let Some(number) = asked {
                match self.bounded(request(self.connections[number as usize - 1].clone())).await {
                    RequestOutcome::Done(answer) => return (Ok(answer), silent),
                    RequestOutcome::Refused(reason) if !insist || silent && is_already_done(&reason) => {
                        return (Err(reason), silent);
                    }
                    RequestOutcome::Refused(reason) => last = reason,
                    RequestOutcome::Silence => silent = true,
                }
            }
            self.run_log.time().sleep(RETRY_INTERVAL).await;
        }
        (Err(last), silent)
    }

    /// Like [`Self::ask`] with `insist`, but outlasts any outage. It is for procedures that must not be left half done.
    pub(super) async fn ask_until_faults_end<T, F>(&self, mut request: impl FnMut(Connection) -> F) -> Result<T, String>
    where
        F: Future<Output = Result<T, tonic::Status>>,
    {
        loop {
            let is_last = self.is_healed();
            let (outcome, _) = self.ask(true, &mut request).await;
            if outcome.is_ok() || is_last {
                return outcome;
            }
        }
    }

    pub(super) async fn transfer(&self, step: &verb::Transfer, id: &str) {
        let (Some(leader), Some(to)) = (self.cluster.leader(), self.members(&step.to, id, &[]).first().copied()) else {
            return self.ended(id, Some("there is no leader, or nobody to lead"));
        };
        let request = pb::MoveLeaderRequest { target_id: self.cluster.names().id(to) };
        // The typed API opens a new connection for this call, which delays the transfer.
        let is_typed = self.workload.uses_rare_options;
        let connection = self.connections[leader as usize - 1].clone().with_rare_options(is_typed);
        let sent = self.run_log.now();
        let term = self.cluster.machine(leader).observer.standing().term.0;
        self.cluster.machine(to).observer.change(|seen| seen.appointed_for = term + 1);
        match self.bounded(self.justified((to, Some(request.target_id)), connection.move_leader(request))).await {
            RequestOutcome::Done(_) => self.ended(id, None),
            RequestOutcome::Refused(reason) => {
                self.check_failed_transfer((leader, term), to, sent, &reason);
                self.ended(id, Some(&reason));
            }
            RequestOutcome::Silence => self.ended(id, Some("no answer")),
        }
    }

    pub(super) async fn defrag(&self, step: &verb::Defrag, id: &str) {
        for number in self.members(&step.node, id, &[]) {
            let connection = &self.connections[number as usize - 1];
            if let RequestOutcome::Refused(reason) = self.bounded(connection.defragment(pb::DefragmentRequest {})).await
            {
                return self.ended(id, Some(&reason));
            }
        }
        self.ended(id, None);
    }

    pub(super) async fn disarm(self: &Arc<Self>, step: &verb::Disarm, id: &str) {
        self.ended(id, self.clear_alarms(step.compact).await.err().as_deref());
        if step.keep_watching == Some(true) {
            let nemesis = Arc::clone(self);
            let compact = step.compact;
            tokio::spawn(async move {
                while !nemesis.workload.has_stopped() {
                    let list = |connection: Connection| async move { connection.alarm(Default::default()).await };
                    if nemesis.ask(false, list).await.0.is_ok_and(|answer| !answer.alarms().is_empty()) {
                        // The next round repeats whatever has failed.
                        let _ = nemesis.clear_alarms(compact).await;
                    }
                    nemesis.run_log.time().sleep(RETRY_INTERVAL).await;
                }
            });
        }
    }

    async fn clear_alarms(&self, compact: bool) -> Result<(), String> {
        let give_up = self.run_log.now() + OPERATOR_TIMEOUT;
        while compact && !self.compact(0, false).await {
            if give_up <= self.run_log.now() || self.workload.has_stopped() {
                return Err("history could not be compacted".into());
            }
            self.run_log.time().sleep(RETRY_INTERVAL).await;
        }
        let send = |action: AlarmAction, of: &AlarmMember| {
            let request =
                pb::AlarmRequest { action: action as i32, member_id: of.member_id(), alarm: of.alarm() as i32 };
            self.ask(false, move |connection| async move { connection.alarm(request).await })
        };
        for alarm in send(AlarmAction::Get, &AlarmMember::default()).await.0?.alarms() {
            send(AlarmAction::Deactivate, alarm).await.0?;
        }
        Ok(())
    }

    pub(super) async fn downgrade(&self, step: &verb::Downgrade, id: &str) {
        let action = match step.action {
            DowngradeAction::Validate => RequestAction::Validate,
            DowngradeAction::Enable => RequestAction::Enable,
            DowngradeAction::Cancel => RequestAction::Cancel,
        };
        let version = step.to.map_or_else(String::new, |to| to.name().to_owned());
        let request = pb::DowngradeRequest { action: action as i32, version };
        let ask = |connection: Connection| {
            let request = request.clone();
            async move { connection.downgrade(request).await }
        };
        match self.ask(false, ask).await {
            (Ok(_), _) => self.ended(id, None),
            // An earlier attempt that got no response has enabled the downgrade.
            (Err(reason), true) if reason.contains("downgrade job in progress") => self.ended(id, None),
            (Err(reason), _) => self.ended(id, Some(&reason)),
        }
    }

    /// Waits until no other operation is in progress. Returns `None` if all faults have ended by then, because no new
    /// operation may start after that.
    pub(super) async fn turn(&self, id: &str) -> Option<MutexGuard<'_, ()>> {
        let turn = self.operator.lock().await;
        if self.is_quiesced() {
            self.ended(id, Some(TOO_LATE));
            return None;
        }
        Some(turn)
    }

    pub(super) async fn member(self: &Arc<Self>, step: &verb::Member, id: &str) {
        let Some(_turn) = self.turn(id).await else { return };
        let insist = step.wait == Wait::Healthy;
        let about = step.node.as_ref().and_then(|node| self.members(node, id, &[]).first().copied());
        let outcome = match (step.change, about) {
            (MemberChange::Add, _) => self.add(false, insist, step.start).await,
            (MemberChange::AddLearner, _) => self.add(true, insist, step.start).await,
            (_, None) => Err("there is no such member".into()),
            (MemberChange::Promote, Some(number)) => self.promote(number, insist).await,
            (MemberChange::Remove, Some(number)) => self.remove(number, insist).await,
            (MemberChange::Update, Some(number)) => self.update(number, insist).await,
            (MemberChange::Replace, Some(number)) => self.replace(number, step.rejoin == Some(true)).await,
        };
        self.ended(id, outcome.err().as_deref());
        if insist && step.start {
            self.healthy().await;
        }
    }

    /// Adds a member on an unused machine. Its process is started only if `start` is true.
    async fn add(&self, learner: bool, insist: bool, start: bool) -> Result<(), String> {
        let number = self.cluster.spare().ok_or("there is no machine left")?;
        *self.joining.lock().expect("one thread") = Some(number);
        let outcome = self.added(number, learner, insist, start).await;
        *self.joining.lock().expect("one thread") = None;
        outcome
    }

    async fn added(&self, number: u64, learner: bool, insist: bool, start: bool) -> Result<(), String> {
        let request = pb::MemberAddRequest { peer_urls: vec![self.cluster.peer_url(number)], is_learner: learner };
        self.cluster.names().set_stays_learner(number, learner);
        let unanswered = &AtomicBool::new(false);
        let ask = |connection: Connection| {
            // The unanswered attempt may be in the Raft log, and the new member may be needed for a quorum before any
            // response can be sent.
            if unanswered.swap(true, Ordering::Relaxed) && start {
                self.begin(number);
            }
            let request = request.clone();
            async move {
                let outcome =
                    self.justified((number, None), self.cluster.watch_add(connection.member_add(request))).await;
                unanswered.store(!outcome.as_ref().is_err_and(is_refusal), Ordering::Relaxed);
                outcome
            }
        };
        // If no response contains the member's ID, the observer learns it later.
        match self.ask(insist, ask).await {
            (Ok(answer), _) => {
                if let Some(member) = answer.member() {
                    self.cluster.names().learn(number, member.id());
                }
            }
            (Err(reason), true) if reason.contains("Peer URLs already exists") => {}
            // If the member list is unavailable, assume that a change that reached a Raft log is in effect.
            (Err(_), true)
                if self
                    .settled(|member| member.peer_urls().contains(&request.peer_urls[0]))
                    .await
                    .unwrap_or(self.cluster.names().id(number) != 0) => {}
            (Err(reason), _) => {
                self.cluster.kill(number, Crash::Kill);
                return Err(reason);
            }
        }
        self.cluster.names().joined(number);
        if start {
            self.begin(number);
        } else {
            self.announced.lock().expect("one thread").insert(number);
            self.cluster.will_join(number);
        }
        Ok(())
    }

    /// Waits until an attempt without a response can no longer be in progress, and returns whether a member that
    /// matches `who` exists. The rejection of a retry does not show whether the first attempt succeeded. Returns `None`
    /// if the member list is unavailable even after the faults have ended.
    async fn settled(&self, who: impl Fn(&Member) -> bool) -> Option<bool> {
        self.run_log.time().sleep(REQUEST_TIMEOUT).await;
        let list = |connection: Connection| async move {
            connection.member_list(pb::MemberListRequest { linearizable: true }).await
        };
        self.ask_until_faults_end(list).await.ok().map(|answer| answer.members().iter().any(who))
    }

    /// Starts the machine's process as a joining member, unless it is already running.
    fn begin(&self, number: u64) {
        if !self.cluster.machine(number).is_up() {
            self.cluster.kill(number, Crash::Kill);
            self.cluster.will_join(number);
            self.cluster.start(number);
        }
    }

    async fn promote(&self, number: u64, insist: bool) -> Result<(), String> {
        self.cluster.names().set_stays_learner(number, false);
        let id = self.cluster.names().id(number);
        let ask = |connection: Connection| async move {
            self.justified((number, Some(id)), connection.member_promote(pb::MemberPromoteRequest { id })).await
        };
        let committed =
            self.cluster.leader().map_or(0, |it| self.cluster.machine(it).observer.with(|seen| seen.committed));
        match self.ask(insist, ask).await {
            (Ok(_), _) => {
                self.check_promotion(number, committed);
                Ok(())
            }
            (Err(reason), true) if reason.contains("can only promote") && is_already_done(&reason) => Ok(()),
            (Err(reason), _) => Err(reason),
        }
    }

    /// Removes a member. Its process is expected to exit on its own.
    async fn remove(&self, number: u64, insist: bool) -> Result<(), String> {
        let names = self.cluster.names();
        names.removal_requested(number);
        let id = names.id(number);
        self.remove_id(number, id, insist).await.inspect_err(|_| names.removal_in_doubt(number, id))?;
        // An earlier `replace` step may have given the machine a new member meanwhile.
        if names.id(number) != id {
            return Box::pin(self.remove(number, insist)).await;
        }
        names.left(number);
        self.leaving.lock().expect("one thread").insert(number, self.run_log.now());
        // If the member was a replacement that had not been promoted yet, its predecessor is still listed.
        let members = names.configuration().members();
        for old in names.ids(number).into_iter().filter(|old| *old != id && members.contains(&NodeId(*old))) {
            self.remove_id(number, old, true).await?;
        }
        Ok(())
    }

    async fn remove_id(&self, number: u64, id: u64, insist: bool) -> Result<(), String> {
        let ask = |connection: Connection| async move {
            self.justified((number, Some(id)), connection.member_remove(pb::MemberRemoveRequest { id })).await
        };
        match self.ask(insist, ask).await {
            (Ok(_), _) => {}
            (Err(reason), true) if reason.contains("member not found") => {}
            (Err(_), true) if self.settled(|member| member.id() == id).await == Some(false) => {}
            (Err(reason), _) => return Err(reason),
        }
        Ok(())
    }

    /// Returns whether a membership change, a rolling upgrade or a continuous backup is in progress.
    pub fn is_operated(&self) -> bool {
        #[cfg(madsim)]
        if 0 < self.run_log.lock().states.strong_count() {
            return true;
        }
        self.operator.try_lock().is_err()
    }

    /// Returns whether the process of a removed member is still running.
    pub fn anybody_leaves(&self) -> bool {
        self.leaving.lock().expect("one thread").keys().any(|number| self.cluster.machine(*number).is_up())
    }

    /// Once all faults have ended, returns a message if a removed member has failed to exit in time.
    pub fn removed_member_still_running(&self) -> Option<String> {
        if !self.is_quiesced() {
            return None;
        }
        let now = self.run_log.now();
        let leaving = self.leaving.lock().expect("one thread");
        let stays = |(number, since): &(&u64, &Duration)| {
            self.cluster.machine(**number).is_up() && **since + REMOVED_EXIT_TIMEOUT < now
        };
        let (number, since) = leaving.iter().find(stays)?;
        let timeout = REMOVED_EXIT_TIMEOUT.as_secs();
        let since = since.as_secs_f64();
        Some(format!(
            "n{number} was removed, and its process still runs {timeout} s after {since:.3} s, when it could know"
        ))
    }

    async fn update(&self, number: u64, insist: bool) -> Result<(), String> {
        let id = self.cluster.names().id(number);
        let peer_urls = vec![self.cluster.peer_url(number), self.cluster.spare_peer_url(number)];
        let ask = |connection: Connection| {
            let request = pb::MemberUpdateRequest { id, peer_urls: peer_urls.clone() };
            async move { self.justified((number, Some(id)), connection.member_update(request)).await }
        };
        self.ask(insist, ask).await.0.map(|_| ())
    }

    /// Wipes the machine's disk and restarts it as a replacement for its member. Fails if no quorum would have the data
    /// without this disk, which can happen when an initial member starts late and has no data yet.
    async fn replace(&self, number: u64, rejoins: bool) -> Result<(), String> {
        let voters = self.cluster.names().voters();
        let has_data = |other: &&u64| **other != number && self.cluster.machine(**other).is_initialized();
        // A voter that was replaced earlier still counts until its successor is promoted, and it has no data.
        let names = self.cluster.names();
        let keeps_data = |id: NodeId| names.id(names.number(id.0)) == id.0 && has_data(&&names.number(id.0));
        let quorum_stays = ActiveCluster::IS_REAL || is_quorum(&names.configuration(), keeps_data);
        if voters.iter().filter(has_data).count() < majority(voters.len()) || !quorum_stays {
            return Err("without this disk no majority would have the data".into());
        }
        self.fault_started();
        self.cluster.kill(number, Crash::Kill);
        if !(rejoins && self.cluster.will_rejoin(number)) {
            self.cluster.will_replace(number);
        }
        self.cluster.start(number);
        self.fault_ended();
        Ok(())
    }

    /// Waits, with a timeout, until the cluster version and the member's storage version allow it to run release `to`.
    async fn ready_for(&self, number: u64, to: Release) {
        let give_up = self.run_log.now() + AGREEMENT_TIMEOUT;
        while !self.may_run(number, to) && self.run_log.now() < give_up {
            self.run_log.time().sleep(RETRY_INTERVAL).await;
        }
    }

    /// Returns whether neither the cluster version nor the member's storage version is above `release`.
    pub(super) fn may_run(&self, number: u64, release: Release) -> bool {
        let reached = |level: Option<&str>| Release::ALL.iter().any(|r| *r <= release && level == Some(r.minor()));
        let storage = self.cluster.machine(number).observer.with(|seen| seen.storage);
        reached(self.run_log.lock().agreed.version.as_deref()) && reached(storage)
    }

    /// Waits, with a timeout, until the cluster version is `to`. In a downgrade, it was already lowered before the
    /// restarts.
    async fn agreed(&self, to: Release) {
        let give_up = self.run_log.now() + AGREEMENT_TIMEOUT;
        while self.run_log.lock().agreed.version.as_deref() != Some(to.minor()) && self.run_log.now() < give_up {
            self.run_log.time().sleep(RETRY_INTERVAL).await;
        }
    }

    /// Waits until all members are running, serve clients and follow the same leader. Returns false on timeout.
    pub(super) async fn healthy(&self) -> bool {
        let give_up = self.run_log.now() + OPERATOR_TIMEOUT;
        let healthy = || {
            let leader = self.cluster.leader().map(|number| NodeId(self.cluster.names().id(number)));
            leader.is_some()
                && self.cluster.members().all(|machine| {
                    machine.is_up() && machine.observer.with(|seen| seen.ready && seen.standing.leader == leader)
                })
        };
        while self.run_log.now() < give_up {
            if healthy() {
                return true;
            }
            self.start_again();
            self.run_log.time().sleep(RETRY_INTERVAL).await;
        }
        false
    }

    pub(super) async fn roll(&self, step: &verb::Roll, id: &str) {
        let Some(_turn) = self.turn(id).await else { return };
        let to = release(step.to);
        for number in self.cluster.numbers() {
            self.cluster.machine(number).begin_roll(to);
        }
        let mut left: Vec<u64> = self.cluster.numbers().collect();
        let mut done = BTreeSet::new();
        let mut swapped = 0_u32;
        let pick = self.draws.label(&format!("step/{id}/order"));
        while !left.is_empty() && swapped < SWAPS_MAX && !self.is_quiesced() {
            let leader = self.cluster.leader();
            let place = match step.order {
                Order::FollowersThenLeader => left.iter().position(|n| Some(*n) != leader),
                Order::LeaderFirst => left.iter().position(|n| Some(*n) == leader),
                Order::ByNumber => None,
                Order::Random => Some(self.draws.below(pick, left.len() as u64) as usize),
            };
            let number = left.remove(place.unwrap_or(0));
            if step.wait == Wait::Healthy {
                self.ready_for(number, to).await;
            }
            self.swap(number, to).await;
            if step.wait == Wait::Healthy {
                self.healthy().await;
            }
            swapped += 1;
            self.run_log.note(Event {
                name: "swapped".to_owned(),
                at: self.run_log.nanos(),
                until: Some(self.run_log.nanos()),
                node: Some(number),
                step: Some(id.to_owned()),
                fields: [("n".to_owned(), Value::Number(f64::from(swapped)))].into(),
            });
            done.insert(number);
            // A member that restarted with the old release after a crash needs another turn.
            let back = |n: &u64| self.cluster.machine(*n).release() != to;
            left.extend(done.iter().copied().filter(back));
            done.retain(|n| !left.contains(n));
        }
        for number in self.cluster.numbers() {
            self.cluster.machine(number).end_roll();
        }
        if step.wait == Wait::Healthy {
            self.agreed(to).await;
        }
        let rolled = self.cluster.numbers().all(|number| self.cluster.machine(number).release() == to);
        self.ended(id, (!rolled).then_some("all faults had ended before every member had its turn"));
    }

    /// Restarts a member gracefully with another release.
    async fn swap(&self, number: u64, to: evenkeel_types::release::Release) {
        self.fault_started();
        self.stop(number).await;
        self.cluster.set_release(number, to);
        let comes = !self.announced.lock().expect("one thread").contains(&number);
        if comes && !self.cluster.machine(number).is_meant_to_run() {
            self.cluster.start(number);
        }
        self.fault_ended();
    }
}
