//! Checks compactions. A compaction creates no revision, so the rules use the interval from its call to its return.
//!
//! If a linearizable read at revision `r` succeeds, no compaction above `r` may have *returned* before the read was
//! called. If a read at `r` is rejected as compacted, some compaction above `r` must have been *called* before the
//! rejection arrived.

use std::collections::BTreeMap;

use super::{Done, Linearizable, Op, fail, impossible};
use crate::history::*;
use crate::ids::*;
use crate::violation::{Related, Verdict};

/// The compactions that may have happened and the newest one that certainly has.
#[derive(Clone, Debug, Default)]
pub(super) struct Compactions {
    called: BTreeMap<Revision, u32>,
    returned: Revision,
}

impl Compactions {
    pub fn called(&mut self, revision: Revision) {
        *self.called.entry(revision).or_default() += 1;
    }

    pub fn returned(&mut self, revision: Revision) {
        self.returned = self.returned.max(revision);
        // Compactions to lower revisions no longer matter.
        self.called = self.called.split_off(&self.returned);
    }

    /// Records that a compaction was rejected and certainly did not happen.
    pub fn refused(&mut self, revision: Revision) {
        if let Some(count) = self.called.get_mut(&revision) {
            *count -= 1;
            if *count == 0 {
                self.called.remove(&revision);
            }
        }
    }

    /// Returns the revision below which the history has certainly been compacted.
    pub fn certain(&self) -> Revision {
        self.returned
    }

    /// Returns the revision below which the history may have been compacted.
    pub fn possible(&self) -> Revision {
        self.called.keys().next_back().copied().unwrap_or_default()
    }
}

impl Linearizable {
    /// Records an auto-compaction, and checks that `revision` is at least `age_nanos` old, as the member claims.
    pub fn compacting(&mut self, at: Moment, member: MemberId, revision: Revision, age_nanos: u64) -> Verdict {
        self.compactions.called(revision);
        let first = self.sightings.first(revision);
        // A fast clock overestimates the age.
        let least = u128::from(age_nanos) * 1_000_000 / u128::from(1_000_000 + self.fast_ppm);
        if 0 < least && self.model.oldest() < revision && u128::from(at.nanos) < u128::from(first.nanos) + least {
            let age = at.nanos.saturating_sub(first.nanos) / 1_000_000;
            let message = format!(
                "{member} compacts to {revision}, which is {age} ms old, but the retention period is {} ms",
                age_nanos / 1_000_000
            );
            return Err(fail(at, message).with([Related::Revision(revision), Related::Member(member)]));
        }
        Ok(())
    }

    pub(super) fn reads_above_compaction(&self, done: &Done) -> Verdict {
        let id = done.op.id;
        let floor = done.op.compacted;
        let oldest = match (&done.op.request, &done.body) {
            (Request::Range(range), _) => Some(range.revision),
            (Request::Txn(txn), Body::Txn(reply)) => txn.oldest_read(reply),
            _ => None,
        };
        let Some(revision) = oldest.filter(|revision| 0 < revision.0 && *revision < floor) else { return Ok(()) };
        let message =
            format!("{id} read at {revision}, but a compaction to {floor} had completed before the request was sent");
        Err(fail(done.returned, message).with([Related::Op(id)]))
    }

    pub(super) fn compact_answered(&mut self, done: &Done, wanted: Revision) -> Verdict {
        let id = done.op.id;
        let at = done.returned;
        if wanted <= done.op.compacted {
            let floor = done.op.compacted;
            let message = format!(
                "{id} compacted to {wanted}, but a compaction to {floor} had completed before the request was sent"
            );
            return Err(fail(at, message).with([Related::Op(id)]));
        }
        if done.revision < wanted {
            let message =
                format!("{id} compacted to {wanted}, but its response has the lower revision {}", done.revision);
            return Err(fail(at, message).with([Related::Op(id)]));
        }
        self.compactions.returned(wanted);
        Ok(())
    }

    pub(super) fn refused(&mut self, at: Moment, op: Op, refusal: Rejection) -> Verdict {
        let id = op.id;
        let serializable = op.request.is_serializable();
        let mut wanted: Vec<Revision> = Vec::new();
        op.request.visit_ranges(&mut |range| wanted.push(range.revision));
        wanted.retain(|revision| 0 < revision.0);
        if let Request::Compact { revision } = op.request {
            self.compactions.refused(revision);
            wanted.push(revision);
        }
        let low = wanted.iter().min().copied();
        let high = wanted.iter().max().copied();
        let possible = self.compactions.possible();
        let compact = matches!(op.request, Request::Compact { .. });
        match (refusal, low, high) {
            (Rejection::Compacted, None, _) => {
                return Err(fail(at, format!("{id} was rejected as compacted, but the request specifies no revision")));
            }
            (Rejection::Compacted, Some(low), _) if possible < low || (possible == low && !compact) => {
                let message = format!(
                    "{id} at {low} was rejected as compacted, but no compaction beyond that revision was requested"
                );
                return Err(fail(at, message).with([Related::Op(id)]));
            }
            (Rejection::FutureRevision, _, high) if !serializable || high.is_none() => {
                let head = op.floor.position.0;
                if high.is_none_or(|high| high <= head) {
                    let message =
                        format!("{id} was rejected as requesting a future revision, but {head} had already been seen");
                    return Err(fail(at, message).with([Related::Op(id)]));
                }
            }
            _ => {}
        }
        if let Some(revision) = self.spent.get(&id) {
            return Err(impossible(at, id, *revision));
        }
        if op.request.may_write() {
            self.refused.insert(id);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_keep_history_for_as_long_as_they_say() {
        let mut truth = Linearizable::new(10_000);
        truth.saw(Moment::new(1_000_000, 1), Revision(5), None);
        let mut compact = |nanos, revision| {
            truth
                .compacting(Moment::new(nanos, 2), MemberId(1), Revision(revision), 1_010_000)
                .map_err(|v| v.to_string())
        };
        assert_eq!((compact(2_000_000, 5), compact(2_000_000, 4)), (Ok(()), Ok(())));
        let refused = compact(1_999_999, 5).expect_err("too young");
        assert!(
            refused.contains("n1 compacts to r5, which is 0 ms old, but the retention period is 1 ms"),
            "{refused}"
        );
        assert!(compact(9_000_000, 6).is_err(), "nobody has seen that");
    }
}
