//! The calls on a connection, and what frames and time do to them. No I/O.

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

pub(super) struct State {
    pub core: Connection,
    pub phase: Phase,
    pub health: Health,
    /// Each is here until its caller lets go of it.
    pub calls: BTreeMap<StreamId, Pending>,
    alarms: BTreeSet<(Duration, StreamId)>,
    pub driver: Option<Waker>,
    woken: Vec<Waker>,
}

/// What has come for a call.
#[derive(Default)]
pub(super) struct Pending {
    pub is_unary: bool,
    pub is_movable: bool,
    pub has_said_all: bool,
    pub deadline: Duration,
    /// When it counts as slow, and after that its deadline.
    pub alarm: Option<Duration>,
    /// A copy, so that an answer which is kept pins no read buffer. The stream's window bounds it.
    pub data: BytesMut,
    /// Data have come since the last check began.
    pub is_answered: bool,
    pub end: Option<Result<()>>,
    pub caller: Option<Waker>,
}

/// The state under its lock. Tasks are woken only when that is free: each would take it at once, and a runtime that shuts down
/// may even drop them in place of waking.
pub(super) struct Locked<'a> {
    // Dropped in this order.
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
        State { core, phase: Phase::Greeting, health: Health::Well, calls, alarms, driver: None, woken: Vec::new() }
    }

    /// Wakes the driver, if it has anything to do.
    pub fn flush(&mut self) {
        if self.phase == Phase::Draining || !self.core.output().is_empty() {
            self.woken.extend(self.driver.take());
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

    /// Ends the calls whose time is up, and tells what the waiting says about the member.
    pub fn ring(&mut self, now: Duration) -> Health {
        let mut health = Health::Well;
        while let Some(&(_, stream)) = self.alarms.first().filter(|(at, _)| *at <= now) {
            let deadline = self.calls[&stream].deadline;
            if deadline <= now {
                self.end(stream, Err(Error::InDoubt(Status::deadline_exceeded("no answer in time"))));
                health = health.max(Health::Doubted);
            } else {
                self.set_alarm(stream, deadline);
                health = Health::Silent;
            }
        }
        health
    }

    /// The first end of a call counts. What came before it is still read.
    pub fn end(&mut self, stream: StreamId, end: Result<()>) {
        let Some(call) = self.calls.get_mut(&stream).filter(|call| call.end.is_none()) else { return };
        call.end = Some(end);
        self.woken.extend(call.caller.take());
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
                call.is_answered = true;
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

/// How these headers end a call, if they do.
fn ending(headers: &Headers, is_last: bool) -> Option<Result<()>> {
    match (headers.get("grpc-status"), headers.get(":status")) {
        (Some(b"0"), _) => Some(Ok(())),
        (Some(code), _) => {
            let text = grpc::decode_text(headers.get("grpc-message").unwrap_or_default());
            Some(Err(Error::answered(Status::new(Code::from_bytes(code), text))))
        }
        (None, Some(b"200") | None) => is_last.then(|| Err(Error::cut_off("the answer ends without a status"))),
        // No member speaks here, but a proxy or some other server.
        (None, Some(status)) => {
            let text = format!("HTTP status {}", status.escape_ascii());
            let is_turned_away = matches!(status, b"401" | b"403" | b"404");
            Some(Err(if is_turned_away { Error::unsent(&text) } else { Error::cut_off(&text) }))
        }
    }
}
