//! The state a member holds: who reads it, and the two who change it.
//!
//! Readers share a lock with those two, and may have to wait for an entry that touches a million keys. A copy for them,
//! renewed after each entry, would spare them that. But then each entry would have to copy its path through the tree.

use std::collections::BTreeSet;
use std::sync::{Arc, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::Duration;

use evenkeel_auth::Caller;
use evenkeel_mvcc::{Revision, Store, ValueRef, VersionRow};
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_raft::{Index, Mutant};
use evenkeel_storage::{Place, ValueError, ValueLog};
use tokio::sync::watch;

use super::State;
use super::auth::needs::Needs;
use super::auth::sessions::Sessions;
use super::buffers::Buffers;
use super::hash_kv::Remembered;
use super::published::Published;
use super::recent_hashes::RecentHashes;
use super::values::ValueReader;
use crate::env::bulky::Bulky;
use crate::env::lock::taken;
use crate::env::{Clock, Context};
use crate::error::RequestError;
use crate::release::Version;

/// A cache that was not used for so long, or twice that, is emptied.
const IDLE: Duration = Duration::from_secs(60);

/// With more versions, what only an old copy still holds may take over a millisecond to free.
const QUICKLY_FREED_VERSIONS: u64 = 16_384;

/// The state, for whoever reads it.
pub struct Shared {
    context: Arc<Context>,
    state: RwLock<State>,
    applied: watch::Sender<Index>,
    /// The floor below which no dead version is left.
    swept: watch::Sender<Revision>,
    values: ValueReader,
    buffers: Buffers,
    published: Published,
    sessions: Sessions,
    /// What `HashKV` says of the last compactions.
    pub(crate) hashes: Remembered,
    recent: RecentHashes,
}

/// The right to change the state. There is one, and the apply task has it.
pub struct Writer(Arc<Shared>);

/// A value that was written to the log once more.
pub struct Move {
    /// The first version that has it.
    pub row: VersionRow,
    /// Where it was.
    pub from: ValueRef,
}

impl Shared {
    /// Shares `state`, whose values are in `log`.
    pub fn open(context: &Arc<Context>, state: State, log: Arc<ValueLog>) -> Result<(Arc<Shared>, Writer), ValueError> {
        let recent = RecentHashes::default();
        recent.begin(&state);
        let shared = Arc::new(Shared {
            recent,
            context: context.clone(),
            values: ValueReader::new(log, &state.store)?,
            buffers: Buffers::default(),
            applied: watch::Sender::new(Index(state.store.applied().0)),
            swept: watch::Sender::new(state.store.compacted()),
            published: Published::of(&state, context),
            state: RwLock::new(state),
            sessions: Sessions::default(),
            hashes: Remembered::default(),
        });
        Ok((shared.clone(), Writer(shared)))
    }

    /// What is known of the state without waiting for it.
    pub fn published(&self) -> &Published {
        &self.published
    }

    /// The hashes of its data after the newest entries.
    pub fn recent_hashes(&self) -> &RecentHashes {
        &self.recent
    }

    /// The tokens that this member knows.
    pub fn sessions(&self) -> &Sessions {
        &self.sessions
    }

    /// The values in its log.
    pub fn values(&self) -> &ValueReader {
        &self.values
    }

    /// For large answers.
    pub fn buffers(&self) -> &Buffers {
        &self.buffers
    }

    /// Follows the applied index.
    pub fn applied(&self) -> watch::Receiver<Index> {
        self.applied.subscribe()
    }

    /// The newest entry that is applied.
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
            () = self.context.life.stopped() => Err(RequestError::Stopped),
            // Somebody else can answer: clients ask again elsewhere.
            () = self.context.space.ended() => Err(RequestError::TimeoutWaitAppliedIndex),
            () = self.context.timer(deadline.saturating_sub(self.context.now())) => Err(RequestError::Timeout),
        }
    }

    /// No dead version is left.
    pub fn is_swept(&self) -> bool {
        self.published.compacted() <= self.swept.borrow().0
    }

    /// Resolves once what the compactions so far have left is swept.
    pub(crate) async fn swept(&self) -> Result<(), RequestError> {
        let (mut swept, floor) = (self.swept.subscribe(), self.published.compacted());
        tokio::select! {
            biased;
            // A repair may lower the floor.
            _ = swept.wait_for(|swept| floor.min(self.published.compacted()) <= swept.0) => Ok(()),
            () = self.context.life.stopped() => Err(RequestError::Stopped),
        }
    }

    /// A pinned copy of the key space, cheap to make.
    pub fn view(&self) -> Store {
        self.read().store.clone()
    }

    /// See [`Store::fetch`].
    pub fn fetch_keys(&self, keys: &[&[u8]]) {
        self.read().store.fetch(keys);
    }

    /// For a pinned copy that is kept while many entries may be applied.
    pub fn for_long<T>(&self, copy: T) -> Bulky<T> {
        // Dead versions are not counted, however many are left to sweep.
        let is_large = QUICKLY_FREED_VERSIONS < self.published.versions() || !self.is_swept();
        Bulky::new(&self.context.env.clock, is_large, copy)
    }

    /// As [`Shared::view`], with the values in it: they can be read for as long as the hold lives.
    pub fn held_view(&self) -> (Store, evenkeel_storage::Hold) {
        // Under the lock no value of the state can go out of use before the hold is there.
        let state = self.read();
        (state.store.clone(), self.values.hold())
    }

    /// As [`Shared::view`], if `caller` may ask that very state for `request`.
    pub fn view_for(&self, caller: &Caller, request: &impl Needs) -> Result<Store, RequestError> {
        self.look_for(caller, request, Store::clone)
    }

    /// A short look at the key space, likewise. Entries wait for it, but have to copy nothing for its sake.
    pub fn look_for<R>(
        &self,
        caller: &Caller,
        request: &impl Needs,
        look: impl FnOnce(&Store) -> R,
    ) -> Result<R, RequestError> {
        let state = self.read();
        state.authorise(caller, request).map(|()| look(&state.store))
    }

    /// As [`Shared::held_view`], likewise.
    pub fn held_view_for(
        &self,
        caller: &Caller,
        request: &impl Needs,
    ) -> Result<(Store, evenkeel_storage::Hold), RequestError> {
        let state = self.read();
        state.authorise(caller, request).map(|()| (state.store.clone(), self.values.hold()))
    }

    /// A pinned copy of everything.
    pub fn state(&self) -> State {
        self.read().clone()
    }

    /// A pinned copy of everything, with the values in it: they can be read for as long as the hold lives.
    pub fn held_state(&self) -> (State, evenkeel_storage::Hold) {
        // Under the lock no value of the state can go out of use before the hold is there.
        let state = self.read();
        (state.clone(), self.values.hold())
    }

    /// A pinned copy of everything, and the segments in which none of its values lies.
    pub(crate) fn checkpoint_state(&self) -> (Bulky<State>, BTreeSet<u32>) {
        // Under the lock, so that the copy and the counts are of one moment.
        let state = self.read();
        (self.for_long(state.clone()), self.values.log().unused_segments())
    }

    /// The state, to be looked at.
    pub(super) fn read(&self) -> RwLockReadGuard<'_, State> {
        taken(self.clock(), || self.state.try_read(), || self.state.read())
    }

    /// The state, to be changed.
    fn write(&self) -> RwLockWriteGuard<'_, State> {
        taken(self.clock(), || self.state.try_write(), || self.state.write())
    }

    /// Gives the cache of values and the buffers back when nobody has used them for a while, for as long as the member lives.
    pub async fn give_back_when_idle(self: Arc<Self>) {
        while self.context.sleep(IDLE).await.is_ok() {
            self.values.log().clear_cache_if_unused();
            self.buffers.clear_if_unused();
        }
    }

    /// The members, by id.
    pub fn members(&self) -> Vec<pb::Member> {
        self.read().cluster().for_clients()
    }

    /// Active alarms. While this member withholds its data it shows one of its own, which is in no log and stops nobody else.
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

    /// Where an enabled downgrade goes.
    pub fn downgrade(&self) -> Option<Version> {
        self.read().cluster().downgrade
    }

    /// Points the index to where values lie now. Says how many of them were still in use.
    pub fn relocate(&self, moves: &[Move], places: &[Place]) -> u64 {
        let mut state = self.write();
        let mut moved = 0;
        for (Move { row, from }, place) in moves.iter().zip(places) {
            let to = ValueRef { segment: place.segment, offset: place.offset, ..*from };
            if state.store.relocate(&row.key, row.main, row.sub, *from, to) {
                // Under the state's lock: whoever pins the state sees counts that fit.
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
        outcome
    }

    /// Drops at most so many dead versions, and frees their values.
    pub fn sweep(&self, versions: usize) {
        let store = &mut self.0.write().store;
        // Under the state's lock: whoever pins the state sees counts that fit.
        self.0.values.freed(&store.sweep(versions));
        if store.is_swept() {
            self.0.swept.send_replace(store.compacted());
        }
    }

    /// Replaces the state by a snapshot's; `follow` sees the new one before anybody else does. Says in which segments none of
    /// its values lies.
    pub fn replace(&self, state: State, follow: impl FnOnce(&Store)) -> BTreeSet<u32> {
        let _old; // Freed when the lock is.
        let mut current = self.0.write();
        self.0.values.replaced(&current.store);
        _old = self.0.for_long(std::mem::replace(&mut *current, state));
        self.0.hashes.forget();
        let before = self.0.published.auth();
        self.0.published.update(&current);
        self.0.swept.send_replace(current.store.compacted());
        // Those of a damaged state may have had the same revision.
        self.0.published.set_auth(current.auth().cloned());
        self.0.recent.begin(&current);
        if self.0.context.config.mutants.bites(Mutant::AuthCacheStale, || before.as_ref() != current.auth()) {
            self.0.published.set_auth(before);
        }
        follow(&current.store);
        self.0.values.log().unused_segments()
    }

    /// Publishes the members, which have changed.
    pub fn publish_members(&self) {
        self.0.published.update_members(&self.0.state(), &self.0.context);
    }

    /// Tells all who wait that the entries up to `index` are applied.
    pub fn publish_applied(&self, index: Index) {
        self.0.applied.send_replace(index);
    }
}
