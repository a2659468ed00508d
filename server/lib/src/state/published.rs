//! Frequently read properties of the state, available without taking its lock.
//!
//! Every put checks the store's size and the cluster version. If it took the state's lock, a thousand clients could
//! block on each applied entry. Each one that blocked for long would occupy a thread, along with the memory that the
//! allocator keeps per thread. The writer therefore publishes these values before it releases the lock. The driver also
//! reads the membership here, because it must not block while an entry takes seconds to apply.

use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, RwLock};

use evenkeel_auth::Auth;
use evenkeel_raft::Index;
use tokio::sync::watch;

use super::{Bump, Cluster, State, quota};
use crate::member::{Context, address};
use crate::release::Version;

/// Properties of the state as of its last change, readable without its lock.
#[derive(Default)]
pub struct Published {
    used_bytes: AtomicU64,
    versions: AtomicU64,
    leases: AtomicU64,
    revision: AtomicI64,
    compacted: AtomicI64,
    bump: AtomicI64,
    /// The cluster version's major and minor numbers, 32 bits each. 0 means none, because there is no version 0.0.
    version: AtomicU64,
    changed: watch::Sender<()>,
    membership_version: AtomicU64,
    is_learner: AtomicBool,
    urls: RwLock<Arc<[String]>>,
    /// The cluster metadata, and the applied index at which it was copied.
    known: RwLock<(Index, Arc<Cluster>)>,
    outside_configuration: AtomicBool,
    auth: RwLock<Option<Arc<Auth>>>,
    /// See [`Published::auth_mark`]. It is 0 if the data format has no users.
    auth_mark: AtomicU64,
    auth_index: AtomicU64,
    auth_changes: AtomicU64,
    expects_users: AtomicBool,
}

impl Published {
    /// Publishes the initial state.
    pub(super) fn of(state: &State, context: &Context) -> Published {
        let published = Published::default();
        published.update(state);
        published.update_members(state, context);
        published
    }

    /// Publishes a change of the state.
    pub(super) fn update(&self, state: &State) {
        let packed = |version: Version| u64::from(version.major) << 32 | u64::from(version.minor);
        self.used_bytes.store(quota::used_bytes(&state.store), Ordering::Release);
        self.versions.store(state.store.version_count(), Ordering::Release);
        self.leases.store(state.store.lease_count() as u64, Ordering::Release);
        self.revision.store(state.store.revision().0, Ordering::Release);
        self.compacted.store(state.store.compacted().0, Ordering::Release);
        self.bump.store(state.bump.0, Ordering::Release);
        self.version.store(state.cluster().version.map_or(0, packed), Ordering::Release);
        let mark = state.auth().map_or(0, |auth| auth.revision() << 1 | u64::from(auth.is_enabled()));
        if mark != self.auth_mark.load(Ordering::Relaxed) {
            self.set_auth(state.auth().cloned());
            self.auth_index.store(state.store.applied().0, Ordering::Release);
            self.auth_mark.store(mark, Ordering::Release);
            // Increment again, because until `auth_mark` was stored a reader may have seen no users at all.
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

    /// An index after which the users and roles have not changed.
    pub fn auth_index(&self) -> Index {
        Index(self.auth_index.load(Ordering::Acquire))
    }

    /// A counter that increases whenever the result of [`Published::auth`] may have changed.
    pub fn auth_changes(&self) -> u64 {
        self.auth_changes.load(Ordering::Acquire)
    }

    /// Publishes a change of the membership.
    pub(super) fn update_members(&self, state: &State, context: &Context) {
        let cluster = state.cluster();
        if let Some(info) = cluster.members.get(&context.ids.member) {
            self.is_learner.store(info.is_learner, Ordering::Relaxed);
            let is_known = |url: &&String| address::overlap(std::slice::from_ref(url), &info.peer_urls);
            let elsewhere = address::advertised_peer_urls(&context.config).iter().filter(|url| !is_known(url)).cloned();
            let urls: Vec<String> = info.peer_urls.iter().cloned().chain(elsewhere).collect();
            *self.urls.write().expect("not poisoned") = urls.into();
        }
        *self.known.write().expect("not poisoned") = (Index(state.store.applied().0), Arc::new(cluster.clone()));
        self.membership_version.fetch_add(1, Ordering::Release);
    }

    /// Asserts that every change of the membership has been published.
    pub(super) fn check_members(&self, state: &State) {
        let known = self.known.read().expect("not poisoned");
        let [published, applied] =
            [&*known.1, state.cluster()].map(|it| it.members.iter().map(|(id, info)| (id, info.is_learner)));
        assert!(published.eq(applied), "the published members differ from those of the state");
    }

    /// Whether the data format has users and roles.
    pub fn has_users(&self) -> bool {
        self.auth_mark.load(Ordering::Acquire) != 0
    }

    /// Records that this member has agreed to a data format with users. Other members may have users before this one
    /// applies that change.
    pub fn expect_users(&self) {
        self.expects_users.store(true, Ordering::Release);
    }

    /// Whether this member has users or expects them.
    pub fn may_have_users(&self) -> bool {
        self.has_users() || self.expects_users.load(Ordering::Acquire)
    }

    /// The users and roles, if the data format supports them.
    pub fn auth(&self) -> Option<Arc<Auth>> {
        self.has_users().then(|| self.auth.read().expect("not poisoned").clone())?
    }

    /// The number of bytes that count against the quota.
    pub fn used_bytes(&self) -> u64 {
        self.used_bytes.load(Ordering::Acquire)
    }

    /// The last revision bump.
    pub fn bump(&self) -> Bump {
        Bump(self.bump.load(Ordering::Acquire))
    }

    /// The number of stored key versions.
    pub fn versions(&self) -> u64 {
        self.versions.load(Ordering::Acquire)
    }

    /// The number of leases.
    pub fn leases(&self) -> u64 {
        self.leases.load(Ordering::Acquire)
    }

    /// The store's revision.
    pub fn revision(&self) -> i64 {
        self.revision.load(Ordering::Acquire)
    }

    /// The compact revision.
    pub fn compacted(&self) -> i64 {
        self.compacted.load(Ordering::Acquire)
    }

    /// The cluster version.
    pub fn cluster_version(&self) -> Option<Version> {
        let packed = self.version.load(Ordering::Acquire);
        (packed != 0).then_some(Version { major: (packed >> 32) as u32, minor: packed as u32 })
    }

    /// Signals that the cluster version or the downgrade target may have changed.
    pub fn cluster_changed(&self) {
        self.changed.send_replace(());
    }

    /// Subscribes to [`Published::cluster_changed`].
    pub fn cluster_changes(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    /// Whether this member is a learner.
    pub fn is_learner(&self) -> bool {
        self.is_learner.load(Ordering::Relaxed)
    }

    /// This member's peer URLs. If its flags differ from the URLs in the membership, both are included, because either
    /// may be outdated.
    pub fn peer_urls(&self) -> Arc<[String]> {
        Arc::clone(&self.urls.read().expect("not poisoned"))
    }

    /// The cluster metadata as of the last applied membership change, and the index of that change.
    pub fn known_cluster(&self) -> (Index, Arc<Cluster>) {
        self.known.read().expect("not poisoned").clone()
    }

    /// A counter that increases with every applied membership change.
    pub fn membership_version(&self) -> u64 {
        self.membership_version.load(Ordering::Acquire)
    }

    /// Whether the latest configuration in the Raft log, committed or not, excludes this member.
    pub fn outside_configuration(&self) -> bool {
        self.outside_configuration.load(Ordering::Acquire)
    }

    /// Called by the driver after it has checked the latest configuration in the Raft log.
    pub fn set_outside_configuration(&self, outside: bool) {
        self.outside_configuration.store(outside, Ordering::Release);
    }
}
