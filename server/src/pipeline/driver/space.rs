//! Handles a full disk on this member, and full disks on a quorum.
//!
//! **This member's disk.** A leader whose disk is full transfers leadership while its WAL still has space, and avoids
//! campaigning (`evenkeel_raft::Candidacy`). It cannot ask which members have space. However, a member that recently
//! gave up leadership while staying in contact may have had the same reason, so that member is the last choice. If all
//! members have given up leadership, the last one keeps it for a while. A leader with corrupt data is handled in the
//! same way.
//!
//! **A quorum's disks.** Members do not report full disks, so the condition is inferred: entries are pending and the
//! members respond, but nothing is committed and no lagging member stores anything. If this lasts for a request
//! timeout, or for a few seconds while this member's own disk is full, new requests are rejected without being
//! proposed. Pending requests fail with an unknown outcome. The next commit ends the condition. Followers detect it
//! too, because they hold the pending entries. Stalled disks on a quorum have the same symptoms, and rejecting requests
//! does no harm then, because they would have timed out anyway.

use std::collections::BTreeMap;
use std::time::Duration;

use evenkeel_raft::ready::Role;
use evenkeel_raft::{Candidacy, Index, NodeId, quorum};
use tokio::sync::oneshot;

use super::Driver;
use crate::error::RequestError;
use crate::leader::transfer;
use crate::member::space::FreeSpace;

/// How long commits may stall before writes are rejected, if this member's disk is full. The other members' disks are
/// then likely to be full too.
const STALL_TIMEOUT_LOW_SPACE: Duration = Duration::from_secs(2);
/// The same timeout, if this member cannot store any more entries.
const STALL_TIMEOUT_NO_SPACE: Duration = Duration::from_secs(1);
/// For this long after a member has stopped leading, it is not chosen as the transferee because of a full disk.
const LED_LATELY: Duration = Duration::from_secs(300);
/// The same period for a member that was chosen as the transferee but did not become the leader.
const ASKED_LATELY: Duration = Duration::from_secs(20);
/// The interval between attempts to transfer leadership.
const TRANSFER_INTERVAL: Duration = Duration::from_secs(5);

/// The driver's state for handling full disks.
#[derive(Default)]
pub(super) struct DiskFullState {
    leader: Option<NodeId>,
    /// The members to avoid as transferees.
    passed_over: BTreeMap<NodeId, PassedOver>,
    transfer_at: Duration,
    /// The progress at the last tick: the highest committed index that this member can apply, and a counter for the
    /// progress of lagging members.
    come: (Index, u64),
    /// Consecutive ticks with pending entries and no progress. This counts ticks instead of time, because the process
    /// itself may have been paused.
    ticks: u32,
}

/// Records that a member stopped leading or was chosen as a transferee.
struct PassedOver {
    at: Duration,
    until: Duration,
}

impl Driver {
    /// Whether new writes are rejected, because a quorum cannot store them or this member could not apply them.
    pub(super) fn refuses_writes(&self) -> bool {
        self.context.space.refuses_writes()
    }

    /// Records the current leader, and marks the previous one as a member to avoid.
    pub(super) fn led_by(&mut self, leader: Option<NodeId>) {
        let Some(leader) = leader else { return };
        if let Some(before) = self.disk_full.leader.replace(leader).filter(|before| *before != leader) {
            let at = self.context.now();
            self.disk_full.passed_over.insert(before, PassedOver { at, until: at + LED_LATELY });
        }
    }

    pub(super) fn watch_space(&mut self, now: Duration) {
        let (room, withholds) = (self.context.space.room(), self.context.damage.withholds());
        let alone = self.raft.configuration().voters.len() == 1;
        self.raft.set_candidacy(match room {
            FreeSpace::Short | FreeSpace::Low if !alone => Candidacy::Reluctant,
            FreeSpace::None if !alone => Candidacy::Unable,
            _ if withholds && !alone => Candidacy::Reluctant,
            _ => Candidacy::Willing,
        });
        let leads = self.raft.soft_state().role == Role::Leader;
        if (room != FreeSpace::Enough || withholds)
            && leads
            && self.raft.transferring().is_none()
            && self.disk_full.transfer_at <= now
        {
            self.transfer_for_room(room, now);
        }
        self.watch_commits(room, now);
    }

    fn transfer_for_room(&mut self, room: FreeSpace, now: Duration) {
        let contacts = self.roster.contacts();
        let DiskFullState { passed_over, .. } = &mut self.disk_full;
        passed_over.retain(|_, one| now < one.until);
        // A member that has been out of contact since then did not give up leadership voluntarily.
        let gave_it_away =
            |peer: NodeId| passed_over.get(&peer).is_some_and(|one| contacts.since(peer, now) < Some(one.at));
        let anybody = transfer::successor(&self.raft, contacts, now, |_| false);
        let fresh = transfer::successor(&self.raft, contacts, now, gave_it_away);
        // If this leader holds the cluster back, any other voter is a better leader.
        let damaged = self.context.damage.withholds();
        let hinders = damaged || room == FreeSpace::None && self.raft.persisted() < self.raft.committed();
        if let Some(to) = if hinders { fresh.or(anybody) } else { fresh } {
            let why = if damaged { "the data is corrupt" } else { "the disk is full" };
            tracing::warn!(%to, "{why}: transferring leadership");
            self.disk_full.passed_over.insert(to, PassedOver { at: now, until: now + ASKED_LATELY });
            self.disk_full.transfer_at = now + TRANSFER_INTERVAL;
            self.transfer(Some(to), oneshot::channel().0);
        }
    }

    /// Detects whether pending entries have stopped being committed, and rejects writes if so.
    fn watch_commits(&mut self, room: FreeSpace, now: Duration) {
        // This member cannot apply what it cannot store, even if the others commit it.
        let stored = if room == FreeSpace::None { self.raft.persisted() } else { Index(u64::MAX) };
        let decided = self.raft.committed().min(stored);
        let waits = decided < self.raft.last_index() && self.raft.transferring().is_none() && self.majority_lives(now);
        let come = (decided, if waits { self.missing_copies(decided) } else { 0 });
        if !waits || come != self.disk_full.come {
            (self.disk_full.come, self.disk_full.ticks) = (come, 0);
            if self.context.space.refuses(false) {
                tracing::info!("entries are being committed again; accepting writes");
            }
            return;
        }
        self.disk_full.ticks += 1;
        let alone = self.raft.configuration().voters.len() == 1;
        let timeout = match room {
            FreeSpace::None => STALL_TIMEOUT_NO_SPACE,
            FreeSpace::Short | FreeSpace::Low if !alone => STALL_TIMEOUT_LOW_SPACE,
            _ => self.context.request_timeout(),
        };
        if timeout <= self.context.config.heartbeat_interval * self.disk_full.ticks {
            if !self.context.space.refuses(true) && room != FreeSpace::None {
                tracing::error!(
                    "a majority of the members responds but stores no entries, so their disks are full or stalled. \
                     Writes are rejected until they recover; check the logs and /health of each member for a full disk"
                );
            }
            // Their outcome is unknown: they may still be committed.
            self.consensus.waiters().give_up(RequestError::Timeout);
        }
    }

    /// A counter that changes whenever a lagging member stores something. Such a member is slow or is receiving a
    /// snapshot, but its disk is not full.
    fn missing_copies(&self, decided: Index) -> u64 {
        let others = self.raft.progress().map(|(_, progress)| progress.matched);
        let behind = others.chain([self.raft.persisted()]).filter(|matched| *matched <= decided);
        behind.map(|matched| matched.0).sum::<u64>().wrapping_add(self.transfers.news())
    }

    /// Whether there is a leader and, if it is this member, whether it is in contact with a quorum.
    fn majority_lives(&self, now: Duration) -> bool {
        let standing = self.raft.soft_state();
        let lives =
            |peer: NodeId| peer.0 == self.context.ids.member || self.roster.contacts().since(peer, now).is_some();
        match standing.role {
            Role::Leader => quorum::is_quorum(self.raft.configuration(), lives),
            _ => standing.leader.is_some(),
        }
    }
}
