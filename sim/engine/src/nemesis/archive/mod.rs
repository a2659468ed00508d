//! The `archive` step. It runs the agent of `evenkeel-backup` among faults, and then checks the archive.
//!
//! Every point that an agent has reported must be restorable until it expires. A restore to a random point must equal the state
//! that the members had there, even after an object was corrupted. `undo` continues with a cluster made from such a restore.

mod clock;
mod env;
mod undo;
mod unrelated;

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use evenkeel::restore::forward::RolledForward;
use evenkeel_archive::agent::{Agent, Settings};
use evenkeel_archive::catalog::{Catalog, Target, Timeline};
use evenkeel_archive::format::{Kind, Object, Point, TimelineId};
use evenkeel_archive::reader::Reader;
use evenkeel_archive::{Archive, Error};
use evenkeel_check::backup::NAME;
use evenkeel_check::excuses::Cause;
use evenkeel_scenario::verb;
use futures_util::future::{join, join_all};

use super::steps::Nemesis;
use crate::cluster::Cluster;
use crate::cluster::connection::ROOT;
use crate::cluster::settings::{self, SNAPSHOT_INTERVAL};
use crate::observe::copies::{Contents, States};
use clock::true_time;
use env::Environment;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// While the faults last, an agent crashes after one in this many polls.
const CRASH_ODDS: u64 = 30;
/// The longest time that slow storage takes for a part of an upload.
const PART_DELAY_MILLIS_MAX: u64 = 400;
/// How long after its own faults an agent waits for those of the cluster to end.
const HEAL_TIMEOUT: Duration = Duration::from_secs(5);
/// How long an agent may take to catch up with a healthy cluster.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(40);
/// A restore to a time must have all writes that are older than this, or warn. It is three of the longest intervals.
const LATENESS_MAX: Duration = Duration::from_millis(540);

type Verdict<T = ()> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

struct Trial<'a> {
    nemesis: &'a Nemesis,
    env: Arc<Environment>,
    archive: Archive,
    retention: Duration,
    began: Duration,
    /// The highest commit index at that time. `states` may lack the first member that has applied such an entry.
    committed_before: u64,
    agents: u32,
    /// Whether an object becomes unreadable when an agent crashes.
    has_bad_disk: bool,
    /// Whether the archive also gets the timeline of an unrelated cluster.
    is_shared: bool,
    states: Arc<Mutex<States>>,
    /// The points that the agents have reported as restorable.
    reported: Mutex<BTreeSet<(TimelineId, Point)>>,
}

impl Nemesis {
    pub(super) async fn archive(&self, step: &verb::Archive, id: &str) {
        let began = self.run_log.now();
        let commits = self.cluster.machines().iter().map(|it| it.observer.highest_commit.load(Ordering::Relaxed));
        let committed_before = commits.max().unwrap_or(0);
        let states = self.run_log.lock().states.upgrade().unwrap_or_default();
        self.run_log.lock().states = Arc::downgrade(&states);
        let mut env = Environment::new(&self.draws, self.run_log.time(), self.chance("archive", 0.5));
        env.faults_until = began + step.hold.to_std();
        if self.chance("archive clock", 0.3) {
            env.jumps = clock::draw_jumps(&env);
        }
        if self.chance("slow storage", 0.25) {
            env.part_delay = Duration::from_millis(env.below(PART_DELAY_MILLIS_MAX));
        }
        let has_bad_disk = self.chance("unreadable objects", 0.3);
        let agents = 1 + env.below(2) as u32;
        let env = Arc::new(env);
        let mutants = self.cluster.machine(1).config.mutants;
        let archive = Archive { storage: env.clone(), cipher: env.clone(), mutants };
        let retention = step.retention.to_std();
        let reported = Mutex::default();
        let is_shared = self.chance("unrelated timeline", 0.2);
        let trial = Trial {
            nemesis: self,
            env,
            archive,
            retention,
            began,
            committed_before,
            agents,
            has_bad_disk,
            is_shared,
            states,
            reported,
        };
        let verdict = trial.run(id).await;
        let has_diverged = self.cluster.numbers().any(|number| self.run_log.divergence().has_ever_diverged(number));
        let is_judged = self.run_log.judges("backup: archive", has_diverged.then_some(Cause::Divergence));
        if let Some(error) = verdict.err().filter(|_| is_judged) {
            self.run_log.report(NAME, format!("the continuous backup is wrong: {error}"));
        }
        self.ended(id, None);
    }
}

impl Trial<'_> {
    async fn run(&self, id: &str) -> Verdict {
        let agents = join_all((0..self.agents).map(|_| self.run_agent()));
        let (agents, unrelated) = join(agents, self.add_unrelated_timeline(id)).await;
        self.env.unreadable().take();
        agents.into_iter().collect::<Verdict>()?;
        self.remove_unrelated_timeline(&unrelated?)?;
        self.check(id).await
    }

    fn agent(&self) -> Agent {
        let cluster = &self.nemesis.cluster;
        let env = &self.env;
        let mut endpoints = Vec::from_iter((1..=cluster.machines().len() as u64).map(|it| cluster.client_url(it)));
        endpoints.rotate_left(env.below(cluster.machines().len() as u64) as usize);
        let drawn = settings::of_agent(&|_, limit| env.below(limit));
        let settings = Settings {
            endpoints,
            options: cluster.client_options(Some(ROOT)),
            snapshot_interval: if env.jumps.is_empty() { drawn.snapshot_interval } else { SNAPSHOT_INTERVAL },
            retention: Some(self.retention),
            expires_other_clusters: drawn.expires_other_clusters && !self.is_shared,
            ..drawn
        };
        Agent::new(self.archive.clone(), settings, env.clone())
    }

    /// Runs an agent, and restarts it after each crash, until it has caught up after the faults.
    async fn run_agent(&self) -> Verdict {
        let env = &self.env;
        let nemesis = self.nemesis;
        loop {
            let agent = self.agent();
            let mut running = agent.run();
            let mut healthy_since = env.faults_until;
            while env.faults_until <= env.time.now() || env.below(CRASH_ODDS) != 1 {
                tokio::select! {
                    biased;
                    ended = &mut running => return Err(format!("the agent has exited with {ended:?}").into()),
                    () = env.time.sleep(POLL_INTERVAL) => {}
                }
                let status = agent.status();
                let now = env.time.now();
                // An agent that looks for losses reads a manifest, and only lists the other objects.
                let unreadable = env.unreadable().as_deref().and_then(Object::parse);
                let unreadable = unreadable.is_some_and(|it| it.kind == Kind::Manifest).then_some(Cause::DiskError);
                // After a rollback, another agent may have deleted this one's timeline.
                let rollback = nemesis.run_log.was_rolled_back_since(self.began).then_some(Cause::Rollback);
                if nemesis.run_log.judges("backup: no losses", unreadable.or(rollback)) && 0 < status.losses {
                    return Err("an agent reports lost objects, but the storage has lost none".into());
                }
                self.reported.lock().expect("one thread").extend(status.restorable);
                if status.restorable.is_some_and(|it| env.faults_until <= true_time(it.1.time)) {
                    return self.caught_up(None);
                }
                let leader = nemesis.cluster.leader().filter(|_| nemesis.is_fault_free());
                match leader {
                    None if env.faults_until + HEAL_TIMEOUT < now && !nemesis.is_quiesced() => {
                        return self.caught_up(Some(Cause::Fault));
                    }
                    None => healthy_since = now.max(env.faults_until),
                    // Limits or corrupt values may rule out any snapshot.
                    Some(leader) if healthy_since + CATCH_UP_TIMEOUT < now => {
                        return match nemesis.save(leader).await {
                            Ok(_) => Err(format!("the agent is stuck at {status:?}").into()),
                            Err(_) => self.caught_up(Some(Cause::NoBackup)),
                        };
                    }
                    Some(_) => {}
                }
            }
            drop(running);
            if self.has_bad_disk && env.unreadable().is_none() {
                *env.unreadable() = self.read_at_start();
            }
            env.time.sleep(Duration::from_millis(env.below(500))).await;
        }
    }

    /// Picks one of the objects that a starting agent reads: a head, the last segment or the last manifest.
    fn read_at_start(&self) -> Option<String> {
        let suffix = self.env.pick(&["", ".changes", ".manifest"])?;
        self.env.objects().keys().rfind(|name| name.ends_with(suffix)).cloned()
    }

    /// Counts an agent that has caught up, or that need not.
    fn caught_up(&self, excuse: Option<Cause>) -> Verdict {
        self.nemesis.run_log.judges("backup: agent catches up", excuse);
        Ok(())
    }

    fn reader(&self, timeline: &Timeline) -> Reader<'_> {
        Reader::new(&self.archive, &*self.env, timeline.clone())
    }

    async fn check(&self, id: &str) -> Verdict {
        let timelines = Catalog::load(&self.archive).await?.timelines;
        self.check_reported(&timelines)?;
        let Some(timeline) = self.env.pick(&timelines).filter(|timeline| timeline.newest().is_some()) else {
            return Ok(());
        };
        if let Some(problem) = self.verify(&timeline).await?.first() {
            return Err(problem.clone().into());
        }
        self.check_log(&timeline).await?;
        self.check_times(&timeline)?;
        let one = self.restore_any(&timeline, true).await?;
        let other = self.restore_any(&timeline, true).await?;
        self.corrupt_one(&timeline).await?;
        let (one, other) = one.zip(other).expect("an intact timeline restores");
        self.undo(id, &one, &other).await
    }

    fn check_reported(&self, timelines: &[Timeline]) -> Verdict {
        // A jump of an agent's clock may shorten the retention by two snapshot intervals.
        let shortened = if self.env.jumps.is_empty() { Duration::ZERO } else { 2 * self.agents * SNAPSHOT_INTERVAL };
        let cutoff = (self.env.time.now() + shortened).saturating_sub(self.retention);
        let is_expired = |base: Object| true_time(base.end.time) <= cutoff;
        let has_base = |timeline: &Timeline| timeline.all(Kind::Manifest).any(is_expired);
        for (id, point) in self.reported.lock().expect("one thread").iter() {
            let own = timelines.iter().find(|it| it.id == *id && it.newest().is_some());
            let is_kept_or_expired = own.map_or(timelines.iter().any(has_base), |own| {
                own.has(Target::Index(point.index))
                    || own.all(Kind::Manifest).any(|it| is_expired(it) && point.index < it.end.index)
            });
            if !is_kept_or_expired && cutoff < true_time(point.time) {
                return Err(format!(
                    "an agent has reported r{} (i{}), but that is not restorable",
                    point.revision, point.index
                )
                .into());
            }
        }
        Ok(())
    }

    /// Returns the missing and corrupt objects.
    async fn verify(&self, timeline: &Timeline) -> Verdict<Vec<String>> {
        let mut reader = self.reader(timeline);
        let mut wrong = Vec::new();
        reader
            .verify(usize::MAX, &mut |it| {
                wrong.extend(it.recorded.filter(|hash| *hash != it.restored).map(|_| it.point))
            })
            .await?;
        match wrong.first() {
            Some(point) => {
                Err(format!("the restore of r{} has another HashKV than the cluster had", point.revision).into())
            }
            None => Ok(reader.timeline.problems.iter().map(|problem| problem.1.to_string()).collect()),
        }
    }

    /// The log of a period must have every change that the whole log shows in that period.
    async fn check_log(&self, timeline: &Timeline) -> Verdict {
        let mut reader = self.reader(timeline);
        let mut all = BTreeSet::new();
        let mut some = BTreeSet::new();
        reader.log((0, u64::MAX), &mut |point, _, _| all.insert(point)).await?;
        let until = self.env.pick(&Vec::from_iter(timeline.all(Kind::Changes))).map_or(0, |it| it.end.time);
        reader.log((0, until), &mut |point, _, _| some.insert(point)).await?;
        // Overlapping segments may give a change two times, so only those that have ended count.
        let ended = timeline.all(Kind::Changes).rfind(|it| it.after < it.end.index && it.end.time <= until);
        let is_due = |point: &&Point| point.time <= until && ended.is_some_and(|it| point.index <= it.end.index);
        match all.difference(&some).find(is_due) {
            Some(point) => Err(format!("the log until {until} lacks {point:?}").into()),
            None => Ok(()),
        }
    }

    /// No segment may end at a time at which no member had applied its last change.
    fn check_times(&self, timeline: &Timeline) -> Verdict {
        let run_log = &self.nemesis.run_log;
        let rollback = run_log.was_rolled_back_since(self.began).then_some(Cause::Rollback);
        if !run_log.judges("backup: restored time", rollback.or(self.clock_drift())) {
            return Ok(());
        }
        let states = self.states.lock().expect("one thread");
        let first_applied = |index| states.range((index, 0)..(index + 1, 0)).map(|(_, state)| state.1).min();
        let is_early = |segment: &Object| {
            let Some(applied) = first_applied(segment.end.index) else { return false };
            true_time(segment.end.time) + self.segment_age_error(segment, applied) < applied
        };
        match timeline.all(Kind::Changes).filter(|it| self.committed_before < it.end.index).find(is_early) {
            Some(Object { end, .. }) => {
                Err(format!("a segment ends at {end:?}, before any member had applied that").into())
            }
            None => Ok(()),
        }
    }

    /// By how much the fastest member's clock overstates the age of a change that is read for `segment`.
    fn segment_age_error(&self, segment: &Object, applied: Duration) -> Duration {
        let fastest = self.nemesis.cluster.machines().iter().map(|machine| machine.drift).fold(0.0, f64::max);
        let read = self.env.uploads.lock().expect("one thread")[&segment.name()];
        read.saturating_sub(applied).mul_f64(fastest)
    }

    /// The largest such error of the segments that have the change at `index`.
    fn age_error(&self, timeline: &Timeline, index: u64, applied: Duration) -> Duration {
        let new_segments = timeline.all(Kind::Changes).filter(|it| self.committed_before < it.end.index);
        let holders = new_segments.filter(|it| it.after < index && index <= it.end.index);
        holders.map(|segment| self.segment_age_error(&segment, applied)).max().unwrap_or_default()
    }

    fn clock_drift(&self) -> Option<Cause> {
        let machines = self.nemesis.cluster.machines();
        machines.iter().any(|machine| machine.has_drifted.load(Ordering::Relaxed)).then_some(Cause::ClockDrift)
    }

    /// Restores a random point of a listed range, and compares it with the members' state. Returns `None` if that is refused.
    async fn restore_any(&self, timeline: &Timeline, is_intact: bool) -> Verdict<Option<RolledForward>> {
        let Some((first, last)) = self.env.pick(&timeline.ranges()) else { return Ok(None) };
        let between = |low: u64, high: u64| low + self.env.below(high.saturating_sub(low) + 1);
        let revision = Some(Target::Revision(between(first.revision as u64, last.revision as u64) as i64));
        let time = match self.env.jumps.is_empty() {
            // A slow snapshot may arrive after the last change. Its range then has revisions, but no times yet.
            true => Some(between(first.time, last.time)).filter(|time| *time <= last.time),
            false => self
                .env
                .pick(&Vec::from_iter(timeline.all(Kind::Changes)))
                .map(|segment| segment.end.time)
                .filter(|time| !timeline.is_ambiguous(*time) && timeline.has(Target::Time(*time))),
        };
        let target = self.env.pick(&[revision, revision, time.map(Target::Time), None]).flatten();
        let mut reader = self.reader(timeline);
        let (point, restored) = match reader.restore(target).await {
            Err(Error::NotRestorable) if is_intact => {
                return Err(format!(
                    "{target:?} is not restorable, but the range from {first:?} to {last:?} is listed"
                )
                .into());
            }
            Err(Error::NotRestorable) => return Ok(None),
            restored => restored?,
        };
        let states = self.states.lock().expect("one thread");
        let contents = Contents::of_state(&restored.state);
        let at = |index| Vec::from_iter(states.range((index, 0)..(index + 1, 0)).map(|state| state.1));
        let all_at =
            |index, is: &dyn Fn(&(Contents, Duration)) -> bool| !at(index).is_empty() && at(index).into_iter().all(is);
        // States from before the step are unknown, and after a rollback their indexes are used again.
        let was_rolled_back = self.nemesis.run_log.was_rolled_back_since(self.began);
        let rollback = (was_rolled_back && point.index <= first.index).then_some(Cause::Rollback);
        let is_known = self.nemesis.run_log.judges("backup: restored state", rollback);
        if is_known && all_at(point.index, &|state| contents.difference(&state.0, false).is_some()) {
            let difference = contents.difference(&at(point.index)[0].0, false).unwrap_or_default();
            return Err(format!("the restore of r{} {difference}", point.revision).into());
        }
        let is_first = reader.timeline.ranges().iter().any(|range| range.0.index == point.index);
        let is_wrong = match target {
            Some(Target::Revision(revision)) => {
                point.revision != revision
                    || !is_first && all_at(point.index - 1, &|it| it.0.store.revision().0 == revision)
            }
            Some(Target::Time(time)) => {
                let is_last = reader.timeline.ranges().iter().any(|range| range.1.index == point.index);
                let is_exact = !reader.is_inexact && !is_last && !was_rolled_back && self.env.jumps.is_empty();
                let is_timed = self.nemesis.run_log.judges("backup: restored time", self.clock_drift());
                let is_later = |applied| true_time(time) + self.age_error(timeline, point.index, applied) < applied;
                is_exact && all_at(point.index + 1, &|it| it.1 + LATENESS_MAX < true_time(time))
                    || is_timed && !is_first && all_at(point.index, &|it| is_later(it.1))
            }
            _ => false,
        };
        if is_wrong { Err(format!("the restore of {target:?} ends at {point:?}").into()) } else { Ok(Some(restored)) }
    }

    /// Deletes, truncates, alters or replaces an object, or makes it unreadable. `verify` must name it if it still exists, and no restore may be wrong.
    async fn corrupt_one(&self, timeline: &Timeline) -> Verdict {
        let is_used =
            |it: &&Object| timeline.objects.contains_key(&Object { kind: it.kind.max(Kind::Manifest), ..**it });
        let names =
            Vec::from_iter(timeline.objects.keys().filter(is_used).map(Object::name).chain([timeline.id.head()]));
        let [name, other] = [(); 2].map(|()| self.env.pick(&names).unwrap_or_default());
        let foreign = self.env.objects()[&other].to_vec();
        let original = self.env.objects().remove(&name).unwrap_or_default();
        let mut altered = original.to_vec();
        let place = self.env.below(original.len() as u64) as usize;
        altered[place] ^= 1;
        let is_unreadable = self.env.below(3) == 1;
        *self.env.unreadable() = is_unreadable.then(|| name.clone());
        let replacement = match is_unreadable {
            true => Some(original.to_vec()),
            false => self.env.pick(&[Some(altered), Some(original[..place].to_vec()), Some(foreign), None]).flatten(),
        };
        let must_be_named = is_unreadable || replacement.as_ref().is_some_and(|bytes| *bytes != original);
        self.env.objects().extend(replacement.map(|bytes| (name.clone(), bytes.into())));
        for timeline in Catalog::load(&self.archive).await?.timelines.iter().filter(|it| it.id == timeline.id) {
            if must_be_named && !self.verify(timeline).await?.iter().any(|problem| problem.contains(&name)) {
                return Err(format!("{name} is corrupt, but `verify` does not say so").into());
            }
            self.restore_any(timeline, false).await?;
        }
        Ok(())
    }
}
