//! Compares the responses of a watch with the writes in the reference model.

use bytes::Bytes;

use super::{PendingCheck, Watch, fail};
use crate::history::*;
use crate::ids::*;
use crate::linearizable::{Cover, Linearizable};
use crate::model::{Model, Write};
use crate::violation::{OrNone, Related, Verdict};

impl Watch {
    /// Describes a response that delivered all matching events from `next` to `upto`.
    pub(super) fn cover(&self, upto: Revision) -> Cover {
        Cover { keys: self.request.keys.clone(), filters: self.request.filters, from: self.next, upto }
    }

    /// Returns the writes in `from..=upto` that match the watch's range and filters.
    fn wanted<'a>(
        &'a self,
        model: &'a Model,
        from: Revision,
        upto: Revision,
    ) -> impl Iterator<Item = (Revision, &'a Write)> {
        let cover = self.cover(upto);
        let revisions = (from.max(model.oldest().next()).0..=upto.0).map(Revision);
        revisions
            .flat_map(|revision| model.writes(revision).iter().map(move |write| (revision, write)))
            .filter(move |(_, write)| cover.wants(write))
    }

    pub(super) fn check(&mut self, at: Moment, key: WatchKey, claim: &PendingCheck, truth: &Linearizable) -> Verdict {
        let upto = claim.revision();
        let received = match claim {
            PendingCheck::Events(events) => &events[..],
            PendingCheck::Bookmark(_) => &[],
        };
        let mut received = received.iter();
        for (revision, write) in self.wanted(truth.model(), self.checked, upto) {
            let Some(event) = received.next() else {
                let message = match claim {
                    PendingCheck::Bookmark(_) => format!(
                        "received a progress notification for {upto}, but it had not received {:?} at {revision}",
                        write.key
                    ),
                    PendingCheck::Events(_) => {
                        format!("missed {:?} at {revision} in a response that covers revisions up to {upto}", write.key)
                    }
                };
                return Err(fail(at, key, message).with([Related::Revision(revision)]));
            };
            if (revision, &write.key) != (event.kv.modified, &event.kv.key) {
                let message = format!(
                    "received {:?} at {}, but {:?} at {revision} was next",
                    event.kv.key, event.kv.modified, write.key
                );
                return Err(fail(at, key, message).with([Related::Revision(revision)]));
            }
            self.check_event(at, key, revision, write, event, truth)?;
        }
        if let Some(event) = received.next() {
            let message =
                format!("received {:?} at {}, but no such event was expected", event.kv.key, event.kv.modified);
            return Err(fail(at, key, message).with([Related::Revision(event.kv.modified)]));
        }
        self.checked = upto.next();
        Ok(())
    }

    fn check_event(
        &self,
        at: Moment,
        watch: WatchKey,
        revision: Revision,
        write: &Write,
        event: &Event,
        truth: &Linearizable,
    ) -> Verdict {
        let kv = match &write.live {
            Some(live) => live.row(&write.key, revision),
            None => KeyValue { key: write.key.clone(), modified: revision, ..KeyValue::default() },
        };
        if event.deleted != write.live.is_none() || event.kv != kv {
            let message = format!("received {:?} (deleted: {}) instead of {kv:?}", event.kv, event.deleted);
            return Err(fail(at, watch, message).with([Related::Revision(revision)]));
        }
        let before = truth.model().get(&write.key, revision.prev());
        let prev = before.map(|(modified, live)| live.row(&write.key, modified));
        let right = match (&event.prev_kv, &prev) {
            (None, _) if !self.request.prev_kv => true,
            // The server omits `prev_kv` if the previous revision has been compacted.
            (None, Some(_)) => revision.prev() < truth.possibly_compacted(),
            (got, prev) => self.request.prev_kv && got == prev,
        };
        if right {
            return Ok(());
        }
        let got = OrNone(event.prev_kv.as_ref());
        let expected = OrNone(prev.filter(|_| self.request.prev_kv));
        let message = format!("received {:?} at {revision} with prev_kv {got:?} instead of {expected:?}", write.key);
        Err(fail(at, watch, message).with([Related::Revision(revision)]))
    }

    /// Returns the first matching write that is due but has not been delivered.
    pub(super) fn first_missing(
        &self,
        truth: &Linearizable,
        due: impl Fn(Revision) -> bool,
    ) -> Option<(Revision, Bytes)> {
        let model = truth.model();
        let mut missing = self.wanted(model, self.next, model.head());
        missing.find(|(revision, _)| due(*revision)).map(|(revision, write)| (revision, write.key.clone()))
    }
}
