//! What the driver does about full disks: its own, and those of a majority.
//!
//! **Its own.** A leader whose disk is full hands leadership over while its log still has room, and does not seek it again
//! (`evenkeel_raft::Candidacy`). It cannot ask who has room. But who led lately, lives, and does not lead any more may have
//! had the same reason: it comes last. When all have given it away, the last one keeps it for a while.
//! A leader whose data are damaged goes the same way.
//!
//! **A majority's.** Nobody says that its disk is full; it shows. Entries wait, the members answer, and nothing is
//! committed, for none of those whose copies are missing stores anything. When that has lasted longer than any request
//! waits, or some seconds while this member's own disk is full, new requests are refused, which were never proposed, and
//! those that wait are told that their outcome is unknown. The first commit ends it. Followers see the same, for they hold
//! the entries that wait. A disk that hangs on a majority looks the same, and the requests fare no worse: nobody could have
//! done them in time.

use std::collections::BTreeMap;
use std::time::Duration;

use evenkeel_raft::ready::Role;
use evenkeel_raft::{Candidacy, Index, NodeId, quorum};
use tokio::sync::oneshot;

use super::Driver;
use crate::env::space::Room;
use crate::error::RequestError;
use crate::leader::transfer;

/// This member's disk is full, and nothing was committed for so long although entries wait: the disks of others are likely to
/// be full, too.
const PATIENCE_WHEN_SHORT: Duration = Duration::from_secs(2);
/// The same when this member cannot store anything itself.
const PATIENCE_WITHOUT_ROOM: Duration = Duration::from_secs(1);
/// Who stopped leading within this time is not asked again on account of a full disk.
const LED_LATELY: Duration = Duration::from_secs(300);
/// And who was asked, but does not lead, for so long.
const ASKED_LATELY: Duration = Duration::from_secs(20);
/// Between two tries to hand leadership over.
const TRANSFER_INTERVAL: Duration = Duration::from_secs(5);

/// What the driver remembers about it.
#[derive(Default)]
pub(super) struct Scarcity {
    leader: Option<NodeId>,
    /// Who is not asked.
    passed_over: BTreeMap<NodeId, PassedOver>,
    transfer_at: Duration,
    /// The newest entry that is decided as far as this member can tell, and how far those have come whose copies are
    /// missing.
    come: (Index, u64),
    /// Since how many ticks that is so and entries wait. (Not since when: this process may have been the one that stood
    /// still.)
    ticks: u32,
}

/// Somebody stopped leading, or was asked to begin.
struct PassedOver {
    at: Duration,
    until: Duration,
}

impl Driver {
    /// New requests are refused: a majority stores nothing, or this member could not apply them.
    pub(super) fn refuses_writes(&self) -> bool {
        self.context.space.refuses_writes()
    }

    /// Remembers who gives leadership away.
    pub(super) fn led_by(&mut self, leader: Option<NodeId>) {
        let Some(leader) = leader else { return };
        if let Some(before) = self.scarcity.leader.replace(leader).filter(|before| *before != leader) {
            let at = self.context.now();
            self.scarcity.passed_over.insert(before, PassedOver { at, until: at + LED_LATELY });
        }
    }

    pub(super) fn watch_space(&mut self, now: Duration) {
        let (room, withholds) = (self.context.space.room(), self.context.damage.withholds());
        let alone = self.raft.configuration().voters.len() == 1;
        self.raft.set_candidacy(match room {
            Room::Short | Room::Low if !alone => Candidacy::Reluctant,
            Room::None if !alone => Candidacy::Unable,
            _ if withholds && !alone => Candidacy::Reluctant,
            _ => Candidacy::Willing,
        });
        let leads = self.raft.standing().role == Role::Leader;
        if (room != Room::Enough || withholds)
            && leads
            && self.raft.transferring().is_none()
            && self.scarcity.transfer_at <= now
        {
            self.transfer_for_room(room, now);
        }
        self.watch_commits(room, now);
    }

    fn transfer_for_room(&mut self, room: Room, now: Duration) {
        let contacts = self.roster.contacts();
        let Scarcity { passed_over, .. } = &mut self.scarcity;
        passed_over.retain(|_, one| now < one.until);
        // Who was away since then did not give it away.
        let gave_it_away =
            |peer: NodeId| passed_over.get(&peer).is_some_and(|one| contacts.since(peer, now) < Some(one.at));
        let anybody = transfer::successor(&self.raft, contacts, now, |_| false);
        let fresh = transfer::successor(&self.raft, contacts, now, gave_it_away);
        // The others go on without this one: whoever it is leads better.
        let damaged = self.context.damage.withholds();
        let hinders = damaged || room == Room::None && self.raft.persisted() < self.raft.committed();
        if let Some(to) = if hinders { fresh.or(anybody) } else { fresh } {
            let why = if damaged { "the data are damaged" } else { "the disk is full" };
            tracing::warn!(%to, "{why}: another member is asked to lead");
            self.scarcity.passed_over.insert(to, PassedOver { at: now, until: now + ASKED_LATELY });
            self.scarcity.transfer_at = now + TRANSFER_INTERVAL;
            self.transfer(Some(to), oneshot::channel().0);
        }
    }

    /// Looks whether what the cluster is given is ever decided.
    fn watch_commits(&mut self, room: Room, now: Duration) {
        // What this member cannot store it cannot apply either, whatever the others do.
        let stored = if room == Room::None { self.raft.persisted() } else { Index(u64::MAX) };
        let decided = self.raft.committed().min(stored);
        let waits = decided < self.raft.last_index() && self.raft.transferring().is_none() && self.majority_lives(now);
        let come = (decided, if waits { self.missing_copies(decided) } else { 0 });
        if !waits || come != self.scarcity.come {
            (self.scarcity.come, self.scarcity.ticks) = (come, 0);
            if self.context.space.refuses(false) {
                tracing::info!("entries are committed again: writes are taken");
            }
            return;
        }
        self.scarcity.ticks += 1;
        let alone = self.raft.configuration().voters.len() == 1;
        let patience = match room {
            Room::None => PATIENCE_WITHOUT_ROOM,
            Room::Short | Room::Low if !alone => PATIENCE_WHEN_SHORT,
            _ => self.context.request_timeout(),
        };
        if patience <= self.context.config.heartbeat_interval * self.scarcity.ticks {
            if !self.context.space.refuses(true) && room != Room::None {
                tracing::error!(
                    "a majority of the members answers but stores nothing: their disks are full, or hang. Writes are \
                     refused until that is over; the log and /health of each member say whether its disk is full"
                );
            }
            // They may be done yet.
            self.consensus.waiters().give_up(RequestError::Timeout);
        }
    }

    /// Another number whenever somebody has stored something who has not stored all that is decided: then it is late, or
    /// takes a snapshot, and its disk is not full.
    fn missing_copies(&self, decided: Index) -> u64 {
        let others = self.raft.progress().map(|(_, progress)| progress.matched);
        let behind = others.chain([self.raft.persisted()]).filter(|matched| *matched <= decided);
        behind.map(|matched| matched.0).sum::<u64>().wrapping_add(self.transfers.news())
    }

    /// There is a leader, who hears enough others to decide something.
    fn majority_lives(&self, now: Duration) -> bool {
        let standing = self.raft.standing();
        let lives =
            |peer: NodeId| peer.0 == self.context.ids.member || self.roster.contacts().since(peer, now).is_some();
        match standing.role {
            Role::Leader => quorum::is_quorum(self.raft.configuration(), lives),
            _ => standing.leader.is_some(),
        }
    }
}
