//! What all streams of answers have in common.

use std::pin::Pin;
use std::task::{Context, Poll};

use futures_util::stream::{BoxStream, Stream, StreamExt};

use crate::error::Result;

/// Answers, one after the other; a [`Stream`] too. An error is the last of them. Dropping it ends the call.
#[must_use = "dropping it ends the call"]
pub struct Messages<T>(BoxStream<'static, Result<T>>);

impl<T> Messages<T> {
    pub(crate) fn new(stream: impl Stream<Item = Result<T>> + Send + 'static) -> Self {
        Messages(Box::pin(stream.fuse()))
    }

    /// The next answer, or None after the last. Safe to cancel: nothing is lost.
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
