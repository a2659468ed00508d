//! Makes a leader hand over when it serves badly and another voter would do several times better.
//!
//! The leader watches for a [`Reason`], [surveys](survey) the other voters, and lets the [rule] compare them. It then transfers its
//! leadership. If that cannot succeed or has failed, it steps down, provided that another quorum could commit.
//!
//! Before it hands over for slow links, it [drains](drain) them and measures them again, so that its own [load] moves no leader.
//! Slowness that all members share moves none either, and neither does a follower that keeps restarting.

mod appointment;
mod decision;
mod delays;
mod drain;
mod lag;
mod load;
mod reason;
mod rule;
mod stall;
mod survey;
mod unserved;

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_proto::peer::ask::Question;
use evenkeel_proto::peer::{Appointment, PendingProposal};
use evenkeel_raft::message::{Body, Message};
use evenkeel_raft::ready::Role;
use evenkeel_raft::{Candidacy, Index, NodeId, Raft, Term, mutant};

use self::delays::Delays;
pub(super) use self::reason::SLOW_FOR;
use self::reason::{Reason, Slowness};
use self::rule::FACTOR;
use self::stall::Stall;
use self::survey::{Reports, Survey};
use self::unserved::Unserved;
use crate::consensus::Consensus;
use crate::leader::fitness;
use crate::member::Context;
use crate::member::space::FreeSpace;
use crate::peers::contacts::Contacts;
use crate::peers::rpcs::{self, PeerRpcs};
use crate::peers::snapshot::send::Transfers;
use crate::pipeline::Parts;

/// The time between two attempts of a leader that fails.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// A failed transfer is forgotten after this long without an attempt. On a lossy link, the reasons come and go.
const EPISODE_GAP: Duration = Duration::from_secs(60);

/// What the driver does about its leadership.
pub(super) enum Action {
    Transfer(NodeId),
    StepDown(NodeId),
}

/// What the leader knows at one tick.
#[derive(Clone, Copy)]
pub(super) struct Moment<'a> {
    pub raft: &'a Raft,
    pub contacts: &'a Contacts,
    pub now: Duration,
    /// How long WAL writes take, and how long a pending one has waited.
    pub disk_delay: Duration,
    pub disk_wait: Duration,
}

#[derive(Default)]
enum Phase {
    #[default]
    Watching,
    /// If `may_repeat` holds, a second survey may follow, for the voters that have not responded or seem dead.
    Surveying { reason: Reason, survey: Survey, may_repeat: bool },
    /// Proposals are held back until the followers have stored the `backlog`, and then until they have responded once more.
    /// The log may still grow, because the leader's own small entries are never held back.
    Draining { backlog: Option<Index>, until: Duration },
    /// That last response is awaited without holding proposals back.
    Rechecking,
}

/// The state of one term as the leader.
#[derive(Default)]
struct Leadership {
    term: Term,
    phase: Phase,
    stall: Stall,
    delays: Delays,
    unserved: Unserved,
    surveys: usize,
    reports: Reports,
    /// The voters with a direct link when the survey began, if it measures the links for the first time.
    linked_before: Option<BTreeSet<NodeId>>,
    slowness: Option<Slowness>,
    /// Since when some follower has been unserved throughout.
    unserved_since: Option<Duration>,
    has_logged_staying: bool,
    /// Until then, slow links are put down to this leader's own load, unless that is light.
    overloaded_until: Duration,
    /// The length of the last such period.
    overload_interval: Duration,
    /// The reason of the last attempt, and when the next may begin unless it has a worse one.
    retry: Option<(Reason, Duration)>,
    /// The target of the last transfer, which has failed if this member still leads.
    transferee: Option<NodeId>,
    /// The longest wait when this member took over, if an operator has chosen it, and until when that is measured.
    accepted: Option<(Duration, Duration)>,
}

pub(super) struct Handover {
    context: Arc<Context>,
    consensus: Arc<Consensus>,
    peer_rpcs: Arc<PeerRpcs>,
    transfers: Arc<Transfers>,
    leadership: Leadership,
    /// The last announcement that this member may be about to lead, and when it arrived.
    appointment: Option<(Appointment, Duration)>,
    /// As a follower: the IDs of the pending proposals, and when to look at them again.
    pending: (Option<RangeInclusive<u64>>, Duration),
}

impl Handover {
    pub(super) fn new(parts: &Parts<'_>, transfers: &Arc<Transfers>) -> Handover {
        Handover {
            context: parts.context.clone(),
            consensus: parts.consensus.clone(),
            peer_rpcs: parts.peer_rpcs.clone(),
            transfers: transfers.clone(),
            leadership: Leadership::default(),
            appointment: None,
            pending: (None, Duration::ZERO),
        }
    }

    /// Called when this member's role changes. `term` is the one in which it now leads.
    pub(super) fn begin(&mut self, term: Option<Term>) {
        let Some(term) = term else { return self.leadership = Leadership::default() };
        let appointment = self.take_appointment(term);
        let grace_period = appointment.as_ref().map(lag::grace_period);
        mutant!(self.context.config.mutants, LateEntriesMoveLeaderAgain,
            when grace_period.is_some() => let grace_period = None);
        let appointment = appointment.unwrap_or_default();
        let accepted = appointment.is_requested.then(|| (Duration::ZERO, self.context.now() + SLOW_FOR / 2));
        let unserved = Unserved::new(appointment.unserved.into_iter().map(NodeId), grace_period);
        self.leadership = Leadership { term, accepted, unserved, ..Leadership::default() };
    }

    pub(super) fn sent(&mut self, to: NodeId, message: &Message) {
        match (&message.body, &mut self.leadership.slowness) {
            (Body::Heartbeat { round, .. }, _) => {
                self.leadership.delays.sent_heartbeat(to, *round, || self.context.now())
            }
            (Body::AppendRequest { entries, .. }, Some(slowness)) => slowness.load.sent(to, entries),
            _ => {}
        }
    }

    pub(super) fn received(&mut self, from: NodeId, message: &Message, now: Duration) {
        match message.body {
            _ if message.term != self.leadership.term => {}
            Body::HeartbeatResponse { round } => self.leadership.delays.received_response(from, round, now),
            Body::Propose { ref data } => self.leadership.unserved.received_proposal(from, data.len() as u64),
            _ => {}
        }
    }

    pub(super) fn received_pending(&mut self, from: NodeId, pending: PendingProposal) {
        self.leadership.unserved.received_pending(from, pending);
    }

    /// Whether proposals must wait.
    pub(super) fn is_draining(&self) -> bool {
        matches!(self.leadership.phase, Phase::Draining { .. })
    }

    /// A member that would hand over at once avoids campaigning.
    pub(super) fn candidacy(&self, raft: &Raft) -> Candidacy {
        match self.context.space.room() {
            _ if raft.configuration().voters.len() == 1 => Candidacy::Willing,
            FreeSpace::None => Candidacy::Unable,
            FreeSpace::Enough if !self.context.damage.withholds() => Candidacy::Willing,
            _ => Candidacy::Reluctant,
        }
    }

    pub(super) fn tick(&mut self, at: Moment<'_>) -> Option<Action> {
        if at.raft.soft_state().role != Role::Leader {
            self.report_pending_proposal(at);
            return None;
        }
        let Leadership { stall, unserved, .. } = &mut self.leadership;
        stall.tick(&self.context.config, at.raft, &self.transfers.take_advanced());
        unserved.tick(at.raft, |id| stall.snapshot(&self.context.config, at.raft, id));
        let is_member = |id: &NodeId| at.raft.progress().any(|(follower, _)| follower == *id);
        self.leadership.delays.tick(at.now, self.context.request_timeout(), is_member);
        self.measure_lags(at);
        let reason = self.reason(at).map(|reason| self.underlying_reason(at, reason));
        let is_over = reason.is_none() && self.leadership.retry.is_none_or(|(_, next)| next + EPISODE_GAP <= at.now);
        self.leadership.transferee.take_if(|_| is_over);
        let reason = reason.filter(|_| at.raft.transferring().is_none());
        match (std::mem::take(&mut self.leadership.phase), reason) {
            (Phase::Watching | Phase::Surveying { .. }, None) => {}
            (Phase::Watching, Some(reason)) if self.must_wait(at, reason) => {}
            (Phase::Surveying { reason: first, mut survey, may_repeat }, Some(reason))
                if self.is_answered_by(reason, first) =>
            {
                let Some(reports) = survey.take_reports() else {
                    self.leadership.phase = Phase::Surveying { reason: first, survey, may_repeat };
                    return None;
                };
                self.leadership.reports.extend(reports);
                return self.conclude(at, reason, may_repeat);
            }
            (Phase::Draining { backlog, until }, _) if reason.is_none_or(Reason::is_delay) => {
                return self.drain(at, backlog, until);
            }
            (Phase::Rechecking, _) if reason.is_none_or(Reason::is_delay) => return self.conclude_recheck(at),
            (_, reason) => {
                self.leadership.reports.clear();
                self.survey(at, reason?, true);
            }
        }
        None
    }

    /// Entries may take several times as long as heartbeats. A leader that may stay although it is slow does not measure them.
    fn measure_lags(&mut self, Moment { raft, now, .. }: Moment<'_>) {
        let config = &self.context.config;
        if !config.transfer_slow_leader {
            return;
        }
        let delay_max = fitness::delay_max(&self.context);
        let tolerated = (FACTOR * self.tolerated()).min(delay_max);
        let Leadership { unserved, delays, .. } = &mut self.leadership;
        let allowed = |id| tolerated.max(FACTOR * delays.latest(id).max(delays.typical(id)).unwrap_or_default());
        for (id, _) in raft.progress() {
            let is_silent = delays.responded(id).is_none_or(|responded| responded + allowed(id) < now);
            mutant!(config.mutants, BriefServiceEndsLag, when !is_silent => let is_silent = true);
            mutant!(config.mutants, FlappingFollowerMovesLeader, when is_silent => let is_silent = false);
            if is_silent {
                unserved.note_silence(id);
            }
        }
        unserved.measure_lags(raft, config.heartbeat_interval, allowed);
        let are_commits_late = unserved.measure_commits(raft, config.heartbeat_interval, delay_max);
        mutant!(config.mutants, GracePeriodHidesOutage, when are_commits_late => let are_commits_late = false);
        if are_commits_late {
            unserved.end_grace_period();
        }
    }

    /// Whether a survey that has begun for the reason `first` also serves for `reason`. Only one for a delay measures
    /// the links, without which every voter would look as slow as this leader.
    fn is_answered_by(&self, reason: Reason, first: Reason) -> bool {
        mutant!(self.context.config.mutants, SurveyWithoutLinksCounts, when reason.is_delay() && !first.is_delay() => return true);
        if reason.is_delay() { first.is_delay() } else { reason <= first }
    }

    fn must_wait(&self, at: Moment<'_>, reason: Reason) -> bool {
        let is_overloaded = at.now < self.leadership.overloaded_until && self.may_be_overloaded(at);
        let is_early =
            self.leadership.retry.is_some_and(|(last, next)| at.now < next && (reason <= last || reason.is_delay()));
        is_early || reason == Reason::SlowLinks && is_overloaded
    }

    /// A leader cannot know of proposals that do not reach it. Under steady load, the oldest one keeps changing as requests time out,
    /// so any that was pending an election timeout ago counts.
    fn report_pending_proposal(&mut self, at: Moment<'_>) {
        let state = at.raft.soft_state();
        let Some(leader) = state.leader.filter(|_| self.pending.1 <= at.now) else { return };
        let pending = self.consensus.waiters().pending_proposals(state.term);
        if let (Some((ids, bytes)), Some(before)) = (&pending, &self.pending.0) {
            let oldest = PendingProposal { request_id: *ids.start(), bytes: *bytes as u64 };
            let is_overdue = before.contains(&oldest.request_id);
            mutant!(self.context.config.mutants, BusyFollowerReportsNothing,
                when is_overdue && ids.start() != before.start() => let is_overdue = false);
            if is_overdue {
                rpcs::notify(&self.context, leader, Question::PendingProposal(oldest));
            }
        }
        self.pending = (pending.map(|(ids, _)| ids), at.now + self.context.config.election_timeout);
    }

    /// The other voters that are known to run. One that another member hears can vote, even if nothing from here reaches it.
    fn followers(&self, at: Moment<'_>) -> BTreeSet<NodeId> {
        let configuration = at.raft.configuration();
        let voters = configuration.voters.union(&configuration.outgoing).filter(|id| id.0 != self.context.ids.member);
        voters.copied().filter(|id| at.contacts.since(*id, at.now).is_some() || self.is_relayed(*id)).collect()
    }

    /// Whether a leader that cannot serve must ask the others which voters they reach. Without relaying, a voter that seems
    /// dead from here may complete their quorum.
    fn seeks_hidden_voter(&self, at: Moment<'_>, reason: Reason) -> bool {
        let followers = self.followers(at);
        let seems_dead = |id: &NodeId| id.0 != self.context.ids.member && !followers.contains(id);
        let seeks = Reason::FullDisk < reason && at.raft.configuration().voters.iter().any(seems_dead);
        mutant!(self.context.config.mutants, StalledLeaderSeeksNoVoter, when seeks => return false);
        seeks
    }

    /// The other voters that respond to heartbeats, however slowly.
    fn responders(&self, at: Moment<'_>) -> BTreeSet<NodeId> {
        let is_recent = |responded| at.now < responded + self.context.request_timeout();
        let voters = at.raft.configuration().voters.iter().copied();
        voters.filter(|id| self.leadership.delays.responded(*id).is_some_and(is_recent)).collect()
    }

    /// The responders that this leader reaches without a relay.
    fn linked(&self, at: Moment<'_>) -> BTreeSet<NodeId> {
        let mut linked = self.responders(at);
        linked.retain(|id| !self.is_relayed(*id));
        linked
    }

    fn is_relayed(&self, id: NodeId) -> bool {
        self.context.links().is_some_and(|links| links.routes().contains_key(&id))
    }

    /// The voters whose links have come back during the survey, so that either end may have measured the fault.
    fn returned_links(&self, at: Moment<'_>) -> BTreeSet<NodeId> {
        let Some(before) = &self.leadership.linked_before else { return BTreeSet::new() };
        let returned = &self.linked(at) - before;
        mutant!(self.context.config.mutants, StaleSurveyCounts, when !returned.is_empty() => return BTreeSet::new());
        returned
    }

    fn survey(&mut self, at: Moment<'_>, reason: Reason, is_first: bool) {
        self.leadership.linked_before = (is_first && reason.is_delay()).then(|| self.linked(at));
        let context = &self.context;
        let mut voters = if reason.is_delay() { self.responders(at) } else { self.followers(at) };
        let seeks_hidden_voter = !is_first && self.seeks_hidden_voter(at, reason);
        voters.retain(|id| seeks_hidden_voter || !self.leadership.reports.contains_key(id));
        // Heartbeats keep a leader in place over links whose round trips exceed the usual timeout.
        let may_repeat = is_first && !reason.is_delay();
        // The first attempt does not wait for measurements over such links, because a guess may be enough.
        let is_patient = reason.is_delay() || seeks_hidden_voter && self.leadership.retry.is_some();
        let round_trips = 2 * self.very_slow_round_trip(at).unwrap_or_default();
        mutant!(context.config.mutants, VerySlowSurveyIsShort,
            when is_patient && context.request_timeout() < round_trips => let round_trips = Duration::ZERO);
        let timeout = match is_patient {
            true => context.request_timeout().max(round_trips) + 2 * fitness::delay_max(context),
            false if may_repeat => context.config.election_timeout,
            false => context.request_timeout(),
        };
        // The voters try to reach one unserved follower. Later surveys name the others, because it may be at fault itself.
        let unserved = Vec::from_iter(voters.iter().filter(|id| self.leadership.unserved.is_suspect(**id)));
        let unserved = self.leadership.surveys.checked_rem(unserved.len()).map_or(0, |place| unserved[place].0);
        self.leadership.surveys += 1;
        let links = (reason.is_delay() || seeks_hidden_voter, unserved);
        let survey = Survey::begin((context.clone(), self.peer_rpcs.clone()), voters, links, timeout);
        self.leadership.phase = Phase::Surveying { reason, survey, may_repeat };
    }

    /// Whether a follower's link is at fault. One that waits for its own disk is no better off under another leader.
    fn is_unserved(&self, id: NodeId) -> bool {
        let Leadership { reports, unserved, .. } = &self.leadership;
        let Some(report) = reports.get(&id).filter(|it| it.is_synced && it.has_space) else { return false };
        let is_late = unserved.lag(id).is_some_and(|lag| !survey::explains_lag(report, lag));
        mutant!(self.context.config.mutants, LateEntriesKeepLeader, when is_late => let is_late = false);
        // Any follower that is slow or far away stores nothing for a moment.
        let ticks = (SLOW_FOR / 2).div_duration_f32(self.context.config.heartbeat_interval) as u32;
        let is_starved = unserved.loses_messages(id, ticks.max(1));
        mutant!(self.context.config.mutants, BriefStarvationCounts,
            when !is_starved && unserved.loses_messages(id, 1) => let is_starved = true);
        is_late || is_starved
    }

    fn conclude(&mut self, at: Moment<'_>, reason: Reason, may_repeat: bool) -> Option<Action> {
        let has_unserved = self.leadership.reports.keys().any(|id| self.is_unserved(*id));
        tracing::debug!(?reason, has_unserved, reports = self.leadership.reports.len(), "surveyed the other voters");
        self.leadership.unserved_since.take_if(|_| reason == Reason::UnservedFollower && !has_unserved);
        let reason = if reason == Reason::UnservedFollower && !has_unserved { Reason::SlowLinks } else { reason };
        let has_silent_voter = self.followers(at).iter().any(|id| !self.leadership.reports.contains_key(id));
        // The fault that drops the entries may drop the survey too. A leader that can still serve does not act on a guess.
        let assumes = !may_repeat && Reason::FullDisk < reason;
        mutant!(self.context.config.mutants, StalledLeaderAwaitsReports, when assumes && has_silent_voter =>
            let assumes = false);
        let view = self.view(at, reason, assumes);
        let is_allowed =
            reason != Reason::SlowLinks || self.context.config.transfer_slow_leader && self.has_been_slow(at.now);
        let action = self.action(at, reason, &view).filter(|_| is_allowed);
        // After a failed transfer, the missing report may be all that keeps this leader from stepping down.
        let transfers_again = matches!(action, Some(Action::Transfer(_))) && self.leadership.transferee.is_some();
        mutant!(self.context.config.mutants, FailedTransferIgnoresSlowVoter,
            when transfers_again && may_repeat && has_silent_voter => let transfers_again = false);
        let lacks_reports = has_silent_voter || self.seeks_hidden_voter(at, reason);
        if (action.is_none() || transfers_again) && may_repeat && lacks_reports {
            self.survey(at, reason, false);
            return None;
        }
        if action.is_some()
            && let returned = self.returned_links(at)
            && !returned.is_empty()
        {
            returned.into_iter().for_each(|id| self.leadership.delays.begin_period_of(id));
            self.leadership.reports.clear();
            self.survey(at, reason, false);
            return None;
        }
        self.leadership.retry = Some((reason, at.now + self.retry_interval(reason)));
        if action.is_none() && !std::mem::replace(&mut self.leadership.has_logged_staying, true) {
            let label = reason.texts().0;
            let waits = view.longest_waits();
            let tolerated = view.tolerated;
            tracing::info!(
                reason = label,
                ?waits,
                ?tolerated,
                "staying as leader: no other voter would do much better"
            );
        }
        // A stall says nothing about the links, and may be a symptom of their slowness.
        if action.is_none() && reason != Reason::StalledReplication {
            self.leadership.slowness = None;
        }
        // Before a transfer that has failed, the links were found to be at fault.
        let is_in_doubt = reason == Reason::SlowLinks && self.leadership.transferee.is_none();
        if action.is_some()
            && is_in_doubt
            && let Some(phase) = self.begin_recheck(at, view)
        {
            self.leadership.phase = phase;
            return None;
        }
        action.inspect(|action| self.announce(reason, action))
    }

    fn retry_interval(&self, reason: Reason) -> Duration {
        let config = &self.context.config;
        mutant!(config.mutants, CorruptLeaderRetriesLate, when reason == Reason::CorruptData => return RETRY_INTERVAL);
        match reason {
            // This leader serves nobody, so it tries again as soon as the transfer has timed out.
            Reason::CorruptData | Reason::StalledDisk => RETRY_INTERVAL.min(2 * config.election_timeout),
            _ => RETRY_INTERVAL,
        }
    }

    fn announce(&mut self, reason: Reason, action: &Action) {
        let (label, text) = reason.texts();
        self.context.metrics.leader_handovers.with_label_values(&[label]).inc();
        if let (Reason::UnservedFollower, Action::Transfer(to) | Action::StepDown(to)) = (reason, action) {
            self.appoint(*to, false);
        }
        if let (Reason::UnservedFollower, Action::StepDown(to)) = (reason, action) {
            self.appoint_other_voters(*to);
        }
        if reason == Reason::StalledReplication {
            *self.consensus.stepped_down.lock().expect("not poisoned") = Some(self.context.now());
        }
        match *action {
            Action::Transfer(to) => {
                self.leadership.transferee = Some(to);
                tracing::warn!(%to, reason = label, "transferring leadership: {text}");
            }
            Action::StepDown(to) => tracing::error!(%to, reason = label, "stepping down as leader: {text}"),
        }
    }
}
