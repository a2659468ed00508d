//! Watch coalescing: many watchers of the proxy's clients share one watch on a member.
//!
//! A *feed* is a member's watch with a buffer of its recent events (`feed`), which one task fills (`upstream`). As on a
//! member, a watcher is only a cursor (`stream`), so a slow client delays nobody and nothing is queued for it.
//!
//! Every watcher starts with a feed of its own. The member thereby authorizes it, and decides its first revision and whether
//! that has been compacted. The watcher then moves to an older feed that has the same [`Interest`] and contains its cursor,
//! and a feed without watchers is closed. A watcher that has fallen out of its feed's buffer, or whose feed has failed,
//! continues from its cursor on another feed. No event is therefore lost or repeated.
//!
//! A feed is *private* while only one client has its interest. It then uses that client's lane and quota, so other clients
//! must not depend on it. A second client opens a *shared* feed instead, to which the watchers of the first move.

mod feed;
mod stream;
mod upstream;

use std::sync::Arc;

use bytes::Bytes;
use futures_util::StreamExt;

use super::clients::Client;
use super::{Proxy, TOO_MANY_STREAMS};
use crate::transport::CallInfo;
use crate::transport::call::{Piece, Route};

pub(super) use feed::Feeds;

pub(super) const PATH: &str = "/etcdserverpb.Watch/Watch";
/// The estimated memory of a client's stream without watchers, apart from its token.
const WATCH_STREAM_BYTES: usize = 2 << 10;
/// The connection counts the metadata beyond this size.
const TOKEN_BYTES: usize = 8 << 10;

/// What watchers must have in common to share a feed. The token is part of it, so a watcher receives only events that a
/// member has sent for its own credentials.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Interest {
    token: Option<Bytes>,
    wants_leader: bool,
    key: Bytes,
    range_end: Bytes,
    prev_kv: bool,
    filters: Vec<i32>,
}

pub(super) fn route(proxy: Arc<Proxy>, call_info: &CallInfo) -> Route {
    let caller =
        Interest { token: call_info.token().cloned(), wants_leader: call_info.wants_leader(), ..Default::default() };
    let client = Client::of(&proxy, call_info);
    let bytes = WATCH_STREAM_BYTES + call_info.token().map_or(0, |it| it.len().min(TOKEN_BYTES));
    let Some(cost) = client.try_charge_fixed(&proxy, bytes) else {
        return Route::Refused(tonic::Status::resource_exhausted(TOO_MANY_STREAMS));
    };
    Route::Stream(Box::new(move |requests| {
        let mut stream = stream::WatchStream::new(proxy.clone(), client, cost, caller, requests);
        let responses = futures_util::stream::poll_fn(move |cx| stream.poll_piece(cx).map(Some));
        proxy.until_stopping(futures_util::stream::iter([Piece::Opened { is_bulk: true }]).chain(responses))
    }))
}
