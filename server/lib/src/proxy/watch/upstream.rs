//! The task of a feed, which runs one watch on a member and appends its events to the feed.

use std::sync::Arc;
use std::time::Duration;

use evenkeel_client::raw::{Call, Sender};
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_proto::mvccpb::Event;
use futures_util::{FutureExt, TryStreamExt};
use pb::watch_request::RequestUnion;
use prost::Message;
use tonic::{Code, Status};

use super::feed::{End, Feed, Start};
use super::stream::REASON_NO_MEMORY;
use super::{Interest, PATH};
use crate::proxy::calls::on_behalf;
use crate::proxy::clients::{Class, EVENTS};
use crate::proxy::responses::{Responses, TOO_LARGE};
use crate::proxy::{Proxy, STREAM_BYTES};

/// The watch ID of the response to a progress request.
pub(super) const WHOLE_STREAM: i64 = -1;
/// A full feed is closed after this time if other clients need its memory, or if it is shared and has not been read.
const STALL_INTERVAL: Duration = Duration::from_millis(200);
/// Any other full feed is closed after this many intervals without a read.
const STALL_INTERVALS_MAX: u32 = 10;

pub(super) async fn run(proxy: Arc<Proxy>, feed: Arc<Feed>, start: Start) {
    proxy.metrics.feeds.inc();
    let end = follow(&proxy, &feed, start).await.unwrap_or_else(End::Failed);
    feed.close(end, &proxy.feeds);
    proxy.metrics.feeds.dec();
}

fn send(requests: &Sender, request: RequestUnion) {
    // If the stream has ended, its next response says why.
    _ = requests.send(&pb::WatchRequest { request_union: Some(request) });
}

async fn open(proxy: &Arc<Proxy>, feed: &Feed, start: Start) -> Result<(Sender, Responses), Status> {
    if !start.delay.is_zero() {
        proxy.clock.sleep(start.delay).await;
    }
    let Interest { token, wants_leader, key, range_end, prev_kv, filters } = Interest::clone(&feed.interest);
    // As a read, the stream ends if its member fails the health check.
    let call = on_behalf(Call::read(PATH), wants_leader);
    let call = token.iter().fold(call, |call, token| call.with_metadata("token", token));
    let class = if feed.is_shared() { Class::SharedFeeds } else { Class::PrivateFeeds };
    let (requests, responses) = Responses::open(proxy, (&feed.client, class), call, None).await?;
    // Periodic notifications keep the cursors of idle watchers ahead of compactions.
    let start_revision = start.requested;
    let progress_notify = true;
    let create = pb::WatchCreateRequest {
        key,
        range_end,
        start_revision,
        progress_notify,
        filters,
        prev_kv,
        ..Default::default()
    };
    send(&requests, RequestUnion::CreateRequest(create));
    Ok((requests, responses))
}

/// Ends the watchers of a feed as a member would, without ending their streams.
fn canceled(feed: &Feed, reason: &str) -> End {
    let state = feed.state();
    let header = Some(state.header);
    let created = state.created.is_none();
    let cancel_reason = reason.to_owned();
    let response = pb::WatchResponse { header, created, cancel_reason, ..Default::default() };
    End::Canceled(Box::new(pb::WatchResponse { watch_id: WHOLE_STREAM, canceled: true, ..response }))
}

/// Resolves when a feed that is full should be closed.
async fn stalled(proxy: &Proxy, feed: &Feed) {
    let mut unread_intervals = 0;
    while unread_intervals < if feed.is_shared() { 1 } else { STALL_INTERVALS_MAX } {
        let read_to = feed.state().read_to;
        proxy.clock.sleep(STALL_INTERVAL).await;
        if proxy.budget.has_waiters(EVENTS) || proxy.budget.is_crowded() {
            return;
        }
        unread_intervals = if feed.state().read_to == read_to { unread_intervals + 1 } else { 0 };
    }
}

async fn follow(proxy: &Arc<Proxy>, feed: &Feed, start: Start) -> Result<End, Status> {
    let Some(_cost) = feed.client.try_charge_fixed(proxy, STREAM_BYTES) else {
        return Ok(canceled(feed, REASON_NO_MEMORY));
    };
    let (requests, mut responses) = match Box::pin(open(proxy, feed, start)).await {
        Ok((requests, responses)) => (requests, responses.messages()),
        Err(status) if status.code() == Code::ResourceExhausted => return Ok(canceled(feed, status.message())),
        Err(status) => return Err(status),
    };
    // The memory of the last response stays reserved until the buffer is within its limit again.
    let mut reserved = None;
    let mut stall = None;
    let mut was_confirmed = false;
    loop {
        let (has_space, wants_progress, is_confirmed) = {
            let mut state = feed.state();
            if state.end.is_some() {
                return Ok(End::Unused);
            }
            (state.make_space(&proxy.feeds), state.created.is_some() && state.wants_progress, state.is_confirmed)
        };
        if std::mem::replace(&mut was_confirmed, is_confirmed) != is_confirmed && feed.is_shared() {
            feed.supersede_private();
        }
        if has_space {
            drop((reserved.take(), stall.take()));
        }
        let received = tokio::select! {
            biased;
            () = requests.drained(), if wants_progress => {
                feed.state().wants_progress = false;
                send(&requests, RequestUnion::ProgressRequest(Default::default()));
                continue;
            }
            received = responses.try_next(), if has_space => received,
            () = async { stall.get_or_insert_with(|| stalled(proxy, feed).boxed()).await }, if !has_space => {
                feed.state().stall(&proxy.feeds);
                return Ok(End::Stalled);
            }
            () = feed.changed.notified() => continue,
        };
        let (message, memory) = match received {
            Err(status) if status.message() == TOO_LARGE => {
                // etcdctl does not show the reason.
                tracing::warn!(reason = TOO_LARGE, "canceled a watch");
                return Ok(canceled(feed, TOO_LARGE));
            }
            received => received?.ok_or_else(|| Status::unavailable("the member ended the watch"))?,
        };
        reserved = Some(memory);
        let response = pb::WatchResponse::decode(message).map_err(|error| Status::internal(error.to_string()))?;
        if response.canceled {
            return Ok(End::Canceled(Box::new(response)));
        }
        publish(proxy, feed, response);
    }
}

fn publish(proxy: &Proxy, feed: &Feed, mut response: pb::WatchResponse) {
    response.events.iter_mut().for_each(|event| proxy.namespace.event(event));
    let revision_of = |event: &Event| event.kv.as_ref().map_or(0, |kv| kv.mod_revision);
    let encode = |events: &[Event]| pb::WatchResponse { events: events.into(), ..Default::default() }.encode_to_vec();
    let revisions = response.events.chunk_by(|one, other| revision_of(one) == revision_of(other));
    let revisions = Vec::from_iter(revisions.map(|events| (revision_of(&events[0]), events.len(), encode(events))));

    let mut state = feed.state();
    let header = response.header.unwrap_or_default();
    state.header = header;
    if response.created {
        state.create(header);
        // The response shows that the history is available, so that the watcher can move to a shared feed.
        state.wants_progress |= !state.is_live();
    } else if revisions.is_empty() {
        state.progress(header.revision, response.watch_id != WHOLE_STREAM);
    } else {
        for (revision, count, events) in revisions {
            let watchers = state.push(revision, events.into());
            proxy.metrics.coalesced_events.inc_by((count * watchers.saturating_sub(1)) as u64);
        }
        state.wake_all();
    }
}
