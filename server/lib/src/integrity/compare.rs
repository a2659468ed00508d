//! Compares this member's state hash with those of the other members.
//!
//! The hash is updated incrementally by every entry, and covers all versions and the checksums of their values. A
//! comparison therefore costs one RPC per member regardless of the store's size, and unlike etcd's it does not need to
//! wait for a compaction. The hash is piggybacked on the version RPC, which every release supports. A release that
//! cannot compare hashes abstains.
//!
//! Hashes can be compared across a lag of 4 million entries. Without client TLS, a member that rejects requests
//! forwards writes and linearizable reads to the leader, once a majority has shown that its own data is the wrong one.

use std::pin::pin;

use evenkeel_proto::peer::answer::Answer as Said;
use evenkeel_proto::peer::ask::Question;
use evenkeel_proto::{etcdserverpb as pb, peer};
use evenkeel_raft::{Index, NodeId, mutant};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;

use super::Integrity;
use super::verdict::{Moment, Poll, Verdict};
use crate::disk::log::WeakLog;
use crate::env::Event;

/// The reason of [`Event::Distrusted`] when a majority has another hash than this member.
pub const DIFFERS_FROM_PEERS: &str = "found data inconsistency with peers";
/// The reason of [`Event::Distrusted`] when no hash has a majority.
pub const NO_MAJORITY: &str = "members differ, and no majority has the same data";

/// The minimum interval, in election timeouts, between comparisons that other members trigger.
const DOUBT_PAUSE_ELECTIONS: u32 = 10;

impl Integrity {
    /// Runs the initial corruption check, before any client is served. If no other voter confirms this member's hash
    /// and at least one disputes it, the member waits for a majority before it serves data.
    pub async fn check_at_start(&self) {
        if !self.context.config.checks.at_start {
            return;
        }
        let poll = self.poll(|poll| poll.verdict() == Verdict::Agreed).await;
        match self.judge("start", &poll).await {
            Verdict::Agreed => tracing::info!("initial corruption checking passed; no corruption"),
            Verdict::Undecided => {
                tracing::info!("too few members responded to the initial corruption check; serving without it")
            }
            Verdict::Outvoted | Verdict::Split | Verdict::Disputed => self.differs(&poll),
        }
    }

    pub(super) async fn keep_comparing(&self, log: &WeakLog) {
        let config = &self.context.config;
        self.context.lifecycle.ready().await;
        let mut periodic = pin!(self.after(config.checks.every));
        let mut compaction = pin!(self.after(config.checks.after_compaction));
        let mut listens_at = self.context.now();
        let mut compacted = self.shared.view().compacted();
        loop {
            self.until_agreed(log).await;
            let doubted = async {
                self.context.timer(listens_at.saturating_sub(self.context.now())).await;
                self.doubted.notified().await;
            };
            let check = tokio::select! {
                biased;
                () = &mut periodic => {
                    periodic.set(self.after(config.checks.every));
                    "periodic"
                }
                () = &mut compaction => {
                    compaction.set(self.after(config.checks.after_compaction));
                    "compaction"
                }
                () = doubted => {
                    listens_at = self.context.now() + DOUBT_PAUSE_ELECTIONS * config.election_timeout;
                    "periodic"
                }
            };
            let newest = self.shared.view().compacted();
            let verdict = self.judge(check, &self.poll_while_serving().await).await;
            if verdict == Verdict::Agreed && std::mem::replace(&mut compacted, newest) != newest {
                tracing::info!(compact_revision = newest.0, "finished compaction hash check");
            }
        }
    }

    /// Asks all other members. A dispute stops this member from serving, and one lost response can cause it, so the
    /// others then get one more election timeout to form a majority.
    async fn poll_while_serving(&self) -> Poll {
        let first = self.poll(|_| false).await;
        if first.verdict() != Verdict::Disputed {
            return first;
        }
        mutant!(self.context.config.mutants, LostHashStopsMember => return first);
        let has_majority = |poll: &Poll| matches!(poll.verdict(), Verdict::Agreed | Verdict::Outvoted);
        tokio::select! {
            biased;
            second = self.poll(has_majority) => if has_majority(&second) { second } else { first },
            () = self.context.timer(self.context.config.election_timeout) => first,
        }
    }

    /// While the state differs, repairs it if that is allowed. Resumes serving once a majority confirms the hash.
    async fn until_agreed(&self, log: &WeakLog) {
        // Use the count from the time of the comparison: the state may since have been replaced, but only in memory.
        let states = self.differed.borrow().states;
        let mut old = None;
        let mut hold = None;
        while self.context.damage.differs() {
            let state = self.shared.drop_off_thread(self.shared.state());
            if states == self.shared.recent_hashes().states() {
                old = Some(state);
            } else if let Some(replaced) = &old
                && self.keep_differences(replaced).await
            {
                old = None;
            }
            drop(hold.take());
            let poll = self.poll(|_| false).await;
            self.note_dispute(&poll);
            if poll.verdict() == Verdict::Outvoted {
                let old_values = self.shared.values().hold();
                if self.replace_state(&poll).await {
                    hold = Some(old_values);
                    continue;
                }
            }
            match poll.verdict() {
                Verdict::Agreed if states == self.shared.recent_hashes().states() => {
                    tracing::info!("a majority confirmed this member's data; serving clients again");
                    // A compaction may have removed the difference, in which case its cached hash is wrong.
                    self.shared.hashes.forget();
                    return self.context.damage.set_differs(false);
                }
                Verdict::Agreed if old.is_none() && self.make_durable(log).await => {
                    self.context.damage.set_differs(false);
                    return self.repaired();
                }
                Verdict::Split if !self.shared.state().cluster().alarmed(pb::AlarmType::Corrupt) => {
                    self.raise_alarm(&poll).await;
                    self.context.timer(self.context.config.election_timeout).await;
                }
                _ => self.context.timer(self.context.config.election_timeout).await,
            }
        }
    }

    /// Asks all other members for their hashes until the responses satisfy `enough`. Members that are far ahead
    /// remember only the hashes at milestones, so this may retry at a milestone.
    pub(super) async fn poll(&self, enough: impl Fn(&Poll) -> bool) -> Poll {
        let states = self.shared.recent_hashes().states();
        let state = self.shared.state();
        let index = state.store.applied().0;
        let hash = state.data_hash();
        drop(state);
        let poll = self.poll_at(Moment { states, index }, hash, &enough).await;
        // A match from before the detected mismatch proves nothing.
        let since = self.differed.borrow().index;
        match self.shared.recent_hashes().milestone() {
            Some((index, hash)) if since <= index && poll.lacks_hashes() => {
                self.poll_at(Moment { states, index }, hash, &enough).await
            }
            _ => poll,
        }
    }

    async fn poll_at(&self, at: Moment, hash: u64, enough: impl Fn(&Poll) -> bool) -> Poll {
        let own = self.context.ids.member;
        let state = self.shared.state();
        let index = at.index;
        let question = peer::Versions { compare: Some(peer::DataHash { index, hash }), ..Default::default() };
        let others = state.cluster().members.keys().copied().filter(|id| *id != own);
        let ask =
            |id| async move { (id, self.peer_rpcs.ask(&self.context, NodeId(id), Question::Versions(question)).await) };
        let mut answers: FuturesUnordered<_> = others.map(ask).collect();
        let voters = state.cluster().voters().map(|(id, _)| id).collect();
        drop(state);
        let mut poll = Poll { own, at, voters, hashes: [(own, hash)].into(), damaged: Default::default() };
        while !enough(&poll)
            && let Some((id, said)) = answers.next().await
        {
            if let Ok(Said::VersionsTold(peer::VersionsTold { condition: Some(condition), .. })) = said {
                poll.damaged.insert(id, condition.damaged);
                poll.hashes.extend(condition.data.map(|data| (id, data.hash)));
            }
        }
        poll
    }

    /// Responds to another member's hash comparison.
    pub async fn condition(&self, theirs: peer::DataHash) -> peer::Condition {
        let _ = self
            .shared
            .wait_applied(Index(theirs.index), self.context.now() + self.context.config.election_timeout)
            .await;
        let data = self.shared.recent_hashes().after(theirs.index).map(|hash| peer::DataHash { hash, ..theirs });
        if data.is_some_and(|ours| ours != theirs) {
            self.doubted.notify_one();
        }
        peer::Condition { data, damaged: self.context.damage.exists() }
    }

    /// Computes the verdict, records it in metrics and logs, and acts on it.
    async fn judge(&self, check: &str, poll: &Poll) -> Verdict {
        let verdict = poll.verdict();
        mutant!(self.context.config.mutants, LeaderTrustsOwnHash,
            when verdict == Verdict::Outvoted && self.consensus.leader_term().is_some() => return Verdict::Undecided);
        let result = match verdict {
            Verdict::Agreed => "agreed",
            Verdict::Outvoted => "damaged",
            Verdict::Split | Verdict::Disputed | Verdict::Undecided => "undecided",
        };
        self.context.metrics.corruption_checks.with_label_values(&[check, result]).inc();
        match verdict {
            Verdict::Agreed => self.log_corrupt_members(poll),
            Verdict::Outvoted => self.differs(poll),
            Verdict::Split => self.raise_alarm(poll).await,
            Verdict::Disputed => {
                tracing::error!(
                    hashes = hashes(poll),
                    "members have different data, and too few respond to form a majority; start the other members"
                );
                // Either side may be the corrupt one, even a member that has been serving until now.
                self.differs(poll);
            }
            Verdict::Undecided => {}
        }
        verdict
    }

    fn log_corrupt_members(&self, poll: &Poll) {
        let members = self.shared.members();
        for id in poll.hashes.keys().filter(|id| **id != poll.own && !poll.is_healthy(**id)) {
            let name = members.iter().find(|member| member.id == *id).map(|member| member.name.as_str());
            tracing::error!(
                remote_peer_id = format!("{id:x}"),
                name,
                "another member has corrupt data; see that member's logs"
            );
        }
    }

    fn note_dispute(&self, poll: &Poll) {
        mutant!(self.context.config.mutants, DisputedMemberForwards, when poll.verdict() == Verdict::Disputed => return);
        match poll.verdict() {
            Verdict::Outvoted => self.context.damage.set_disputed(false),
            Verdict::Disputed | Verdict::Split => self.context.damage.set_disputed(true),
            Verdict::Agreed | Verdict::Undecided => {}
        }
    }

    fn differs(&self, poll: &Poll) {
        self.note_dispute(poll);
        if !self.context.damage.differs() {
            self.differed.send_replace(poll.at);
            self.context.damage.set_differs(true);
            self.context.observe(Event::Distrusted { reason: DIFFERS_FROM_PEERS });
            let id = format!("{:x}", poll.own);
            let name = &self.context.config.name;
            tracing::error!(
                local_member_id = id,
                name,
                index = poll.at.index,
                hashes = hashes(poll),
                "{DIFFERS_FROM_PEERS}: this member serves no data until a majority confirms its hash"
            );
        }
    }

    /// Raises a CORRUPT alarm for member 0, which stops all writes. etcd does the same when it cannot identify the
    /// corrupt member.
    async fn raise_alarm(&self, poll: &Poll) {
        mutant!(self.context.config.mutants, SplitRaisesNoAlarm => return);
        self.context.observe(Event::Distrusted { reason: NO_MAJORITY });
        tracing::error!(
            hashes = hashes(poll),
            "{NO_MAJORITY}: stopping writes; choose the member whose data to keep, and rebuild the cluster from it"
        );
        if !self.shared.state().cluster().alarmed(pb::AlarmType::Corrupt) {
            let action = pb::alarm_request::AlarmAction::Activate.into();
            let alarm = Some(pb::AlarmRequest { action, member_id: 0, alarm: pb::AlarmType::Corrupt.into() });
            // If the proposal fails, the next comparison retries it.
            let _ = self.consensus.propose(pb::InternalRaftRequest { alarm, ..Default::default() }).await;
        }
    }
}

fn hashes(poll: &Poll) -> String {
    poll.hashes.iter().map(|(id, hash)| format!("{id:x}={hash:016x}")).collect::<Vec<_>>().join(",")
}
