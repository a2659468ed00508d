//! Watches that survive the failure of their member. A watch delivers every event exactly once and in order, or reports
//! that compaction has removed events.
//!
//! Each watch has its own gRPC stream and a *position*, which is the first revision that the reader has not received.
//! After a failure, the stream is reopened at the position. Only complete revisions advance the position, so fragments
//! are reassembled first. A watch has no task and no queue: it does its work when it is polled.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use evenkeel_proto::etcdserverpb as pb;
use pb::watch_request::RequestUnion;
use prost::Message;
use tokio::sync::Notify;
use tonic::{Code, Status};

use super::login::LOGINS_MAX;
use super::{Call, Channel, Receiver, Sender, decode};
use crate::error::{Error, Result};
use crate::link::Shape;
use crate::locked;
use crate::messages::Messages;
use crate::mutant;

const PATH: &str = "/etcdserverpb.Watch/Watch";
/// The watch ID in the response to a progress request, which applies to the whole stream.
const WHOLE_STREAM: i64 = -1;

/// A handle that controls a watch. Dropping it does not end the watch.
#[derive(Clone)]
pub struct Watcher {
    id: i64,
    header: pb::ResponseHeader,
    steering: Arc<WatchControl>,
}

#[derive(Default)]
struct WatchControl {
    wishes: Mutex<WatchRequests>,
    canceled: Notify,
}

#[derive(Default)]
struct WatchRequests {
    sender: Option<Sender>,
    wants_progress: bool,
    interruptions: u64,
}

impl WatchRequests {
    fn tell(&self) {
        if let Some(sender) = self.sender.as_ref().filter(|_| self.wants_progress) {
            // If the stream has failed, the request is sent again on the next stream.
            _ = sender
                .send(&pb::WatchRequest { request_union: Some(RequestUnion::ProgressRequest(Default::default())) });
        }
    }
}

impl Watcher {
    /// Returns the watch ID that the responses contain.
    pub fn watch_id(&self) -> i64 {
        self.id
    }

    /// Returns the header of the creation response, which identifies the member and its revision.
    pub fn header(&self) -> &pb::ResponseHeader {
        &self.header
    }

    /// Returns how often the watch's stream has failed.
    pub fn interruptions(&self) -> u64 {
        locked(&self.steering.wishes).interruptions
    }

    /// Requests a progress notification: a response without events that confirms that all events up to its revision
    /// have been delivered.
    ///
    /// A member ignores the request while the watch is catching up, and before the watch's start revision exists.
    /// Repeat the request if no notification arrives.
    pub async fn request_progress(&self) -> Result<()> {
        let mut wishes = locked(&self.steering.wishes);
        if wishes.sender.is_none() {
            return Err(Error::Refused(Status::failed_precondition("the watch has ended")));
        }
        wishes.wants_progress = true;
        wishes.tell();
        Ok(())
    }

    /// Cancels the watch, even if no member is reachable. The next response has `canceled` set and is the last one.
    pub async fn cancel(&self) -> Result<()> {
        self.steering.canceled.notify_one();
        if let Some(sender) = locked(&self.steering.wishes).sender.take() {
            sender.cancel();
        }
        Ok(())
    }
}

impl Channel {
    /// Starts a watch and returns when a member has created it. As long as the stream is read, the watch resumes after
    /// every transient failure. On a pinned channel, such a failure ends the watch instead. A response with `canceled`
    /// set is the last one.
    pub async fn watch(&self, create: pb::WatchCreateRequest) -> Result<(Watcher, Messages<pb::WatchResponse>)> {
        let shows_progress = create.progress_notify;
        let requested_start = create.start_revision;
        let told_before = if self.balancer.is_pinned { 0 } else { create.start_revision };
        // Always request progress notifications: they keep the position of an idle watch ahead of the compact revision.
        let mut create = pb::WatchCreateRequest { progress_notify: true, ..create };
        let (receiver, created) = self.create_watch(&create).await?;
        let header = created.header.unwrap_or_default();
        if create.start_revision == 0 {
            create.start_revision = header.revision.saturating_add(1);
        }
        let steering = Arc::new(WatchControl::default());
        locked(&steering.wishes).sender = Some(receiver.exchange.sender.clone());
        let watcher = Watcher { id: created.watch_id, header, steering };
        let watch = Watch {
            watcher: watcher.clone(),
            create,
            receiver,
            shows_progress,
            requested_start,
            told_before,
            failures: 0,
            lasted_at: Duration::ZERO,
        };
        let responses = futures_util::stream::try_unfold(Some(watch), |watch| async move {
            let Some(mut watch) = watch else { return Ok(None) };
            let Watcher { id: watch_id, header, steering } = watch.watcher.clone();
            let response = tokio::select! {
                biased;
                () = steering.canceled.notified() => {
                    let header = Some(pb::ResponseHeader { revision: 0, ..header });
                    pb::WatchResponse { header, watch_id, canceled: true, ..Default::default() }
                }
                response = watch.next() => response?,
            };
            let watch = (!response.canceled).then_some(watch);
            Ok(Some((response, watch)))
        });
        Ok((watcher, Messages::new(responses)))
    }

    async fn create_watch(&self, create: &pb::WatchCreateRequest) -> Result<(Receiver, pb::WatchResponse)> {
        let request =
            pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create.clone())) }.encode_to_vec();
        let call = Call::read(PATH).with_leader(true);
        mutant!(self.balancer.options, WatchHangsWithoutLeader => let call = Call::write(PATH));
        let mut logins = 0;
        loop {
            let (receiver, answer) = self.begin(&call, Shape::Bidirectional(&request)).await?;
            let created: pb::WatchResponse = decode(answer)?;
            if created.created && !created.canceled {
                return Ok((receiver, created));
            }
            let error = refusal(&created.cancel_reason);
            if !self.drops_token(&error, &receiver.token) {
                return Err(error);
            }
            if logins == LOGINS_MAX {
                return Err(Error::Unavailable(error.into()));
            }
            logins += 1;
        }
    }
}

/// Converts a watch's cancel reason into an error. The reason can be a gRPC status in Go's text format.
pub(crate) fn refusal(reason: &str) -> Error {
    let status = reason.strip_prefix("rpc error: code = ").and_then(|rest| rest.split_once(" desc = "));
    let (name, text) = status.unwrap_or(("", reason));
    let code = (1..=16).map(Code::from_i32).find(|code| format!("{code:?}") == name);
    Error::answered(Status::new(code.unwrap_or(Code::InvalidArgument), text))
}

struct Watch {
    watcher: Watcher,
    /// The request that reopens the watch. Its `start_revision` is the position.
    create: pb::WatchCreateRequest,
    receiver: Receiver,
    shows_progress: bool,
    /// The start revision that the caller gave, or 0.
    requested_start: i64,
    /// The position at which the current stream was opened. A lagging member may report earlier revisions, which are
    /// ignored.
    told_before: i64,
    /// The number of consecutive short-lived streams. The count resets if the current stream lasts until `lasted_at`.
    failures: u32,
    lasted_at: Duration,
}

impl Watch {
    async fn next(&mut self) -> Result<pb::WatchResponse> {
        loop {
            match self.whole_response().await {
                Ok(mut response) => {
                    if self.advance(&mut response) {
                        return Ok(response);
                    }
                }
                Err(error) => Box::pin(self.resume(error)).await?,
            }
        }
    }

    async fn whole_response(&mut self) -> Result<pb::WatchResponse> {
        let mut events = Vec::new();
        loop {
            let response = self.receiver.message::<pb::WatchResponse>().await?;
            let mut response = response.ok_or_else(|| Error::cut_off("the member ended the watch"))?;
            if response.canceled {
                if (1..=self.told_before).contains(&response.compact_revision) {
                    return Err(Error::cut_off("a lagging member compacted events that were already delivered"));
                }
                let error = refusal(&response.cancel_reason);
                let goes_on = self.receiver.channel.drops_token(&error, &self.receiver.token);
                return if goes_on { Err(Error::Unavailable(error.into())) } else { Ok(response) };
            }
            if events.is_empty() && !response.fragment {
                return Ok(response);
            }
            events.append(&mut response.events);
            if !response.fragment {
                return Ok(pb::WatchResponse { events, ..response });
            }
        }
    }

    /// Advances the position. Returns false if the response must not be delivered to the reader.
    fn advance(&mut self, response: &mut pb::WatchResponse) -> bool {
        let position = &mut self.create.start_revision;
        if response.canceled {
            return true;
        }
        if response.events.is_empty() {
            let next = response.header.unwrap_or_default().revision.saturating_add(1);
            if next < self.told_before {
                return false;
            }
            *position = next.max(*position);
            let was_wanted = std::mem::take(&mut locked(&self.watcher.steering.wishes).wants_progress);
            return self.shows_progress || was_wanted || response.watch_id == WHOLE_STREAM;
        }
        let revision = |event: &evenkeel_proto::mvccpb::Event| event.kv.as_ref().map_or(0, |kv| kv.mod_revision);
        response.events.retain(|event| self.told_before <= revision(event));
        // Use the last event's revision. While a watch is catching up, the header's revision is ahead of the events.
        let Some(last) = response.events.last() else { return false };
        *position = revision(last).saturating_add(1);
        true
    }

    async fn resume(&mut self, mut error: Error) -> Result<()> {
        let channel = self.receiver.channel.clone();
        let balancer = &channel.balancer;
        self.receiver.exchange.sender.cancel();
        locked(&self.watcher.steering.wishes).interruptions += 1;
        if self.lasted_at <= balancer.clock.now() {
            self.failures = 0;
        }
        self.receiver = loop {
            if balancer.is_pinned || !error.is_transient() {
                return Err(error);
            }
            if 0 < self.failures {
                balancer.clock.sleep(balancer.pause(self.failures)).await;
            }
            self.failures = self.failures.saturating_add(1);
            match self.reopen(&channel).await {
                Ok(receiver) => break receiver,
                Err(next) => error = next,
            }
        };
        self.lasted_at = balancer.clock.after(balancer.options.backoff.1);
        self.told_before = self.create.start_revision;
        let mut wishes = locked(&self.watcher.steering.wishes);
        wishes.sender = Some(self.receiver.exchange.sender.clone());
        wishes.tell();
        Ok(())
    }

    /// Opens a stream that delivers every event from the position on.
    ///
    /// A member sends no progress notifications to a watch whose start revision does not exist yet, and on an idle
    /// store the position is such a revision. In that case the watch starts at the member's current revision instead.
    async fn reopen(&mut self, channel: &Channel) -> Result<Receiver> {
        let position = self.create.start_revision;
        let is_before_position = |created: &pb::WatchResponse| created.header.unwrap_or_default().revision < position;
        let (at_position, created) = channel.create_watch(&self.create).await?;
        if position == self.requested_start || !is_before_position(&created) {
            return Ok(at_position);
        }
        at_position.exchange.sender.cancel();
        let from_now = pb::WatchCreateRequest { start_revision: 0, ..self.create.clone() };
        let (from_now, created) = channel.create_watch(&from_now).await?;
        if is_before_position(&created) {
            return Ok(from_now);
        }
        from_now.exchange.sender.cancel();
        Err(Error::cut_off("the store changed while the watch was resuming"))
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        locked(&self.watcher.steering.wishes).sender = None;
    }
}

impl std::fmt::Debug for Watcher {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Watcher").finish_non_exhaustive()
    }
}
