//! Incoming control frames: all frames that carry neither headers nor data. Each counts toward a flood limit, except a
//! reset of an open stream that is not a rapid reset.

use super::lifetime::SHUTDOWN_PING;
use super::{Connection, Event, Phase, PrefaceState, Received};
use crate::floods::Flood;
use crate::frame::{
    CONNECTION, FrameHeader, PAYLOAD_BYTES, PAYLOAD_BYTES_MAX, SETTING_BYTES, WINDOW_MAX, flag, kind, number,
    number_31, setting,
};
use crate::{Error, ErrorCode, StreamId};

const WINDOW_TOO_LARGE: Error = Error::Protocol(ErrorCode::FlowControlError, "a window of 2 GiB or more");

impl Connection {
    pub(super) fn on_priority(&mut self, stream: StreamId, payload: &[u8]) -> Received {
        match number_31(payload) == stream.0 {
            true if self.is_open(stream) => self.stream_error(stream, ErrorCode::ProtocolError),
            true => Err(Error::protocol("a stream that depends on itself")),
            false => self.ignore(),
        }
    }

    pub(super) fn on_reset(&mut self, stream: StreamId, payload: &[u8]) -> Received {
        if !self.forget(stream) {
            return self.ignore();
        }
        if self.is_server && self.timers.is_young(stream) {
            self.count(Flood::RapidResets)?;
        }
        Ok(Some(Event::Reset { stream, code: number(payload).into() }))
    }

    pub(super) fn on_settings(&mut self, head: FrameHeader, payload: &[u8]) -> Received {
        self.count(Flood::Settings)?;
        if head.has(flag::ACK) {
            self.peer.greeted.1.get_or_insert(self.timers.now);
            self.peer.unacknowledged_settings = self.peer.unacknowledged_settings.saturating_sub(1);
            if self.peer.unacknowledged_settings == 0 {
                self.peer.assumed_window = 0;
            }
            return Ok(None);
        }
        for pair in payload.as_chunks::<SETTING_BYTES>().0 {
            let value = number(&pair[2..]);
            match u16::from_be_bytes([pair[0], pair[1]]) {
                setting::HEADER_TABLE_SIZE => self.output.encoder.allow(value as usize),
                setting::ENABLE_PUSH if 1 < value => return Err(Error::protocol("push neither on nor off")),
                setting::MAX_CONCURRENT_STREAMS => self.peer.streams = value,
                setting::INITIAL_WINDOW_SIZE if WINDOW_MAX < value => return Err(WINDOW_TOO_LARGE),
                // Like grpc-go, we do not check whether this makes the window of an open stream too large. Our window
                // arithmetic cannot overflow.
                setting::INITIAL_WINDOW_SIZE => self.peer.stream_window = value,
                setting::MAX_FRAME_SIZE if !(PAYLOAD_BYTES as u32..=PAYLOAD_BYTES_MAX).contains(&value) => {
                    return Err(Error::protocol("a limit for frames that is out of range"));
                }
                setting::MAX_HEADER_LIST_SIZE => self.peer.header_list_bytes = value,
                _ => {}
            }
        }
        self.peer.greeting = PrefaceState::Done;
        self.output.frame(kind::SETTINGS, flag::ACK, CONNECTION, &[]);
        Ok(Some(Event::Settings))
    }

    pub(super) fn on_ping(&mut self, head: FrameHeader, payload: &[u8]) -> Received {
        self.count(Flood::Pings)?;
        if !head.has(flag::ACK) {
            self.output.frame(kind::PING, flag::ACK, CONNECTION, payload);
        } else if payload == SHUTDOWN_PING && matches!(self.phase, Phase::Leaving { .. }) {
            self.send_final_go_away();
        }
        Ok(None)
    }

    pub(super) fn on_go_away(&mut self, payload: &[u8]) -> Received {
        self.count(Flood::EmptyFrames)?;
        // A client's GOAWAY refers only to pushed streams. The client closes the connection when its requests have
        // finished.
        if !self.is_server {
            let last = StreamId(number_31(payload));
            self.peer.last_taken = Some(self.peer.last_taken.map_or(last, |before| before.min(last)));
        }
        Ok(Some(Event::GoAway { code: number(&payload[4..]).into() }))
    }

    pub(super) fn on_window_update(&mut self, id: StreamId, payload: &[u8]) -> Received {
        self.count(Flood::EmptyFrames)?;
        let step = number_31(payload);
        if id == CONNECTION {
            if step == 0 {
                return Err(Error::protocol("a window update of nothing"));
            }
            self.flow.window += step;
            return if WINDOW_MAX < self.flow.window { Err(WINDOW_TOO_LARGE) } else { Ok(None) };
        }
        let Some(stream) = self.streams.get_mut(id) else { return Ok(None) };
        if step == 0 {
            return self.stream_error(id, ErrorCode::ProtocolError);
        }
        if i64::from(WINDOW_MAX) < i64::from(stream.credit) + i64::from(self.peer.stream_window + step) {
            return self.stream_error(id, ErrorCode::FlowControlError);
        }
        self.flow.add_credit(stream, step);
        Ok(None)
    }
}
