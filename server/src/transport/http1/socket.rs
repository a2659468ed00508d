//! The socket of an HTTP/1 connection. It charges the memory budget for the buffers above it, notices that the client has
//! disconnected while a call waits, and fails if a client that does not read holds memory that others need.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Sleep, sleep};

use crate::member::budget::{Account, Pool, Reservation};
use crate::transport::socket::Stream;

/// The minimum that is charged for a connection's buffer.
const BUFFER_BYTES_MIN: usize = 16 << 10;
/// hyper's read buffer does not grow beyond this.
const BUFFER_BYTES_MAX: usize = 512 << 10;
/// The input that is read ahead of hyper in order to see the end of the stream.
const AHEAD_BYTES_MAX: usize = 1 << 10;
/// While memory is short, a connection is closed if its client has read nothing for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);

/// A handle to the socket. All clones are used by the connection's task.
#[derive(Clone)]
pub(super) struct Socket(Arc<Mutex<State>>);

struct State {
    stream: Stream,
    /// Input that has been read from `stream` and not passed on.
    ahead: BytesMut,
    account: Arc<Account>,
    buffer: Reservation,
    buffer_bytes_max: usize,
    /// The number of bytes read since the last complete message.
    message_bytes: usize,
    /// Set while a write is blocked.
    stall: Option<Pin<Box<Sleep>>>,
}

impl Socket {
    /// Wraps a stream from which `ahead` has already been read.
    pub(super) fn new(stream: Stream, ahead: BytesMut, account: Arc<Account>) -> Socket {
        let (buffer, buffer_bytes_max) = (account.charge(BUFFER_BYTES_MIN), BUFFER_BYTES_MAX);
        let state = State { stream, ahead, account, buffer, buffer_bytes_max, message_bytes: 0, stall: None };
        Socket(Arc::new(Mutex::new(state)))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("not poisoned")
    }

    /// Records that the reader has consumed a complete message.
    pub(super) fn message_received(&self) {
        let state = &mut *self.state();
        state.message_bytes = 0;
        if BUFFER_BYTES_MAX < state.buffer.bytes() {
            state.buffer.resize(BUFFER_BYTES_MAX);
        }
    }

    /// Records that the reader now collects messages of up to this size.
    pub(super) fn expect_messages(&self, bytes_max: usize) {
        self.state().buffer_bytes_max = bytes_max.max(BUFFER_BYTES_MAX);
    }

    /// Resolves when the client has closed the connection. hyper does not read while it waits for a response.
    pub(super) fn poll_closed(&self, cx: &mut Context<'_>) -> Poll<()> {
        let state = &mut *self.state();
        while state.ahead.len() < AHEAD_BYTES_MAX {
            let mut bytes = [0; 256];
            let mut read = ReadBuf::new(&mut bytes);
            if ready!(Pin::new(&mut state.stream).poll_read(cx, &mut read)).is_err() || read.filled().is_empty() {
                return Poll::Ready(());
            }
            state.ahead.extend_from_slice(read.filled());
            // hyper may be waiting for these bytes.
            cx.waker().wake_by_ref();
        }
        Poll::Pending
    }

    fn poll_output<T>(
        &self,
        cx: &mut Context<'_>,
        write: impl FnOnce(Pin<&mut Stream>, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        let state = &mut *self.state();
        if let Poll::Ready(written) = write(Pin::new(&mut state.stream), cx) {
            state.stall = None;
            return Poll::Ready(written);
        }
        loop {
            ready!(state.stall.get_or_insert_with(|| Box::pin(sleep(STALL_TIMEOUT))).as_mut().poll(cx));
            let budget = state.account.budget();
            if budget.is_crowded()
                || [Pool::Small, Pool::Large, Pool::Backups].iter().any(|it| state.account.contends_for(*it))
            {
                return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
            }
            state.stall = None;
        }
    }
}

impl AsyncRead for Socket {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let (state, before) = (&mut *self.state(), buffer.filled().len());
        match state.ahead.len().min(buffer.remaining()) {
            0 => ready!(Pin::new(&mut state.stream).poll_read(cx, buffer))?,
            len => {
                buffer.put_slice(&state.ahead[..len]);
                state.ahead.advance(len);
            }
        }
        state.message_bytes = (state.message_bytes + buffer.filled().len() - before).min(state.buffer_bytes_max);
        let capacity = state.message_bytes.next_power_of_two();
        if state.buffer.bytes() < capacity {
            state.buffer = Reservation::default();
            state.buffer = state.account.try_charge(capacity).ok_or(io::ErrorKind::OutOfMemory)?;
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Socket {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_output(cx, |stream, cx| stream.poll_write(cx, bytes))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.poll_output(cx, |stream, cx| stream.poll_write_vectored(cx, slices))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.state().stream).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.state().stream).poll_shutdown(cx)
    }
}
