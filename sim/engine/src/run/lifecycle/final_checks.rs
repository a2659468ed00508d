//! The final phase of a run: waits for the cluster to become idle, then reads and checks the state of every voter.

use std::sync::atomic::Ordering;
use std::time::Duration;

use evenkeel_check::hash_kv::HashKv;
use evenkeel_check::history::{Body, KeyRange, Outcome, Range, Request};
use evenkeel_check::linearizable::FinalRead;
use evenkeel_check::suite::Finish;
use evenkeel_check::{MemberId, Revision};
use evenkeel_sim_base::record::LOAD_ENDS;

use super::{POLL_INTERVAL, REVIVE_INTERVAL, Run, RunFailure, UNDECIDED};
use crate::cluster::connection::Connection;
use crate::cluster::{ActiveCluster, Cluster};
use crate::nemesis::steps;
use crate::observe::names::Names;

/// The total time allowed for a member's final read, including retries.
const LAST_READS_MAX: Duration = Duration::from_secs(30);

/// The maximum time by which a client may overrun its request timeout.
const LATE_AT_MOST: Duration = Duration::from_secs(1);

/// The maximum time to wait, without load, for all watches to catch up and all leases to expire.
const QUIET_MAX: Duration = Duration::from_secs(12);

/// The maximum number of rounds of final reads. The longest lease expires before the last round.
const LAST_ROUNDS: usize = 60;

/// The timeout of one attempt at a final read.
const LAST_READ_TIMEOUT: Duration = Duration::from_secs(8);

/// How long to wait for outstanding responses after the workload stops.
const LAST_ANSWERS: Duration = Duration::from_secs(10);

/// How long to wait for an administrative operation that is still in progress at the end of the run.
const LAST_OPERATION: Duration = Duration::from_secs(100);

/// How long to wait for the drills, and the checks of backups and copied disks, that have started.
const LAST_SIDE_CLUSTERS: Duration = Duration::from_secs(600);

/// How long to wait for the last watch events.
const LAST_EVENTS_MAX: Duration = Duration::from_secs(5);

impl Run {
    /// Stops the workload, ends all faults, reads the whole store from each voter, and runs the final checks.
    pub(super) async fn close(&mut self) -> Option<RunFailure> {
        let _ = self.stop.send(true);
        let now = self.run_log.now();
        self.loaded = Some(now);
        self.run_log.aside(LOAD_ENDS, || serde_json::json!({}));
        self.run_log.lock().stats.stopped(now);
        if !self.nemesis.is_healed() {
            self.nemesis.quiesce();
        }
        let give_up = self.run_log.now() + LAST_ANSWERS;
        while !self.load.iter().all(|task| task.is_finished()) && self.run_log.now() < give_up {
            self.run_log.time().sleep(POLL_INTERVAL).await;
        }
        // The final reads go to the voters, so membership changes must finish first.
        let give_up = self.run_log.now() + LAST_OPERATION;
        while self.nemesis.is_operated() && self.run_log.now() < give_up {
            self.nemesis.revive();
            self.run_log.time().sleep(POLL_INTERVAL).await;
        }
        self.quiet().await;
        let give_up = self.run_log.now() + LAST_SIDE_CLUSTERS;
        while self.cluster.has_side_cluster() {
            if give_up < self.run_log.now() {
                let message = "the run ended while a step was still checking a separate cluster".into();
                return Some(RunFailure { what: UNDECIDED.into(), at: self.run_log.now(), message });
            }
            self.run_log.time().sleep(POLL_INTERVAL).await;
        }
        let answers = self.last_reads().await;
        if let Some(broken) = self.judged() {
            return Some(broken);
        }
        let (reads, hashes) = match answers {
            Ok(answers) => answers,
            Err(message) => return Some(RunFailure { what: "availability".into(), at: self.run_log.now(), message }),
        };
        let now = self.run_log.now();
        let mut inner = self.run_log.lock();
        let moment = inner.moment(now);
        let timeouts = self.resolved.clients.iter().map(|group| group.knobs.timeout.to_std());
        let longest = timeouts.fold(steps::REQUEST_TIMEOUT, Duration::max);
        // On a real machine timers can fire late, so client timeouts are not checked.
        let patience_nanos = (!ActiveCluster::IS_REAL).then_some((longest + LATE_AT_MOST).as_nanos() as u64);
        let report = inner.oracles.finish(moment, &Finish { reads, hashes, patience_nanos });
        drop(inner);
        let _ = self.finish.send(true);
        report.first().map(RunFailure::by)
    }

    /// Waits until the checkers can decide whether watches catch up and leases expire. This is cheap in simulated time,
    /// because there is no load. Real runs skip it, because they would have to wait in real time.
    async fn quiet(&self) {
        if ActiveCluster::IS_REAL {
            return;
        }
        self.shared.quiet.store(true, Ordering::Relaxed);
        let latest = self.run_log.now() + QUIET_MAX;
        loop {
            let judged = self.run_log.lock().oracles.decidable_from(latest.as_nanos() as u64);
            let judged = judged.map_or(Duration::ZERO, Duration::from_nanos).min(latest);
            if judged <= self.run_log.now() {
                return;
            }
            self.nemesis.revive();
            self.run_log.time().sleep((judged - self.run_log.now()).min(REVIVE_INTERVAL)).await;
        }
    }

    /// Whether the checkers may not rely on the members' internal state. In that case audit watches record what each
    /// revision changed, so that the outcome of an operation whose response was lost is observed rather than guessed.
    pub(super) fn is_audited(&self) -> bool {
        ActiveCluster::IS_REAL || self.resolved.is_black_box()
    }

    /// The newest revision that any member has applied.
    fn newest(&self) -> i64 {
        self.cluster.members().map(|machine| machine.observer.with(|seen| seen.revision)).max().unwrap_or_default()
    }

    /// Waits, with a timeout, until an audit watch has delivered all events up to revision `newest`.
    async fn last_events(&self, newest: i64) {
        let give_up = self.run_log.now() + LAST_EVENTS_MAX;
        while self.shared.audited.load(Ordering::Relaxed) <= newest && self.run_log.now() < give_up {
            self.run_log.time().sleep(POLL_INTERVAL).await;
        }
    }

    /// Reads the whole store and the hash of its history from each voter. Retries until all reads are at the same
    /// revision, which expiring leases may still advance.
    async fn last_reads(&self) -> Result<(Vec<FinalRead>, Vec<HashKv>), String> {
        for _ in 0..LAST_ROUNDS {
            let seen = || self.run_log.lock().oracles.newest_seen().0;
            let mut reads = Vec::new();
            let seen_before = seen();
            for number in self.cluster.names().voters() {
                reads.push(self.last_read(number).await?);
            }
            let newest = self.newest();
            if reads.iter().all(|read| read.header.revision.0 == newest) {
                let mut hashes = Vec::new();
                for number in self.cluster.names().voters() {
                    hashes.push(self.last_hash(number).await?);
                }
                if self.is_audited() {
                    self.last_events(newest).await;
                }
                // A watch can deliver a lease's expiry before the status of a real member shows it.
                if self.newest() == newest && seen() <= seen_before.max(newest) {
                    return Ok((reads, hashes));
                }
            }
            self.run_log.time().sleep(Duration::from_millis(500)).await;
        }
        Err("the revision keeps changing after all faults and the workload have ended".into())
    }

    async fn last_read(&self, number: u64) -> Result<FinalRead, String> {
        // These reads are not recorded in the client history: no client issues them, and leases may expire between
        // them.
        let outcome = self.last_answer(number, |connection, names| async move {
            let everything = Request::Range(Range::of(KeyRange::all()));
            match connection.call(&everything, LAST_READ_TIMEOUT, &move |header| names.responder(header)).await {
                Outcome::Ok(header, Body::Range(reply)) => Ok(FinalRead { header, kvs: reply.kvs }),
                other => Err(format!("{other:?}")),
            }
        });
        outcome.await
    }

    async fn last_hash(&self, number: u64) -> Result<HashKv, String> {
        let member = MemberId(number);
        let outcome = self.last_answer(number, move |connection, _| async move {
            let answer = connection.hash_kv(LAST_READ_TIMEOUT).await?;
            let revision = Revision(answer.hash_revision);
            let compacted = Revision(answer.compact_revision);
            Ok(HashKv { member, revision, compacted, hash: answer.hash })
        });
        outcome.await
    }

    /// Sends a request to a member from the client machine, and retries until it succeeds or the timeout expires.
    async fn last_answer<T: Send + 'static, F: Future<Output = Result<T, String>> + Send + 'static>(
        &self,
        number: u64,
        ask: impl Fn(Connection, Names) -> F,
    ) -> Result<T, String> {
        let give_up = self.run_log.now() + LAST_READS_MAX;
        let mut last = String::new();
        while self.run_log.now() < give_up {
            let connection = self.shared.processes.connections()[number as usize - 1].clone();
            let call = self.cluster.spawn(ask(connection, self.cluster.names().clone()));
            match call.await.map_err(|error| error.to_string())? {
                Ok(answer) => return Ok(answer),
                Err(reason) => last = reason,
            }
            self.nemesis.revive();
            self.run_log.time().sleep(Duration::from_millis(200)).await;
        }
        let reason = self.cluster.machine(number).observer.with(|seen| seen.fatal.clone());
        let why = reason.map_or_else(String::new, |reason| format!("; it exited: {reason}"));
        Err(format!("n{number} does not respond to a read after all faults have ended: {last}{why}"))
    }
}
