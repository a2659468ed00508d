//! The state a member holds: who reads it, and the two who change it.
//!
//! Readers share a lock with those two, and may have to wait for an entry that touches a million keys. A copy for them,
//! renewed after each entry, would spare them that. But then each entry would have to copy its path through the tree.

use std::collections::BTreeSet;
use std::sync::{LockResult, RwLockReadGuard, RwLockWriteGuard, TryLockError, TryLockResult};

use evenkeel_mvcc::Store;
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_raft::Index;

use super::Member;
use crate::env::Clock;
use crate::release::Version;
use crate::state::State;

/// Looks at a lock before somebody waits for it: longer than most entries take to apply.
const SPINS: usize = 1_000;
/// Then its core is given away so often, for who holds the lock may be without one.
const YIELDS: usize = 100;

/// Takes the state's lock, which an entry that takes long may hold for seconds. Whoever waits that long must not keep the
/// driver, which sends heartbeats, from a thread. But a thread of its own is the last resort: threads that come and go leave
/// memory behind in the allocator.
fn taken<G>(clock: &dyn Clock, look: impl Fn() -> TryLockResult<G>, wait: impl Fn() -> LockResult<G>) -> G {
    for turn in 0..SPINS + YIELDS {
        match look() {
            Ok(state) => return state,
            Err(TryLockError::WouldBlock) if turn < SPINS => std::hint::spin_loop(),
            Err(TryLockError::WouldBlock) => std::thread::yield_now(),
            Err(TryLockError::Poisoned(_)) => break,
        }
    }
    let mut state = None;
    clock.blocked(&mut || state = Some(wait().expect("not poisoned")));
    state.expect("it was waited for")
}

impl Member {
    /// What the store takes of the quota.
    pub fn used_bytes(&self) -> u64 {
        self.published.used_bytes()
    }

    /// The store's revision.
    pub fn revision(&self) -> i64 {
        self.published.revision()
    }

    /// A pinned copy of the key space, cheap to make.
    pub fn view(&self) -> Store {
        self.read().store.clone()
    }

    /// As [`Member::view`], with the values in it: they can be read for as long as the hold lives.
    pub fn held_view(&self) -> (Store, evenkeel_storage::Hold) {
        // Under the lock no value of the state can go out of use before the hold is there.
        let state = self.read();
        (state.store.clone(), self.values.hold())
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
    pub(crate) fn checkpoint_state(&self) -> (State, BTreeSet<u32>) {
        // Under the lock, so that the copy and the counts are of one moment.
        let state = self.read();
        (state.clone(), self.values.log().unused_segments())
    }

    /// The state, to be looked at.
    fn read(&self) -> RwLockReadGuard<'_, State> {
        taken(&*self.env.clock, || self.state.try_read(), || self.state.read())
    }

    /// The state, to be changed.
    fn write(&self) -> RwLockWriteGuard<'_, State> {
        taken(&*self.env.clock, || self.state.try_write(), || self.state.write())
    }

    /// Changes the state: the apply task's, but for the places of values, which collection moves.
    pub fn change<R>(&self, change: impl FnOnce(&mut State) -> R) -> R {
        let mut state = self.write();
        let outcome = change(&mut state);
        self.published.update(&state);
        outcome
    }

    /// Replaces the state by a snapshot's. Says in which segments none of its values lies.
    pub fn install(&self, state: State) -> BTreeSet<u32> {
        let mut current = self.write();
        let applied = Index(state.store.applied().0);
        self.values.replaced(&current.store);
        *current = state;
        self.published.update(&current);
        self.watches.reset(&current.store, self.config.mutants);
        self.leases.replaced(&current.store, self.lease_now());
        let unused = self.values.log().unused_segments();
        drop(current);
        if let Some(member) = self.handle() {
            member.membership_changed();
        }
        self.publish_applied(applied);
        unused
    }

    /// The members, by id.
    pub fn members(&self) -> Vec<pb::Member> {
        let state = self.read();
        let members = state.cluster().members.iter();
        members
            .map(|(id, info)| pb::Member {
                id: *id,
                name: info.name.clone(),
                peer_urls: info.peer_urls.clone(),
                client_urls: info.client_urls.clone(),
                is_learner: info.is_learner,
            })
            .collect()
    }

    /// Active alarms.
    pub fn alarms(&self) -> Vec<pb::AlarmMember> {
        let state = self.read();
        state.cluster().alarms.iter().map(|(id, kind)| pb::AlarmMember { member_id: *id, alarm: *kind }).collect()
    }

    /// Whether this member has raised an alarm of this kind that is still active.
    pub fn has_alarm(&self, kind: pb::AlarmType) -> bool {
        self.read().cluster().alarms.contains(&(self.ids().member, kind as i32))
    }

    /// The agreed API version.
    pub fn cluster_version(&self) -> Option<Version> {
        self.published.version()
    }

    /// Where an enabled downgrade goes.
    pub fn downgrade(&self) -> Option<Version> {
        self.read().cluster().downgrade
    }
}
