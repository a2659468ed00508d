//! Describes the cluster for the [rule](super::rule), and turns its result into an action.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use evenkeel_proto::peer::VersionsTold;
use evenkeel_raft::{NodeId, Raft, mutant, quorum};

use super::reason::{Reason, SLOW_FOR};
use super::rule::{Condition, NEVER, View, Voter};
use super::{Action, Handover, Leadership, Moment, stall, survey};
use crate::leader::{fitness, transfer};
use crate::member::space::FreeSpace;
use crate::util::random::RandomPurpose;

impl Handover {
    /// If it `assumes`, a silent voter that runs counts with what it has acknowledged.
    pub(super) fn view(&self, at: Moment<'_>, reason: Reason, assumes: bool) -> View {
        let config = &self.context.config;
        let raft = at.raft;
        let leader = NodeId(self.context.ids.member);
        let Leadership { reports, stall, .. } = &self.leadership;
        let followers = self.followers(at);
        let wanted = stall.wanted(config, raft);
        let assumed = raft.progress().filter(|(id, _)| assumes && followers.contains(id));
        let assumed = assumed.map(|(id, it)| (id, Voter { last_index: it.matched.0, ..Voter::default() }));
        let reported = Vec::from_iter(reports.iter().map(|(id, report)| (*id, self.reported_voter(raft, *id, report))));
        let unfit = |is_hidden| Voter { condition: Condition::Unfit, is_hidden, ..Voter::default() };
        // A responder whose report is missing still has clients, but cannot be the successor.
        let unreported = self.responders(at).into_iter().filter(|_| reason.is_delay()).map(|id| (id, unfit(false)));
        // Without relaying, a voter that only others reach seems dead, although it would complete their quorum.
        let hidden = reported.iter().flat_map(|(_, voter)| voter.reached());
        let hidden = Vec::from_iter(hidden.filter(|id| *id != leader && raft.configuration().voters.contains(id)));
        mutant!(config.mutants, LeaderIgnoresHiddenVoter,
            when hidden.iter().any(|id| !reports.contains_key(id)) => let hidden = Vec::new());
        let hidden = hidden.into_iter().map(|id| (id, unfit(true)));
        let mut voters = BTreeMap::from_iter(hidden.chain(unreported).chain(assumed).chain(reported));
        let waits_for_disk = |id: &NodeId| reports.get(id).is_some_and(|it| survey::waits_for_disk(it, wanted[id]));
        let unreached = BTreeSet::from_iter(wanted.keys().copied().filter(|id| !waits_for_disk(id)));

        let stores = !stall::is_awaited(raft, raft.persisted());
        mutant!(config.mutants, StalledLeaderCountsItself, when !stores => let stores = true);
        let is_reached = |id| if id == leader { stores } else { voters.contains_key(&id) && !unreached.contains(&id) };
        let reaches_quorum = quorum::is_quorum(raft.configuration(), is_reached);
        mutant!(config.mutants, LeaderStaysForOneReceiver,
            when followers.iter().any(|id| is_reached(*id)) => let reaches_quorum = true);
        let space = self.context.space.room();
        let is_full = space == FreeSpace::None;
        mutant!(config.mutants, StalledLeaderCountsItself, when is_full => let is_full = false);
        let condition = match reason {
            Reason::StalledDisk => Condition::Stalled,
            _ if is_full => Condition::Stalled,
            Reason::CorruptData => Condition::Unfit,
            Reason::StalledReplication if !reaches_quorum => Condition::Unfit,
            _ if space != FreeSpace::Enough => Condition::ShortOfSpace,
            _ => Condition::Sound,
        };
        let is_unserved = |id| reason == Reason::UnservedFollower && self.is_unserved(id);
        // The heartbeats that a follower has missed while it was down say nothing about its link.
        let uptime = |id| reports.get(&id)?.fitness.as_ref().map(|it| Duration::from_millis(it.uptime_ms));
        let has_restarted = |id| reason.is_delay() && uptime(id).is_some_and(|uptime| uptime < SLOW_FOR / 2);
        let link = |id: &NodeId| match () {
            () if is_unserved(*id) => Some(NEVER),
            () if has_restarted(*id) => Some(Duration::ZERO),
            () => self.link_delay(*id),
        };
        let responders = self.responders(at);
        let links = responders.iter().filter_map(|id| Some((*id, link(id)?))).collect();
        let disk = self.leadership.slowness.as_ref().map_or(Duration::ZERO, |it| it.disk_delay);
        voters.insert(leader, Voter { condition, disk, links, last_index: raft.last_index().0, ..Voter::default() });
        let configuration = raft.configuration().clone();
        let tolerated = self.tolerated();
        View {
            leader,
            configuration,
            voters,
            unreached,
            compares_links: reason.is_delay(),
            tolerated,
            tolerated_by_successor: self.tolerated_by_default(),
            wait_max: fitness::delay_max(&self.context),
            mutants: config.mutants,
        }
    }

    fn reported_voter(&self, raft: &Raft, id: NodeId, report: &VersionsTold) -> Voter {
        let voter = survey::voter(&self.context, report);
        // A follower that receives no entries writes none, so its last write may show a fault that is long over.
        let is_outdated = self.is_unserved(id) && report.last_index < raft.committed().0;
        mutant!(self.context.config.mutants, OutdatedDiskDelayCounts, when is_outdated => return voter);
        if is_outdated { Voter { disk: Duration::ZERO, ..voter } } else { voter }
    }

    fn link_delay(&self, to: NodeId) -> Option<Duration> {
        let delays = &self.leadership.delays;
        let proven = delays.proven(to, self.context.request_timeout());
        mutant!(self.context.config.mutants, ChanceLossMovesLeader,
            when proven != delays.typical(to) => return delays.typical(to));
        proven
    }

    pub(super) fn action(&self, at: Moment<'_>, reason: Reason, view: &View) -> Option<Action> {
        let (successors, Leadership { term, transferee, .. }) = (view.successors(), &self.leadership);
        let has_failed = transferee.is_some();
        mutant!(self.context.config.mutants, FailedHandoverIsRepeated, when has_failed => let has_failed = false);
        // A transfer must end within an election timeout.
        let would_time_out = reason == Reason::StalledReplication || self.very_slow_round_trip(at).is_some();
        let is_hopeless = has_failed || would_time_out || successors.is_subset(&view.unreached);
        // A leader that is only short of space still serves well.
        let holds_back = view.voters[&view.leader].condition != Condition::ShortOfSpace || self.has_been_slow(at.now);
        let random = RandomPurpose::Successor.number(self.context.env.seed ^ term.0);
        if is_hopeless
            && holds_back
            && view.could_commit()
            && let Some(to) =
                view.electable(&successors, random).or_else(|| view.electable(&view.improvements(), random))
        {
            return Some(Action::StepDown(to));
        }
        let is_unfit = |id| !successors.contains(&id) || view.unreached.contains(&id);
        let choose =
            |avoided| transfer::successor(at.raft, at.contacts, at.now, |id| is_unfit(id) || Some(id) == avoided);
        choose(*transferee).or_else(|| choose(None)).map(Action::Transfer)
    }
}
