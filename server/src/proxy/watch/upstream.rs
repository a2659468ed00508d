//! The task of a feed, which runs one watch on a member and appends its events to the feed.

use std::sync::Arc;

use evenkeel_client::raw::{Call, Receiver, Sender};
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_proto::mvccpb::Event;
use pb::watch_request::RequestUnion;
use prost::Message;
use tonic::Status;

use super::feed::{End, Feed, Start};
use super::{Interest, PATH};
use crate::proxy::Proxy;
use crate::proxy::calls::on_behalf;

/// The watch ID of the response to a progress request.
pub(super) const WHOLE_STREAM: i64 = -1;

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

async fn open(proxy: &Proxy, interest: &Interest, start: Start) -> Result<(Sender, Receiver), Status> {
    if !start.delay.is_zero() {
        proxy.clock.sleep(start.delay).await;
    }
    let Interest { token, wants_leader, key, range_end, prev_kv, filters } = interest.clone();
    // As a read, the stream ends if its member fails the health check.
    let call = on_behalf(Call::read(PATH), wants_leader);
    let call = token.iter().fold(call, |call, token| call.with_metadata("token", token));
    let (requests, responses) = proxy.members.stream(&call).await?;
    // Periodic notifications keep the cursors of idle watchers ahead of compactions.
    let (start_revision, progress_notify) = (start.requested, true);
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

async fn follow(proxy: &Proxy, feed: &Feed, start: Start) -> Result<End, Status> {
    let (requests, mut responses) = open(proxy, &feed.interest, start).await?;
    loop {
        let has_space = {
            let mut state = feed.state();
            if state.end.is_some() {
                return Ok(End::Unused);
            }
            if state.created.is_some() && std::mem::take(&mut state.wants_progress) {
                send(&requests, RequestUnion::ProgressRequest(Default::default()));
            }
            state.make_space(&proxy.feeds)
        };
        let response: Option<pb::WatchResponse> = tokio::select! {
            biased;
            response = responses.message(), if has_space => response?,
            () = feed.changed.notified() => continue,
        };
        let response = response.ok_or_else(|| Status::unavailable("the member ended the watch"))?;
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

    let (mut state, header) = (feed.state(), response.header.unwrap_or_default());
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
