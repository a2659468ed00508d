//! What each process has learned from its reads, and the warnings about reads: mixed pages and stale reads.

use bytes::Bytes;

use super::history::*;
use super::responses::Newest;
use super::words::{change, key};
use super::{Finding, MIXED_PAGES, STALE_READ};
use crate::history::*;
use crate::ids::*;

/// The number of later reads of a process among which the next page of a list is looked for.
const NEXT_PAGE_WITHIN: usize = 64;

/// A range request whose response the program received. It may be part of a transaction.
pub(super) struct Read<'a> {
    pub call: &'a Call,
    pub range: &'a Range,
    reply: &'a RangeReply,
    /// The revision whose content it returned.
    pub revision: Revision,
}

impl Read<'_> {
    fn is_in_key_order(&self) -> bool {
        self.range.sort_target == SortTarget::Key && self.range.sort_order != SortOrder::Descend
    }

    /// If this is a page of a list and more pages follow, returns its last key.
    fn page_end(&self) -> Option<&Bytes> {
        self.reply.kvs.last().filter(|_| self.reply.more && self.is_in_key_order()).map(|kv| &kv.key)
    }

    /// Returns whether the response shows the state of `key`, which includes that it does not exist.
    pub fn shows(&self, key: &Bytes) -> bool {
        self.range.keys.contains(key)
            && match self.page_end() {
                Some(last) => key <= last,
                None => !self.reply.more || self.reply.kvs.iter().any(|kv| kv.key == key),
            }
    }
}

/// The reads of each process that returned keys, in order.
pub(super) struct Knowledge<'a>(pub Vec<Vec<Read<'a>>>);

impl Knowledge<'_> {
    pub fn of(history: &History) -> Knowledge<'_> {
        let mut all: Vec<Vec<Read<'_>>> = history.processes.iter().map(|_| Vec::new()).collect();
        for call in &history.calls {
            let Some((_, Response { revision, body: Some(body), .. })) = call.received() else { continue };
            let mut ranges = Vec::new();
            match (call.request(), body) {
                (Some(Request::Range(range)), Body::Range(reply)) => ranges.push((range, reply)),
                (Some(Request::Txn(txn)), Body::Txn(reply)) => executed(txn, reply, &mut ranges),
                _ => {}
            }
            for (range, reply) in ranges.into_iter().filter(|(range, _)| !range.count_only) {
                let revision = if 0 < range.revision.0 { range.revision } else { *revision };
                all[call.process].push(Read { call, range, reply, revision });
            }
        }
        Knowledge(all)
    }
}

fn executed<'a>(txn: &'a Txn, reply: &'a TxnReply, ranges: &mut Vec<(&'a Range, &'a RangeReply)>) {
    for pair in if reply.succeeded { &txn.success } else { &txn.failure }.iter().zip(&reply.replies) {
        match pair {
            (TxnOp::Range(range), TxnOpReply::Range(reply)) => ranges.push((range, reply)),
            (TxnOp::Txn(txn), TxnOpReply::Txn(reply)) => executed(txn, reply, ranges),
            _ => {}
        }
    }
}

pub(super) fn warnings(history: &History, knowledge: &Knowledge<'_>) -> Vec<Finding> {
    let mut warnings = Vec::new();
    for (process, reads) in knowledge.0.iter().enumerate() {
        let newest = Newest::of(history.calls.iter().filter(|call| call.process == process));
        warnings.extend(reads.iter().find_map(|read| stale(history, read, &newest)));
        warnings.extend((0..reads.len()).find_map(|index| mixed_pages(history, &reads[index], &reads[index + 1..])));
    }
    warnings
}

fn mixed_pages(history: &History, page: &Read<'_>, later: &[Read<'_>]) -> Option<Finding> {
    let last = page.page_end()?;
    let continues = |next: &&Read<'_>| {
        let KeyRange { key, end } = &next.range.keys;
        *end == page.range.keys.end && *key != page.range.keys.key && key.starts_with(last)
    };
    let next = later.iter().take(NEXT_PAGE_WITHIN).find(continues).filter(|next| next.range.revision.0 <= 0)?;
    let mut changes = history.store.changes(page.revision, next.revision);
    let (revision, write) = changes.find(|(_, write)| page.range.keys.contains(&write.key) && write.key <= last)?;
    let message = format!(
        "{} read the page up to {} at revision {}, and the next page with {} at revision {}, so its list lacks {}. \
         Read all pages at the revision of the first one.",
        history.name(page.call.process),
        key(last),
        page.revision.0,
        next.call,
        next.revision.0,
        change(revision, write),
    );
    let process = page.call.process;
    let at = next.call.sent.nanos;
    let keys = page.range.keys.clone();
    Some(Finding { check: MIXED_PAGES, process, at, keys, message })
}

fn stale(history: &History, read: &Read<'_>, newest: &Newest) -> Option<Finding> {
    let seen = (read.range.serializable && read.range.revision.0 <= 0).then(|| newest.before(read.call.sent))?;
    let (revision, write) = history.store.changes(read.revision, seen).find(|(_, write)| read.shows(&write.key))?;
    let message = format!(
        "{} had seen revision {} when {} returned revision {}, which lacks {}. \
         Use a linearizable read, or discard a response whose revision is lower than one seen before.",
        history.name(read.call.process),
        seen.0,
        read.call,
        read.revision.0,
        change(revision, write),
    );
    let process = read.call.process;
    let at = read.call.sent.nanos;
    let keys = read.range.keys.clone();
    Some(Finding { check: STALE_READ, process, at, keys, message })
}
