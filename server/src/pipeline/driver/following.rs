//! A leader whose entries nobody gets lets another member lead.
//!
//! Heartbeats may arrive where entries do not: a network card drops certain packets, or one of two connections hangs. Such a
//! leader hears a majority and is never deposed, and nobody can write for as long as that lasts.
//!
//! It looks the same when the disks of a majority are full or hang, and then another leader would fare no better. So the
//! others are asked how far their logs reach in memory: who has more than it has confirmed only lacks a disk, and while anybody
//! gets entries this leader stays. (Who runs an older build does not say it, and is taken for one that gets them.) And it looks
//! the same while a large entry is on a slow link: the patience grows with what is under way.

use std::collections::BTreeMap;
use std::time::Duration;

use evenkeel_raft::ready::{Input as RaftInput, Role};
use evenkeel_raft::{Configuration, Index, NodeId, ReplicationState, quorum};
use futures_util::future::join_all;

use super::Driver;
use crate::consensus::input::{Come, Input, Resignation};
use crate::env::Context;
use crate::peers::ask::Asks;

/// Links to the others that carry less than this, all together, are as good as none.
const SLOWEST_BYTES_PER_SECOND: usize = 128 << 10;

/// What the driver remembers about who follows it.
#[derive(Default)]
pub(super) struct Following {
    come: Come,
    /// Since how many ticks that is so although entries wait.
    ticks: u32,
}

impl Driver {
    /// With every tick.
    pub(super) fn watch_followers(&mut self) {
        let leads = self.raft.standing().role == Role::Leader && self.raft.transferring().is_none();
        let come = self.come();
        if !leads || self.raft.persisted() <= come.0 || come != self.following.come {
            self.following = Following { come, ticks: 0 };
            return;
        }
        self.following.ticks += 1;
        // An outage that ends lets heartbeats through before the entries.
        let waited = self.context.config.heartbeat_interval * self.following.ticks.saturating_sub(1);
        if self.patience() <= waited {
            self.following.ticks = 0;
            let (term, wanted) = (self.raft.standing().term.0, self.wanted());
            let (context, consensus, asks) = (self.context.clone(), self.consensus.clone(), self.asks.clone());
            let configuration = self.raft.configuration().clone();
            tokio::spawn(async move {
                if let Some(to) = without_entries(&context, &asks, &configuration, &wanted).await {
                    let _ = consensus.hand_in(Input::Resign(Resignation { to, term, come }));
                }
            });
        }
    }

    fn patience(&self) -> Duration {
        let config = &self.context.config;
        let next = self.raft.entry(self.raft.committed().next()).map_or(0, |entry| entry.payload.size_bytes());
        let message = self.raft.uncommitted_bytes().min(next.max(config.limits.append_bytes));
        let least = config.limits.following_patience.max(2 * config.election_timeout);
        least + sending_time(message, self.raft.progress().count())
    }

    /// What each of the others has to get next, as far as it has confirmed anything. Who misses nothing is not there, nor who
    /// needs a snapshot: that is another way.
    fn wanted(&self) -> BTreeMap<NodeId, Index> {
        let wanted = self.raft.progress().filter_map(|(id, progress)| match progress.state {
            ReplicationState::Probe => Some((id, progress.next)),
            ReplicationState::Replicate => Some((id, progress.matched.next())),
            ReplicationState::Snapshot => None,
        });
        wanted.filter(|(_, next)| *next <= self.raft.last_index()).collect()
    }

    fn come(&self) -> Come {
        let Configuration { voters, outgoing, .. } = self.raft.configuration();
        let votes = |id: &NodeId| voters.contains(id) || outgoing.contains(id);
        let stored = self.raft.progress().filter(|(id, _)| votes(id)).map(|(_, progress)| progress.matched.0);
        (self.raft.committed(), stored.sum::<u64>().wrapping_add(self.transfers.news()))
    }

    /// Steps down, unless somebody has got on since this was found.
    pub(super) fn resign(&mut self, Resignation { to, term, come }: Resignation) {
        let standing = self.raft.standing();
        if standing.role == Role::Leader && standing.term.0 == term && self.come() == come {
            tracing::error!(%to, "no other member gets the entries of this leader, though they hear it: another one is to lead");
            self.raft.step(RaftInput::Resign { to });
        }
    }
}

/// How long a message to each of the others may take on the slowest links.
fn sending_time(message_bytes: usize, others: usize) -> Duration {
    Duration::from_secs((message_bytes * others).div_ceil(SLOWEST_BYTES_PER_SECOND) as u64)
}

/// Asks the others how far their logs reach. Returns the one with the longest when none has got what it wants, and they can
/// elect it without this leader: it would refuse, for its own log is longer.
async fn without_entries(
    context: &Context,
    asks: &Asks,
    configuration: &Configuration,
    wanted: &BTreeMap<NodeId, Index>,
) -> Option<NodeId> {
    let voters = configuration.voters.union(&configuration.outgoing).copied();
    let others = voters.filter(|id| id.0 != context.ids.member);
    let asked = others.map(async |id| (id, asks.versions(context, id, false).await.ok()));
    let told: BTreeMap<NodeId, u64> =
        join_all(asked).await.into_iter().filter_map(|(id, told)| Some((id, told?.last_index))).collect();
    let gets = |(id, last): (&NodeId, &u64)| *last == 0 || wanted.get(id).is_none_or(|next| next.0 <= *last);
    if told.iter().any(gets) {
        return None;
    }
    let able = told.iter().filter(|(id, _)| configuration.voters.contains(id));
    let (heir, _) = able.max_by_key(|(_, last)| **last)?;
    quorum::is_quorum(configuration, |voter| told.contains_key(&voter)).then_some(*heir)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_entry_on_a_slow_link_is_waited_for() {
        assert_eq!(sending_time(0, 2), Duration::ZERO);
        assert_eq!(sending_time(1_536 << 10, 2), Duration::from_secs(24));
    }
}
