//! Watches, typed. How they resume is in `raw/watch.rs`.

use evenkeel_proto::{etcdserverpb as pb, mvccpb};
use futures_util::TryStreamExt;
pub use mvccpb::event::EventType;

use super::{Client, KeyValue, bytes};
use crate::error::Result;
use crate::messages::Messages;
use crate::raw::watch::Watcher;

/// The responses of a watch. One that says `canceled` is the last.
pub type WatchStream = Messages<WatchResponse>;

impl Client {
    /// Returns when the watch is created. It tells every event once and in order, through all failures of members and connections,
    /// unless compaction overtakes it: see [`WatchResponse::compact_revision`].
    ///
    /// Without a start revision it begins where its first member is, which may lag. To go on from a read, give that read's revision + 1.
    pub async fn watch(
        &self,
        key: impl Into<Vec<u8>>,
        options: Option<WatchOptions>,
    ) -> Result<(Watcher, WatchStream)> {
        let (watcher, responses) = self.channel.watch(options.unwrap_or_default().for_key(bytes(key))).await?;
        Ok((watcher, Messages::new(responses.map_ok(WatchResponse::from))))
    }
}

/// Events to leave out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WatchFilterType {
    /// Puts.
    NoPut = 0,
    /// Deletions.
    NoDelete = 1,
}

options! {
    /// For [`Client::watch`].
    WatchOptions(pb::WatchCreateRequest) + range {
        /// The first revision wanted.
        with_start_revision(revision: i64) => start_revision = revision;
        /// A response without events now and then, when nothing happens.
        with_progress_notify() => progress_notify = true;
        /// Leaves these events out.
        with_filters(filters: impl Into<Vec<WatchFilterType>>) =>
            filters = filters.into().into_iter().map(|filter| filter as i32).collect();
        /// Each event tells what was there before.
        with_prev_key() => prev_kv = true;
        /// The id in its responses.
        with_watch_id(id: i64) => watch_id = id;
        /// A large revision may travel in several messages. They are joined before they are told, whatever their sum.
        with_fragment() => fragment = true;
    }
}

answers! {
    /// The events of whole revisions; or none, for progress and at the end.
    WatchResponse(pb::WatchResponse) {
        watch_id: i64,
        events: [Event],
        canceled: bool,
        cancel_reason: str,
        /// If it is not 0, events were lost to compaction: read anew, and watch from there.
        compact_revision: i64,
    }
}

views! {
    /// One change of one key.
    Event(mvccpb::Event) {
        event_type = r#type: {EventType},
        /// Of a deletion, the key and its `mod_revision` only.
        kv: (KeyValue),
        prev_kv: (KeyValue),
    }
}
