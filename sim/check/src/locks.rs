//! Checks the sessions, locks and elections of the client library, and the Lock and Election services.
//!
//! A lock or an election is a queue of keys with a common prefix, and the key that was created first holds it. The
//! library's own requests are not in the history. Instead, what it tells the application is compared with the reference
//! model, at the revision of its response.
//!
//! - A client is told that it holds a lock, or is the leader, only while its key is first in the queue.
//! - The condition `is_held` is true exactly while that key exists, and the key is gone after a release.
//! - A holder keeps its key until it releases it or its lease ends, and all writes follow the rules in `writes`.
//! - An election's observers see only values that a leader has published, in order.
//! - A session does not claim to be alive after its lease has ended, or for longer than a TTL after a leader has received its last
//!   keep-alive.
//! - While no fault is active, a waiter whose key is first, or gone, stops waiting within [`WAKE_NANOS`]. That time starts
//!   again if the network loses one of its own proposals, or a Raft snapshot hides the result.

mod writes;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use crate::excuses;
use crate::history::{KeyRange, KeyValue};
use crate::ids::*;
use crate::lease::LeaseCall;
use crate::linearizable::Linearizable;
use crate::model::Model;
use crate::violation::{OrNone, Related, Verdict, Violation};

/// The checker's name.
pub const NAME: &str = "locks";

/// The prefix of all keys of locks and elections.
pub const PREFIX: &str = "queue/";

/// The time within which a waiter must notice its turn. The library checks a silent member every 5 s, for up to 1 s,
/// and its backoff is at most 1 s.
pub const WAKE_NANOS: u64 = 11 * NANOS_PER_SECOND;

/// What the client library does for, or tells, the holder of the session with this lease.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LockEvent {
    /// The library starts to keep the lease alive.
    SessionBegan(LeaseId),
    /// The library no longer keeps the lease alive.
    SessionEnded(LeaseId),
    /// The library may revoke the lease from now on.
    Revokes(LeaseId),
    /// The session, whose TTL is this many seconds, is not lost.
    Alive(LeaseId, i64),
    /// The client is waiting, or still waiting, with this key.
    Waiting(LeaseId, Bytes),
    /// The client no longer waits.
    GaveUp(LeaseId),
    /// The client holds the lock, or leads, with this key at this revision.
    Acquired(LeaseId, Bytes, Revision),
    /// The condition `is_held` for the last acquisition had this result at this revision.
    Fenced(LeaseId, bool, Revision),
    /// The last acquisition was released at this revision.
    Released(LeaseId, Revision),
    /// This is the leader of the election with this prefix at this revision.
    Leader(LeaseId, Bytes, KeyValue, Revision),
    /// The session's observer of an election reports this leader.
    Observed(LeaseId, KeyValue),
}

#[derive(Clone, Debug, Default)]
struct Session {
    /// When the lease was first seen to end.
    ended: Option<Moment>,
    /// When a leader last received a keep-alive.
    renewed: Option<Moment>,
    /// Since when the client has been waiting.
    waiting: Option<Moment>,
    /// The key and the create revision of the last acquisition.
    held: Option<(Bytes, Revision)>,
    /// The create and modification revisions of the last observed leader.
    observed: (Revision, Revision),
}

/// The checker of locks, elections and sessions.
#[derive(Clone, Debug)]
pub struct Locks {
    fast_ppm: u64,
    sessions: BTreeMap<LeaseId, Session>,
    /// The sessions that began before a rollback of the cluster. They are not checked.
    earlier: BTreeSet<LeaseId>,
    pub(crate) writes: writes::Writes,
}

/// Returns the prefix of the queue that `key` belongs to.
fn queue_of(key: &Bytes) -> Bytes {
    key.slice(..=key.iter().rposition(|byte| *byte == b'/').expect("a queue's keys contain a slash"))
}

/// Returns the oldest key with this prefix, which ends with a slash.
fn first(model: &Model, prefix: &Bytes, at: Revision) -> Option<KeyValue> {
    let keys = KeyRange::span(prefix.clone(), [&prefix[..prefix.len() - 1], b"0"].concat());
    model.rows(&keys, at).min_by_key(|(.., live)| live.created).map(|(key, modified, live)| live.row(key, modified))
}

impl Locks {
    /// Creates the checker. Members' clocks may run fast by `fast_ppm`, in parts per million.
    pub fn new(fast_ppm: u64) -> Locks {
        Locks { fast_ppm, sessions: BTreeMap::new(), earlier: BTreeSet::new(), writes: writes::Writes::default() }
    }

    /// Records that a member has applied the revocation of a lease.
    pub fn lease_ended(&mut self, at: Moment, lease: LeaseId) {
        if let Some(session) = self.sessions.get_mut(&lease) {
            session.ended.get_or_insert(at);
        }
    }

    /// Records that a leader has received a keep-alive.
    pub(crate) fn renewal_asked(&mut self, at: Moment, lease: LeaseId) {
        if let Some(session) = self.sessions.get_mut(&lease) {
            session.renewed = Some(at);
        }
    }

    /// Stops checking the current sessions, and returns the requests that they may still make.
    pub(crate) fn roll_back(&mut self) -> Vec<LeaseCall> {
        self.writes.checked = Revision::default();
        self.earlier.extend(std::mem::take(&mut self.sessions).into_keys());
        self.earlier.iter().flat_map(|lease| [LeaseCall::KeepAlive(*lease), LeaseCall::Revoke(*lease)]).collect()
    }

    /// Returns the time by which every current waiter whose turn has come must have noticed it.
    pub fn decidable_from(&self, healed_at: Moment) -> Option<u64> {
        let since = self.sessions.values().filter_map(|session| session.waiting).max()?;
        Some(since.max(healed_at).nanos + WAKE_NANOS + NANOS_PER_SECOND)
    }

    /// Checks one event. `healed_at` is the end of the last fault, or `None` while one is active.
    pub fn observe(
        &mut self,
        at: Moment,
        event: LockEvent,
        healed_at: Option<Moment>,
        truth: &Linearizable,
    ) -> Verdict {
        use LockEvent::*;
        let (SessionBegan(lease)
        | SessionEnded(lease)
        | Revokes(lease)
        | Alive(lease, _)
        | Waiting(lease, _)
        | GaveUp(lease)
        | Acquired(lease, ..)
        | Fenced(lease, ..)
        | Released(lease, _)
        | Leader(lease, ..)
        | Observed(lease, _)) = event;
        if let SessionEnded(_) = event {
            self.sessions.remove(&lease);
            self.earlier.remove(&lease);
            return Ok(());
        }
        if self.earlier.contains(&lease) {
            return Ok(());
        }
        let session = self.sessions.entry(lease).or_default();
        let model = truth.model();
        let is_known = |revision: Revision| (model.oldest()..=model.head()).contains(&revision);
        if let Acquired(.., revision) | Fenced(.., revision) | Released(_, revision) | Leader(.., revision) = event {
            // Writes whose outcomes are unknown can keep the reference model from reaching a revision.
            let excuse = (!is_known(revision)).then_some(excuses::Cause::UnknownOutcome);
            self.writes.excuses.judges("locks: queue", excuse);
        }
        let exists =
            |(key, created): &(Bytes, Revision), at| model.get(key, at).is_some_and(|(_, it)| it.created == *created);
        let wrong = match event {
            Alive(_, ttl) => {
                let drift = ttl.unsigned_abs() * 1_000 * self.fast_ppm;
                let ended = session.ended.filter(|ended| ended.nanos + drift < at.nanos);
                let is_over = |renewed: &Moment| renewed.nanos + ttl.unsigned_abs() * NANOS_PER_SECOND < at.nanos;
                match (ended, session.renewed.filter(is_over)) {
                    (Some(ended), _) => Some(format!("claims to be alive, but its lease ended at {ended}")),
                    (_, Some(renewed)) => Some(format!("claims to be alive, but its last renewal was at {renewed}")),
                    (None, None) => None,
                }
            }
            Waiting(_, key) => {
                let since = *session.waiting.get_or_insert(at);
                let due = at.nanos.saturating_sub(WAKE_NANOS);
                let then = truth.newest_seen_at(Moment::new(due, 0));
                let is_behind = |at| {
                    model.get(&key, at).is_some() && first(model, &queue_of(&key), at).is_some_and(|it| it.key != key)
                };
                let is_late = healed_at.is_some_and(|healed_at| healed_at.max(since).nanos < due)
                    && is_known(then)
                    && !(then.0..=model.head().0).map(Revision).any(is_behind);
                is_late.then(|| format!("still waits with {key:?}, but no key has been ahead of it since {then}"))
            }
            GaveUp(_) => {
                session.waiting = None;
                None
            }
            Acquired(_, key, revision) => {
                let oldest = is_known(revision).then(|| first(model, &queue_of(&key), revision));
                session.waiting = None;
                session.held = oldest.clone().flatten().map(|oldest| (oldest.key, oldest.created));
                let oldest =
                    oldest.map(|oldest| oldest.map(|it| it.key)).filter(|oldest| oldest.as_ref() != Some(&key));
                oldest.map(|oldest| {
                    format!("acquired {key:?} at {revision}, but the first key of the queue was {:?}", OrNone(oldest))
                })
            }
            Fenced(_, is_held, revision) if is_known(revision) => match &session.held {
                Some(held @ (key, _)) if exists(held, revision) != is_held => {
                    Some(format!("evaluated `is_held` for {key:?} as {is_held}, but it was not at {revision}"))
                }
                Some((key, _)) if !is_held && session.ended.is_none() && self.writes.is_protected(key) => {
                    Some(format!("has lost {key:?} at {revision}, but it has not released it and its lease is alive"))
                }
                _ => None,
            },
            Released(_, revision) if is_known(revision) => {
                let held = session.held.take().filter(|held| exists(held, revision));
                held.map(|(key, _)| format!("released {key:?}, but the key still exists at {revision}"))
            }
            Leader(_, prefix, leader, revision) if is_known(revision) => {
                let oldest = Some(first(model, &prefix, revision)).filter(|oldest| oldest.as_ref() != Some(&leader));
                oldest.map(|oldest| {
                    format!("was told that {leader:?} leads at {revision}, but the leader was {:?}", OrNone(oldest))
                })
            }
            Observed(_, leader) if is_known(leader.modified) => {
                let led = |at| first(model, &queue_of(&leader.key), Revision(at)).as_ref() == Some(&leader);
                let position = (leader.created, leader.modified);
                if position <= std::mem::replace(&mut session.observed, position) {
                    Some(format!("observed the leader {leader:?} twice or out of order"))
                } else {
                    let has_led = (leader.modified.0..=model.head().0).any(led);
                    (!has_led).then(|| format!("observed the leader {leader:?}, but that never was the leader"))
                }
            }
            _ => None,
        };
        wrong.map_or(Ok(()), |wrong| {
            Err(Violation::new(NAME, at, format!("the session of {lease} {wrong}")).with([Related::Lease(lease)]))
        })
    }
}
