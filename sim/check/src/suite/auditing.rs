//! Passes the audit records and the acknowledged changes to the check of the audit logs.

use super::Checkers;
use crate::history::*;
use crate::ids::*;
use crate::{audit, excuses};

impl Checkers {
    /// Enables the check of the audit logs. The caller must announce all of their records.
    pub fn check_audit_logs(&mut self) {
        self.audit.get_or_insert_default();
    }

    /// Announces that a member has written a change to its audit log.
    pub fn note_audited(&mut self, change: audit::Change) {
        if let Some(audit) = &mut self.audit {
            audit.recorded(change);
        }
    }

    pub(super) fn require_audit_record(&mut self, at: Moment, op: OpId, outcome: &Outcome) {
        let response = if let Outcome::Ok(header, body) = outcome { Some((header.revision, body)) } else { None };
        let Some(change) = self.audit.as_mut().and_then(|audit| audit.returned(op, response)) else { return };
        let called = self.calls.get(&op).map_or(0, |call| call.at.nanos);
        let excuse = self.excuses.find(&[excuses::Cause::OlderBuild], excuses::Scope::Cluster, called);
        if self.excuses.judges(audit::NAME, excuse) {
            self.consult(audit::NAME, |all| all.audit.as_mut().map_or(Ok(()), |audit| audit.take(at, op, change)));
        }
    }
}
