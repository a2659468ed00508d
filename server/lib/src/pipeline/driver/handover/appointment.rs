//! Tells the next leader which faults its predecessor has met, so that it does not hand over for the same ones.

use evenkeel_proto::peer::Appointment;
use evenkeel_proto::peer::ask::Question;
use evenkeel_raft::{NodeId, Term, mutant};

use super::{Handover, Leadership, SLOW_FOR};
use crate::peers::rpcs;

/// After a leader has stepped down, its appointments hold for so many election timeouts, because an election can take several terms.
const APPOINTMENT_TIMEOUTS: u32 = 10;

impl Handover {
    pub(super) fn take_appointment(&mut self, term: Term) -> Option<Appointment> {
        let (appointment, arrived) = self.appointment.take()?;
        let is_recent = self.context.since(arrived) < APPOINTMENT_TIMEOUTS * self.context.config.election_timeout;
        let holds = appointment.term == term.0 - 1 || is_recent && !appointment.is_requested;
        holds.then_some(appointment)
    }

    /// Tells the successor what it must put up with. `is_requested` means that an operator has chosen it.
    pub(in crate::pipeline::driver) fn appoint(&self, to: NodeId, is_requested: bool) {
        let unserved = self.leadership.unserved.all().filter(|id| self.is_passed_on(*id, is_requested));
        let unserved = unserved.map(|id| id.0).collect();
        let appointment = Appointment { term: self.leadership.term.0, is_requested, unserved };
        rpcs::notify(&self.context, to, Question::Appointment(appointment));
    }

    /// Whether the successor inherits a follower that seems unserved, and so never hands over for it before it has served it.
    fn is_passed_on(&self, id: NodeId, is_requested: bool) -> bool {
        let Leadership { unserved, unserved_since, .. } = &self.leadership;
        let is_inherited = !unserved.loses_messages(id, 1);
        if is_inherited {
            // An operator may return leadership to the member whose links are at fault, which must not inherit its own verdict.
            mutant!(self.context.config.mutants, UnservedFollowerIsHandedBack, when is_requested => return true);
            return !is_requested;
        }
        // A follower that is down, or behind for a moment, says nothing about the links.
        let has_lasted = unserved_since.is_some_and(|since| SLOW_FOR <= self.context.since(since));
        let is_confirmed = has_lasted && self.is_unserved(id);
        mutant!(self.context.config.mutants, BriefLagIsInherited, when !is_confirmed => return true);
        is_confirmed
    }

    /// Any voter may win the election after a leader steps down, so the others get the grace period for lags too.
    /// They inherit no unserved followers, because only the successor is known to reach those.
    pub(super) fn appoint_other_voters(&self, successor: NodeId) {
        let Leadership { term, reports, unserved, .. } = &self.leadership;
        if reports.keys().all(|id| unserved.lag(*id).is_none()) {
            return;
        }
        for id in reports.keys().filter(|id| **id != successor) {
            let appointment = Appointment { term: term.0, ..Appointment::default() };
            rpcs::notify(&self.context, *id, Question::Appointment(appointment));
        }
    }

    pub(in crate::pipeline::driver) fn appointed(&mut self, appointment: Appointment) {
        self.appointment = Some((appointment, self.context.now()));
    }
}
