//! The watchers of a stream that seem to have lost their permission, while the member catches up.
//!
//! A lagging member may be replaying changes of users and roles that are older than a watcher, so it catches up before it
//! cancels one. That can take seconds if a message is lost, and must not delay the stream's other watchers. The events of
//! a withheld watcher are dropped meanwhile. If it does have its permission, it is rewound to the first of them.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use evenkeel_mvcc::{Revision, WatcherId};
use futures_core::future::BoxFuture;
use futures_util::FutureExt;
use futures_util::future::{MaybeDone, maybe_done};

use crate::consensus::Consensus;
use crate::error::RequestError;

/// Watchers, each with the first revision that it has not received.
type Cursors = BTreeMap<WatcherId, Revision>;

/// The withheld watchers of one stream.
#[derive(Default)]
pub(super) struct Withheld {
    /// These wait for `barrier`.
    confirming: Cursors,
    barrier: Option<MaybeDone<BoxFuture<'static, Result<(), RequestError>>>>,
    /// These may be newer than `barrier`, so they wait for the next one.
    queued: Cursors,
}

impl Withheld {
    pub fn add(&mut self, watcher: WatcherId, from: Revision) {
        self.queued.insert(watcher, from);
    }

    pub fn contains(&self, watcher: WatcherId) -> bool {
        self.confirming.contains_key(&watcher) || self.queued.contains_key(&watcher)
    }

    pub fn is_empty(&self) -> bool {
        self.confirming.is_empty() && self.queued.is_empty()
    }

    pub fn forget(&mut self, watcher: WatcherId) {
        self.confirming.remove(&watcher);
        self.queued.remove(&watcher);
    }

    /// Is ready when [`release`](Self::release) has a result.
    pub fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.barrier.as_mut().map_or(Poll::Pending, |barrier| barrier.poll_unpin(cx))
    }

    /// Returns the watchers for which the member has caught up, and begins to catch up for the others. It does not wait.
    pub fn release(&mut self, consensus: &Arc<Consensus>) -> Result<Cursors, RequestError> {
        let mut released = Cursors::new();
        if let Some(mut done) = self.barrier.take_if(|barrier| barrier.now_or_never().is_some()) {
            Pin::new(&mut done).take_output().expect("it is done")?;
            released = std::mem::take(&mut self.confirming);
        }
        if self.barrier.is_none() && !self.queued.is_empty() {
            self.confirming = std::mem::take(&mut self.queued);
            let consensus = consensus.clone();
            self.barrier = Some(maybe_done(async move { consensus.read_barrier().await }.boxed()));
        }
        Ok(released)
    }
}
