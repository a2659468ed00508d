//! Checks the keys that `LeaseTimeToLive` lists and the leases that `LeaseLeases` lists. Each list is queued until the
//! reference model reaches its revision.

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;

use crate::ids::*;
use crate::model::Model;

/// The keys that a `LeaseTimeToLive` response listed.
#[derive(Clone, Debug)]
pub(super) struct Keys {
    pub lease: LeaseId,
    pub keys: Vec<Bytes>,
    /// The lowest revision at which the list may have been read.
    pub low: Revision,
    /// The highest such revision, or `None` if there is no upper bound.
    pub high: Option<Revision>,
}

impl Keys {
    fn upto(&self, model: &Model) -> Revision {
        self.high.unwrap_or(model.head())
    }

    /// Describes the violation if the lease did not have exactly these keys at any possible revision.
    fn wrong(&self, model: &Model) -> Option<(LeaseId, String)> {
        let low = self.low;
        let high = self.upto(model);
        if low < model.oldest() {
            return None; // The model has discarded these revisions, so the list cannot be checked.
        }
        let mut revisions = (low.0..=high.0).rev().map(Revision);
        let right = revisions.any(|revision| model.attached(self.lease, revision).eq(self.keys.iter()));
        let message = || {
            format!(
                "was reported with the keys {:?}, \
                 but it did not have exactly these keys at any revision in {low}..={high}",
                self.keys
            )
        };
        (!right).then(|| (self.lease, message()))
    }
}

/// The leases that a `LeaseLeases` response listed, and its revision.
#[derive(Clone, Debug)]
pub(super) struct All {
    pub leases: BTreeSet<LeaseId>,
    pub revision: Revision,
}

impl All {
    /// Describes the violation if a lease has keys at this revision but is not listed.
    fn wrong(&self, model: &Model) -> Option<(LeaseId, String)> {
        if self.revision < model.oldest() {
            return None;
        }
        let missing = model.attached_leases(self.revision).find(|lease| !self.leases.contains(lease))?;
        Some((missing, format!("has keys at {}, but LeaseLeases omits it at that revision", self.revision)))
    }
}

/// Lists that are waiting for the reference model.
#[derive(Clone, Debug, Default)]
pub(super) struct Lists {
    pub keys: VecDeque<Keys>,
    pub all: VecDeque<All>,
}

impl Lists {
    /// Checks the lists whose revisions the model has reached, and returns the first violation. `end` means that the
    /// run is over and the model will not advance any further.
    pub fn settle(&mut self, model: &Model, end: bool) -> Option<(LeaseId, String)> {
        while let Some(keys) = self.keys.front()
            && (end || keys.high.is_some_and(|high| high <= model.head()))
        {
            let wrong = keys.wrong(model);
            self.keys.pop_front();
            if wrong.is_some() {
                return wrong;
            }
        }
        while let Some(all) = self.all.front()
            && all.revision <= model.head()
        {
            let wrong = all.wrong(model);
            self.all.pop_front();
            if wrong.is_some() {
                return wrong;
            }
        }
        None
    }
}
