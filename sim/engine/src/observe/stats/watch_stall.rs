//! Measures `watch_stall`: how long a watch waits for an event that is due to it.
//!
//! An event is due once a change that the watch selects is known to be committed, because a member applied it, a client
//! got the response to its put, or another watch received it. The wait lasts until the watch next receives events, and
//! continues while the watch is being resumed. A watch on keys that do not change never waits.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use evenkeel_check::history::WatchRequest;
use evenkeel_check::{Observation, Revision, StreamId, WatchKey};

/// The number of recent changes that are kept for watches that lag or start in the past.
const CHANGES_KEPT: usize = 4_096;

/// A change of one key: its revision, the key, and whether the key was deleted.
pub type Change = (Revision, Bytes, bool);

/// The recent committed changes.
#[derive(Clone, Debug, Default)]
pub struct Changes(BTreeSet<Change>);

impl Changes {
    /// Records a change, and returns it if it was not known yet.
    pub fn add(&mut self, revision: Revision, key: &Bytes, deleted: bool) -> Option<Change> {
        if self.0.contains(&(revision, key.clone(), deleted)) {
            return None;
        }
        // The key is copied, because it may share its memory with a large value.
        let change = (revision, Bytes::copy_from_slice(key), deleted);
        self.0.insert(change.clone());
        if CHANGES_KEPT < self.0.len() {
            self.0.pop_first();
        }
        Some(change)
    }

    fn next_revision(&self) -> Revision {
        self.0.last().map_or(Revision(1), |(revision, ..)| revision.next())
    }

    fn any_due_to(&self, request: &WatchRequest) -> bool {
        self.0.range((request.start, Bytes::new(), false)..).any(|change| selects(request, change))
    }
}

fn selects(request: &WatchRequest, (revision, key, deleted): &Change) -> bool {
    let is_filtered = if *deleted { request.filters.no_delete } else { request.filters.no_put };
    request.start <= *revision && !is_filtered && request.keys.contains(key)
}

#[derive(Clone, Debug)]
struct Watch {
    /// The first watch of the stream, which identifies the stream across resumptions.
    first: WatchKey,
    /// The request, whose `start` is the first revision that the watch has yet to receive.
    request: WatchRequest,
    /// Whether the server has yet to choose the start revision.
    starts_now: bool,
    waits_since: Option<Duration>,
}

/// The watches of one client group.
#[derive(Clone, Debug, Default)]
pub struct Watches {
    /// The current stream of each first watch.
    streams: BTreeMap<WatchKey, StreamId>,
    watches: BTreeMap<WatchKey, Watch>,
    /// The longest completed wait.
    longest: Duration,
    /// Whether a member has accepted any of the watches.
    pub any_created: bool,
}

impl Watches {
    /// Returns the longest wait so far.
    pub fn stall(&self, now: Duration) -> Duration {
        let waits = self.watches.values().filter_map(|watch| watch.waits_since);
        waits.map(|since| now.saturating_sub(since)).fold(self.longest, Duration::max)
    }

    /// Starts to measure the stream whose first watch is `first`. Returns false if it is already being measured.
    pub fn begin(&mut self, first: WatchKey) -> bool {
        let is_new = !self.streams.contains_key(&first);
        self.streams.entry(first).or_insert(StreamId(first.0));
        is_new
    }

    /// Stops measuring the stream whose first watch is `first`.
    pub fn end(&mut self, first: WatchKey, now: Duration) {
        self.longest = self.stall(now);
        self.streams.remove(&first);
        self.watches.retain(|_, watch| watch.first != first);
    }

    /// Starts the wait of each watch that selects a new change.
    pub fn changed(&mut self, change: &Change, now: Duration) {
        for watch in self.watches.values_mut().filter(|watch| selects(&watch.request, change)) {
            watch.waits_since.get_or_insert(now);
        }
    }

    /// Records an observation, if it is about a watch of this group.
    pub fn observe(&mut self, observation: &Observation, changes: &Changes, now: Duration) {
        match observation {
            Observation::WatchOpen { watch, stream, resumes: Some(before), .. } => {
                if let Some(resumed) = self.watches.remove(before) {
                    self.streams.insert(resumed.first, *stream);
                    self.watches.insert(*watch, resumed);
                }
            }
            Observation::WatchOpen { watch, stream, request, .. } => {
                if let Some((first, _)) = self.streams.iter().find(|(_, current)| *current == stream) {
                    let starts_now = request.start.0 == 0;
                    let opened = Watch { first: *first, request: request.clone(), starts_now, waits_since: None };
                    self.watches.insert(*watch, opened);
                    self.advance(
                        *watch,
                        if starts_now { changes.next_revision() } else { request.start },
                        changes,
                        now,
                    );
                }
            }
            Observation::WatchCreated { watch, header, .. } => {
                self.any_created |= self.watches.contains_key(watch);
                if let Some(created) = self.watches.get_mut(watch).filter(|created| created.starts_now) {
                    created.starts_now = false;
                    self.advance(*watch, header.revision.next(), changes, now);
                }
            }
            Observation::WatchEvents { watch, events, fragment, .. } => {
                if let Some(last) = events.last().map(|event| event.kv.modified) {
                    self.advance(*watch, if *fragment { last } else { last.next() }, changes, now);
                }
            }
            Observation::WatchCancel { watch } | Observation::WatchCanceled { watch, .. } => {
                self.longest = self.stall(now);
                self.watches.remove(watch);
            }
            _ => {}
        }
    }

    /// Ends the wait of a watch, and starts another if a change from `start` on is due to it.
    fn advance(&mut self, watch: WatchKey, start: Revision, changes: &Changes, now: Duration) {
        let Some(watch) = self.watches.get_mut(&watch) else { return };
        self.longest = self.longest.max(now.saturating_sub(watch.waits_since.unwrap_or(now)));
        watch.request.start = start;
        watch.waits_since = changes.any_due_to(&watch.request).then_some(now);
    }
}
