//! Checks that a linearizable read is confirmed by a round trip between members that begins after its call.
//!
//! A read that lacks this round trip returns stale data only if another leader has been elected meanwhile, which few runs
//! achieve. The missing messages show the same bug in most runs. They are reported only at the end of a run without another
//! violation, because a stale response is the clearer report.

use std::collections::BTreeMap;

use crate::history::{Range, Request};
use crate::ids::*;
use crate::violation::{Related, Verdict, Violation};

/// The name of this check. Disabling the check of linearizability disables it too.
pub const NAME: &str = "read-quorum";

/// The state of the check.
#[derive(Clone, Debug, Default)]
pub(crate) struct ReadQuorum {
    /// When each member last sent a message to a peer.
    last_sent_nanos: BTreeMap<MemberId, u64>,
    /// The first read that no quorum has confirmed.
    unconfirmed: Option<(Moment, OpId)>,
}

impl ReadQuorum {
    pub fn sent(&mut self, member: MemberId, now_nanos: u64) {
        self.last_sent_nanos.insert(member, now_nanos);
    }

    /// Returns whether the rule covers this request. It covers none if the test environment does not report messages.
    pub fn covers(&self, request: &Request) -> bool {
        let is_current = |range: &Range| !range.serializable && range.revision.0 <= 0;
        !self.last_sent_nanos.is_empty() && matches!(request, Request::Range(range) if is_current(range))
    }

    /// Records a read that has succeeded in a cluster whose quorum has at least two members.
    pub fn succeeded(&mut self, at: Moment, op: OpId, called: Moment) {
        let senders = self.last_sent_nanos.values().filter(|sent| called.nanos <= **sent).count();
        if senders < 2 {
            self.unconfirmed.get_or_insert((at, op));
        }
    }

    pub fn finish(&self) -> Verdict {
        let Some((at, op)) = self.unconfirmed else { return Ok(()) };
        let message =
            format!("the linearizable read {op} succeeded, but no quorum has exchanged messages since its call");
        Err(Violation::new(NAME, at, message).with([Related::Op(op)]))
    }
}
