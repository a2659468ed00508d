//! Passes the excuses that the test environment knows to the checkers that need them, and collects their counts.

use super::Checkers;
use crate::excuses::{Cause, Excuses, ONGOING, Scope, Tally};
use crate::ids::*;
use crate::rejections::Condition;

impl Checkers {
    /// Records an excuse that lasts until `until_nanos`, which may be [`ONGOING`].
    pub fn excuse(&mut self, cause: Cause, scope: Scope, until_nanos: u64) {
        self.holders(cause).for_each(|excuses| excuses.grant(cause, scope, until_nanos));
    }

    /// Ends an excuse.
    pub fn end_excuse(&mut self, cause: Cause, scope: Scope, now_nanos: u64) {
        self.holders(cause).for_each(|excuses| excuses.end(cause, scope, now_nanos));
    }

    /// Returns the excuses for a check outside the suite.
    pub fn excuses(&mut self) -> &mut Excuses {
        &mut self.excuses
    }

    /// Returns how many observations each rule has judged and excused.
    pub fn tally(&self) -> Tally {
        let mut all = self.excuses.clone();
        let others = [&self.watches.excuses, &self.leases.excuses, &self.access.excuses, &self.locks.writes.excuses];
        others.into_iter().chain(self.rejections.as_ref().map(|it| &it.excuses)).for_each(|it| all.absorb(it));
        all.tally().clone()
    }

    /// From now on, [`Observation::Disturbed`](crate::Observation::Disturbed) explains no error. The caller must instead
    /// excuse the members that each fault affects, with [`Cause::Fault`].
    pub fn scope_faults(&mut self) {
        self.rejections.iter_mut().for_each(|rejections| rejections.has_scoped_faults = true);
    }

    /// From now on, a client's request to revoke a lease does not excuse it from expiring. The caller must report every
    /// applied revocation with [`LeaseRevoked`](crate::observation::Cause::LeaseRevoked).
    pub fn track_revocations(&mut self) {
        self.leases.tracks_revocations = true;
    }

    /// Requires that tokens expire this long after their login, even if they are in use.
    pub fn expire_tokens_after(&mut self, nanos: u64) {
        self.access.expire_tokens_after(nanos);
    }

    /// Returns the user's current password, if that has replaced `password`.
    pub fn replacement_of_password(&self, user: &str, password: &str) -> Option<&str> {
        self.access.replacement_of(user, password)
    }

    /// Announces that the wall clocks of two members may differ by this much more.
    pub fn add_clock_error(&mut self, nanos: u64) {
        self.access.add_clock_error(nanos);
    }

    /// Announces that a member runs an older build of the server, for the rest of the run.
    pub fn note_older_build(&mut self) {
        self.excuse(Cause::OlderBuild, Scope::Cluster, ONGOING);
    }

    /// From now on, a lossy network explains a timeout only after [`Checkers::note_loss`].
    pub fn track_losses(&mut self) {
        self.end_excuse(Cause::MessageLoss, Scope::Cluster, 0);
    }

    /// Announces the loss of a message that Raft does not resend at its next heartbeat.
    pub fn note_loss(&mut self, now_nanos: u64) {
        self.excuse(Cause::MessageLoss, Scope::Cluster, now_nanos);
    }

    /// Announces that a member has lost power. Its clients do not learn of that until they send something.
    pub fn note_power_loss(&mut self) {
        self.watches.has_power_loss = true;
    }

    pub(super) fn note_condition(&mut self, at: Moment, member: MemberId, condition: Condition, holds: bool) {
        let Some(cause) = condition.excuse() else { return };
        self.holders(cause).for_each(|excuses| excuses.set(cause, member.into(), holds, at.nanos));
    }

    fn holders(&mut self, cause: Cause) -> impl Iterator<Item = &mut Excuses> {
        // Only the watch checker knows when a stream has ended, and its excuse can be discarded.
        let others = [&mut self.excuses, &mut self.access.excuses].into_iter();
        let others = others.chain(self.rejections.as_mut().map(|rejections| &mut rejections.excuses));
        others.filter(move |_| cause != Cause::SlowReader).chain([&mut self.watches.excuses])
    }
}
