//! Lists a member's watchers with their clients and their lag, for the Top service.

use evenkeel_mvcc::{Key, WatcherId};

use super::{Hub, Stream, StreamId};
use crate::transport::ClientName;

/// The maximum number of watchers that are inspected for their count, and again for their lag. The hub is locked
/// meanwhile, which delays the apply task.
const INSPECTED_MAX: usize = 4_096;

/// One inspected watcher.
pub(crate) struct Inspected {
    /// The first key that it watches.
    pub key: Key,
    pub client: ClientName,
    /// The number of watchers that it stands for. This is 0 if it is listed only for its lag.
    pub weight: u64,
    /// The number of revisions that it has yet to be sent.
    pub lag: u64,
}

impl Hub {
    /// Records which client a stream belongs to.
    pub(crate) fn name_client(&self, stream: StreamId, client: ClientName) {
        self.inner().streams.get_mut(stream.0).expect("the stream is open").client = client;
    }

    /// Returns all watchers, or evenly spaced ones if there are very many.
    pub(crate) fn census(&self) -> Vec<Inspected> {
        let inner = self.inner();
        let inspect = |(stream, id): (&Stream, &WatcherId), weight: usize| {
            let key = inner.watchers.spec(*id)?.interval.start.clone();
            Some(Inspected { key, client: stream.client.clone(), weight: weight as u64, lag: inner.watchers.lag(*id) })
        };
        let streams = || inner.streams.iter().map(|(_, stream)| stream);
        let all = streams().flat_map(|stream| stream.watchers.iter().map(move |id| (stream, id)));
        let step = inner.watchers.len().div_ceil(INSPECTED_MAX).max(1);
        // A few slow watchers among very many must not be missed.
        let slow = streams().filter(|_| 1 < step).flat_map(|stream| stream.ready.iter().map(move |id| (stream, id)));
        let slow = slow.step_by(inner.watchers.behind().div_ceil(INSPECTED_MAX).max(1)).filter_map(|it| inspect(it, 0));
        all.step_by(step).filter_map(|watcher| inspect(watcher, step)).chain(slow).collect()
    }
}
