//! The typed watch API. The code that resumes watches is in `raw/watch.rs`.

use evenkeel_proto::{etcdserverpb as pb, mvccpb};
use futures_util::TryStreamExt;
pub use mvccpb::event::EventType;

use super::{Client, KeyValue, bytes};
use crate::error::Result;
use crate::messages::Messages;
use crate::raw::watch::Watcher;

/// The responses of a watch. A response with `canceled` set is the last one.
pub type WatchStream = Messages<WatchResponse>;

impl Client {
    /// Starts a watch and returns when it has been created. The watch delivers every event exactly once and in order,
    /// across member and connection failures, unless compaction removes events first: see
    /// [`WatchResponse::compact_revision`].
    ///
    /// Without a start revision, the watch starts after the current revision of the member that creates it, and that
    /// member may lag. To continue from a read, start at the read's revision + 1.
    pub async fn watch(
        &self,
        key: impl Into<Vec<u8>>,
        options: Option<WatchOptions>,
    ) -> Result<(Watcher, WatchStream)> {
        let (watcher, responses) = self.channel.watch(options.unwrap_or_default().for_key(bytes(key))).await?;
        Ok((watcher, Messages::new(responses.map_ok(WatchResponse::from))))
    }
}

/// A kind of event that a watch omits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WatchFilterType {
    /// Omits put events.
    NoPut = 0,
    /// Omits delete events.
    NoDelete = 1,
}

options! {
    /// Options for [`Client::watch`].
    WatchOptions(pb::WatchCreateRequest) + range {
        /// Starts the watch at this revision (inclusive).
        with_start_revision(revision: i64) => start_revision = revision;
        /// Delivers periodic progress notifications (responses without events) while the watch is idle.
        with_progress_notify() => progress_notify = true;
        /// Omits these kinds of events.
        with_filters(filters: impl Into<Vec<WatchFilterType>>) =>
            filters = filters.into().into_iter().map(|filter| filter as i32).collect();
        /// Includes the previous key-value pair in each event.
        with_prev_key() => prev_kv = true;
        /// Sets the watch ID that the responses contain.
        with_watch_id(id: i64) => watch_id = id;
        /// Lets the member split a large revision into several messages. The client reassembles them before it delivers
        /// the response, regardless of their total size.
        with_fragment() => fragment = true;
    }
}

responses! {
    /// The events of one or more complete revisions. Progress notifications and the final response have no events.
    WatchResponse(pb::WatchResponse) {
        watch_id: i64,
        events: [Event],
        canceled: bool,
        cancel_reason: str,
        /// If it is not 0, events were lost to compaction. Read the keys again and watch from the revision of that
        /// read.
        compact_revision: i64,
    }
}

views! {
    /// One change of one key.
    Event(mvccpb::Event) {
        event_type = r#type: {EventType},
        /// A delete event contains only the key and its `mod_revision`.
        kv: (KeyValue),
        prev_kv: (KeyValue),
    }
}
