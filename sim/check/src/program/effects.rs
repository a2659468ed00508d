//! Finds the revision that each write of the program created.
//!
//! A response names its revision. A write without a response is matched with a revision that no response accounts for
//! and that has exactly the changes that the write would make. If different writes would make them, none is matched, so
//! that no finding rests on a guess.

use std::collections::{BTreeMap, BTreeSet};

use super::history::*;
use crate::history::*;
use crate::ids::*;
use crate::model::Write;

/// The index of the call that created each revision, where that is known.
pub(super) type Effects = BTreeMap<Revision, usize>;

/// Returns whether a response shows that the call changed a key.
pub(super) fn wrote(body: &Body) -> bool {
    match body {
        Body::Put(_) => true,
        Body::DeleteRange(reply) => 0 < reply.deleted,
        Body::Txn(reply) => reply.wrote(),
        _ => false,
    }
}

/// Returns whether the member's response shows that the call changed a key.
pub fn has_written(call: &Call) -> bool {
    call.response.as_ref().and_then(|response| response.body.as_ref()).is_some_and(wrote)
}

pub(super) fn applied(history: &History) -> Effects {
    let model = history.store.model();
    let mut effects = Effects::new();
    let mut unknown = BTreeSet::new();
    for (index, call) in history.calls.iter().enumerate() {
        match (&call.response, call.request()) {
            (Some(Response { revision, body: Some(body), .. }), _) if wrote(body) => {
                effects
                    .extend((Revision::FIRST < *revision && *revision <= model.head()).then_some((*revision, index)));
            }
            (None, Some(request)) if request.may_write() && !call.is_rejected => _ = unknown.insert(index),
            _ => {}
        }
    }
    for revision in (2..=model.head().0).map(Revision) {
        let writes = model.writes(revision);
        let may_have_expired = |write: &Write| {
            write.live.is_none()
                && model.get(&write.key, revision.prev()).is_some_and(|(_, it)| it.lease != LeaseId::NONE)
        };
        if effects.contains_key(&revision) || writes.iter().all(may_have_expired) {
            continue;
        }
        let fits = |index: &&usize| {
            let call = &history.calls[**index];
            call.sent.nanos <= history.store.time_of(revision)
                && call.keys().iter().any(|keys| keys.contains(&writes[0].key))
                && (call.request().and_then(|request| model.evaluate(revision.prev(), request, None)))
                    .is_some_and(|effect| effect.writes == writes)
        };
        let candidates: Vec<usize> = unknown.iter().filter(fits).copied().collect();
        let (Some(first), Some(last)) = (candidates.first(), candidates.last()) else { continue };
        // Retries are interchangeable, unless the program began another operation or took a role between them.
        let process = history.calls[*first].process;
        let between = history.calls[*first].sent..history.calls[*last].sent;
        let separates = |it: &Statement| {
            it.process == process
                && between.contains(&it.at)
                && matches!(it.assertion, Assertion::Once { .. } | Assertion::ActsAs { .. })
        };
        if candidates.iter().all(|it| history.calls[*it].process == process)
            && !history.statements.iter().any(separates)
        {
            unknown.remove(last);
            effects.insert(revision, *last);
        }
    }
    effects
}
