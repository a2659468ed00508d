//! The effects of the most recent entries, for continuous backups.
//!
//! The buffer holds no values, pins nothing in the WAL, and drops its oldest changes whether or not they were read. A reader
//! therefore cannot delay the member. A member that nobody reads keeps just enough for a reader whose own member has failed.
//!
//! Of a change that is too large for the buffer, it keeps only the number of versions. A reader gets those from the store, in parts.
//!
//! The member that is read keeps 15 minutes of changes in up to 64 MiB, at about 200 bytes for each key. The others
//! keep up to 4 MiB. Both limits are lower if `--max-bytes-in-flight` is below 512 MiB. A change is too large if it
//! needs more than half of the buffer. If all users and roles together need that much, a change to one of them causes a
//! gap in the archive.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use evenkeel_mvcc::{Command, Event, RevisionEvents};
use evenkeel_proto::changes::change::Other;
use evenkeel_proto::changes::{Lease, Position};
use evenkeel_raft::{Mutants, mutant};
use evenkeel_types::thresholds;

use super::State;
use super::auth::stored;
use super::entry::Effect;
use crate::config::Config;
use crate::member::resources::Usage;

/// The buffer has at most the size of the Raft log in memory, and of the memory budget divided by this number.
const BUDGET_DIVISOR: usize = 8;
/// Without a reader, its size is divided by this number.
const UNREAD_DIVISOR: usize = 16;
/// How long a change is kept, and how long a reader counts after its last call.
const AGE_MAX: Duration = Duration::from_secs(15 * 60);

/// The effect of one entry.
#[derive(Clone, Default)]
pub struct Change {
    /// The state after the entry.
    pub position: Position,
    /// When this member applied it.
    pub at: Duration,
    /// The keys that it has changed, unless they are too large to keep.
    pub keys: Option<Arc<RevisionEvents>>,
    /// The number of its versions.
    pub version_count: usize,
    /// What else it has changed.
    pub other: Option<Arc<Other>>,
    /// The user in its entry, if there is one.
    pub user: Option<Arc<str>>,
    memory: usize,
    /// The same with its values, or `None` if the change was too large to keep.
    bytes: Option<usize>,
}

/// What follows a position.
pub enum Next {
    /// Whole changes, and their size.
    Changes(Vec<Change>, usize),
    /// A change whose versions must be read from the store.
    Parts(Change),
}

/// A member's recent changes.
pub struct RecentChanges {
    buffer: Mutex<Buffer>,
    memory_max: usize,
    mutants: Mutants,
}

#[derive(Default)]
struct Buffer {
    /// The state before the first change.
    start: Position,
    changes: VecDeque<Change>,
    memory: usize,
    has_reader_until: Duration,
}

/// The position of a state in the stream of changes.
pub fn position(state: &State) -> Position {
    Position { index: state.store.applied().0, revision: state.store.revision().0, state_hash: state.data_hash() }
}

fn other(state: &State, effect: &Effect<'_>) -> Option<Other> {
    match effect {
        Effect::Store(command, outcome) if outcome.result.is_ok() => match command {
            Command::LeaseGrant { id, ttl_seconds } => Some(Other::Granted(Lease { id: id.0, ttl: *ttl_seconds })),
            Command::LeaseRevoke { id, .. } => Some(Other::Revoked(id.0)),
            Command::Compact { .. } => Some(Other::Compacted(state.store.compacted().0)),
            _ => None,
        },
        Effect::Users => state.auth().map(|auth| Other::Auth(stored::to_proto(auth))),
        Effect::Cluster => state.cluster().version.map(|version| Other::ClusterVersion(version.to_string())),
        Effect::Store(..) | Effect::Refused(_) => None,
    }
}

impl RecentChanges {
    pub(super) fn new(config: &Config, state: &State) -> RecentChanges {
        let memory_max = config.raft_log_bytes.min(config.capacity.bytes_in_flight / BUDGET_DIVISOR);
        let buffer = Mutex::new(Buffer { start: position(state), ..Buffer::default() });
        RecentChanges { buffer, memory_max, mutants: config.mutants }
    }

    fn lock(&self) -> MutexGuard<'_, Buffer> {
        self.buffer.lock().expect("not poisoned")
    }

    /// Forgets all changes, because `state` has replaced their result.
    pub(super) fn restart(&self, state: &State) {
        *self.lock() = Buffer { start: position(state), ..Buffer::default() };
    }

    /// Records the entry that was just applied to `state`.
    pub fn record(&self, state: &State, effect: Option<&Effect<'_>>, user: &str, at: Duration) {
        let keys = if let Some(Effect::Store(_, outcome)) = effect { outcome.events.clone() } else { None };
        let other = effect.and_then(|effect| other(state, effect));
        mutant!(self.mutants, ChangesOmitRevocation, when matches!(other, Some(Other::Revoked(_))) => let other = None);
        let events = keys.as_ref().map_or(&[][..], |keys| &keys.events);
        let user = (!user.is_empty() && (keys.is_some() || other.is_some())).then(|| Arc::<str>::from(user));
        let keyless = size_of::<Change>()
            + user.as_ref().map_or(0, |user| user.len())
            + other.as_ref().map_or(0, |other| size_of::<Other>() + other.encoded_len());
        let memory = keyless
            + keys.as_ref().map_or(0, |keys| keys.events.capacity() * size_of::<Event>())
            + events.iter().map(|event| event.row.key.len()).sum::<usize>();
        let bytes = memory + events.iter().map(|event| event.row.value.len as usize).sum::<usize>();
        let mut buffer = self.lock();
        let position = position(state);
        let version_count = events.len();
        let limit = self.limit(&buffer, at);
        let other = other.map(Arc::new);
        // The deletion of a large range must not evict the changes just before it, which an operator may soon need.
        let fits = memory <= limit / 2 && bytes <= self.memory_max / 2;
        let change = if fits && version_count <= thresholds::KEPT_CHANGE_VERSIONS.get() {
            Change { position, at, keys, version_count, other, user, memory, bytes: Some(bytes) }
        } else if 0 < version_count {
            Change { position, at, version_count, other, user, memory: keyless, ..Change::default() }
        } else {
            Change { position, at, memory: size_of::<Change>(), ..Change::default() }
        };
        buffer.memory += change.memory;
        buffer.changes.push_back(change);
        buffer.trim(limit, at);
    }

    fn limit(&self, buffer: &Buffer, now: Duration) -> usize {
        if now < buffer.has_reader_until { self.memory_max } else { self.memory_max / UNREAD_DIVISOR }
    }

    /// Frees old changes, even if no new ones arrive.
    pub(super) fn expire(&self, now: Duration) {
        let mut buffer = self.lock();
        let limit = self.limit(&buffer, now);
        let capacity = 2 * buffer.changes.len();
        buffer.trim(limit, now);
        buffer.changes.shrink_to(capacity);
    }

    /// The position after the newest change.
    pub fn current(&self) -> Position {
        let buffer = self.lock();
        buffer.changes.back().map_or(buffer.start, |change| change.position)
    }

    /// Whether `position` is certainly not in this member's history. The member must be up to date.
    pub fn contradicts(&self, position: Position) -> bool {
        let buffer = self.lock();
        match position.index < buffer.start.index {
            true => buffer.start.revision < position.revision,
            false => buffer.count_up_to(position).is_none(),
        }
    }

    /// The size at which a response ends, if its reader asks for `bytes`.
    pub fn response_bytes(&self, bytes: usize) -> usize {
        bytes.min(self.memory_max / 2)
    }

    /// Returns about `bytes_max` of the changes after `position`, or `None` if the next one is not kept.
    pub fn after(&self, position: Position, bytes_max: usize, now: Duration) -> Option<Next> {
        let mut buffer = self.lock();
        let mut found = Vec::new();
        let mut total = 0;
        buffer.has_reader_until = now + AGE_MAX;
        for change in buffer.changes.range(buffer.count_up_to(position)?..) {
            if !found.is_empty() && change.bytes.is_none_or(|bytes| bytes_max < total + bytes) {
                break;
            }
            let Some(bytes) = change.bytes else {
                return (0 < change.version_count).then(|| Next::Parts(change.clone()));
            };
            total += bytes;
            found.push(change.clone());
        }
        Some(Next::Changes(found, total))
    }

    pub(super) fn usage(&self) -> Usage {
        Usage::of("recent_changes", self.lock().memory).at_most(self.memory_max)
    }
}

impl Buffer {
    fn count_up_to(&self, position: Position) -> Option<usize> {
        let count = self.changes.partition_point(|change| change.position.index <= position.index);
        (count.checked_sub(1).map_or(self.start, |last| self.changes[last].position) == position).then_some(count)
    }

    fn trim(&mut self, limit: usize, now: Duration) {
        /// The oldest changes have left the CPU's cache, so this many are loaded together.
        const PREFETCHED: usize = 16;
        if limit < self.memory && self.start.index.is_multiple_of(PREFETCHED as u64) {
            RevisionEvents::prefetch(self.changes.iter().take(PREFETCHED).filter_map(|change| change.keys.as_ref()));
        }
        while let Some(oldest) = self.changes.pop_front_if(|oldest| limit < self.memory || oldest.at + AGE_MAX < now) {
            (self.start, self.memory) = (oldest.position, self.memory - oldest.memory);
        }
    }
}
