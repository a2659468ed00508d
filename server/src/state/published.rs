//! What requests and the driver ask of the state all the time, without waiting for it.
//!
//! Each put asks how large the store is and what the cluster has agreed on. Through the state's lock a thousand clients
//! would wait for each entry that is applied, and every one that waits too long takes a thread of its own, with memory that
//! the allocator keeps for it. So whoever changes the state leaves these figures here, before it lets go of the lock.
//! The driver, which must not wait while an entry takes seconds to apply, finds the members here.

use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, RwLock};

use evenkeel_auth::Auth;
use evenkeel_raft::Index;
use tokio::sync::watch;

use super::{Cluster, State, quota};
use crate::env::{Context, address};
use crate::release::Version;

/// Facts of the state as of its last change, read without its lock.
#[derive(Default)]
pub struct Published {
    used_bytes: AtomicU64,
    versions: AtomicU64,
    leases: AtomicU64,
    revision: AtomicI64,
    compacted: AtomicI64,
    /// Major and minor, 32 bits each; 0 is none, for no version is 0.0.
    version: AtomicU64,
    changed: watch::Sender<()>,
    membership_version: AtomicU64,
    is_learner: AtomicBool,
    urls: RwLock<Arc<[String]>>,
    /// The members as of this entry.
    known: RwLock<(Index, Arc<Cluster>)>,
    outside_configuration: AtomicBool,
    auth: RwLock<Option<Arc<Auth>>>,
    /// Twice their revision, and 1 while authentication is on: another number after each change. 0 without them.
    auth_mark: AtomicU64,
    auth_index: AtomicU64,
    auth_changes: AtomicU64,
    expects_users: AtomicBool,
}

impl Published {
    /// Of a state to begin with.
    pub(super) fn of(state: &State, context: &Context) -> Published {
        let published = Published::default();
        published.update(state);
        published.update_members(state, context);
        published
    }

    /// The state has changed.
    pub(super) fn update(&self, state: &State) {
        let packed = |version: Version| u64::from(version.major) << 32 | u64::from(version.minor);
        self.used_bytes.store(quota::used_bytes(&state.store), Ordering::Release);
        self.versions.store(state.store.version_count(), Ordering::Release);
        self.leases.store(state.store.lease_count() as u64, Ordering::Release);
        self.revision.store(state.store.revision().0, Ordering::Release);
        self.compacted.store(state.store.compacted().0, Ordering::Release);
        self.version.store(state.cluster().version.map_or(0, packed), Ordering::Release);
        let mark = state.auth().map_or(0, |auth| auth.revision() << 1 | u64::from(auth.is_enabled()));
        if mark != self.auth_mark.load(Ordering::Relaxed) {
            self.set_auth(state.auth().cloned());
            self.auth_index.store(state.store.applied().0, Ordering::Release);
            self.auth_mark.store(mark, Ordering::Release);
            // Once more: until now a reader may have seen no users at all.
            self.auth_changes.fetch_add(1, Ordering::Release);
        }
    }

    pub(super) fn set_auth(&self, auth: Option<Arc<Auth>>) {
        *self.auth.write().expect("not poisoned") = auth;
        self.auth_changes.fetch_add(1, Ordering::Release);
    }

    /// Twice the revision of users and roles, plus 1 while authentication is enabled. It grows with every change.
    pub fn auth_mark(&self) -> u64 {
        self.auth_mark.load(Ordering::Acquire)
    }

    /// Users and roles have not changed after this entry.
    pub fn auth_index(&self) -> Index {
        Index(self.auth_index.load(Ordering::Acquire))
    }

    /// Another number whenever [`Published::auth`] may say something else.
    pub fn auth_changes(&self) -> u64 {
        self.auth_changes.load(Ordering::Acquire)
    }

    /// The members have changed.
    pub(super) fn update_members(&self, state: &State, context: &Context) {
        let cluster = state.cluster();
        if let Some(info) = cluster.members.get(&context.ids.member) {
            self.is_learner.store(info.is_learner, Ordering::Relaxed);
            let is_known = |url: &&String| address::overlap(std::slice::from_ref(url), &info.peer_urls);
            let elsewhere = address::told(&context.config).iter().filter(|url| !is_known(url)).cloned();
            let urls: Vec<String> = info.peer_urls.iter().cloned().chain(elsewhere).collect();
            *self.urls.write().expect("not poisoned") = urls.into();
        }
        *self.known.write().expect("not poisoned") = (Index(state.store.applied().0), Arc::new(cluster.clone()));
        self.membership_version.fetch_add(1, Ordering::Release);
    }

    /// The data format has users and roles.
    pub fn has_users(&self) -> bool {
        self.auth_mark.load(Ordering::Acquire) != 0
    }

    /// This member has agreed to a format with users: the others may have some before it applies that.
    pub fn expect_users(&self) {
        self.expects_users.store(true, Ordering::Release);
    }

    /// It has users, or expects them.
    pub fn may_have_users(&self) -> bool {
        self.has_users() || self.expects_users.load(Ordering::Acquire)
    }

    /// Users and roles, once the format has them.
    pub fn auth(&self) -> Option<Arc<Auth>> {
        self.has_users().then(|| self.auth.read().expect("not poisoned").clone())?
    }

    /// What the store takes of the quota.
    pub fn used_bytes(&self) -> u64 {
        self.used_bytes.load(Ordering::Acquire)
    }

    /// How many versions of keys there are.
    pub fn versions(&self) -> u64 {
        self.versions.load(Ordering::Acquire)
    }

    /// How many leases there are.
    pub fn leases(&self) -> u64 {
        self.leases.load(Ordering::Acquire)
    }

    /// The store's revision.
    pub fn revision(&self) -> i64 {
        self.revision.load(Ordering::Acquire)
    }

    /// The revision of its last compaction.
    pub fn compacted(&self) -> i64 {
        self.compacted.load(Ordering::Acquire)
    }

    /// The agreed API version.
    pub fn cluster_version(&self) -> Option<Version> {
        let packed = self.version.load(Ordering::Acquire);
        (packed != 0).then_some(Version { major: (packed >> 32) as u32, minor: packed as u32 })
    }

    /// The cluster version, or whether a downgrade is enabled, may have changed.
    pub fn cluster_changed(&self) {
        self.changed.send_replace(());
    }

    /// Follows [`Published::cluster_changed`].
    pub fn cluster_changes(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    /// This member does not vote.
    pub fn is_learner(&self) -> bool {
        self.is_learner.load(Ordering::Relaxed)
    }

    /// Where the others reach it. One whose machine has a new address says both: nobody can tell whether its flags or
    /// the cluster know better.
    pub fn peer_urls(&self) -> Arc<[String]> {
        Arc::clone(&self.urls.read().expect("not poisoned"))
    }

    /// The cluster as it was when the applied members changed the last time, and the entry that changed them.
    pub fn known_cluster(&self) -> (Index, Arc<Cluster>) {
        self.known.read().expect("not poisoned").clone()
    }

    /// Another number whenever the applied members have changed.
    pub fn membership_version(&self) -> u64 {
        self.membership_version.load(Ordering::Acquire)
    }

    /// The newest configuration in the log, committed or not, lacks this member.
    pub fn outside_configuration(&self) -> bool {
        self.outside_configuration.load(Ordering::Acquire)
    }

    /// The driver has looked at the newest configuration in the log.
    pub fn set_outside_configuration(&self, outside: bool) {
        self.outside_configuration.store(outside, Ordering::Release);
    }
}
