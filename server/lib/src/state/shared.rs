//! The member's state behind a read-write lock. Its writers are the apply task and the relocation of values.
//!
//! Readers may have to wait for an entry that touches a million keys. Publishing a copy of the state after each entry
//! would avoid that, but then every entry would have to copy its path through the tree.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::Duration;

use evenkeel_auth::Caller;
use evenkeel_mvcc::{Revision, Store, ValueRef, VersionRow};
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_raft::{Index, mutant};
use evenkeel_storage::{ValueError, ValueLocation, ValueLog};
use tokio::sync::watch;

use super::State;
use super::auth::needs::Needs;
use super::auth::sessions::Sessions;
use super::buffers::{Buffers, FREE_BYTES_MAX};
use super::changes::RecentChanges;
use super::hash_kv::CompactionHashCache;
use super::published::Published;
use super::recent_hashes::RecentHashes;
use super::values::ValueReader;
use crate::config::Config;
use crate::env::Clock;
use crate::env::Occasion;
use crate::error::RequestError;
use crate::member::Context;
use crate::member::resources::Usage;
use crate::release::Version;
use crate::util::blocking_drop::BlockingDrop;
use crate::util::lock::acquire;

/// A cache is cleared after it has been unused for between one and two of these intervals.
const IDLE: Duration = Duration::from_secs(60);

/// With more versions than this, freeing an old copy of the store may take over a millisecond.
const QUICKLY_FREED_VERSIONS: u64 = 16_384;

/// Unless it is configured, the cache of values that are read repeatedly has the size of the memory budget divided by this number,
const HOT_BUDGET_DIVISOR: usize = 4;
/// but at most this multiple of the size of the ordinary value cache.
const HOT_CACHE_FACTOR: usize = 32;

fn hot_value_bytes(config: &Config) -> usize {
    let of_budget = config.capacity.bytes_in_flight / HOT_BUDGET_DIVISOR;
    config.read_cache_bytes.unwrap_or(of_budget.min(config.value_cache_bytes.saturating_mul(HOT_CACHE_FACTOR)))
}

/// The handle through which tasks read the state.
pub struct Shared {
    context: Arc<Context>,
    state: RwLock<State>,
    applied: watch::Sender<Index>,
    /// The compact revision up to which all dead versions have been swept.
    swept: watch::Sender<Revision>,
    values: ValueReader,
    buffers: Buffers,
    published: Published,
    sessions: Sessions,
    /// The cached `HashKV` results of recent compactions.
    pub(crate) hashes: CompactionHashCache,
    recent: RecentHashes,
    /// The effects of recent entries.
    pub(crate) changes: RecentChanges,
    rewritten: AtomicBool,
}

/// The handle for changing the state. There is only one, and the apply task owns it.
pub struct Writer(Arc<Shared>);

/// A value that is being relocated in the WAL.
pub struct Move {
    /// The first version that refers to the value.
    pub row: VersionRow,
    /// The value's old location.
    pub from: ValueRef,
}

impl Shared {
    /// Shares `state`, whose values are in `log`.
    pub fn open(context: &Arc<Context>, state: State, log: Arc<ValueLog>) -> Result<(Arc<Shared>, Writer), ValueError> {
        log.cache_hot_values(hot_value_bytes(&context.config));
        mutant!(context.config.mutants, HotValuesOverLimit => log.cache_hot_values(2 * hot_value_bytes(&context.config)));
        let recent = RecentHashes::default();
        recent.begin(&state);
        state.show(context, Occasion::Loaded);
        let shared = Arc::new(Shared {
            recent,
            changes: RecentChanges::new(&context.config, &state),
            rewritten: AtomicBool::new(false),
            context: context.clone(),
            values: ValueReader::new(log, &state.store)?,
            buffers: Buffers::default(),
            applied: watch::Sender::new(Index(state.store.applied().0)),
            swept: watch::Sender::new(state.store.compacted()),
            published: Published::of(&state, context),
            state: RwLock::new(state),
            sessions: Sessions::default(),
            hashes: CompactionHashCache::default(),
        });
        Ok((shared.clone(), Writer(shared)))
    }

    /// The properties of the state that can be read without its lock.
    pub fn published(&self) -> &Published {
        &self.published
    }

    /// The data hashes after recent entries.
    pub fn recent_hashes(&self) -> &RecentHashes {
        &self.recent
    }

    /// The tokens that this member knows.
    pub fn sessions(&self) -> &Sessions {
        &self.sessions
    }

    /// The reader for values in the WAL.
    pub fn values(&self) -> &ValueReader {
        &self.values
    }

    /// The buffer pool for large responses.
    pub fn buffers(&self) -> &Buffers {
        &self.buffers
    }

    /// Subscribes to the applied index.
    pub fn applied(&self) -> watch::Receiver<Index> {
        self.applied.subscribe()
    }

    /// The applied index.
    pub fn applied_index(&self) -> Index {
        *self.applied.borrow()
    }

    /// Resolves once this member has applied `index`.
    pub(crate) async fn wait_applied(&self, index: Index, deadline: Duration) -> Result<(), RequestError> {
        if self.applied.borrow().0 >= index.0 {
            return Ok(());
        }
        let mut applied = self.applied.subscribe();
        tokio::select! {
            biased;
            reached = applied.wait_for(|applied| applied.0 >= index.0) => {
                reached.map(|_| ()).map_err(|_| RequestError::Stopped)
            }
            () = self.context.lifecycle.stopped() => Err(RequestError::Stopped),
            // This member's disk is full. Fail now, so that the client retries on another member.
            () = self.context.space.ended() => Err(RequestError::TimeoutWaitAppliedIndex),
            () = self.context.timer(deadline.saturating_sub(self.context.now())) => Err(RequestError::Timeout),
        }
    }

    /// Whether all compacted versions have been swept.
    pub fn is_swept(&self) -> bool {
        self.published.compacted() <= self.swept.borrow().0
    }

    /// Resolves once the dead versions of all compactions so far have been swept.
    pub(crate) async fn swept(&self) -> Result<(), RequestError> {
        let mut swept = self.swept.subscribe();
        let floor = self.published.compacted();
        tokio::select! {
            biased;
            // A repair may lower the compact revision.
            _ = swept.wait_for(|swept| floor.min(self.published.compacted()) <= swept.0) => Ok(()),
            () = self.context.lifecycle.stopped() => Err(RequestError::Stopped),
        }
    }

    /// Whether a task is waiting in [`Shared::swept`].
    pub(crate) fn is_sweep_awaited(&self) -> bool {
        0 < self.swept.receiver_count()
    }

    /// A pinned copy of the key space, cheap to make.
    pub fn view(&self) -> Store {
        self.read().store.clone()
    }

    /// See [`Store::fetch`].
    pub fn fetch_keys(&self, keys: &[&[u8]]) {
        self.read().store.prefetch(keys);
    }

    /// Wraps a pinned copy that may outlive many entries, so that dropping it does not block other tasks.
    pub fn drop_off_thread<T>(&self, copy: T) -> BlockingDrop<T> {
        // The count excludes dead versions, and any number of them may be waiting for the sweep.
        let is_large = QUICKLY_FREED_VERSIONS < self.published.versions() || !self.is_swept();
        BlockingDrop::new(&self.context.env.clock, is_large, copy)
    }

    /// Like [`Shared::view`], but the copy's values stay readable while the hold exists.
    pub fn held_view(&self) -> (Store, evenkeel_storage::Hold) {
        // Take the hold under the lock, so that no value can be freed before it exists.
        let state = self.read();
        (state.store.clone(), self.values.hold())
    }

    /// Like [`Shared::view`], but first authorizes `caller` for `request` against the same state.
    pub fn view_for(&self, caller: &Caller, request: &impl Needs) -> Result<Store, RequestError> {
        self.look_for(caller, request, Store::clone)
    }

    /// Authorizes `caller` and runs `look` under the read lock. It must be brief: it blocks the apply task, but unlike
    /// a pinned copy it causes no copy-on-write.
    pub fn look_for<R>(
        &self,
        caller: &Caller,
        request: &impl Needs,
        look: impl FnOnce(&Store) -> R,
    ) -> Result<R, RequestError> {
        let state = self.read();
        state.authorise(caller, request).map(|()| look(&state.store))
    }

    /// Like [`Shared::held_view`], but first authorizes `caller` for `request` against the same state.
    pub fn held_view_for(
        &self,
        caller: &Caller,
        request: &impl Needs,
    ) -> Result<(Store, evenkeel_storage::Hold), RequestError> {
        let state = self.read();
        state.authorise(caller, request).map(|()| (state.store.clone(), self.values.hold()))
    }

    /// A pinned copy of the whole state.
    pub fn state(&self) -> State {
        self.read().clone()
    }

    /// A pinned copy of the whole state, whose values stay readable while the hold exists.
    pub fn held_state(&self) -> (State, evenkeel_storage::Hold) {
        // Take the hold under the lock, so that no value can be freed before it exists.
        let state = self.read();
        state.show(&self.context, Occasion::Copied);
        (state.clone(), self.values.hold())
    }

    /// A pinned copy of the whole state, and the WAL segments that hold none of its values.
    pub(crate) fn checkpoint_state(&self) -> (BlockingDrop<State>, BTreeSet<u32>) {
        // Read both under the lock, so that the copy and the live-byte counts are consistent.
        let state = self.read();
        state.show(&self.context, Occasion::Copied);
        (self.drop_off_thread(state.clone()), self.values.log().unused_segments())
    }

    /// Whether the state was replaced, or values were moved, since the last call. Only a full checkpoint records that.
    pub(crate) fn take_rewritten(&self) -> bool {
        self.rewritten.swap(false, Ordering::Relaxed)
    }

    /// Takes the read lock.
    pub(super) fn read(&self) -> RwLockReadGuard<'_, State> {
        acquire(self.clock(), || self.state.try_read(), || self.state.read())
    }

    /// Takes the write lock.
    fn write(&self) -> RwLockWriteGuard<'_, State> {
        acquire(self.clock(), || self.state.try_write(), || self.state.write())
    }

    /// Releases the value cache and the buffer pool whenever they have been idle, and removes expired tokens, until the member stops.
    pub async fn give_back_when_idle(self: Arc<Self>) {
        while self.context.sleep(IDLE).await.is_ok() {
            self.values.log().clear_cache_if_unused();
            self.buffers.clear_if_unused();
            self.changes.expire(self.context.now());
            self.sessions.remove_expired(self.context.now(), self.context.config.auth.token_ttl);
        }
    }

    pub(crate) fn usage(&self) -> [Usage; 6] {
        let config = &self.context.config;
        let log = self.values.log();
        let overdue = config.auth.token_ttl.saturating_add(2 * IDLE);
        let (ordinary, hot) = log.bytes_by_cache();
        [
            self.changes.usage(),
            Usage::of("segment_holds", log.holds().0),
            Usage::of("value_cache", ordinary).at_most(config.value_cache_bytes),
            Usage::of("hot_value_cache", hot).at_most(hot_value_bytes(config)),
            Usage::of("free_buffer_bytes", self.buffers.bytes()).at_most(FREE_BYTES_MAX),
            Usage::of("expired_tokens", self.sessions.count_idle(self.context.now(), overdue)),
        ]
    }

    /// The members, ordered by ID.
    pub fn members(&self) -> Vec<pb::Member> {
        self.read().cluster().for_clients()
    }

    /// The active alarms. While this member withholds its data, the list includes a local CORRUPT alarm, which is not
    /// replicated and does not affect other members.
    pub fn alarms(&self) -> Vec<pb::AlarmMember> {
        let mut alarms = self.read().cluster().alarms.clone();
        alarms.extend(
            self.context.damage.withholds().then_some((self.context.ids.member, pb::AlarmType::Corrupt as i32)),
        );
        alarms.iter().map(|(id, kind)| pb::AlarmMember { member_id: *id, alarm: *kind }).collect()
    }

    /// Whether this member has raised an alarm of this kind that is still active.
    pub fn has_alarm(&self, kind: pb::AlarmType) -> bool {
        self.read().cluster().alarms.contains(&(self.context.ids.member, kind as i32))
    }

    /// The target version of the enabled downgrade, if any.
    pub fn downgrade(&self) -> Option<Version> {
        self.read().cluster().downgrade
    }

    /// Points the key index to the values' new locations. Returns how many of the values were still live.
    pub fn relocate(&self, moves: &[Move], places: &[ValueLocation]) -> u64 {
        let mut state = self.write();
        self.rewritten.store(true, Ordering::Relaxed);
        let mut moved = 0;
        for (Move { row, from }, place) in moves.iter().zip(places) {
            let to = ValueRef { segment: place.segment, offset: place.offset, ..*from };
            if state.store.relocate(&row.key, row.main, row.sub, *from, to) {
                // Update the live-byte counts under the state's lock, so that they match any pinned copy.
                self.values.written(&to);
                self.values.freed([from]);
                moved += 1;
            }
        }
        moved
    }

    pub(super) fn clock(&self) -> &dyn Clock {
        &*self.context.env.clock
    }

    /// Holds the lock as an entry would.
    #[cfg(test)]
    pub(crate) fn while_locked(&self, wait: impl FnOnce()) {
        let _state = self.write();
        wait();
    }
}

impl Writer {
    /// Changes the state, under its lock.
    pub fn change<R>(&self, change: impl FnOnce(&mut State) -> R) -> R {
        let mut state = self.0.write();
        let outcome = change(&mut state);
        self.0.published.update(&state);
        self.0.recent.note(&state);
        state.show(&self.0.context, Occasion::Changed);
        outcome
    }

    /// Removes up to `versions` dead versions and frees their values. Returns the number of those values.
    pub fn sweep(&self, versions: usize) -> usize {
        let store = &mut self.0.write().store;
        // Update the live-byte counts under the state's lock, so that they match any pinned copy.
        let freed = store.sweep(versions);
        self.0.values.freed(&freed);
        if store.is_swept() {
            self.0.swept.send_replace(store.compacted());
        }
        freed.len()
    }

    /// Replaces the state with that of a Raft snapshot. `follow` sees the new store before any reader does. Returns the
    /// WAL segments that hold none of its values.
    pub fn replace(&self, state: State, follow: impl FnOnce(&Store)) -> BTreeSet<u32> {
        let _old; // Declared first, so that it is dropped after the lock is released.
        let mut current = self.0.write();
        self.0.values.replaced(&current.store);
        _old = self.0.drop_off_thread(std::mem::replace(&mut *current, state));
        self.0.rewritten.store(true, Ordering::Relaxed);
        self.0.hashes.forget();
        mutant!(let previous_auth = self.0.published.auth());
        self.0.published.update(&current);
        self.0.swept.send_replace(current.store.compacted());
        // Always republish the users, because those of a corrupt state may have had the same auth revision.
        self.0.published.set_auth(current.auth().cloned());
        self.0.recent.begin(&current);
        self.0.changes.restart(&current);
        current.show(&self.0.context, Occasion::Loaded);
        mutant!(self.0.context.config.mutants, AuthCacheStale,
            differs previous_auth.as_ref() != current.auth() => self.0.published.set_auth(previous_auth));
        follow(&current.store);
        self.0.values.log().unused_segments()
    }

    /// Publishes a change of the membership.
    pub fn publish_members(&self) {
        self.0.published.update_members(&self.0.state(), &self.0.context);
    }

    /// Publishes the applied index and wakes the tasks that are waiting for it.
    pub fn publish_applied(&self, index: Index) {
        self.0.published.check_members(&self.0.read());
        self.0.applied.send_replace(index);
    }
}
