//! Passes each event of a member to the checkers, the expressions and the event log.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use evenkeel::config::CompactionRetention;
use evenkeel::env::{Event, InjectedFault, Observer, Occasion, StateView};
use evenkeel::etcd_data::translate;
use evenkeel::state::format;
use evenkeel_check::access;
use evenkeel_check::excuses;
use evenkeel_check::model::{Live, Write};
use evenkeel_check::observation::{Applied, Booted, Cause, Observation, Stored};
use evenkeel_check::rejections::Condition;
use evenkeel_check::suite::DETECTION;
use evenkeel_check::{Index, LeaseId, Revision, Term};
use evenkeel_mvcc::{EventKind, ValueRef};
use evenkeel_proto::etcdserverpb::InternalRaftRequest;
use evenkeel_raft::{Payload, SoftState};
use evenkeel_scenario::Value as ExprValue;
use evenkeel_sim_base::record::trace::Value;
use serde_json::json;

use super::{MemberObserver, auth, folded};
use crate::observe::failpoints::Pause;
use crate::observe::trace_text;

/// The maximum number of one entry's writes that a trace shows.
const WRITES_SHOWN: usize = 6;
/// The panic message of a handler that gets an event of another topic.
const WRONG_TOPIC: &str = "`observe` passes each event to the handler of its topic";

impl Observer for MemberObserver {
    fn point(&self, name: &'static str) -> Option<Pause> {
        if matches!(name, "apply.notified" | "apply.installed") {
            self.note_backlog(true);
        }
        self.run_log.points().visit(&self.run_log, self.number.0, name)
    }

    fn state(&self, occasion: Occasion, state: StateView<'_>) {
        self.on_state(occasion, &state);
    }

    fn injects(&self, fault: InjectedFault) -> bool {
        let injects = self.run_log.divergence().injects(self.number.0, fault);
        if injects {
            self.run_log.happened("fault.corrupt", Some(self.number.0));
        }
        injects
    }

    fn proposing(&self, request: &mut InternalRaftRequest) {
        if self.rewrites_entries.load(Ordering::Relaxed) {
            let effect = translate::effect_of(std::mem::take(request), 1);
            *request = format::imported(effect.expect("a member proposes only valid requests"));
        }
    }

    fn observe(&self, event: Event<'_>) {
        self.sample_disk();
        self.resources.note(&event, || self.run_log.now());
        match event {
            Event::Booted { .. } => self.on_startup(event),
            Event::Standing(_)
            | Event::Appended { .. }
            | Event::Placed { .. }
            | Event::Committed { .. }
            | Event::LogHeld { .. } => self.on_raft(event),
            Event::Applied { .. } | Event::UsersChanged { .. } | Event::Compacting { .. } => self.on_apply(event),
            Event::Checkpoint { .. }
            | Event::SnapshotBegun { .. }
            | Event::SnapshotSent { .. }
            | Event::SnapshotInstalled { .. }
            | Event::StateReplaced { .. } => self.on_snapshot(event),
            Event::LeaseExpired { .. } | Event::RenewalAsked { .. } | Event::RenewalAnswered { .. } => {
                self.on_lease(event)
            }
            Event::ClusterVersion { .. } | Event::Migrating { .. } | Event::Migrated { .. } => self.on_version(event),
            Event::Ready
            | Event::LastBatchDropped
            | Event::StateRepaired { .. }
            | Event::Repaired
            | Event::Distrusted { .. }
            | Event::Fatal { .. } => self.on_health(event),
        }
    }
}

impl MemberObserver {
    /// Handles the state that a starting member has recovered from its disk.
    fn on_startup(&self, event: Event<'_>) {
        let Event::Booted { hard_state, last_index, last_term, applied, revision, state_hash, storage, release, log } =
            event
        else {
            unreachable!("{WRONG_TOPIC}")
        };
        let member = self.number;
        let node = ("node", Value::U64(member.0));
        self.change(|seen| {
            seen.standing = SoftState { term: hard_state.term, ..SoftState::default() };
            seen.applied = applied.0;
            seen.committed = applied.0;
            seen.fatal = None;
            seen.storage = Some(storage.minor());
            seen.release = Some(release.minor());
        });
        *self.tail.lock().expect("one thread") = Default::default();
        self.note_backlog(true);
        self.condition(Condition::Leaderless, true);
        self.condition(Condition::Down, true);
        self.run_log.divergence().repair_ended(member.0, false);
        self.run_log.runs(member.0, release.minor());
        let fields = [node, ("term", Value::U64(hard_state.term.0)), ("last", Value::U64(last_index.0))];
        self.run_log.log_with("booted", &fields, || {
            let vote = hard_state.vote.map_or(0, |id| self.names.number(id.0));
            let last_term = last_term.0;
            let release = release.minor();
            let storage = storage.minor();
            json!({"vote": vote, "last_term": last_term, "applied": applied.0, "release": release, "storage": storage})
        });
        self.run_log.happened("boot", Some(member.0));
        let found = Booted {
            term: Term(hard_state.term.0),
            vote: hard_state.vote.map(|id| self.names.member(id.0)),
            last_index: Index(last_index.0),
            last_term: Term(last_term.0),
        };
        self.run_log.observe(Observation::Booted { member, found });
        self.found(applied.0, revision, state_hash);
        // Opening the WAL syncs its tail, so unsynced data that survived is now durable.
        let stored = Stored::HardState { term: found.term, vote: found.vote };
        self.run_log.observe(Observation::Durable { member, stored });
        for (place, (index, term)) in log.iter().enumerate() {
            let index = Index(index.0);
            let term = Term(term.0);
            let stored = match place {
                0 => Stored::Snapshot { index, term },
                _ => Stored::Entry { index, term },
            };
            self.run_log.observe(Observation::Durable { member, stored });
        }
    }

    /// Handles changes of the member's role and of its Raft log.
    fn on_raft(&self, event: Event<'_>) {
        let member = self.number;
        match event {
            Event::Standing(standing) => {
                self.condition(Condition::Leaderless, standing.leader.is_none());
                self.standing_changed(standing);
            }
            Event::Appended { entries } => {
                let now = self.run_log.now();
                self.change(|seen| seen.appended.add(now, entries.len() as u64));
                if let (Some(first), Some(last)) = (entries.first(), entries.last()) {
                    self.change(|seen| seen.last_appended = last.index.0);
                    self.run_log.aside("appended", || {
                        let (text, ops) = trace_text::entries(entries, &self.names);
                        let (first, last, term) = (first.index.0, last.index.0, last.term.0);
                        json!({"node": member.0, "first": first, "last": last, "term": term, "text": text, "ops": ops})
                    });
                }
                for entry in entries {
                    if let Payload::Config(config) = &entry.payload {
                        self.configured(entry, config);
                    }
                    self.run_log.observe(Observation::Appended {
                        member,
                        index: Index(entry.index.0),
                        term: Term(entry.term.0),
                        payload: payload_hash(&entry.payload),
                    });
                }
            }
            Event::Placed { segment, offset, len, hard_state, entries, snapshot } => {
                self.placed((segment, offset, len), hard_state, entries, snapshot);
            }
            Event::Committed { index } => {
                self.change(|seen| seen.committed = index.0);
                self.highest_commit.fetch_max(index.0, Ordering::Relaxed);
                self.note_backlog(false);
                self.run_log.aside("committed", || json!({"node": member.0, "index": index.0}));
                self.run_log.observe(Observation::Committed { member, index: Index(index.0) });
            }
            Event::LogHeld { entries, bytes } => self.change(|seen| {
                seen.log_entries = seen.log_entries.max(entries);
                seen.log_bytes = seen.log_bytes.max(bytes);
            }),
            _ => unreachable!("{WRONG_TOPIC}"),
        }
    }

    /// Handles applied entries and automatic compaction.
    fn on_apply(&self, event: Event<'_>) {
        let member = self.number;
        let node = ("node", Value::U64(member.0));
        match event {
            Event::Applied { index, term, revision, state_hash, lease_revoked, changes, .. } => {
                self.names.applied(index.0, term.0);
                self.change(|seen| {
                    seen.applied = index.0;
                    seen.revision = revision;
                    seen.state_hash = state_hash;
                });
                let fields = [
                    node,
                    ("index", Value::U64(index.0)),
                    ("term", Value::U64(term.0)),
                    ("revision", Value::I64(revision)),
                    ("state", Value::U128(state_hash)),
                ];
                // A put that keeps the previous value does not read it, so it succeeds even if the value is corrupt.
                let writes = changes.and_then(|changes| writes(changes, |at| self.value(at)));
                let cause = match lease_revoked {
                    Some(lease) => Cause::LeaseRevoked(LeaseId(lease)),
                    None => writes.as_deref().map_or(Cause::Unknown, |writes| self.names.cause(writes)),
                };
                self.run_log.log_with("applied", &fields, || {
                    let writes = writes.as_deref().unwrap_or_default().iter().take(WRITES_SHOWN);
                    let write = |write: &Write| {
                        let value = write.live.as_ref().map(|live| trace_text::bytes(&live.value));
                        json!([trace_text::bytes(&write.key), value])
                    };
                    let mut detail = json!({"writes": writes.map(write).collect::<Vec<_>>()});
                    if let Cause::Operation(op) = &cause {
                        detail["op"] = op.0.into();
                    }
                    detail
                });
                let is_right =
                    self.run_log.divergence().reached(self.run_log.now(), member.0, (index.0, state_hash), false);
                let position = Applied { index: Index(index.0), term: Term(term.0), ..Applied::default() };
                let revision = Revision(revision);
                let hash = Some(folded(state_hash));
                let applied = if is_right { Applied { revision, hash, cause, writes, ..position } } else { position };
                self.run_log.observe(Observation::Applied { member, applied });
            }
            Event::UsersChanged { index, revision, request } => {
                if let Some(change) = auth::change(request).filter(|_| !self.run_log.divergence().is_wrong(member.0)) {
                    self.run_log.log("users_changed", &[node, ("what", Value::Text(&format!("{change:?}")))]);
                    let changed = access::AuthEvent::Changed(Index(index.0), Revision(revision), change);
                    self.run_log.observe(Observation::Users(Box::new(changed)));
                }
            }
            Event::Compacting { revision, keep } => {
                let age_nanos = match keep {
                    _ if self.run_log.divergence().has_diverged(member.0) => 0,
                    CompactionRetention::Time(time) => time.as_nanos() as u64,
                    CompactionRetention::Revisions { .. } => 0,
                };
                self.run_log.log("compacting", &[node, ("revision", Value::I64(revision))]);
                self.run_log.happened("auto_compaction", Some(member.0));
                self.run_log.observe(Observation::Compacting { member, revision: Revision(revision), age_nanos });
            }
            _ => unreachable!("{WRONG_TOPIC}"),
        }
    }

    /// Handles checkpoints and Raft snapshots.
    fn on_snapshot(&self, event: Event<'_>) {
        let member = self.number;
        let node = ("node", Value::U64(member.0));
        match event {
            Event::Checkpoint { index, storage } => {
                self.change(|seen| seen.storage = Some(storage.minor()));
                self.run_log.log("checkpoint", &[node, ("index", Value::U64(index.0))]);
                self.run_log.happened("checkpoint", Some(member.0));
                self.resources.checkpointed(index);
            }
            Event::SnapshotBegun { to, index } => {
                let to = self.names.number(to.0);
                self.run_log.log("snapshot_begun", &[node, ("to", Value::U64(to)), ("index", Value::U64(index.0))]);
                self.run_log.happened("snapshot_begin", Some(member.0));
            }
            Event::SnapshotSent { to, index } => {
                let to = self.names.number(to.0);
                self.run_log.log("snapshot_sent", &[node, ("to", Value::U64(to)), ("index", Value::U64(index.0))]);
                let now = self.run_log.now();
                self.change(|seen| seen.snapshots_sent.add(now, 1));
            }
            Event::SnapshotInstalled { index, term, revision } => {
                self.change(|seen| seen.committed = seen.committed.max(index.0));
                self.note_backlog(false);
                let fields = [node, ("index", Value::U64(index.0))];
                self.run_log.log_with("snapshot_installed", &fields, || json!({"revision": revision, "term": term.0}));
                let (to, leader) = self.with(|seen| (seen.release, seen.standing.leader));
                let from = leader.and_then(|leader| self.run_log.release_of(self.names.number(leader.0)));
                let text = |release: Option<&str>| ExprValue::Text(release.unwrap_or_default().to_owned());
                self.happened("snapshot", [("from", text(from)), ("to", text(to))]);
                self.run_log.observe(Observation::SnapshotInstalled {
                    member,
                    index: Index(index.0),
                    term: Term(term.0),
                });
            }
            Event::StateReplaced { index, revision, state_hash } => {
                self.change(|seen| {
                    seen.applied = index.0;
                    seen.revision = revision;
                    seen.state_hash = state_hash;
                });
                self.run_log.lock().lock_waiters.snapshot_installed(member.0);
                self.run_log.observe(Observation::StateReplaced { member, index: Index(index.0) });
                self.found(index.0, revision, state_hash);
            }
            _ => unreachable!("{WRONG_TOPIC}"),
        }
    }

    /// Handles the expiry and the renewal of leases.
    fn on_lease(&self, event: Event<'_>) {
        let member = self.number;
        let node = ("node", Value::U64(member.0));
        match event {
            Event::LeaseExpired { lease } => {
                self.run_log.log("lease_expired", &[node, ("lease", Value::I64(lease))]);
                self.run_log.happened("lease_expired", Some(member.0));
                self.run_log.observe(Observation::LeaseExpired { member, lease: LeaseId(lease) });
            }
            Event::RenewalAsked { lease } => {
                self.run_log.aside("keep_alive", || json!({"node": member.0, "lease": lease}));
                self.run_log.observe(Observation::RenewalAsked { member, lease: LeaseId(lease) });
            }
            Event::RenewalAnswered { lease } => {
                self.run_log.observe(Observation::RenewalAnswered { member, lease: LeaseId(lease) });
            }
            _ => unreachable!("{WRONG_TOPIC}"),
        }
    }

    /// Handles changes of the cluster version and the storage version.
    fn on_version(&self, event: Event<'_>) {
        let member = self.number;
        let node = ("node", Value::U64(member.0));
        match event {
            Event::ClusterVersion { version, downgrade } => {
                let minor = |version: evenkeel_types::release::Version| format!("{}.{}", version.major, version.minor);
                // This event precedes the `Applied` event of its entry.
                let index = self.with(|seen| seen.applied) + 1;
                if self.run_log.agreed(index..=index, version.map(minor), downgrade.is_some()) {
                    self.run_log.happened("downgrade.enabled", None);
                }
                let text = |version: Option<_>| version.map_or_else(|| "none".to_owned(), |v| format!("{v}"));
                let version = text(version);
                let downgrade = text(downgrade);
                let fields = [node, ("version", Value::Text(&version)), ("downgrade", Value::Text(&downgrade))];
                self.run_log.log("cluster_version", &fields);
            }
            Event::Migrating { from, to } => {
                let fields = [node, ("from", Value::Text(from.minor())), ("to", Value::Text(to.minor()))];
                self.run_log.log("storage_migrating", &fields);
                let place = self.happened("storage.migrate", []);
                self.run_log.goes_on(place);
                self.change(|seen| seen.migration = Some(place));
            }
            Event::Migrated { to } => {
                self.run_log.log("storage_migrated", &[node, ("to", Value::Text(to.minor()))]);
                self.change(|seen| {
                    seen.storage = Some(to.minor());
                    seen.migration.take().into_iter().for_each(|place| self.run_log.ended(place));
                });
            }
            _ => unreachable!("{WRONG_TOPIC}"),
        }
    }

    /// Handles readiness, corruption, repairs and fatal errors.
    fn on_health(&self, event: Event<'_>) {
        let member = self.number;
        let node = ("node", Value::U64(member.0));
        match event {
            Event::Ready => {
                let now = self.run_log.now();
                self.change(|seen| (seen.ready, seen.ready_since) = (true, now));
                self.condition(Condition::Down, false);
                self.run_log.log("ready", &[node]);
            }
            Event::LastBatchDropped => self.last_batch_dropped(),
            Event::StateRepaired { index, revision, state_hash } => {
                self.run_log.log("state_repaired", &[node, ("index", Value::U64(index.0))]);
                self.run_log.happened("state_repaired", Some(member.0));
                self.found(index.0, revision, state_hash);
                let divergence =
                    self.run_log.divergence().state_replaced(member.0).then_some(excuses::Cause::Divergence);
                if self.run_log.judges("detection: repair", divergence.or(self.corruption())) {
                    self.run_log
                        .report(DETECTION, format!("{member} replaces its state as corrupt, but it was intact"));
                }
            }
            Event::Repaired => {
                self.change(|seen| seen.repairs += 1);
                self.run_log.divergence().repair_ended(member.0, true);
                self.run_log.log("repaired", &[node]);
                self.run_log.happened("repaired", Some(member.0));
            }
            Event::Distrusted { reason } => {
                self.distrusted(reason);
                self.run_log.log("distrusted", &[node, ("reason", Value::Text(reason))]);
            }
            Event::Fatal { reason } => {
                self.require_cause_of_exit(None);
                self.reported_corruption(reason);
                self.change(|seen| seen.fatal = Some(reason.to_owned()));
                self.exited(1);
                self.run_log.log("fatal", &[node, ("reason", Value::Text(reason))]);
            }
            _ => unreachable!("{WRONG_TOPIC}"),
        }
    }
}

fn payload_hash(payload: &Payload) -> u64 {
    let bytes: &[u8] = match payload {
        Payload::Empty => return 0,
        Payload::Data(data) => data,
        Payload::Config(config) => &config.data,
    };
    (u64::from(crc32c::crc32c(bytes)) << 32) | (bytes.len() as u64 + 1)
}

fn writes(changes: &evenkeel_mvcc::RevisionEvents, value: impl Fn(&ValueRef) -> Option<Bytes>) -> Option<Vec<Write>> {
    let write = |event: &evenkeel_mvcc::Event| {
        let key = event.row.key.to_vec().into();
        let live = match event.kind {
            EventKind::Delete => None,
            EventKind::Put => Some(Live {
                value: value(&event.row.value)?,
                created: Revision(event.row.create.0),
                version: event.row.version,
                lease: LeaseId(event.row.lease.0),
            }),
        };
        Some(Write { key, live })
    };
    changes.events.iter().map(write).collect()
}
