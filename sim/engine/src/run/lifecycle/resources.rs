//! The `resources` check: members keep their limits throughout a run, and hold only what is due at its end.
//!
//! The search for leaks starts after all other verdicts, so the time that it takes affects no expectation. Members keep doing
//! periodic work, such as peer RPCs, so there may be no moment at which everything is idle. A resource therefore passes as soon as
//! it has been seen at its due value once, which a leaked one never is.
//!
//! Limits are checked every 250 ms. At the end, the clients first end their calls and watches, and the members must
//! release what those held. The clients then disconnect, and everything must be idle within 150 s. Garbage collection
//! has 330 s, and is not checked if `gc_interval` exceeds its default. The metrics of a random 30% of the members are
//! checked.

use std::sync::Arc;
use std::time::Duration;

use evenkeel_check::excuses::Cause;
use evenkeel_disk_model::Latencies;
use evenkeel_scenario::Resolved;
use evenkeel_scenario::defaults::RESOURCES;
use serde_json::json;

use super::RunFailure;
use crate::cluster::simulated::resources::{self, Clients, Excess};
use crate::cluster::{ActiveCluster, Cluster};
use crate::nemesis::steps::Nemesis;
use crate::observe::run_log::RunLog;

/// The interval at which the limits are checked during the run.
const LIMITS_INTERVAL: Duration = Duration::from_millis(250);
/// The shortest and the longest pause between two searches for leaks. The longest is no multiple of a member's timers, or every
/// search could meet a short periodic task.
const PAUSES: (Duration, Duration) = (Duration::from_millis(20), Duration::from_millis(2_063));
/// How long a member may take to release a resource. Its longest timeout is that of a stalled backup, at 120 s.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(150);
/// The same for garbage in the WAL. After a scan that found nothing to move, the collector pauses for 61 intervals of 5 s.
const COLLECTION_TIMEOUT: Duration = Duration::from_secs(330);
/// The probability that a member's metrics are scraped and checked.
const SCRAPES: f64 = 0.3;

#[derive(Clone)]
pub(super) struct Audit {
    is_enabled: bool,
    nemesis: Arc<Nemesis>,
    cluster: Arc<ActiveCluster>,
    run_log: RunLog,
    limits_due: Duration,
}

impl Audit {
    pub(super) fn new(
        resolved: &Resolved,
        nemesis: &Arc<Nemesis>,
        cluster: &Arc<ActiveCluster>,
        run_log: &RunLog,
    ) -> Audit {
        Audit {
            is_enabled: !resolved.is_black_box() && !resolved.opt_out.iter().any(|name| name == RESOURCES),
            nemesis: nemesis.clone(),
            cluster: cluster.clone(),
            run_log: run_log.clone(),
            limits_due: Duration::ZERO,
        }
    }

    /// Checks that no member exceeds a limit, unless that was checked very recently.
    pub(super) fn check_limits(&mut self) -> Option<RunFailure> {
        if !self.is_enabled || self.run_log.now() < self.limits_due {
            return None;
        }
        self.limits_due = self.run_log.now() + LIMITS_INTERVAL;
        self.over_limit()
    }

    fn over_limit(&self) -> Option<RunFailure> {
        self.cluster.machines().iter().find_map(resources::over_limit).map(|excess| self.failure(excess.to_string()))
    }

    /// Waits until the members have released what the clients' calls held. Then disconnects the clients, and waits
    /// until the members hold only what is due.
    pub(super) async fn find_leak(self) -> Option<RunFailure> {
        if !self.is_enabled {
            return None;
        }
        let search = async {
            self.over_limit().map_or(Ok(()), Err)?;
            self.await_release(Clients::Idle, "the clients ended their calls").await?;
            self.cluster.kill_clients();
            self.await_release(Clients::Gone, "the clients disconnected").await?;
            // A scrape is expensive, so only some members get one.
            let mut scraped = self.cluster.members().filter(|_| self.nemesis.chance("scrape", SCRAPES));
            scraped.find_map(resources::wrong_metric).map_or(Ok(()), |wrong| Err(self.failure(wrong.to_string())))?;
            Box::pin(self.compare_disks()).await
        };
        let failure = search.await.err()?;
        self.run_log.broken(&failure.what, failure.at, &failure.message);
        Some(failure)
    }

    async fn compare_disks(&self) -> Result<(), RunFailure> {
        for number in self.cluster.numbers() {
            let mut excuse = self.compare_disk(number).await?;
            // A lease may just have expired.
            if excuse == Some(Cause::UnappliedEntry) {
                self.run_log.time().sleep(PAUSES.1).await;
                excuse = self.compare_disk(number).await?;
            }
            if self.run_log.judges("resources: disk matches memory", excuse) {
                self.run_log.aside("disk_matches_memory", || json!({"node": number}));
            }
        }
        Ok(())
    }

    /// Returns the excuse if the member's disk cannot be compared with its memory now.
    async fn compare_disk(&self, number: u64) -> Result<Option<Cause>, RunFailure> {
        if self.run_log.divergence().has_diverged(number) && self.run_log.divergence().is_unrepaired() {
            return Ok(Some(Cause::Divergence));
        }
        let machine = self.cluster.machine(number);
        let instant = Duration::ZERO..Duration::ZERO;
        let copy =
            machine.disk.fork("audit", Latencies { sync: instant.clone(), read: instant.clone(), name: instant });
        let wrong =
            |why| self.failure(format!("the checkpoint and the WAL of n{number} do not match its memory: {why}"));
        resources::compare_with_disk(machine, copy).await.map_err(wrong)
    }

    async fn await_release(&self, clients: Clients, event: &str) -> Result<(), RunFailure> {
        let began = self.run_log.now();
        let mut pause = PAUSES.0;
        let excesses = |number| resources::excesses(self.cluster.machine(number), clients, &self.run_log);
        self.run_log.time().sleep(pause).await;
        let mut pending: Vec<(u64, Vec<Excess>)> =
            self.cluster.numbers().map(|number| (number, excesses(number))).collect();
        loop {
            pending.retain(|(_, left)| !left.is_empty());
            let Some((_, left)) = pending.first() else { return Ok(()) };
            let only_garbage = pending.iter().flat_map(|(_, left)| left).all(|it| it.resource == resources::GARBAGE);
            let timeout = if only_garbage { COLLECTION_TIMEOUT } else { RELEASE_TIMEOUT };
            if began + timeout <= self.run_log.now() {
                let others: String = left[1..].iter().map(|other| format!("; {other}")).collect();
                return Err(self.failure(format!("{} s after {event}, {}{others}", timeout.as_secs(), left[0])));
            }
            pause = PAUSES.1.min(2 * pause);
            self.nemesis.revive();
            self.run_log.time().sleep(pause).await;
            for (number, left) in &mut pending {
                let mut now = excesses(*number);
                now.retain(|excess| left.iter().any(|before| before.resource == excess.resource));
                *left = now;
            }
        }
    }

    fn failure(&self, message: String) -> RunFailure {
        RunFailure { what: RESOURCES.to_owned(), at: self.run_log.now(), message }
    }
}
