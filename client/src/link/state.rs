//! The state of the calls on a connection, and how frames and timeouts change it. This module performs no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Deref, DerefMut};
use std::sync::{Mutex, MutexGuard};
use std::task::Waker;
use std::time::Duration;

use bytes::BytesMut;
use evenkeel_http2::{Connection, ErrorCode, Event, Headers, StreamId, grpc};
use tonic::{Code, Status};

use super::{Health, Phase};
use crate::error::{Error, Result};
use crate::time::NEVER;

/// A member that has stopped applying entries still sends progress notifications. Messages of this size cannot delay a health
/// check, so they do not keep a stream on its member.
const NOTIFICATION_BYTES_MAX: usize = 128;

pub(super) struct State {
    pub core: Connection,
    pub phase: Phase,
    pub health: Health,
    /// A call stays in this map until its caller drops it.
    pub calls: BTreeMap<StreamId, Pending>,
    alarms: BTreeSet<(Duration, StreamId)>,
    pub driver: Option<Waker>,
    woken: Vec<Waker>,
}

/// The state of one call, including the data received for it.
#[derive(Default)]
pub(super) struct Pending {
    pub is_unary: bool,
    pub is_movable: bool,
    pub has_said_all: bool,
    pub began: Duration,
    pub deadline: Duration,
    /// The next time at which the call needs attention: first when it counts as slow, then its deadline.
    pub alarm: Option<Duration>,
    /// The received data. It is copied, so that a retained response does not pin a read buffer. The stream's
    /// flow-control window limits its size.
    pub data: BytesMut,
    /// Whether data has arrived since the last health check started, other than a stream's short notifications.
    pub is_answered: bool,
    pub end: Option<Result<()>>,
    pub caller: Option<Waker>,
    /// The task that waits until the queued requests have been sent.
    pub sender: Option<Waker>,
}

/// A lock guard for the state that wakes tasks only after it has released the lock. A woken task would immediately
/// contend for the lock, and a runtime that is shutting down may drop the task instead, whose destructor takes the
/// lock.
pub(super) struct Locked<'a> {
    // Fields are dropped in declaration order, so the lock is released first.
    state: MutexGuard<'a, State>,
    woken: Woken,
}

struct Woken(Vec<Waker>);

impl Locked<'_> {
    pub fn new(state: &Mutex<State>) -> Locked<'_> {
        Locked { state: crate::locked(state), woken: Woken(Vec::new()) }
    }
}

impl Deref for Locked<'_> {
    type Target = State;

    fn deref(&self) -> &State {
        &self.state
    }
}

impl DerefMut for Locked<'_> {
    fn deref_mut(&mut self) -> &mut State {
        &mut self.state
    }
}

impl Drop for Locked<'_> {
    fn drop(&mut self) {
        std::mem::swap(&mut self.woken.0, &mut self.state.woken);
    }
}

impl Drop for Woken {
    fn drop(&mut self) {
        self.0.drain(..).for_each(Waker::wake);
    }
}

impl State {
    pub fn new(core: Connection) -> State {
        let (calls, alarms) = Default::default();
        State { core, phase: Phase::Handshake, health: Health::Healthy, calls, alarms, driver: None, woken: Vec::new() }
    }

    /// Wakes the driver, if it has anything to do.
    pub fn flush(&mut self) {
        if self.phase == Phase::Draining || !self.core.output().is_empty() {
            self.woken.extend(self.driver.take());
        }
    }

    pub fn wake_drained(&mut self) {
        while let Some(stream) = self.core.next_drained() {
            self.woken.extend(self.calls.get_mut(&stream).and_then(|call| call.sender.take()));
        }
    }

    pub fn set_alarm(&mut self, stream: StreamId, at: Duration) {
        let Some(call) = self.calls.get_mut(&stream) else { return };
        if let Some(before) = call.alarm.take() {
            self.alarms.remove(&(before, stream));
        }
        if at < NEVER {
            call.alarm = Some(at);
            self.alarms.insert((at, stream));
        }
    }

    pub fn next_alarm(&self) -> Duration {
        self.alarms.first().map_or(NEVER, |(at, _)| *at).min(self.core.next_tick().unwrap_or(NEVER))
    }

    /// Ends the calls whose deadline has passed. Returns the member's health as indicated by slow and expired calls.
    pub fn ring(&mut self, now: Duration) -> Health {
        let mut health = Health::Healthy;
        while let Some(&(_, stream)) = self.alarms.first().filter(|(at, _)| *at <= now) {
            let deadline = self.calls[&stream].deadline;
            if deadline <= now {
                self.end(stream, Err(Error::InDoubt(Status::deadline_exceeded("no answer in time"))));
                health = health.max(Health::Suspect);
            } else {
                self.set_alarm(stream, deadline);
                health = Health::Unresponsive;
            }
        }
        health
    }

    /// Ends a call, unless it has already ended. The caller can still read the data that arrived earlier.
    pub fn end(&mut self, stream: StreamId, end: Result<()>) {
        let Some(call) = self.calls.get_mut(&stream).filter(|call| call.end.is_none()) else { return };
        call.end = Some(end);
        self.woken.extend(call.caller.take().into_iter().chain(call.sender.take()));
        self.set_alarm(stream, NEVER);
        self.core.reset(stream, ErrorCode::Cancel);
    }

    fn cut_off(&mut self, why: &str, is_meant: &dyn Fn(&Pending) -> bool) {
        let streams: Vec<StreamId> = self.calls.iter().filter(|(_, call)| is_meant(call)).map(|(id, _)| *id).collect();
        for stream in streams {
            self.end(stream, Err(Error::cut_off(why)));
        }
    }

    pub fn evict(&mut self, why: &str, is_meant: &dyn Fn(&Pending) -> bool) {
        self.cut_off(why, &|call| call.is_movable && is_meant(call));
        self.flush();
    }

    pub fn drain(&mut self) {
        self.phase = self.phase.max(Phase::Draining);
        self.evict("the connection is going away", &|call| !call.is_unary);
    }

    pub fn close(&mut self, why: &str) {
        self.phase = Phase::Closed;
        self.driver = None;
        self.cut_off(&format!("the connection was lost: {why}"), &|_| true);
    }

    pub fn take(&mut self, event: Event) {
        match event {
            Event::Settings => self.phase = self.phase.max(Phase::Open),
            Event::GoAway { .. } => self.drain(),
            Event::Headers { stream, end } => {
                if let Some(end) = ending(self.core.headers(), end) {
                    self.end(stream, end);
                }
            }
            Event::Data { stream, data, end } => {
                let Some(call) = self.calls.get_mut(&stream).filter(|call| call.end.is_none()) else { return };
                call.data.extend_from_slice(&data);
                call.is_answered |= call.is_unary || NOTIFICATION_BYTES_MAX < call.data.len();
                self.woken.extend(call.caller.take());
                if end {
                    self.end(stream, Err(Error::cut_off("the answer ends without a status")));
                }
            }
            Event::Reset { stream, code: ErrorCode::RefusedStream } => {
                self.end(stream, Err(Error::unsent("the member did not take the call")));
            }
            Event::Reset { stream, code } => {
                self.end(stream, Err(Error::cut_off(&format!("the call was reset: {code:?}"))))
            }
        }
    }
}

/// Returns the result of the call if these headers end it.
fn ending(headers: &Headers, is_last: bool) -> Option<Result<()>> {
    match (headers.get("grpc-status"), headers.get(":status")) {
        (Some(b"0"), _) => Some(Ok(())),
        (Some(code), _) => {
            let text = grpc::decode_text(headers.get("grpc-message").unwrap_or_default());
            Some(Err(Error::answered(Status::new(Code::from_bytes(code), text))))
        }
        (None, Some(b"200") | None) => is_last.then(|| Err(Error::cut_off("the answer ends without a status"))),
        // This response comes from a proxy or another HTTP server, not from a member.
        (None, Some(status)) => {
            let text = format!("HTTP status {}", status.escape_ascii());
            let is_turned_away = matches!(status, b"401" | b"403" | b"404");
            Some(Err(if is_turned_away { Error::unsent(&text) } else { Error::cut_off(&text) }))
        }
    }
}
