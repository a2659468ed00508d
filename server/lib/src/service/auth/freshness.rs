//! Whether this member's copy of the users and roles is recent enough to authorize requests.
//!
//! A member that cannot apply the log, because its disk is full or hangs, would never see `auth enable` or a revoked
//! permission. It finds out in three ways that its copy is outdated:
//!
//! - While its log is full, it asks the leader before every call. Concurrent calls share one request.
//! - In a cluster with users, it asks the leader once per election timeout. Without a leader, a member that has stopped
//!   applying entries asks all other members.
//! - At startup it looks for changes of users among the entries that it has stored but not applied.
//!
//! An outdated member fails closed until it has caught up: calls that need authorization fail with `Unavailable`, and
//! open streams end. A member that is cut off cannot find out, and uses the copy that it has.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use evenkeel_proto::peer::UsersVersion;
use evenkeel_raft::{Index, NodeId, Payload, Raft, mutant};
use futures_util::future::join_all;
use prost::encoding::{DecodeContext, decode_key, skip_field};
use tokio::sync::watch;

use crate::cluster::query;
use crate::consensus::Consensus;
use crate::error::RequestError;
use crate::member::Context;
use crate::member::space::FreeSpace;
use crate::peers::rpcs::PeerRpcs;
use crate::service::Dependencies;
use crate::state::format;
use crate::state::shared::Shared;

/// etcd's error for a member that lags behind. Its code makes clients try another member.
pub const OUTDATED: RequestError = RequestError::TimeoutWaitAppliedIndex;

/// The fields of an `InternalRaftRequest` that concern users and roles, and the one that enables authentication.
const AUTH_FIELDS: std::ops::Range<u32> = 1_000..1_300;
const AUTH_ENABLE_FIELD: u32 = 1_000;
/// Stands for the mark after an entry that has not been applied: newer than any other, with authentication enabled.
const UNKNOWN_MARK: u64 = u64::MAX;

/// Tracks whether other members have newer users and roles than this member.
pub struct Freshness {
    context: Arc<Context>,
    shared: Arc<Shared>,
    consensus: Arc<Consensus>,
    peer_rpcs: Arc<PeerRpcs>,
    /// The version with the highest log index that this member has heard of.
    newest: Mutex<UsersVersion>,
    /// The last result of [`Freshness::is_outdated`], so that calls need no lock.
    was_outdated: AtomicBool,
    /// No leader has confirmed the copy since this member started with a full log, or the leader is unable to.
    is_unconfirmed: AtomicBool,
    /// How many requests to the leader have begun, and the number and result of the last one that has ended.
    rounds: AtomicU64,
    last_round: tokio::sync::Mutex<(u64, Result<(), RequestError>)>,
    end_streams: watch::Sender<()>,
}

impl Freshness {
    pub fn new(parts: &Dependencies<'_>) -> Freshness {
        Freshness {
            context: parts.context.clone(),
            shared: parts.shared.clone(),
            consensus: parts.consensus.clone(),
            peer_rpcs: parts.peer_rpcs.clone(),
            newest: Mutex::default(),
            was_outdated: AtomicBool::new(false),
            is_unconfirmed: AtomicBool::new(false),
            rounds: AtomicU64::new(0),
            last_round: tokio::sync::Mutex::new((0, Ok(()))),
            end_streams: watch::Sender::new(()),
        }
    }

    /// Whether a call must wait for [`Freshness::confirm`].
    pub fn is_in_doubt(&self) -> bool {
        let is_in_doubt = self.needs_leader() || self.was_outdated.load(Ordering::Acquire);
        mutant!(self.context.config.mutants, StaleAuthServes, when is_in_doubt => return false);
        is_in_doubt
    }

    /// Succeeds if this member's users and roles may be used to authorize a call that has just arrived.
    pub async fn confirm(&self) -> Result<(), RequestError> {
        if self.needs_leader() {
            let arrived = self.rounds.load(Ordering::Acquire);
            let mut last_round = self.last_round.lock().await;
            // Only a request that began after the call arrived counts for it.
            if last_round.0 <= arrived {
                let round = self.rounds.fetch_add(1, Ordering::AcqRel) + 1;
                *last_round = (round, self.ask_leader().await);
            }
            last_round.1?;
        }
        if self.is_outdated() { self.catch_up().await } else { Ok(()) }
    }

    /// Changes when streams must end, because this member is outdated and does not catch up.
    pub fn stream_endings(&self) -> watch::Receiver<()> {
        self.end_streams.subscribe()
    }

    /// The newest version that this member knows of, for another member that asks.
    pub async fn report(&self) -> UsersVersion {
        // Another member may have acknowledged an entry that is committed but not applied here yet.
        let committed = Index(self.consensus.raft_status().committed);
        let _ = self.shared.wait_applied(committed, self.context.now() + self.context.config.election_timeout).await;
        if self.is_outdated() {
            return *self.newest.lock().expect("not poisoned");
        }
        // In this order, the mark is at least as new as the index.
        let index = self.shared.applied_index().max(self.shared.published().auth_index()).0;
        UsersVersion { index, mark: self.shared.published().auth_mark() }
    }

    /// Records the auth changes that are in the Raft log at startup. After a restart on a full disk they may never be
    /// applied.
    pub fn scan_log(&self, raft: &Raft) {
        let mut matters = self.shared.published().auth().is_some_and(|auth| auth.is_enabled());
        for index in self.shared.applied_index().next().0..=raft.last_index().0 {
            let Some(Payload::Data(data)) = raft.entry(Index(index)).map(|entry| &entry.payload) else { continue };
            let Some(field) = auth_field(data) else { continue };
            matters |= field == AUTH_ENABLE_FIELD;
            if matters {
                self.learn(UsersVersion { index, mark: UNKNOWN_MARK });
            }
        }
    }

    /// Polls the other members until this member stops.
    pub async fn run(self: Arc<Self>) {
        let polling = async {
            self.context.lifecycle.ready().await;
            // If its WAL has free space, a member has caught up before it starts serving.
            self.is_unconfirmed.store(self.is_full(), Ordering::Release);
            let mut applied_before = Index(0);
            let mut was_closed = false;
            loop {
                let applied = self.shared.applied_index();
                let has_work = applied.0 < self.consensus.raft_status().last_index;
                self.poll(std::mem::replace(&mut applied_before, applied) == applied && has_work).await;
                let is_closed = self.is_in_doubt() && self.is_outdated();
                if is_closed {
                    self.end_streams.send_replace(());
                }
                match (std::mem::replace(&mut was_closed, is_closed), is_closed) {
                    (false, true) => tracing::error!(
                        "users or roles have changed and this member cannot apply the change, so it rejects requests that \
                         need authorization until it has caught up; check whether its disk is full or slow"
                    ),
                    (true, false) => tracing::info!("this member's users and roles are up to date again"),
                    _ => {}
                }
                self.context.timer(self.context.config.election_timeout).await;
            }
        };
        tokio::select! {
            biased;
            () = self.context.lifecycle.stopped() => {}
            () = polling => {}
        }
    }

    async fn poll(&self, is_stalled: bool) {
        match self.other_leader() {
            Some(_) if self.is_full() => _ = self.ask_leader().await,
            Some(leader) if is_stalled || self.shared.published().may_have_users() => _ = self.ask(leader).await,
            None if is_stalled => {
                let (_, cluster) = self.shared.published().known_cluster();
                let others = cluster.members.keys().filter(|id| **id != self.context.ids.member);
                join_all(others.map(|id| self.ask(NodeId(*id)))).await;
            }
            _ => {}
        }
        if self.is_outdated() || self.is_unconfirmed.load(Ordering::Acquire) {
            tokio::select! {
                biased;
                _ = self.catch_up() => {}
                () = self.context.timer(self.context.config.election_timeout) => {}
            }
        }
    }

    /// Gets the leader's version. Fails if the leader does not provide it, or if there is no leader and the local copy
    /// is unconfirmed.
    async fn ask_leader(&self) -> Result<(), RequestError> {
        if let Some(leader) = self.other_leader() {
            let is_confirmed =
                self.ask(leader).await.map_err(|_| OUTDATED)? || self.old_leader_has_no_users(leader).await?;
            self.is_unconfirmed.store(!is_confirmed, Ordering::Release);
        } else if self.consensus.leader_term().is_some() {
            self.is_unconfirmed.store(false, Ordering::Release);
        }
        if self.is_unconfirmed.load(Ordering::Acquire) { Err(OUTDATED) } else { Ok(()) }
    }

    /// Learns the version of `member`. False if it runs a build that does not report one.
    async fn ask(&self, member: NodeId) -> Result<bool, RequestError> {
        let version = self.peer_rpcs.users_version(&self.context, member).await?;
        Ok(version.map(|version| self.learn(version)).is_some())
    }

    /// Older builds do report their data format, which shows whether the cluster has ever had a user.
    async fn old_leader_has_no_users(&self, leader: NodeId) -> Result<bool, RequestError> {
        let (question, (_, cluster)) = (query::from_member(&self.context), self.shared.published().known_cluster());
        for url in cluster.members.get(&leader.0).into_iter().flat_map(|info| &info.peer_urls) {
            if let Ok(response) = query::ask_within(&self.context.env, url, &question, crate::env::QUERY_TIMEOUT).await
            {
                return Ok(response.data_format < format::USERS);
            }
        }
        Err(OUTDATED)
    }

    /// Applies everything that is committed, if this member is able to.
    async fn catch_up(&self) -> Result<(), RequestError> {
        if self.is_full() || self.consensus.standing().leader.is_none() {
            return Err(OUTDATED);
        }
        let wanted = *self.newest.lock().expect("not poisoned");
        self.consensus.read_barrier().await?;
        self.is_unconfirmed.store(false, Ordering::Release);
        // If that entry is still not applied, it was never committed.
        let mut newest = self.newest.lock().expect("not poisoned");
        if *newest == wanted {
            *newest = UsersVersion::default();
        }
        Ok(())
    }

    fn learn(&self, version: UsersVersion) {
        let mut newest = self.newest.lock().expect("not poisoned");
        if newest.index <= version.index {
            *newest = version;
        }
        drop(newest);
        self.is_outdated();
    }

    fn is_outdated(&self) -> bool {
        let newest = self.newest.lock().expect("not poisoned");
        let own = UsersVersion { index: self.shared.applied_index().0, mark: self.shared.published().auth_mark() };
        let is_outdated = supersedes(*newest, own);
        self.was_outdated.store(is_outdated, Ordering::Release);
        is_outdated
    }

    fn needs_leader(&self) -> bool {
        self.is_full() || self.is_unconfirmed.load(Ordering::Acquire)
    }

    fn is_full(&self) -> bool {
        self.context.space.room() == FreeSpace::None
    }

    fn other_leader(&self) -> Option<NodeId> {
        self.consensus.standing().leader.filter(|leader| leader.0 != self.context.ids.member)
    }
}

/// Whether `other` may forbid something that `own` allows. Nothing is forbidden while authentication is disabled.
fn supersedes(other: UsersVersion, own: UsersVersion) -> bool {
    own.index < other.index && own.mark < other.mark && other.mark % 2 == 1
}

/// The field of an encoded entry that concerns users and roles, found without decoding the entry.
fn auth_field(mut entry: &[u8]) -> Option<u32> {
    while !entry.is_empty() {
        let (field, wire_type) = decode_key(&mut entry).ok()?;
        if AUTH_FIELDS.contains(&field) {
            return Some(field);
        }
        skip_field(wire_type, field, &mut entry, DecodeContext::default()).ok()?;
    }
    None
}

#[cfg(test)]
mod tests {
    use evenkeel_proto::etcdserverpb::InternalRaftRequest as Entry;
    use prost::Message;

    use super::*;

    #[test]
    fn only_a_later_version_with_authentication_enabled_makes_a_member_outdated() {
        let outdated_by = |index, mark| supersedes(UsersVersion { index, mark }, UsersVersion { index: 10, mark: 5 });
        assert!(outdated_by(11, 7) && outdated_by(11, UNKNOWN_MARK));
        assert!(!outdated_by(11, 5), "other entries do not matter");
        assert!(!outdated_by(11, 6), "authentication was disabled");
        assert!(!outdated_by(10, UNKNOWN_MARK), "the entry has been applied");
    }

    #[test]
    fn entries_that_change_users_are_recognized() {
        let field = |entry| auth_field(&Entry { header: Some(Default::default()), ..entry }.encode_to_vec());
        let empty = Entry::default;
        assert_eq!(field(Entry { auth_enable: Some(Default::default()), ..empty() }), Some(AUTH_ENABLE_FIELD));
        assert!(field(Entry { auth_role_revoke_permission: Some(Default::default()), ..empty() }).is_some());
        assert_eq!(field(Entry { put: Some(Default::default()), ..empty() }), None);
        assert_eq!(field(Entry { login: Some(Default::default()), ..empty() }), None);
        assert_eq!(field(Entry { cluster_version_set: Some(Default::default()), ..empty() }), None);
    }
}
