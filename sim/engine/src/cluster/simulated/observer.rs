//! Turns the events that a simulated member reports into observations for the checkers, events for expressions, and
//! lines of the event log.

use std::ops::Deref;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use evenkeel::ServeError;
use evenkeel::config::Config;
use evenkeel::integrity::{DIFFERS_FROM_PEERS, NO_MAJORITY};
use evenkeel_check::configurations::Configuration;
use evenkeel_check::excuses::Cause;
use evenkeel_check::observation::{Observation, Stored};
use evenkeel_check::rejections::Condition;
use evenkeel_check::{Index, MemberId, Revision, Term};
use evenkeel_mvcc::ValueRef;
use evenkeel_raft::HardState;
use evenkeel_sim_base::record::trace::Value;
use evenkeel_storage::value_crc;
use serde_json::json;

use crate::env::disk::SimDisk;
use crate::observe::names::Names;
use crate::observe::run_log::RunLog;
use crate::observe::status::StatusReporter;

mod auth;
mod corruption;
mod events;
mod state;

pub(crate) use corruption::recorded_end;

/// The error with which releases up to 0.4.0 exit if they must create a WAL segment at their start, and the disk is full.
const NO_ROOM_FOR_SEGMENT: &str = ".spare: no room for the next part of the log";

/// Receives all events of one member for the whole run, across restarts.
pub struct MemberObserver {
    reporter: StatusReporter,
    disk: SimDisk,
    /// The WAL batches that were written but were not yet durable at the last check.
    undurable: Mutex<Vec<Batch>>,
    tail: Mutex<corruption::Tail>,
    shown: Mutex<state::Shown>,
    /// The backlog of committed entries above which the member rejects writes.
    backlog_max: u64,
    /// Whether the member stands in for etcd, and proposes imported entries.
    rewrites_entries: std::sync::atomic::AtomicBool,
    /// The highest commit index that any of the member's processes has reported.
    pub highest_commit: std::sync::atomic::AtomicU64,
    at_start: Mutex<AtStart>,
    /// Reads the resources of the running process.
    pub(super) resources: super::resources::Probe,
}

/// The time and the disk's faults when the current process started.
#[derive(Clone, Copy, Default)]
struct AtStart {
    time: Duration,
    io_errors: u64,
    silent_faults: u64,
}

struct Batch {
    segment: u32,
    offset: u64,
    len: u64,
    stored: Vec<Stored>,
}

impl Deref for MemberObserver {
    type Target = StatusReporter;

    fn deref(&self) -> &StatusReporter {
        &self.reporter
    }
}

impl MemberObserver {
    /// An observer of the member with this number.
    pub fn new(number: u64, run_log: RunLog, names: Names, disk: SimDisk, config: &Config) -> Arc<MemberObserver> {
        let log = run_log.clone();
        disk.on_removal(Box::new(move |path| log.aside("file_removed", || json!({"node": number, "path": path}))));
        Arc::new(MemberObserver {
            reporter: StatusReporter::new(number, run_log, names),
            disk,
            undurable: Mutex::default(),
            tail: Mutex::default(),
            shown: Mutex::default(),
            backlog_max: config.limits.apply_backlog as u64,
            rewrites_entries: false.into(),
            highest_commit: 0.into(),
            at_start: Mutex::default(),
            resources: Default::default(),
        })
    }

    /// Sets whether the member proposes its requests as etcd would.
    pub fn rewrite_entries(&self, rewrites: bool) {
        self.rewrites_entries.store(rewrites, std::sync::atomic::Ordering::Relaxed);
    }

    /// Forgets the locations in the member's WAL, which has been replaced by another with the same log.
    pub fn forget_wal(&self) {
        self.undurable.lock().expect("one thread").clear();
        *self.tail.lock().expect("one thread") = Default::default();
    }

    /// Counts the fsyncs and WAL segments that have begun on the member's disk since the last call.
    pub fn sample_disk(&self) {
        let now = self.run_log.now();
        let total = self.disk.counters().syncs;
        self.change(|seen| seen.syncs.add(now, total - seen.syncs.total()));
        self.change(|seen| seen.segments = self.disk.segments());
    }

    /// Records that a process starts.
    pub(super) fn starting(&self) {
        let time = self.run_log.now();
        let silent_faults = self.disk.counters().silent_faults;
        *self.at_start.lock().expect("one thread") = AtStart { time, io_errors: self.disk.io_errors(), silent_faults };
    }

    fn at_start(&self) -> AtStart {
        *self.at_start.lock().expect("one thread")
    }

    /// Returns an excuse if a corrupt file exists, or if the disk has silently corrupted data since the current process started.
    pub fn corruption(&self) -> Option<Cause> {
        let earlier = self.at_start().silent_faults;
        (earlier < self.disk.counters().silent_faults || self.disk.has_corrupt_file()).then_some(Cause::Corruption)
    }

    /// Works like [`MemberObserver::corruption`], and also excuses a process that has had an I/O error. A full disk is no excuse.
    fn disk_fault(&self) -> Option<Cause> {
        (self.at_start().io_errors < self.disk.io_errors()).then_some(Cause::DiskError).or(self.corruption())
    }

    /// Returns an excuse if the member has never booted, and a fault has kept it from its peers since this process started.
    fn hindered_first_start(&self) -> Option<Cause> {
        let lifetime = self.run_log.now() - self.at_start().time;
        let fault = self.run_log.recent_excuse(Cause::Fault, self.number.into(), lifetime);
        (fault.is_some() && self.with(|seen| seen.storage.is_none())).then_some(Cause::FirstStart)
    }

    /// Records an unexplained exit, unless it has this excuse or a fault of the disk excuses it.
    pub(super) fn require_cause_of_exit(&self, excuse: Option<Cause>) {
        if self.run_log.judges("ends: exit", excuse.or(self.disk_fault())) {
            self.run_log.note_quietly("unexplained_exit", Some(self.number.0), Default::default());
        }
    }

    /// Judges and records a failed start. `is_previous` means that the member runs the previous release.
    pub(super) fn failed_to_start(&self, error: &ServeError, joins: bool, is_previous: bool) {
        match error {
            // A cluster that cannot be reached, or has changed, turns a joining member away.
            ServeError::Refused(_) | ServeError::Config(_) if joins => {}
            ServeError::Refused(_) => self.require_cause_of_exit(self.hindered_first_start()),
            ServeError::Config(_) | ServeError::Listen(_) => self.require_cause_of_exit(None),
            ServeError::Data(reason) if is_previous && reason.contains(NO_ROOM_FOR_SEGMENT) => {
                self.require_cause_of_exit(Some(Cause::OlderBuild));
            }
            ServeError::Data(reason) | ServeError::Damaged(reason) => {
                self.require_cause_of_exit(None);
                self.reported_corruption(reason);
            }
        }
        self.refused(&error.to_string());
    }

    /// Records that the process is gone, and forgets its pending writes.
    pub fn stopped(&self) {
        self.undurable.lock().expect("one thread").clear();
        self.condition(Condition::Leaderless, true);
        self.reporter.stopped();
    }

    /// Handles a member's report that its own data, or data from a peer, is corrupt or unusable. This is a violation
    /// unless a fault of its disk excuses it. A full disk is not a valid reason.
    pub fn reported_corruption(&self, reason: &str) {
        let excuse = self.disk_fault().filter(|_| !is_out_of_space(reason));
        self.undo_corruption();
        if self.run_log.judges("trust: report of corruption", excuse) {
            let unexplained_failure = format!("does not trust what it has, and its disk never failed: {reason}");
            self.change(|seen| _ = seen.unexplained_failure.get_or_insert(unexplained_failure));
        }
    }

    /// Handles a running member's report of corrupt data.
    fn distrusted(&self, reason: &str) {
        let member = self.number.0;
        let now = self.run_log.now();
        self.change(|seen| seen.detections += 1);
        self.condition(Condition::Corrupt, true);
        self.run_log.happened("corruption_detected", Some(member));
        let is_explained = match reason {
            DIFFERS_FROM_PEERS => self.run_log.divergence().detected(now, member),
            // With fewer than three voters, one divergence leaves no majority.
            NO_MAJORITY => self.names.voters().len() < 3 && self.run_log.divergence().detected(now, member),
            _ => self.run_log.divergence().got_bad_snapshot(member),
        };
        if !is_explained {
            self.reported_corruption(reason);
        }
    }

    /// Handles the exit of a member that was removed. This is a violation unless a step requested the removal.
    pub fn exited_after_removal(&self) {
        if !self.names.was_removal_requested(self.number.0) {
            self.change(|seen| {
                _ = seen
                    .unexplained_failure
                    .get_or_insert("ends as if it had been removed, and nobody asked for that".into())
            });
        }
        self.exited(0);
    }

    /// Handles the exit of a member because the entry that added `id` was dropped.
    pub fn exited_as_non_member(&self, id: evenkeel_raft::NodeId) {
        let is_member = self.names.configuration().members().contains(&id);
        self.change(|seen| {
            seen.dropped = Some(id.0);
            if is_member {
                seen.unexplained_failure.get_or_insert("ends as if it had never been added, and it is a member".into());
            }
        });
        self.refused(evenkeel::cluster::NOT_A_MEMBER);
    }

    /// Reads a value from the member's WAL. Returns `None` if the disk has lost or corrupted it.
    pub(super) fn value(&self, at: &ValueRef) -> Option<Bytes> {
        if at.is_empty() {
            return Some(Bytes::new());
        }
        let found = self.disk.peek(&segment_file(at.segment), at.offset.into(), at.len as usize);
        found.filter(|value| value_crc(value) == at.crc)
    }

    /// Reports the written batches that have become durable.
    fn settle(&self) {
        let mut waiting = self.undurable.lock().expect("one thread");
        let mut durable = Vec::new();
        waiting.retain_mut(|batch| {
            let arrived = self.disk.is_durable(&segment_file(batch.segment), batch.offset, batch.len);
            if arrived {
                self.tail.lock().expect("one thread").newest = Some((batch.segment, batch.offset, batch.len));
                durable.append(&mut batch.stored);
            }
            !arrived
        });
        drop(waiting);
        if !durable.is_empty() {
            self.run_log.aside("durable", || {
                let mut detail = json!({"node": self.number.0});
                for stored in &durable {
                    match stored {
                        Stored::HardState { term, vote } => {
                            (detail["term"], detail["vote"]) = (term.0.into(), vote.map_or(0, |vote| vote.0).into());
                        }
                        Stored::Entry { index, .. } | Stored::Snapshot { index, .. } => {
                            detail["index"] = index.0.into()
                        }
                    }
                }
                detail
            });
        }
        for stored in durable {
            if let Stored::Entry { index, .. } | Stored::Snapshot { index, .. } = stored {
                self.change(|seen| seen.durable = seen.durable.max(index.0));
            }
            self.run_log.observe(Observation::Durable { member: self.number, stored });
        }
    }

    /// Reports a configuration entry. A member whose ID is not known yet is mapped to its machine by its peer URL.
    fn configured(&self, entry: &evenkeel_raft::Entry, config: &evenkeel_raft::ConfigEntry) {
        let configuration = &config.configuration;
        for id in configuration.members() {
            if self.names.number(id.0) == 0
                && let Some(number) = addressed(&config.data)
                && self.names.learn(number, id.0)
            {
                self.run_log.observe(Observation::Replaced { member: MemberId(number) });
            }
        }
        let named = convert(configuration, |id| self.names.known_as(id));
        let learners = named.learners.iter().map(|member| member.0).collect();
        self.names.configured(entry.index.0, entry.term.0, learners, configuration.clone());
        // This text is hashed. Repro files expect all former members of a machine to have the same name in it.
        let logged = convert(configuration, |id| self.names.known_as(id).min(self.names.member(id).before()));
        let text = format!("{logged:?}");
        self.run_log.log(
            "configured",
            &[
                ("node", Value::U64(self.number.0)),
                ("index", Value::U64(entry.index.0)),
                ("members", Value::Text(&text)),
            ],
        );
        let index = Index(entry.index.0);
        let term = Term(entry.term.0);
        self.run_log.observe(Observation::Configured { index, term, configuration: named });
    }

    /// Reports a state that the member did not reach by applying entries. The state at index 0 is not compared, because
    /// a joining member has no data yet.
    fn found(&self, index: u64, revision: i64, state_hash: u128) {
        self.run_log.aside("state_loaded", || {
            json!({"node": self.number.0, "index": index, "revision": revision, "state": format!("{state_hash:032x}")})
        });
        let is_right = self.run_log.divergence().reached(self.run_log.now(), self.number.0, (index, state_hash), true);
        if 0 < index && is_right {
            let index = Index(index);
            let revision = Revision(revision);
            let hash = folded(state_hash);
            self.run_log.observe(Observation::StateFound { member: self.number, index, revision, hash });
        }
    }

    fn placed(
        &self,
        (segment, offset, len): (u32, u64, u64),
        hard_state: Option<HardState>,
        entries: &[evenkeel_raft::Entry],
        snapshot: Option<(evenkeel_raft::Index, evenkeel_raft::Term)>,
    ) {
        self.run_log.aside("placed", || json!({"node": self.number.0, "path": segment_file(segment)}));
        let snapshot = snapshot.map(|(index, term)| Stored::Snapshot { index: Index(index.0), term: Term(term.0) });
        let hard_state = hard_state.map(|state| Stored::HardState {
            term: Term(state.term.0),
            vote: state.vote.map(|id| MemberId(self.names.number(id.0))),
        });
        let entries = entries.iter().map(|e| Stored::Entry { index: Index(e.index.0), term: Term(e.term.0) });
        let stored = snapshot.into_iter().chain(hard_state).chain(entries).collect();
        self.undurable.lock().expect("one thread").push(Batch { segment, offset, len, stored });
        self.settle();
    }
}

/// Converts a Raft configuration to the checkers' type. `name` maps a Raft ID to the checkers' ID.
fn convert(configuration: &evenkeel_raft::Configuration, name: impl Fn(u64) -> MemberId) -> Configuration {
    let [voters, outgoing, learners] = [&configuration.voters, &configuration.outgoing, &configuration.learners]
        .map(|ids| ids.iter().map(|id| name(id.0)).collect());
    Configuration { voters, outgoing, learners }
}

/// Returns whether an error message reports a full disk.
pub(crate) fn is_out_of_space(reason: &str) -> bool {
    reason.contains(&std::io::Error::from_raw_os_error(libc::ENOSPC).to_string())
}

/// Returns the machine whose peer URL occurs in the payload of a configuration entry.
fn addressed(data: &[u8]) -> Option<u64> {
    let before = super::members::PEER_URL.0.as_bytes();
    let after = super::members::PEER_URL.1.as_bytes();
    let start = data.windows(before.len()).position(|window| window == before)? + before.len();
    let digits = data[start..].iter().take_while(|byte| byte.is_ascii_digit()).count();
    let number = std::str::from_utf8(&data[start..start + digits]).ok()?;
    data[start + digits..].starts_with(after).then(|| number.parse().ok())?
}

fn folded(hash: u128) -> u64 {
    hash as u64 ^ (hash >> 64) as u64
}

/// Returns the path of a WAL segment.
pub fn segment_file(segment: u32) -> String {
    // This runs twice per entry, so avoid `format!`, which pads one character at a time.
    let mut name = *b"wal/0000000000000000.seg";
    for (digit, shift) in name[..20].iter_mut().rev().zip((0..u32::BITS).step_by(4)) {
        *digit = b"0123456789abcdef"[(segment >> shift) as usize % 16];
    }
    String::from_utf8(name.into()).expect("it is ASCII")
}
