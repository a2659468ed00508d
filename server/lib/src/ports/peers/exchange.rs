//! The calls on one connection of a lane, and the rule that decides whether that connection works.
//!
//! A proxy accepts connections and answers pings although the peer is gone, and it may route each call to another machine. Only
//! the peer's acknowledgments on the lane's own stream therefore prove that the lane works, and the connection ends when they stop.
//! An earlier release sends none. Its response to a probe says so, and such responses then count instead.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_http2::StreamId;
use evenkeel_proto::peer::{Frame, StreamEnd, Subscription};
use evenkeel_raft::{NodeId, mutant};
use prost::Message;
use tonic::{Code, Status};

use super::connection::{Connection, Response};
use super::inbound::{ACK_INTERVAL, FRAME_BYTES_MAX, Own, PROBE_PATH, RECEIVE_PATH};
use super::lane::Queue;
use super::link::{Activity, Open, PAUSE_MAX, PAUSE_MIN, RESPONSE_BYTES_MAX};
use crate::metrics::PeerIn;

/// A connection ends when the peer has acknowledged nothing for this long.
const ACK_TIMEOUT: Duration = ACK_INTERVAL.saturating_mul(4);
/// The first acknowledgment also needs a round trip.
pub(super) const FIRST_ACK_TIMEOUT: Duration = ACK_INTERVAL.saturating_mul(5);
const ROUND_TRIP_INTERVAL: Duration = Duration::from_secs(2);

pub(super) struct Exchange<'a> {
    connection: Connection,
    own: &'a Own,
    queue: &'a Queue,
    activity: &'a Arc<Activity>,
    subscription: Subscription,
    outgoing: StreamId,
    reverse: Option<StreamId>,
    /// When to subscribe to the reverse stream, and the pause after the next failure.
    subscribe_at: Option<Duration>,
    pause: Duration,
    /// The sender of the reverse stream's last message.
    sender: Option<(NodeId, PeerIn)>,
    /// The probe in flight and when it was sent, and when to send the next.
    probe: Option<(StreamId, Duration)>,
    probe_at: Option<Duration>,
    has_acks: bool,
    deadline: Duration,
    /// The time of the peer's first response.
    responded: Option<(Duration, Open)>,
    is_draining: bool,
    is_drained: bool,
}

impl<'a> Exchange<'a> {
    pub(super) fn new(
        mut connection: Connection,
        own: &'a Own,
        peer: NodeId,
        is_bulk: bool,
        queue: &'a Arc<Queue>,
        activity: &'a Arc<Activity>,
    ) -> Exchange<'a> {
        Exchange {
            outgoing: connection.stream("/evenkeel.peer.Peer/Stream", queue.drain()),
            connection,
            own,
            queue,
            activity,
            subscription: Subscription { cluster_id: own.cluster, from: own.me.0, to: peer.0, is_bulk },
            reverse: None,
            subscribe_at: own.is_two_way.then_some(Duration::ZERO),
            pause: PAUSE_MIN,
            sender: None,
            probe: None,
            probe_at: Some(Duration::ZERO),
            has_acks: false,
            deadline: own.clock.monotonic() + FIRST_ACK_TIMEOUT,
            responded: None,
            is_draining: false,
            is_drained: false,
        }
    }

    pub(super) fn responded_at(&self) -> Option<Duration> {
        self.responded.as_ref().map(|(at, _)| *at)
    }

    /// Whether the peer has confirmed the end of the stream after a GOAWAY.
    pub(super) fn is_drained(&self) -> bool {
        self.is_drained
    }

    /// Sends the lane's messages, receives those that the peer cannot send on its own connection, and measures round-trip
    /// times. Returns the status with which the peer has ended the stream.
    pub(super) async fn run(&mut self) -> io::Result<Status> {
        loop {
            self.begin_due_calls();
            let until = [self.subscribe_at, self.probe_at].into_iter().flatten().fold(self.deadline(), Duration::min);
            let next = self.connection.next(Some(until)).await?;
            let now = self.own.clock.monotonic();
            match next {
                Some((_, Response::GoAway)) => {
                    self.is_draining = true;
                    self.connection.finish_stream();
                }
                Some((stream, Response::End(status))) if stream == self.outgoing => {
                    self.is_drained = self.is_draining && status.code() == Code::Ok;
                    return Ok(status);
                }
                Some((stream, Response::Message(_))) if stream == self.outgoing => {
                    self.has_acks = true;
                    self.confirm(now);
                }
                Some((stream, response)) if Some(stream) == self.reverse => {
                    self.receive_reverse(stream, response, now)?
                }
                Some((stream, Response::End(status))) => self.receive_probe(stream, &status, now),
                None if self.deadline() <= now => return Err(io::Error::other("the peer has stopped acknowledging")),
                Some(_) | None => {}
            }
        }
    }

    /// An acknowledgment may wait behind a large message of the reverse stream, so the parts of that count too.
    fn deadline(&self) -> Duration {
        self.deadline.max(self.connection.last_data.map_or(Duration::ZERO, |at| at + ACK_TIMEOUT))
    }

    fn confirm(&mut self, now: Duration) {
        self.deadline = now + ACK_TIMEOUT;
        mutant!(self.own.mutants, LaneTrustsPings => self.deadline = now + Duration::from_secs(3_600));
        self.responded.get_or_insert_with(|| (now, Open::new(self.activity)));
    }

    fn begin_due_calls(&mut self) {
        let now = self.own.clock.monotonic();
        if self.subscribe_at.take_if(|at| *at <= now).is_some() {
            self.reverse = self.connection.call(RECEIVE_PATH, &self.subscription, FRAME_BYTES_MAX);
        }
        // The peer port of every release responds immediately, without involving its member.
        if self.probe_at.take_if(|at| *at <= now).is_some() {
            self.probe = self.connection.call(PROBE_PATH, &StreamEnd {}, RESPONSE_BYTES_MAX).zip(Some(now));
        }
    }

    fn receive_probe(&mut self, stream: StreamId, status: &Status, now: Duration) {
        let Some((_, sent)) = self.probe.take_if(|(probe, _)| *probe == stream) else { return };
        let is_earlier_release = status.code() == Code::Unimplemented;
        if is_earlier_release && !self.has_acks {
            self.confirm(now);
            // The next probe is sent after a pause, and may wait behind the entries in flight.
            self.deadline += ROUND_TRIP_INTERVAL;
        }
        if (is_earlier_release || status.code() == Code::Ok) && !self.subscription.is_bulk {
            self.activity.counters.round_trip.observe((now - sent).as_secs_f64());
        }
        self.probe_at = (!self.has_acks || !self.subscription.is_bulk).then_some(now + ROUND_TRIP_INTERVAL);
    }

    fn receive_reverse(&mut self, stream: StreamId, response: Response, now: Duration) -> io::Result<()> {
        match response {
            Response::Headers => {
                self.queue.set_direct(true);
                self.pause = PAUSE_MIN;
            }
            Response::Message(frame) => {
                if self.own.deliver(Frame::decode(frame)?, &mut self.sender).is_err() {
                    self.connection.cancel(stream);
                    self.subscribe_at = Some(now + self.pause);
                }
            }
            Response::End(status) => {
                // The peer has not learned of this member yet, or it offers no reverse stream.
                if matches!(status.code(), Code::NotFound | Code::Unimplemented) {
                    self.queue.set_direct(true);
                }
                self.subscribe_at = (status.code() != Code::Unimplemented).then_some(now + self.pause);
                self.pause = (self.pause * 2).min(PAUSE_MAX);
            }
            Response::GoAway => {}
        }
        Ok(())
    }
}
