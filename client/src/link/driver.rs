//! Performs a connection's socket I/O and runs its timer. No lock is held during socket I/O.
//!
//! When a driver ends for any reason, including being dropped with its runtime, all calls on the connection end too.

use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BytesMut};
use tokio::io::{AsyncReadExt, AsyncWrite};

use super::{Health, Link, Phase};
use crate::connector::Duplex;
use crate::time::{NEVER, Timer};

/// The initial and the maximum size of one read. The size doubles whenever a read fills the buffer.
const READ_BYTES: (usize, usize) = (2 << 10, 256 << 10);
/// The maximum size of one read on a connection for lanes, of which there are many.
const LANE_READ_BYTES: usize = 32 << 10;
/// The maximum number of consecutive reads or writes before the driver yields to other tasks.
const ROUNDS_MAX: usize = 16;
/// With more open calls than this, the driver yields once before it writes, so that runnable callers can add their
/// requests to the same write.
const CROWD: usize = 8;

pub(crate) struct Driver {
    pub link: Arc<Link>,
    io: Box<dyn Duplex>,
    input: BytesMut,
    read_bytes: usize,
    output: BytesMut,
    /// The most that `output` has held. A connection for lanes does not keep large buffers.
    output_peak: usize,
    owes_flush: bool,
    has_yielded: bool,
    /// The timer is replaced only when it has fired or must fire earlier.
    timer: Timer,
}

impl Driver {
    pub fn new(link: Link, io: Box<dyn Duplex>) -> Driver {
        let timer = link.clock.timer(NEVER);
        let (input, output) = Default::default();
        Driver {
            link: Arc::new(link),
            io,
            input,
            read_bytes: READ_BYTES.0,
            output,
            output_peak: 0,
            owes_flush: false,
            has_yielded: false,
            timer,
        }
    }

    /// Runs the connection until it has reached at least `phase`. An error closes the connection.
    pub async fn until(&mut self, phase: Phase) -> io::Result<()> {
        poll_fn(|cx| self.poll(cx, phase)).await.inspect_err(|error| self.link.state().close(&error.to_string()))
    }

    fn poll(&mut self, cx: &mut Context<'_>, phase: Phase) -> Poll<io::Result<()>> {
        // Read before checking deadlines, so that a response that has already arrived does not time out.
        let has_listened = self.read(cx)?;
        let mut state = self.link.state();
        state.driver = Some(cx.waker().clone());
        if state.phase == Phase::Draining && state.calls.values().all(|call| call.end.is_some()) {
            state.close("it has gone away");
        }
        if phase <= state.phase {
            return Poll::Ready(Ok(()));
        }
        self.has_yielded =
            !self.has_yielded && CROWD < state.calls.len() && self.output.is_empty() && !state.core.output().is_empty();
        drop(state);
        if self.has_yielded {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        _ = self.write(cx)?;
        if self.keep_time(cx)? {
            _ = self.write(cx)?;
        }
        if !has_listened && self.link.state().core.wants_input() {
            cx.waker().wake_by_ref();
        }
        Poll::Pending
    }

    /// Reads available input. Returns true if the socket has no more data, in which case it will wake this task.
    fn read(&mut self, cx: &mut Context<'_>) -> io::Result<bool> {
        for _ in 0..ROUNDS_MAX {
            if !self.link.state().core.wants_input() {
                break;
            }
            self.input.reserve(self.read_bytes);
            let Poll::Ready(bytes) = pin!(self.io.read_buf(&mut self.input)).poll(cx)? else { return Ok(true) };
            if bytes == 0 {
                return Err(io::Error::other("closed by the member"));
            }
            if self.read_bytes <= bytes {
                let most = if self.link.main.is_some() { LANE_READ_BYTES } else { READ_BYTES.1 };
                self.read_bytes = most.min(2 * self.read_bytes);
            }
            let now = self.link.clock.now();
            let mut state = self.link.state();
            while let Some(event) = state.core.receive(&mut self.input, now).map_err(broken)? {
                state.take(event);
            }
        }
        Ok(false)
    }

    fn write(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        for _ in 0..ROUNDS_MAX {
            if self.output.is_empty() {
                let mut state = self.link.state();
                self.output.extend_from_slice(state.core.output());
                state.core.sent(self.output.len());
                self.output_peak = self.output_peak.max(self.output.len());
                state.wake_drained();
            }
            if self.output.is_empty() {
                if self.owes_flush {
                    ready!(Pin::new(&mut self.io).poll_flush(cx))?;
                    self.owes_flush = false;
                    if self.link.main.is_some() && LANE_READ_BYTES < self.output_peak {
                        (self.output, self.output_peak) = (BytesMut::new(), 0);
                        self.link.state().core.release_buffers(true);
                    }
                }
                return Poll::Ready(Ok(()));
            }
            match ready!(Pin::new(&mut self.io).poll_write(cx, &self.output))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                bytes => self.output.advance(bytes),
            }
            self.owes_flush = true;
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    }

    /// Handles timeouts and resets the timer. Returns true if the timer fired.
    fn keep_time(&mut self, cx: &mut Context<'_>) -> io::Result<bool> {
        let has_rung = Pin::new(&mut self.timer).poll(cx).is_ready();
        let mut state = self.link.state();
        let mut health = Health::Healthy;
        if has_rung {
            let now = self.link.clock.now();
            health = state.ring(now);
            state.core.tick(now).map_err(broken)?;
        }
        let next = state.next_alarm();
        drop(state);
        if health != Health::Healthy {
            self.link.miss(health);
        }
        if has_rung || next < self.timer.at {
            self.timer = self.link.clock.timer(next);
            if Pin::new(&mut self.timer).poll(cx).is_ready() {
                cx.waker().wake_by_ref();
            }
        }
        Ok(has_rung)
    }
}

fn broken(error: evenkeel_http2::Error) -> io::Error {
    io::Error::other(error.to_string())
}

impl Drop for Driver {
    fn drop(&mut self) {
        self.link.state().close("its task has ended");
    }
}
