//! The look inside a member: what its server reports becomes observations, happenings and lines of the event log.

use std::ops::Deref;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use evenkeel_check::observation::{Observation, Stored};
use evenkeel_check::{Index, MemberId, Revision, Term};
use evenkeel_mvcc::ValueRef;
use evenkeel_raft::HardState;
use evenkeel_storage::value_crc;
use serde_json::json;

use crate::env::disk::SimDisk;
use crate::observe::names::Names;
use crate::observe::run_log::RunLog;
use crate::observe::status::StatusReporter;
use crate::record::trace::Value;

mod auth;
mod corruption;
mod events;

/// Hears all that one member tells; lives as long as the run, over restarts of the member.
pub struct MemberObserver {
    reporter: StatusReporter,
    disk: SimDisk,
    /// Written, but the disk did not have it for good when it was last asked.
    undurable: Mutex<Vec<Batch>>,
    tail: Mutex<corruption::Tail>,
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
    pub fn new(number: u64, run_log: RunLog, names: Names, disk: SimDisk) -> Arc<MemberObserver> {
        Arc::new(MemberObserver {
            reporter: StatusReporter::new(number, run_log, names),
            disk,
            undurable: Mutex::default(),
            tail: Mutex::default(),
        })
    }

    /// The process is gone: nothing it reported about its standing holds any more.
    pub fn stopped(&self) {
        self.undurable.lock().expect("one thread").clear();
        self.reporter.stopped();
    }

    /// The member does not trust its data, or what another one sent, any more. It may when its disk has failed; that it was
    /// full is no reason.
    pub fn doubts(&self, reason: &str) {
        self.undo_corruption();
        let counters = self.disk.counters();
        if is_out_of_space(reason) || counters.errors + counters.silent_faults == 0 {
            let doubt = format!("does not trust what it has, and its disk never failed: {reason}");
            self.change(|seen| _ = seen.doubt.get_or_insert(doubt));
        }
    }

    /// The member ends, since it was removed.
    pub fn says_farewell(&self) {
        if !self.names.was_sent_away(self.number.0) {
            self.change(|seen| {
                _ = seen.doubt.get_or_insert("ends as if it had been removed, and nobody asked for that".into())
            });
        }
        self.exited(0);
    }

    /// The member ends because the entry that added `id` was dropped.
    pub fn says_it_is_no_member(&self, id: evenkeel_raft::NodeId) {
        let is_member = self.names.configuration().members().contains(&id);
        self.change(|seen| {
            seen.dropped = Some(id.0);
            if is_member {
                seen.doubt.get_or_insert("ends as if it had never been added, and it is a member".into());
            }
        });
        self.refused(evenkeel::cluster::NOT_A_MEMBER);
    }

    /// A value that the member has just written, or kept; nothing when its disk has lost it.
    fn value(&self, at: &ValueRef) -> Bytes {
        let found = self.disk.peek(&segment_file(at.segment), at.offset.into(), at.len as usize);
        found.filter(|value| value_crc(value) == at.crc).unwrap_or_default()
    }

    /// Reports what has become durable of what was written.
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
                let mut told = json!({"node": self.number.0});
                for stored in &durable {
                    match stored {
                        Stored::HardState { term, vote } => {
                            (told["term"], told["vote"]) = (term.0.into(), vote.map_or(0, |vote| vote.0).into());
                        }
                        Stored::Entry { index, .. } | Stored::Snapshot { index, .. } => told["index"] = index.0.into(),
                    }
                }
                told
            });
        }
        for stored in durable {
            self.run_log.observe(Observation::Durable { member: self.number, stored });
        }
    }

    /// Tells who takes part from an entry on. Who is unknown so far gives its machine away by its address.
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
        let told = |of: &std::collections::BTreeSet<evenkeel_raft::NodeId>| {
            of.iter().map(|id| self.names.known_as(id.0)).collect::<std::collections::BTreeSet<_>>()
        };
        let told = evenkeel_check::configurations::Configuration {
            voters: told(&configuration.voters),
            outgoing: told(&configuration.outgoing),
            learners: told(&configuration.learners),
        };
        let learners = told.learners.iter().map(|member| member.0).collect();
        self.names.configured(entry.index.0, entry.term.0, learners, configuration.clone());
        let text = format!("{told:?}");
        self.run_log.log(
            "configured",
            &[
                ("node", Value::U64(self.number.0)),
                ("index", Value::U64(entry.index.0)),
                ("members", Value::Text(&text)),
            ],
        );
        let (index, term) = (Index(entry.index.0), Term(entry.term.0));
        self.run_log.observe(Observation::Configured { index, term, configuration: told });
    }

    /// The member has a state that it did not get by applying entries. (The one before the first entry is not comparable: who
    /// joins knows nothing yet.)
    fn found(&self, index: u64, revision: i64, state_hash: u128) {
        if 0 < index {
            let (index, revision, hash) = (Index(index), Revision(revision), folded(state_hash));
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

/// Whether a member gives a full disk as its reason.
pub fn is_out_of_space(reason: &str) -> bool {
    reason.contains(&std::io::Error::from_raw_os_error(libc::ENOSPC).to_string())
}

/// The machine whose address occurs in what an entry tells the state machine.
fn addressed(data: &[u8]) -> Option<u64> {
    let (before, after) = (super::members::PEER_URL.0.as_bytes(), super::members::PEER_URL.1.as_bytes());
    let start = data.windows(before.len()).position(|window| window == before)? + before.len();
    let digits = data[start..].iter().take_while(|byte| byte.is_ascii_digit()).count();
    let number = std::str::from_utf8(&data[start..start + digits]).ok()?;
    data[start + digits..].starts_with(after).then(|| number.parse().ok())?
}

fn folded(hash: u128) -> u64 {
    hash as u64 ^ (hash >> 64) as u64
}

fn segment_file(segment: u32) -> String {
    // Not by `format!`, which pads a character at a time: this is asked twice for every entry.
    let mut name = *b"wal/0000000000000000.seg";
    for (digit, shift) in name[..20].iter_mut().rev().zip((0..u32::BITS).step_by(4)) {
        *digit = b"0123456789abcdef"[(segment >> shift) as usize % 16];
    }
    String::from_utf8(name.into()).expect("it is ASCII")
}
