//! The end of a run: the cluster comes to rest, and every member is asked what it holds.

use std::sync::atomic::Ordering;
use std::time::Duration;

use evenkeel_check::hash_kv::HashKv;
use evenkeel_check::history::{Body, KeyRange, Outcome, Range, Request};
use evenkeel_check::linearizable::FinalRead;
use evenkeel_check::suite::Finish;
use evenkeel_check::{MemberId, Revision};

use super::{Broken, Course, LOOK_INTERVAL, REVIVE_INTERVAL};
use crate::cluster;
use crate::cluster::connection::Connection;
use crate::nemesis::steps;
use crate::observe::names::Names;

/// How long the last reads may take in all.
const LAST_READS_MAX: Duration = Duration::from_secs(30);

/// A client that waits for an answer gives up so much later than it meant to, at most.
const LATE_AT_MOST: Duration = Duration::from_secs(1);

/// With no load, so long at most until all watches have caught up and all leases have ended.
const QUIET_MAX: Duration = Duration::from_secs(12);

/// Rounds of last reads: the longest lease is over before the last of them.
const LAST_ROUNDS: usize = 60;

/// How long one of them may take.
const LAST_READ_PATIENCE: Duration = Duration::from_secs(8);

/// After the load has ended, answers may still come for so long.
const LAST_ANSWERS: Duration = Duration::from_secs(10);

/// An operator who is at work at the end of a run has so long to find out what came of it.
const LAST_OPERATION: Duration = Duration::from_secs(100);

/// How long the last events may take to arrive.
const LAST_EVENTS_MAX: Duration = Duration::from_secs(5);

impl Course {
    /// Ends the load, heals everything, reads everything once more on each member.
    pub(super) async fn close(&mut self) -> Option<Broken> {
        let _ = self.stop.send(true);
        let now = self.run_log.now();
        self.loaded = Some(now);
        self.run_log.lock().stats.stopped(now);
        if !self.stage.is_calm() {
            self.stage.quiesce();
        }
        let give_up = self.run_log.now() + LAST_ANSWERS;
        while !self.load.iter().all(|task| task.is_finished()) && self.run_log.now() < give_up {
            self.run_log.time().sleep(LOOK_INTERVAL).await;
        }
        // Who is asked depends on who belongs.
        let give_up = self.run_log.now() + LAST_OPERATION;
        while self.stage.is_operated() && self.run_log.now() < give_up {
            self.stage.revive();
            self.run_log.time().sleep(LOOK_INTERVAL).await;
        }
        self.quiet().await;
        let answers = self.last_reads().await;
        if let Some(broken) = self.judged() {
            return Some(broken);
        }
        let (reads, hashes) = match answers {
            Ok(answers) => answers,
            Err(message) => return Some(Broken { what: "availability".into(), at: self.run_log.now(), message }),
        };
        let now = self.run_log.now();
        let mut inner = self.run_log.lock();
        let moment = inner.moment(now);
        let timeouts = self.resolved.clients.iter().map(|group| group.knobs.timeout.to_std());
        let longest = timeouts.fold(steps::REQUEST_PATIENCE, Duration::max);
        // Real machines have more to do than to look at the clock.
        let patience_nanos = (!cluster::FROM_OUTSIDE).then_some((longest + LATE_AT_MOST).as_nanos() as u64);
        let report = inner.oracles.finish(moment, &Finish { reads, hashes, patience_nanos });
        drop(inner);
        let _ = self.finish.send(true);
        report.first().map(Broken::by)
    }

    /// Waits until it can be said whether watches catch up and leases end. It costs little: nobody asks for anything.
    /// Real machines would have to be waited for.
    async fn quiet(&self) {
        if cluster::FROM_OUTSIDE {
            return;
        }
        self.shared.quiet.store(true, Ordering::Relaxed);
        let latest = self.run_log.now() + QUIET_MAX;
        loop {
            let judged = self.run_log.lock().oracles.judged_from(latest.as_nanos() as u64);
            let judged = judged.map_or(Duration::ZERO, Duration::from_nanos).min(latest);
            if judged <= self.run_log.now() {
                return;
            }
            self.stage.revive();
            self.run_log.time().sleep((judged - self.run_log.now()).min(REVIVE_INTERVAL)).await;
        }
    }

    /// Members' own word does not count: watches tell what each revision did, so that an operation whose answer was
    /// lost is found, not guessed.
    pub(super) fn is_audited(&self) -> bool {
        cluster::FROM_OUTSIDE || self.resolved.is_black_box()
    }

    /// The newest revision that any member has applied.
    fn newest(&self) -> i64 {
        self.cluster.members().map(|machine| machine.look.with(|seen| seen.revision)).max().unwrap_or_default()
    }

    /// Waits, within limits, until a watch has shown everything up to a revision.
    async fn last_events(&self, newest: i64) {
        let give_up = self.run_log.now() + LAST_EVENTS_MAX;
        while self.shared.audited.load(Ordering::Relaxed) <= newest && self.run_log.now() < give_up {
            self.run_log.time().sleep(LOOK_INTERVAL).await;
        }
    }

    /// One read of everything on each member, all at the same revision (leases may still end and move it), and a hash of
    /// the history.
    async fn last_reads(&self) -> Result<(Vec<FinalRead>, Vec<HashKv>), String> {
        for _ in 0..LAST_ROUNDS {
            let mut reads = Vec::new();
            for number in self.cluster.names.voters() {
                reads.push(self.last_read(number).await?);
            }
            let newest = self.newest();
            if reads.iter().all(|read| read.header.revision.0 == newest) {
                let mut hashes = Vec::new();
                for number in self.cluster.names.voters() {
                    hashes.push(self.last_hash(number).await?);
                }
                if self.is_audited() {
                    self.last_events(newest).await;
                }
                if self.newest() == newest {
                    return Ok((reads, hashes));
                }
            }
            self.run_log.time().sleep(Duration::from_millis(500)).await;
        }
        Err("with all faults healed and no load, the revision does not come to rest".into())
    }

    async fn last_read(&self, number: u64) -> Result<FinalRead, String> {
        // Not part of the history: the order of these reads is no client's, and leases may end between them.
        let outcome = self.last_answer(number, |connection, names| async move {
            let everything = Request::Range(Range::of(KeyRange::all()));
            match connection.call(&everything, LAST_READ_PATIENCE, &move |header| names.signer(header)).await {
                Outcome::Ok(header, Body::Range(reply)) => Ok(FinalRead { header, kvs: reply.kvs }),
                other => Err(format!("{other:?}")),
            }
        });
        outcome.await
    }

    async fn last_hash(&self, number: u64) -> Result<HashKv, String> {
        let member = MemberId(number);
        let outcome = self.last_answer(number, move |connection, _| async move {
            let answer = connection.hash_kv(LAST_READ_PATIENCE).await?;
            let (revision, compacted) = (Revision(answer.hash_revision), Revision(answer.compact_revision));
            Ok(HashKv { member, revision, compacted, hash: answer.hash })
        });
        outcome.await
    }

    /// Asks a member, from the clients' machine, until it answers or patience is over.
    async fn last_answer<T: Send + 'static, F: Future<Output = Result<T, String>> + Send + 'static>(
        &self,
        number: u64,
        ask: impl Fn(Connection, Names) -> F,
    ) -> Result<T, String> {
        let give_up = self.run_log.now() + LAST_READS_MAX;
        let mut last = String::new();
        while self.run_log.now() < give_up {
            let connection = self.shared.connections[number as usize - 1].clone();
            let call = self.cluster.spawn(ask(connection, self.cluster.names.clone()));
            match call.await.map_err(|error| error.to_string())? {
                Ok(answer) => return Ok(answer),
                Err(reason) => last = reason,
            }
            self.stage.revive();
            self.run_log.time().sleep(Duration::from_millis(200)).await;
        }
        let reason = self.cluster.machine(number).look.with(|seen| seen.fatal.clone());
        let why = reason.map_or_else(String::new, |reason| format!("; it stopped: {reason}"));
        Err(format!("with all faults healed, n{number} does not answer a read: {last}{why}"))
    }
}
