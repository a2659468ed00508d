//! The type that all response streams share.

use std::pin::Pin;
use std::task::{Context, Poll};

use futures_util::stream::{BoxStream, Stream, StreamExt};

use crate::error::Result;

/// A stream of responses, which also implements [`Stream`]. An error ends the stream. Dropping the stream cancels the
/// call.
#[must_use = "the call is canceled if the stream is dropped"]
pub struct Messages<T>(BoxStream<'static, Result<T>>);

impl<T> Messages<T> {
    /// Wraps a stream of responses.
    pub fn new(stream: impl Stream<Item = Result<T>> + Send + 'static) -> Self {
        Messages(Box::pin(stream.fuse()))
    }

    /// Returns the next response, or `None` after the last. The future is safe to cancel: no response is lost.
    pub async fn message(&mut self) -> Result<Option<T>> {
        self.0.next().await.transpose()
    }
}

impl<T> Stream for Messages<T> {
    type Item = Result<T>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<T>>> {
        self.0.as_mut().poll_next(cx)
    }
}

impl<T> std::fmt::Debug for Messages<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Messages").finish_non_exhaustive()
    }
}
